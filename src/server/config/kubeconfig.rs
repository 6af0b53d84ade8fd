//! The flags of the admin kubeconfig's copy. K3s: `writeKubeConfig` of `pkg/server`.

use std::path::{Path, PathBuf};

use skiff_control_plane::kubeconfig::CopyOptions;

use crate::cli::Settings;
use crate::cli::server::KUBECONFIG_COPY;

const GROUP_FILE: &str = "/etc/group";

/// The path and mode of the copy, if there is one.
pub(super) fn copy(settings: &Settings) -> Result<Option<(PathBuf, u32)>, String> {
    let mode = settings.text("write-kubeconfig-mode");
    let parsed = u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o777);
    let parsed = parsed.ok_or_else(|| {
        format!("--write-kubeconfig-mode: invalid mode {mode:?}; expected an octal mode such as 644")
    })?;
    let is_shared =
        settings.given("write-kubeconfig-mode") || !settings.text("write-kubeconfig-group").is_empty();
    // Once the flags are removed, the copy of an earlier start must not stay readable.
    let is_left_over = || !settings.given("data-dir") && Path::new(KUBECONFIG_COPY).exists();
    Ok(match settings.text("write-kubeconfig") {
        "" => (is_shared || is_left_over()).then(|| (KUBECONFIG_COPY.into(), parsed)),
        path => Some((path.into(), parsed)),
    })
}

/// The copy's other settings. As in K3s, an unknown group does not stop the server.
pub(super) fn copy_options(settings: &Settings, warnings: &mut Vec<String>) -> CopyOptions {
    let mut options = CopyOptions::default();
    options.optional = settings.text("write-kubeconfig").is_empty();
    let group = settings.text("write-kubeconfig-group");
    if !group.is_empty() {
        options.group = group_id(group, &std::fs::read_to_string(GROUP_FILE).unwrap_or_default());
        if options.group.is_none() {
            warnings
                .push(format!("--write-kubeconfig-group has no effect: {group:?} is not in {GROUP_FILE}"));
        }
    }
    options
}

fn group_id(group: &str, group_file: &str) -> Option<u32> {
    let id_in = |line: &str| line.strip_prefix(group)?.strip_prefix(':')?.split(':').nth(1)?.parse().ok();
    group.parse().ok().or_else(|| group_file.lines().find_map(id_in))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_an_id_or_a_whole_name() {
        let id = |group| group_id(group, "admins:x:7:a,b\nadm:x:4:\n");
        assert_eq!([id("adm"), id("admins"), id("12"), id("ad")], [Some(4), Some(7), Some(12), None]);
    }
}
