//! Pods from files, and their mirror pods.

use serde_json::json;
use skiff_testbed::{Options, eventually, pod_spec, text};

use crate::shared::{scenario, start, wait_cleaned_up};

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

#[test]
fn files_that_change_while_skiff_is_down_are_taken_as_if_it_had_run() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let (ns, node) = (cluster.namespace("static-restart"), cluster.worker());
    let file = |name: &str| format!("/var/lib/skiff/agent/pod-manifests/{name}.yaml");
    let write = |name: &str, word: &str| {
        let spec = pod_spec(&format!(
            "
            terminationGracePeriodSeconds: 600
            volumes: [{{name: host, hostPath: {{path: /var/lib/{name}, type: DirectoryOrCreate}}}}]
            containers:
            - serve: echo start {word} >> /host/journal; echo {word}
              lifecycle: {{preStop: {{exec: {{command: [sh, -c, 'sleep 3; echo stop {word} >> /host/journal']}}}}}}
              volumeMounts: [{{name: host, mountPath: /host}}]"
        ));
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": ns.name}, "spec": spec});
        node.host.write(&file(name), pod.to_string());
    };
    for name in ["changed", "broken"] {
        write(name, "one");
        ns.wait_log(&format!("{name}-n2"), "main", "one");
    }
    node.end("KILL");
    write("changed", "two");
    node.host.write(&file("broken"), "spec: [");
    node.start();

    ns.wait_log("changed-n2", "main", "two");
    let journal = |name: &str| node.host.read(&format!("/var/lib/{name}/journal")).unwrap();
    assert_eq!(journal("changed"), "start one\nstop one\nstart two\n");
    assert_eq!(
        (journal("broken").as_str(), ns.exec("broken-n2", "echo alive").as_str()),
        ("start one\n", "alive\n")
    );
}
