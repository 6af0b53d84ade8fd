//! Pods from files, and their mirror pods.

use serde_json::json;
use skiff_testbed::{eventually, pod_spec, text};

use crate::shared::{scenario, wait_cleaned_up};

#[test]
fn a_static_pod_follows_its_file_and_has_a_mirror_pod() {
    let ns = scenario("static");
    let host = &ns.node.host;
    let file = format!("/var/lib/skiff/agent/pod-manifests/{}.yaml", ns.name);
    let write = |word: &str| {
        let spec = pod_spec(&format!("containers: [{{serve: echo {word}}}]"));
        let metadata = json!({"name": "fixed", "namespace": ns.name});
        host.write(
            &file,
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string(),
        );
    };
    let name = format!("fixed-{}", ns.node.name());
    // A file that is no pod keeps no other from running.
    host.write(&file.replace(".yaml", "-broken.yaml"), "spec: [");
    write("one");
    let first = ns.wait_ready(&name);
    let annotations = &first["metadata"]["annotations"];
    let hash = text(&annotations["kubernetes.io/config.hash"]);
    assert_eq!(annotations["kubernetes.io/config.source"], "file");
    assert_eq!(annotations["kubernetes.io/config.mirror"], hash);
    let owner = &first["metadata"]["ownerReferences"][0];
    assert_eq!(
        json!([owner["kind"], owner["name"], owner["controller"]]),
        json!(["Node", ns.node.name(), true])
    );
    ns.wait_log(&name, "main", "one");
    assert_eq!(ns.exec(&name, "hostname"), format!("{name}\n"));

    ns.api.delete(&ns.path(&format!("pods/{name}")));
    let again = ns.wait(&name, "is mirrored again", |pod| pod.uid() != first.uid() && pod.is_ready());
    assert_eq!(again.container("main")["containerID"], first.container("main")["containerID"]);

    write("two");
    ns.wait_log(&name, "main", "two");
    wait_cleaned_up(ns.node, hash);
    let second = ns.wait(&name, "mirrors the new file", |pod| pod.uid() != again.uid());

    host.script(&format!("rm {file} {}", file.replace(".yaml", "-broken.yaml")));
    eventually("the mirror pod is gone", || ns.api.absent(&ns.path(&format!("pods/{name}"))));
    wait_cleaned_up(ns.node, text(&second["metadata"]["annotations"]["kubernetes.io/config.hash"]));
}
