//! Tear-down and disk usage.

use std::fs;
use std::os::unix::fs::symlink;

use rustix::fs::{Mode, OFlags, mkdirat, open, openat};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_bind, mount_change, unmount};
use rustix::process::{Resource, Rlimit, setrlimit};
use serde_json::json;
use skiff_volumes::{TearDownError, disk_usage, tear_down};

use crate::support::{in_mount_namespace, mount_tmpfs, names};

#[test]
fn nothing_is_deleted_through_a_mount_or_a_link() {
    in_mount_namespace(async |node| {
        tear_down(&node.pod_dir).await.unwrap();
        let outside = node.outside();
        node.mount(json!([{"name": "disk"}, {"name": "host", "hostPath": {"path": outside}}]));
        node.succeed().await;
        let disk = node.path("disk");
        node.volumes.sub_path("host", "c", 0, "keep").await.unwrap();
        symlink(&outside, disk.join("link")).unwrap();
        fs::create_dir(disk.join("bound\n")).unwrap();
        mount_bind(&outside, disk.join("bound\n")).unwrap();
        for stacked in ["a/covered", "a", "a"] {
            mount_tmpfs(&disk.join(stacked), c"");
        }
        let _busy = fs::File::create(disk.join("a/open")).unwrap();
        assert_eq!(disk_usage(&disk).unwrap().inodes, 2);
        let neighbour = node.pod_dir.with_file_name("uid2");
        mount_tmpfs(&neighbour, c"");

        tear_down(&node.pod_dir).await.unwrap();
        assert_eq!(names(neighbour.parent().unwrap()), ["uid2"]);
        assert_eq!(node.mount_count(), 1);
        symlink(&outside, &node.pod_dir).unwrap();
        tear_down(&node.pod_dir).await.unwrap();
        assert_eq!(fs::read_to_string(outside.join("keep")).unwrap(), "outside");
    });
}

#[test]
fn a_disk_that_propagated_into_a_sub_path_stays_mounted_on_the_node() {
    in_mount_namespace(async |node| {
        let host = node.scratch.join("host");
        mount_tmpfs(&host, c"");
        mount_change(&host, MountPropagationFlags::SHARED).unwrap();
        node.mount(json!([{"name": "v", "hostPath": {"path": host}}]));
        node.succeed().await;
        let bound = node.volumes.sub_path("v", "c", 0, "media").await.unwrap();
        mount_tmpfs(&host.join("media/disk"), c"");
        fs::write(bound.join("disk/keep"), "").unwrap();
        tear_down(&node.pod_dir).await.unwrap();
        assert!(host.join("media/disk/keep").exists() && !node.pod_dir.exists());
    });
}

#[test]
fn deep_and_wide_trees_are_measured_and_removed_with_few_descriptors() {
    in_mount_namespace(async |node| {
        // Removing this many folders takes half a minute on a disk that discards.
        mount_tmpfs(node.pod_dir.parent().unwrap(), c"");
        node.mount(json!([{"name": "v"}]));
        node.succeed().await;
        let dir = node.path("v");
        let mut deep = open(&dir, OFlags::DIRECTORY, Mode::empty()).unwrap();
        for _ in 0..10_000 {
            mkdirat(&deep, "d", Mode::RWXU).unwrap();
            deep = openat(&deep, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
        }
        drop(deep);
        (0..1000).for_each(|index| fs::create_dir(dir.join(index.to_string())).unwrap());
        setrlimit(Resource::Nofile, Rlimit { current: Some(32), maximum: Some(32) }).unwrap();
        assert_eq!(disk_usage(&dir).unwrap().inodes, 11_001);

        let small = dir.join("0");
        fs::write(small.join("file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(small.join("file"), small.join("same")).unwrap();
        fs::File::create(small.join("sparse")).unwrap().set_len(1 << 30).unwrap();
        let usage = disk_usage(&small).unwrap();
        assert!(usage.inodes == 3 && (1 << 20..2 << 20).contains(&usage.bytes), "{usage:?}");
        assert_eq!(disk_usage(&small.join("file")).unwrap().inodes, 1);

        tear_down(&node.pod_dir).await.unwrap();
        assert!(!node.pod_dir.exists());
    });
}

#[test]
fn only_files_in_a_bare_mount_point_outlive_their_pod() {
    in_mount_namespace(async |node| {
        let kept = [
            "volume-subpaths/v/c/0/file",
            "volume-subpaths/v/c/1",
            "volumes/example.com~flex/pv/file",
            "volumes/kubernetes.io~csi/pv/mount/vol_data.json",
            "volumes/kubernetes.io~iscsi/pv/file",
            "volumes/kubernetes.io~local-volume/pv/file",
            "volumes/kubernetes.io~nfs/pv/file",
        ]
        .map(|file| node.pod_dir.join(file));
        let removed = [
            "etc-hosts",
            "plugins/kubernetes.io~nfs/pv/ready",
            "volumes/kubernetes.io~configmap/v/file",
            "volumes/kubernetes.io~csi/pv/vol_data.json",
            "volumes/kubernetes.io~downward-api/v/file",
            "volumes/kubernetes.io~empty-dir/v/file",
            "volumes/kubernetes.io~projected/v/file",
            "volumes/kubernetes.io~secret/v/file",
        ]
        .map(|file| node.pod_dir.join(file));
        for file in kept.iter().chain(&removed) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "data").unwrap();
        }
        // This one was mounted again since.
        mount_tmpfs(&node.pod_dir.join("volumes/kubernetes.io~nfs/pv"), c"");

        let error = tear_down(&node.pod_dir).await.unwrap_err();
        assert!(matches!(&error, TearDownError::NotEmpty(points) if points.len() == kept.len()), "{error}");
        assert_eq!(removed.iter().find(|file| file.exists()), None);
        kept.iter().for_each(|file| fs::remove_file(file).unwrap());
        tear_down(&node.pod_dir).await.unwrap();
        assert!(!node.pod_dir.exists());
    });
}

#[test]
fn a_sub_path_is_bound_again_over_what_was_written_without_it() {
    in_mount_namespace(async |node| {
        let outside = node.outside();
        node.mount(json!([{"name": "v", "hostPath": {"path": outside}}]));
        node.succeed().await;
        let mut written = Vec::new();
        for (index, sub_path) in ["keep", "folder"].into_iter().enumerate() {
            let target = node.volumes.sub_path("v", "c", index, sub_path).await.unwrap();
            unmount(&target, UnmountFlags::DETACH).unwrap();
            let file = if target.is_dir() { target.join("file") } else { target };
            fs::write(&file, "data").unwrap();
            written.push(file);
            node.volumes.sub_path("v", "c", index, sub_path).await.unwrap();
        }
        assert_eq!(node.mount_count(), 2);
        tear_down(&node.pod_dir).await.unwrap_err();
        written.iter().for_each(|file| assert_eq!(fs::read_to_string(file).unwrap(), "data"));
    });
}
