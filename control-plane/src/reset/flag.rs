//! K3s's `reset-flag`: a service whose settings still say `--cluster-reset` after the reset
//! must not do it again each time it is started. It is there until a start without.

use std::fs;

use super::request::Reset;
use crate::files;
use crate::layout::Layout;

/// What the flag says after this reset.
pub(super) fn text(request: &Reset) -> String {
    match &request.restore {
        Some(restore) => format!("restored {} {:?} {:?}\n", restore.path, restore.until, request.bump),
        None => "reset\n".to_owned(),
    }
}

/// Refuses to do again what was done last. As with K3s, another snapshot may follow at once.
///
/// # Errors
/// It was done.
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

/// There is a start without a reset.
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
