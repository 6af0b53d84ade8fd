//! configMap, secret, downwardAPI and projected volumes.

use std::fs;
use std::time::Duration;

use serde_json::json;
use skiff_volumes::Volume;
use tokio::time::{Instant, sleep_until};

use crate::support::{access, in_mount_namespace, mount_tmpfs, names};

#[test]
fn keys_come_and_go_and_only_a_change_renames_data() {
    in_mount_namespace(async |node| {
        node.mount(json!([{"name": "v", "configMap": {"name": "m", "optional": true}}]));
        assert_eq!(node.succeed().await.refresh_at, None);
        let dir = node.pod_dir.join("volumes/kubernetes.io~configmap/v");
        let expected = Volume::Path { path: dir.clone(), read_only: true, managed: true };
        assert_eq!(node.volumes.volume("v"), Some(&expected));
        assert_eq!(names(&dir), ["..DATED", "..data"]);

        node.api.put("m", json!({"a": "1", "b.bin": "2"}));
        node.succeed().await;
        assert_eq!([node.read("v", "a"), node.read("v", "b.bin")], ["1", "2"]);
        assert_eq!(
            [access(&dir).0, access(dir.join("..data")).0, access(dir.join("a")).0],
            [0o777, 0o755, 0o644]
        );

        // Without a change it does not even look; after a restart it mends, and keeps the files.
        let dated = fs::read_link(dir.join("..data")).unwrap();
        fs::remove_file(dir.join("a")).unwrap();
        fs::create_dir(dir.join("..2000_left_by_a_crash")).unwrap();
        node.succeed().await;
        assert!(!dir.join("a").exists());
        node.restart_agent();
        node.succeed().await;
        assert_eq!(names(&dir), ["..DATED", "..data", "a", "b.bin"]);
        assert_eq!(fs::read_link(dir.join("..data")).unwrap(), dated);

        node.api.put("m", json!({"a": "3"}));
        node.succeed().await;
        assert_eq!(names(&dir), ["..DATED", "..data", "a"]);
        assert_eq!(node.read("v", "a"), "3");
        node.api.objects.clear();
        node.succeed().await;
        assert_eq!(names(&dir), ["..DATED", "..data"]);
    });
}

#[test]
fn a_lost_source_is_reported_and_leaves_the_content() {
    in_mount_namespace(async |node| {
        node.mount(
            json!([{"name": "v", "secret": {"secretName": "s", "items": [{"key": "k", "path": "f"}]}}]),
        );
        assert_eq!(node.fail().await, r#"MountVolume.SetUp failed for volume "v" : secret "s" not found"#);
        assert!(node.volumes.volume("v").is_none() && node.set_up().await.refresh_at.is_some());
        node.api.put("s", json!({"k": "1"}));
        node.succeed().await;
        assert_eq!(node.mount_count(), 1);

        node.api.put("s", json!({}));
        assert!(node.fail().await.ends_with("references non-existent secret key: k"));
        assert_eq!(node.read("v", "f"), "1");
        node.api.is_away = true;
        node.restart_agent();
        assert!(node.fail().await.contains("cannot reach the API server"));
        assert_eq!(node.read("v", "f"), "1");

        // A reboot empties the tmpfs.
        rustix::mount::unmount(node.path("v"), rustix::mount::UnmountFlags::empty()).unwrap();
        node.restart_agent();
        node.fail().await;
        assert!(node.volumes.volume("v").is_none());
    });
}

#[test]
fn modes_and_owners_follow_the_security_context() {
    in_mount_namespace(async |node| {
        node.api.put("m", json!({"k": "1"}));
        node.pod["metadata"]["labels"] = json!({"app": "a"});
        node.pod["spec"]["securityContext"] = json!({"runAsUser": 1000, "fsGroup": 2000});
        let items = json!([{"key": "k", "path": "./d//e/f", "mode": 0o500}, {"key": "absent", "path": "x"}]);
        node.mount(json!([{"name": "v", "projected": {"defaultMode": 0o404, "sources": [
            {"configMap": {"name": "m", "optional": true, "items": items}},
            {"serviceAccountToken": {"path": "token"}},
            {"downwardAPI": {"items": [
                {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}},
                {"path": "memory", "resourceFieldRef": {"containerName": "c", "resource": "limits.memory"}},
            ]}},
        ]}}]));
        node.succeed().await;
        let dir = node.path("v");
        assert_eq!(names(&dir), ["..DATED", "..data", "d", "labels", "memory", "token"]);
        assert_eq!(
            ["", "d/e", "d/e/f", "labels", "token"].map(|path| access(dir.join(path))),
            [(0o3777, 0, 2000), (0o2755, 0, 2000), (0o540, 0, 2000), (0o444, 0, 2000), (0o640, 1000, 2000)]
        );
        assert_eq!(node.read("v", "memory"), "1073741824");
        node.pod["metadata"]["labels"]["app"] = json!("b");
        node.succeed().await;
        assert_eq!([node.read("v", "labels"), node.read("v", "token")], [r#"app="b""#, "t1"]);

        // With two users, the token belongs to neither.
        node.pod["spec"]["securityContext"] = json!({"runAsUser": 1000});
        node.pod["spec"]["initContainers"] = json!([{"name": "i", "securityContext": {"runAsUser": 1}}]);
        node.succeed().await;
        assert!(matches!(access(dir.join("token")), (0o404, 0, _)));
    });
}

#[test]
fn a_token_is_renewed_and_outlasts_a_failed_renewal() {
    in_mount_namespace(async |node| {
        let token = json!({"path": "token", "audience": "vault", "expirationSeconds": 1_000_000});
        node.mount(json!([{"name": "v", "projected": {"sources": [{"serviceAccountToken": token}]}}]));
        let seconds = |due: Instant| (due - Instant::now()).as_secs();
        let due = node.succeed().await.refresh_at.unwrap();
        assert!((86_389..=86_400).contains(&seconds(due)));
        let request = node.api.token_requests.lock().unwrap()[0].clone();
        assert_eq!(request.audiences.unwrap(), ["vault"]);
        assert_eq!(request.bound_object_ref.unwrap().uid.unwrap(), "uid");
        sleep_until(due - Duration::from_secs(1)).await;
        assert_eq!(node.succeed().await.refresh_at, Some(due));

        sleep_until(due).await;
        node.api.is_away = true;
        assert!(node.fail().await.contains("failed to fetch token"));
        let retry = node.set_up().await.refresh_at.unwrap();
        assert!(retry > Instant::now() && seconds(retry) == 0);
        assert_eq!(node.read("v", "token"), "t1");

        sleep_until(retry).await;
        (node.api.is_away, node.api.max_expiration) = (false, Some(1000));
        let due = node.succeed().await.refresh_at.unwrap();
        assert!((750..=800).contains(&seconds(due)));
        assert_eq!(node.read("v", "token"), "t3");
    });
}

#[test]
fn a_full_disk_leaves_the_old_content_and_no_litter() {
    in_mount_namespace(async |node| {
        node.mount(json!([{"name": "v", "configMap": {"name": "m"}}]));
        // Out of blocks; then out of inodes at each step of the update, until it fits.
        mount_tmpfs(&node.pod_dir, c"size=64k");
        node.api.put("m", json!({"a": "old"}));
        node.succeed().await;
        node.api.put("m", json!({"a": "new", "b": "x".repeat(100_000)}));
        let pod_dir = node.pod_dir.clone();
        let remount = |options: String| {
            rustix::mount::mount_remount(&pod_dir, rustix::mount::MountFlags::empty(), options).unwrap();
        };
        let used = skiff_volumes::disk_usage(&pod_dir).unwrap().inodes;
        for inodes in used..used + 6 {
            assert!(node.fail().await.contains("No space left on device"));
            assert_eq!(names(node.path("v")), ["..DATED", "..data", "a"]);
            assert_eq!(node.read("v", "a"), "old");
            remount(format!("size=1m,nr_inodes={inodes}"));
        }
        node.succeed().await;
        assert_eq!((node.read("v", "a"), node.read("v", "b").len()), ("new".to_owned(), 100_000));
    });
}

#[test]
fn bad_paths_are_refused_before_anything_is_written() {
    in_mount_namespace(async |node| {
        node.api.put("m", json!({"k": "1"}));
        let long = "x".repeat(256);
        for path in
            ["", ".", "/etc/x", "../x", "a/../../x", "..data", "./..data/x", "a\0", &long, "d", "d/f/g"]
        {
            let items = json!([{"key": "k", "path": "d/f"}, {"key": "k", "path": path}]);
            node.mount(json!([{"name": "v", "configMap": {"name": "m", "items": items}}]));
            assert!(node.fail().await.contains(": invalid path: "), "{path}");
        }
        assert!(!node.pod_dir.exists());
    });
}
