//! emptyDir, hostPath, image, and what is refused.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;

use serde_json::json;
use skiff_volumes::{Volume, volume_dirs};

use crate::support::{access, in_mount_namespace};

#[test]
fn an_empty_dir_is_sized_and_survives_a_restart() {
    in_mount_namespace(async |node| {
        node.pod["spec"]["securityContext"] = json!({"fsGroup": 7});
        node.pod["spec"]["containers"][0]["resources"] = json!({"limits": {"memory": "8Mi"}});
        let memory =
            |name, limit| json!({"name": name, "emptyDir": {"medium": "Memory", "sizeLimit": limit}});
        let mut volumes = vec![json!({"name": "disk"}), memory("small", "1Mi"), memory("pod", "2Gi")];
        node.mount(json!(volumes));
        node.pod["spec"]["volumes"].as_array_mut().unwrap().push(json!({"name": "unused", "emptyDir": {}}));
        node.succeed().await;
        assert_eq!([access(node.path("disk")), access(node.path("small"))], [(0o2777, 0, 7), (0o3777, 0, 7)]);
        let listed = ["disk", "pod", "small"].map(|name| (name.to_owned(), node.path(name)));
        assert_eq!(volume_dirs(&node.pod_dir).unwrap(), listed);

        fs::write(node.path("small").join("f"), "kept").unwrap();
        fs::set_permissions(node.path("disk"), Permissions::from_mode(0o700)).unwrap();
        node.restart_agent();
        // One container without a limit leaves the pod without one.
        node.pod["spec"]["initContainers"] = json!([{"name": "i"}]);
        volumes.push(memory("node", "2Gi"));
        node.mount(json!(volumes));
        node.succeed().await;
        assert_eq!(
            (&*node.read("small", "f"), access(node.path("disk")).0, node.mount_count()),
            ("kept", 0o700, 3)
        );
        let size =
            |name| rustix::fs::statvfs(node.path(name)).map(|stat| stat.f_blocks * stat.f_frsize).unwrap();
        assert_eq!(["small", "pod", "node"].map(size), [1 << 20, 8 << 20, 1 << 30]);
    });
}

#[test]
fn huge_pages_take_their_size_from_the_requests() {
    in_mount_namespace(async |node| {
        node.mount(json!([{"name": "v", "emptyDir": {"medium": "HugePages"}}]));
        assert!(node.fail().await.contains("no resource request for huge pages"));
        node.pod["spec"]["containers"][0]["resources"] =
            json!({"limits": {"hugepages-2Mi": "2Mi", "hugepages-1Gi": "1Gi"}});
        assert!(node.fail().await.contains("multiple huge page sizes"));
        node.mount(json!([{"name": "v", "emptyDir": {"medium": "HugePages-2Mi"}}]));
        if fs::exists("/sys/kernel/mm/hugepages/hugepages-2048kB").unwrap() {
            node.succeed().await;
            assert_eq!(rustix::fs::statvfs(node.path("v")).unwrap().f_bsize, 2 << 20);
        } else {
            assert!(node.fail().await.contains("cannot mount a hugetlbfs"));
        }
    });
}

#[test]
fn host_paths_are_checked_against_their_types() {
    in_mount_namespace(async |node| {
        let _socket = UnixListener::bind(node.scratch.join("socket")).unwrap();
        let cases = [
            ("absent", "", None),
            ("absent", "Directory", Some("is not a directory")),
            ("a/b", "DirectoryOrCreate", None),
            ("a/f", "FileOrCreate", None),
            ("a/f", "File", None),
            ("a/f", "DirectoryOrCreate", Some("is not a directory")),
            ("a", "FileOrCreate", Some("is not a file")),
            ("absent/f", "FileOrCreate", Some("No such file")),
            ("root", "Directory", None),
            ("socket", "Socket", None),
            ("a/f", "Socket", Some("is not a socket file")),
            ("/dev/null", "CharDevice", None),
            ("/dev/null", "BlockDevice", Some("is not a block device")),
            ("a/../a", "", Some("'..'")),
            ("a", "Folder", Some("not a known type")),
        ];
        for (path, kind, failure) in cases {
            let path = node.scratch.join(path);
            node.restart_agent();
            node.mount(json!([{"name": "v", "hostPath": {"path": path, "type": kind}}]));
            if let Some(failure) = failure {
                assert!(node.fail().await.contains(failure), "{path:?} {kind}");
            } else {
                node.succeed().await;
                assert_eq!(
                    node.volumes.volume("v"),
                    Some(&Volume::Path { path, read_only: false, managed: false })
                );
            }
        }
        assert!(!node.scratch.join("absent").exists());
    });
}

#[test]
fn what_cannot_be_served_is_named_and_hinders_no_other_volume() {
    in_mount_namespace(async |node| {
        let cases = [
            (
                json!({"name": "v", "persistentVolumeClaim": {"claimName": "c"}}),
                "persistentVolumeClaim volumes",
            ),
            (json!({"name": "v", "nfs": {"server": "s", "path": "/"}}), "nfs volumes are not supported"),
            (
                json!({"name": "v", "projected": {"sources": [{"clusterTrustBundle": {"path": "p"}}]}}),
                "clusterTrustBundle",
            ),
            (json!({"name": "../v", "emptyDir": {}}), "invalid volume name"),
            (json!({"name": "v", "emptyDir": {"medium": "Tape"}}), "unknown storage medium \"Tape\""),
            (json!({"name": "v", "emptyDir": {}, "hostPath": {"path": "/"}}), "more than 1 volume type"),
        ];
        for (volume, message) in cases {
            node.mount(json!([volume, {"name": "i", "image": {"reference": "data:1"}}]));
            assert!(node.fail().await.contains(message), "{message}");
            assert_eq!(node.set_up().await.refresh_at, None);
            let image = Volume::Image { reference: "data:1".to_owned(), pull_policy: None };
            assert_eq!(node.volumes.volume("i"), Some(&image));
        }
        assert!(!node.pod_dir.exists());
    });
}
