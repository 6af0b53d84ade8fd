//! NFS volumes, which the host's `mount.nfs` mounts. Upstream: pkg/volume/nfs.

use std::net::Ipv6Addr;

use skiff_kube::core::NFSVolumeSource;

use super::{Cancel, MountOptions, Mounted, Target, program};
use crate::VolumeError;

/// As upstream, fsGroup does not apply: the files are the server's.
pub(super) fn set_up(
    target: &Target,
    source: &NFSVolumeSource,
    mut options: MountOptions,
    cancel: &Cancel,
) -> Result<Mounted, VolumeError> {
    let export = export(source)?;
    options.read_only |= source.read_only == Some(true);
    let read_only = options.is_read_only();
    target.mount_once(read_only, || {
        program::mount("nfs", export.as_ref(), &target.dir, &options, read_only, cancel).map(|()| Vec::new())
    })
}

fn export(NFSVolumeSource { server, path, .. }: &NFSVolumeSource) -> Result<String, VolumeError> {
    // mount(8) hands the export to its helper, which would take a leading dash for an option.
    if server.is_empty() || server.starts_with('-') {
        return Err(VolumeError::invalid("nfs server", server, "must be a host name or an IP address"));
    }
    if !path.starts_with('/') {
        return Err(VolumeError::invalid("nfs path", path, "must be absolute"));
    }
    Ok(if server.parse::<Ipv6Addr>().is_ok() {
        format!("[{server}]:{path}")
    } else {
        format!("{server}:{path}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_is_spelled_for_mount_and_is_never_an_option() {
        let of = |server: &str, path: &str| {
            export(&NFSVolumeSource { server: server.into(), path: path.into(), read_only: None }).ok()
        };
        assert_eq!(of("nas", "/a b").as_deref(), Some("nas:/a b"));
        assert_eq!(of("fd00::1", "/").as_deref(), Some("[fd00::1]:/"));
        assert_eq!([of("-o", "/"), of("", "/"), of("nas", "a")], [None, None, None]);
    }
}
