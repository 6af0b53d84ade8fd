//! Pods whose volumes multiply.

use serde_json::{Value, json};

use crate::support::in_mount_namespace;

fn repeated(count: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..count).map(item).collect()
}

#[test]
fn a_key_at_too_many_paths_fails_its_volume_and_the_token_is_still_written() {
    in_mount_namespace(async |node| {
        node.api.put("s", json!({"large": "x".repeat(1 << 20), "empty": ""}));
        let token =
            json!({"name": "z", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}});
        for (key, count, dirs, limit) in [("large", 1500, 0, "64 MiB"), ("empty", 30, 1000, "20000 files")] {
            let items =
                repeated(count, |n| json!({"key": key, "path": format!("{n}/{}f", "d/".repeat(dirs))}));
            node.mount(json!([{"name": "v", "secret": {"secretName": "s", "items": items}}, token]));
            let message = node.fail().await;
            assert!(message.contains(&format!("limit of {limit}")), "{message}");
            assert_eq!((node.volumes.volume("v"), node.mount_count()), (None, 1));
            assert_eq!(node.read("z", "token"), "t1");
        }

        node.pod["metadata"]["annotations"] = json!({"a": "x".repeat(200_000)});
        let items = repeated(
            1000,
            |n| json!({"path": n.to_string(), "fieldRef": {"fieldPath": "metadata.annotations"}}),
        );
        node.mount(json!([{"name": "v", "downwardAPI": {"items": items}}]));
        assert!(node.fail().await.contains("limit of 64 MiB"));

        let items = repeated(3, |n| json!({"key": "large", "path": n.to_string()}));
        node.mount(json!([{"name": "v", "secret": {"secretName": "s", "items": items}}]));
        node.succeed().await;
        assert_eq!(node.read("v", "2").len(), 1 << 20);
    });
}

#[test]
fn a_pod_with_too_many_volumes_or_tokens_gets_none() {
    in_mount_namespace(async |node| {
        node.mount(repeated(513, |n| json!({"name": format!("v{n}"), "emptyDir": {"medium": "Memory"}})));
        assert!(node.fail().await.ends_with("limit of 512 volumes"));
        let sources = repeated(65, |n| json!({"serviceAccountToken": {"path": n.to_string()}}));
        node.mount(json!([{"name": "v", "projected": {"sources": sources}}]));
        assert!(node.fail().await.ends_with("limit of 64 projected tokens"));
        assert!(node.mount_count() == 0 && node.api.token_requests.lock().unwrap().is_empty());
    });
}
