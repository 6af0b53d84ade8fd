//! subPath.

use std::fs;
use std::os::unix::fs::symlink;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use serde_json::json;
use skiff_volumes::{SubPathCause, SubPathError};

use crate::support::{access, in_mount_namespace, names};

#[test]
fn a_file_is_bound_once_and_again_when_stale() {
    in_mount_namespace(async |node| {
        node.mount(json!([{"name": "v", "configMap": {"name": "m"}}]));
        let target = node.pod_dir.join("volume-subpaths/v/c/3");
        for value in ["1", "1", "2"] {
            node.api.put("m", json!({"k": value}));
            node.succeed().await;
            assert_ne!(fs::read_to_string(&target).unwrap_or_default(), "2");
            assert_eq!(node.volumes.sub_path("v", "c", 3, "k").await.unwrap(), target);
            assert_eq!((&*fs::read_to_string(&target).unwrap(), node.mount_count()), (value, 1));
        }
        skiff_volumes::tear_down(&node.pod_dir).await.unwrap();
        assert_eq!(node.mount_count(), 0);
    });
}

#[test]
fn links_may_stay_inside_and_never_lead_out() {
    in_mount_namespace(async |node| {
        node.pod["spec"]["securityContext"] = json!({"fsGroup": 7});
        node.mount(json!([{"name": "v", "emptyDir": {}}]));
        node.succeed().await;
        let (dir, outside) = (node.path("v"), node.outside());
        node.volumes.sub_path("v", "c", 0, "./a//b/").await.unwrap();
        assert_eq!([access(dir.join("a")), access(dir.join("a/b"))], [(0o2777, 0, 7); 2]);
        fs::write(dir.join("a/b/f"), "inside").unwrap();
        let links = [
            ("a/up", "../a/b".into()),
            ("absolute", dir.join("a")),
            ("real", dir.canonicalize().unwrap().join("a/b")),
            ("out", outside.clone()),
            ("a/back", "../..".into()),
            ("through", dir.join("..")),
            ("loop", "loop".into()),
            ("dangling", "absent".into()),
        ];
        links.iter().for_each(|(name, target)| symlink(target, dir.join(name)).unwrap());

        for sub_path in ["a/up/f", "absolute/up/f", "real/f"] {
            let bound = node.volumes.sub_path("v", "c", 0, sub_path).await.unwrap();
            assert_eq!(fs::read_to_string(bound).unwrap(), "inside");
        }
        let error = async |sub_path| node.volumes.sub_path("v", "c", 1, sub_path).await.unwrap_err();
        for sub_path in ["out", "out/keep", "out/new", "a/back", "through"] {
            assert!(matches!(
                error(sub_path).await,
                SubPathError::Prepare { cause: SubPathCause::Outside, .. }
            ));
        }
        for sub_path in ["loop", "dangling", "a/b/f/g"] {
            assert!(matches!(
                error(sub_path).await,
                SubPathError::Prepare { cause: SubPathCause::Io(_), .. }
            ));
        }
        assert!(matches!(error("/a").await, SubPathError::Absolute(_)));
        assert!(matches!(error("a/../a").await, SubPathError::Backstep(_)));
        assert!(node.volumes.sub_path("v", "../c", 1, "a").await.is_err());
        assert_eq!((names(outside), node.mount_count()), (vec!["keep".to_owned()], 1));
    });
}

#[test]
fn a_folder_that_is_swapped_for_a_link_does_not_lead_out() {
    in_mount_namespace(async |node| {
        node.mount(json!([{"name": "v", "emptyDir": {"medium": "Memory"}}]));
        node.succeed().await;
        let (folder, link) = (node.path("v").join("folder"), node.path("v").join("link"));
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("keep"), "inside").unwrap();
        symlink(node.outside(), &link).unwrap();
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let swapper = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                renameat_with(CWD, &folder, CWD, &link, RenameFlags::EXCHANGE).unwrap();
            }
        });
        let (mut bound, mut refused) = (0, 0);
        while bound < 200 || refused < 200 {
            match node.volumes.sub_path("v", "c", bound, "folder/keep").await {
                Ok(path) => {
                    assert_eq!(fs::read_to_string(path).unwrap(), "inside");
                    bound = (bound + 1).min(200);
                }
                Err(SubPathError::Prepare { cause: SubPathCause::Outside, .. }) => refused += 1,
                Err(error) => panic!("{error}"),
            }
        }
        stop.store(true, Ordering::Relaxed);
        swapper.join().unwrap();
    });
}
