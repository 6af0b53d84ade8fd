//! A runtime that somebody else runs, and a node that has lost all its processes.

use skiff_testbed::{Node, Options, eventually, expect_eq};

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
