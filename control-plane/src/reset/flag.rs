//! K3s's `reset-flag`: a service whose settings still say `--cluster-reset` after the reset
//! must not do it again each time it is started. It is there until a start without.

use std::fs;

use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;

use super::wanted::Reset;

/// What the flag says after this reset.
pub(super) fn text(wanted: &Reset) -> String {
    match &wanted.restore {
        Some(restore) => format!("restored {} {:?} {:?}\n", restore.path, restore.until, wanted.bump),
        None => "reset\n".to_owned(),
    }
}

/// Refuses to do again what was done last. As with K3s, another snapshot may follow at once.
///
/// # Errors
/// A sentence: it was done.
pub(super) fn check(layout: &Layout, wanted: &Reset) -> Result<(), String> {
    let path = layout.reset_flag();
    let again = match files::read(&path)? {
        Some(before) => wanted.restore.is_none() || before == text(wanted).as_bytes(),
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
/// A sentence with the path.
pub(super) fn forget(layout: &Layout) -> Result<(), String> {
    let path = layout.reset_flag();
    match fs::remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("failed to delete {}: {e}", path.display()))
        }
        _ => Ok(()),
    }
}
