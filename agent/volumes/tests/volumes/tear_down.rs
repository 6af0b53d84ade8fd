//! Tear-down and disk usage.

use std::fs;
use std::os::unix::fs::symlink;

use rustix::fs::{Mode, OFlags, mkdirat, open, openat};
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};
use rustix::process::{Resource, Rlimit, setrlimit};
use serde_json::json;
use skiff_volumes::{disk_usage, tear_down};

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
