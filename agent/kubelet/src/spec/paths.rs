//! Refuses paths that no system call takes. Upstream leaves that to runc, which repeats a path in its error, and
//! blocks for ever on one that does not fit into the container's pipe.

use skiff_cri::pb;

use super::SpecError;

/// Linux's `PATH_MAX`, and the page that a write of a sysctl takes.
pub(super) const MAX_BYTES: usize = 4096;

pub(super) fn check(what: &'static str, text: &str) -> Result<(), SpecError> {
    if text.len() > MAX_BYTES { Err(SpecError::TooLong(what, text.len())) } else { Ok(()) }
}

/// The first argument is left alone: after an image's entrypoint it may be a whole script.
pub(super) fn check_container(config: &pb::ContainerConfig) -> Result<(), SpecError> {
    check("the working directory", &config.working_dir)?;
    check("the first word of the command", config.command.first().map_or("", String::as_str))?;
    config.mounts.iter().try_for_each(|mount| {
        check("a mount's path", &mount.container_path)?;
        check("a mount's source", &mount.host_path)
    })
}
