//! K3s's `reset-flag` file, which keeps a service that is still configured with `--cluster-reset` from
//! resetting on every restart. A normal start deletes it.

use std::fs;

use super::request::Reset;
use crate::files;
use crate::layout::Layout;

/// The flag file's contents after this reset.
pub(super) fn text(request: &Reset) -> String {
    match &request.restore {
        Some(restore) => format!("restored {} {:?} {:?}\n", restore.path, restore.until, request.bump),
        None => "reset\n".to_owned(),
    }
}

/// Refuses to repeat the last reset. As in K3s, a different snapshot may be restored right away.
///
/// # Errors
/// The same reset was just done.
pub(super) fn check(layout: &Layout, request: &Reset) -> Result<(), String> {
    let path = layout.reset_flag();
    let again = match files::read(&path)? {
        Some(before) => request.restore.is_none() || before == text(request).as_bytes(),
        None => false,
    };
    match again {
        true => Err(format!(
            "this cluster was reset already: remove --cluster-reset from this server's configuration and start it. \
             (To reset again, delete {} first.)",
            path.display()
        )),
        false => Ok(()),
    }
}

/// Deletes the flag file, on a normal start.
///
/// # Errors
/// A file operation failed; the message names the path.
pub(super) fn clear(layout: &Layout) -> Result<(), String> {
    let path = layout.reset_flag();
    match fs::remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("failed to delete {}: {e}", path.display()))
        }
        _ => Ok(()),
    }
}
