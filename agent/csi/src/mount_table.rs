//! What the host's mount table says of a volume. It never looks into the volume, which may hang.
//!
//! Upstream: `GetMountRefs` and `GetSELinuxSupport`.

use std::path::{Path, PathBuf};

use skiff_cgroups::mountinfo::{self, Mount};

use crate::Error;
use crate::layout::PLUGIN;

/// The table, and the topmost mount at a path. Blocks.
fn mounted_at(path: &Path) -> Result<Option<(Vec<Mount>, Mount)>, Error> {
    let real = path.parent().and_then(|parent| Some(parent.canonicalize().ok()?.join(path.file_name()?)));
    let table = mountinfo::read().map_err(Error::file("list the mounts of", path))?;
    let own = table.iter().rfind(|mount| Some(&mount.mount_point) == real.as_ref()).cloned();
    Ok(own.map(|own| (table, own)))
}

/// Fails while what is staged is also mounted elsewhere: its device would be detached under that mount. Blocks.
pub(crate) fn check_unreferenced(staging: &Path) -> Result<(), Error> {
    let Some((table, own)) = mounted_at(staging)? else { return Ok(()) };
    let is_reference = |mount: &&Mount| {
        // Volumes of one NFS export are staged side by side, and a root directory that is itself a bind mount
        // shows each staging path twice.
        mount.device == own.device
            && mount.root == own.root
            && !mount.mount_point.to_string_lossy().contains(PLUGIN)
    };
    // What was mounted earlier is the source that the driver has bound.
    let later = table.iter().skip_while(|mount| mount.id != own.id);
    let references: Vec<PathBuf> =
        later.filter(is_reference).map(|mount| mount.mount_point.clone()).take(8).collect();
    if references.is_empty() {
        Ok(())
    } else {
        Err(Error::StillMounted { staging: staging.to_owned(), references })
    }
}

/// Whether the runtime can give the files of a published volume the pod's SELinux label. Blocks.
pub fn supports_selinux_relabel(target: &Path) -> bool {
    mounted_at(target).is_ok_and(|found| found.is_some_and(|(_, own)| has_labels(&own.super_options)))
}

/// With `context`, all files have one label that cannot change.
fn has_labels(options: &str) -> bool {
    options.split(',').any(|option| option == "seclabel")
        && !options.split(',').any(|option| option.starts_with("context="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_filesystem_with_labels_of_its_own_is_relabelled() {
        let options =
            ["rw,seclabel,attr2", "rw,vers=4.2", r#"rw,context="system_u:object_r:a_t:s0:c1,c2",seclabel"#];
        assert_eq!(options.map(has_labels), [true, false, false]);
    }
}
