//! Local volumes that are directories, and fsGroup.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};
use serde_json::json;
use skiff_kube::core::LocalVolumeSource;
use skiff_volumes::{FsGroup, MountOptions, Mounted, Mounter, VolumeError, tear_down, volume_dirs};

use crate::support::{access, in_mount_namespace, mount_tmpfs};

/// Mounts the volume `pv` as a kubelet that has just started would.
pub(crate) async fn mount(
    pod_dir: &Path,
    path: &Path,
    options: &MountOptions,
) -> Result<Mounted, VolumeError> {
    let source = LocalVolumeSource { path: path.to_str().unwrap().to_owned(), fs_type: None };
    Mounter::new(pod_dir.to_owned()).local("pv", &source, options).await
}

pub(crate) fn with_options(list: &[&str]) -> MountOptions {
    let mut options = MountOptions::default();
    options.options = list.iter().map(ToString::to_string).collect();
    options
}

fn with_group(id: u32, policy: &str) -> MountOptions {
    let spec = json!({"containers": [], "securityContext": {"fsGroup": id, "fsGroupChangePolicy": policy}});
    let mut options = MountOptions::default();
    options.fs_group = FsGroup::of(&serde_json::from_value(json!({"spec": spec})).unwrap()).unwrap();
    options
}

#[test]
fn tear_down_leaves_the_data_and_the_disks_that_the_node_mounted_in_it() {
    in_mount_namespace(async |node| {
        let data = node.scratch.join("data");
        mount_tmpfs(&data, c"");
        mount_change(&data, MountPropagationFlags::SHARED).unwrap();
        let path = mount(&node.pod_dir, &data, &MountOptions::default()).await.unwrap().path;
        fs::write(path.join("keep"), "").unwrap();
        mount_tmpfs(&data.join("disk"), c"");
        fs::write(path.join("disk/keep"), "").unwrap();
        assert_eq!(volume_dirs(&node.pod_dir).unwrap(), [], "it is not the pod's ephemeral storage");

        tear_down(&node.pod_dir).await.unwrap();
        assert!(data.join("keep").exists() && data.join("disk/keep").exists() && !node.pod_dir.exists());
    });
}

#[test]
fn a_set_up_that_was_killed_at_any_step_is_completed() {
    in_mount_namespace(async |node| {
        let data = node.outside();
        let mut options = with_group(7, "OnRootMismatch");
        options.options.push("noexec".to_owned());
        let dir = node.pod_dir.join("volumes/kubernetes.io~local-volume/pv");
        let completes = async |what: &str| {
            assert_eq!(mount(&node.pod_dir, &data, &options).await.unwrap().path, dir);
            assert!(statvfs(&dir).unwrap().f_flag.contains(StatVfsMountFlags::NOEXEC), "{what}");
            assert_eq!((access(dir.join("keep")).2, node.mount_count()), (7, 1), "{what}");
        };
        fs::create_dir_all(&dir).unwrap();
        mount_bind(&data, &dir).unwrap();
        completes("bound, without options or group").await;
        completes("finished").await;
        unmount(&dir, UnmountFlags::empty()).unwrap();
        completes("unmounted by a reboot or half a tear-down").await;
    });
}

#[test]
fn fs_group_honours_its_policy_and_other_pods_and_follows_no_link() {
    in_mount_namespace(async |node| {
        let (data, outside) = (node.scratch.join("data"), node.outside());
        fs::create_dir_all(data.join("a/b")).unwrap();
        fs::write(data.join("a/b/tool"), "").unwrap();
        fs::set_permissions(data.join("a/b/tool"), Permissions::from_mode(0o4700)).unwrap();
        symlink(outside.join("keep"), data.join("file link")).unwrap();
        symlink(&outside, data.join("folder link")).unwrap();

        let mut read_only = with_group(7, "Always");
        read_only.read_only = true;
        let path = mount(&node.pod_dir, &data, &read_only).await.unwrap().path;
        assert!(fs::write(path.join("new"), "").is_err() && access(&data) == (0o700, 0, 0));
        tear_down(&node.pod_dir).await.unwrap();

        mount(&node.pod_dir, &data, &with_group(7, "OnRootMismatch")).await.unwrap();
        let changed = ["", "a/b", "a/b/tool"].map(|path| access(data.join(path)));
        assert_eq!(changed, [(0o2770, 0, 7), (0o2770, 0, 7), (0o4760, 0, 7)]);
        assert_eq!([access(&outside), access(outside.join("keep"))], [(0o700, 0, 0), (0o600, 0, 0)]);

        let second = node.pod_dir.with_file_name("uid2");
        let warnings = mount(&second, &data, &with_group(8, "Always")).await.unwrap().warnings;
        assert_eq!((warnings[0].reason(), access(&data).2), ("AlreadyMountedVolume", 7));
        tear_down(&second).await.unwrap();

        fs::write(data.join("private"), "").unwrap();
        for (policy, mode) in [("OnRootMismatch", 0o600), ("Always", 0o660)] {
            tear_down(&node.pod_dir).await.unwrap();
            mount(&node.pod_dir, &data, &with_group(7, policy)).await.unwrap();
            assert_eq!(access(data.join("private")).0, mode, "{policy}");
        }
    });
}

#[test]
fn bad_paths_and_options_are_named() {
    in_mount_namespace(async |node| {
        let data = node.outside();
        for (path, cause) in [
            ("missing", "No such file"),
            ("keep", "is not a directory or block device"),
            ("../outside", "'..'"),
        ] {
            let error = mount(&node.pod_dir, &data.join(path), &MountOptions::default()).await.unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
        assert_eq!(node.mount_count(), 0);
        let mounted = mount(&node.pod_dir, &data, &with_options(&["ro,discard"])).await.unwrap();
        assert!(mounted.read_only);
        assert_eq!(
            mounted.warnings[0].to_string(),
            r#"mountOptions ["discard"] have no effect on a directory"#
        );
    });
}
