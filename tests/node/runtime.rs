//! A runtime that somebody else runs, a node that has lost all its processes, and one that succeeds K3s.

use std::os::unix::net::UnixListener;

use skiff_testbed::{Node, Options, eventually, expect_eq, require};

use crate::shared::{start, wait_cleaned_up};

#[test]
fn an_external_runtime_is_used_and_outlives_skiff() {
    let cluster = start(Options::default());
    let (ns, node) = (cluster.namespace("external"), cluster.server());
    let before = ns.run_pod("before", "{}");
    let containerd = node.containerd_without_skiff();
    node.start_with(&["--container-runtime-endpoint", &format!("unix://{}", Node::CONTAINERD)]);
    eventually("the server is back", || ns.api.raw("/readyz"));

    assert_eq!(ns.output_of("after", "containers: [{script: echo outside}]"), "outside\n");
    assert_eq!(ns.exec("before", "echo inside"), "inside\n");
    assert_eq!(ns.pod("before").container("main"), before.container("main"));
    node.end("TERM");
    assert_eq!(node.containerd().pid, containerd);
}

#[test]
fn pods_return_after_a_reboot_as_their_policy_says() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let (ns, node) = (cluster.namespace("reboot"), cluster.worker());
    ns.create_object("Secret", "word", "stringData: {key: kept}");
    let spec = "
        volumes: [{name: data, emptyDir: {}}, {name: secret, secret: {secretName: word}}]
        initContainers: [{name: init, script: echo init >> /data/runs, volumeMounts: [{name: data, mountPath: /data}]}]
        containers: [{volumeMounts: [{name: data, mountPath: /data}, {name: secret, mountPath: /file, subPath: key}]}]";
    ns.run_pod("always", spec);
    ns.run_pod("never", "restartPolicy: Never");
    let deleted = ns.run_pod("deleted", "{}");

    node.lose_all_but_the_disk();
    ns.api.delete(&ns.path("pods/deleted?gracePeriodSeconds=0"));
    node.start();

    let pod = ns.wait("always", "runs again", |pod| pod.restarts("main") == 1 && pod.is_ready());
    assert_eq!(ns.exec("always", "cat /data/runs /file"), "init\ninit\nkept");
    let never = ns.wait_ended("never");
    assert_eq!((never.phase(), never.restarts("main")), ("Failed", 0));
    wait_cleaned_up(node, deleted.uid());
    eventually("only the running pod has an address", || {
        let addresses = node.host.try_script("find /var/lib /run -xdev -name '10.42.*' -printf '%f\\n'")?;
        expect_eq(addresses.trim(), pod.ip())
    });
}

#[test]
fn after_a_takeover_the_kubelet_folder_is_adopted_once_k3s_and_its_pods_have_ended() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let (ns, node) = (cluster.namespace("takeover"), cluster.worker());
    let spec = "
        volumes: [{name: data, emptyDir: {}}]
        containers: [{volumeMounts: [{name: data, mountPath: /data}]}]";
    // It stands for a pod of K3s, whose folder and cgroup are the same.
    let pod = ns.run_pod("box", spec);
    ns.exec("box", "echo kept > /data/file");
    node.end("KILL");
    let stranded = "pods/0a/volumes/kubernetes.io~iscsi/pv";
    node.host.script(&format!(
        "cd /var/lib/kubelet; rm skiff-kubelet pod-resources/kubelet.sock device-plugins/kubelet.sock
         mkdir -p checkpoints {stranded}
         touch cpu_manager_state memory_manager_state allocated_pods_state {stranded}/file"
    ));
    let wait_log = |part: &str| eventually(part, || require(node.log().contains(part), "it is not logged"));
    node.start();
    wait_log("belongs to another kubelet: to replace K3s, run skiff takeover");

    let kubelet = UnixListener::bind(node.host.path("/var/lib/kubelet/pod-resources/kubelet.sock")).unwrap();
    node.host.write("/var/lib/skiff/takeover/finished", r#"{"version":1,"places":[]}"#);
    wait_log("another kubelet listens on");
    drop(kubelet);
    wait_log(&format!("pod {} of another kubelet still runs", pod.uid()));

    node.lose_all_but_the_disk();
    node.start();
    ns.wait("box", "runs again", |pod| pod.restarts("main") == 1 && pod.is_ready());
    assert_eq!(ns.exec("box", "cat /data/file"), "kept\n");
    wait_log(stranded);
    assert_eq!(node.host.list(&format!("/var/lib/kubelet/{stranded}")), ["file"]);
}
