//! The kubelet's configuration files, cloud providers, and what the kubelet sets on its host.

use serde_json::json;
use skiff_testbed::{BUSYBOX, Image, Options, condition, eventually, expect_eq, items, text};

use crate::shared::{assert_contains, scenario, start};

#[test]
fn nodes_have_what_k3s_gives_them() {
    let ns = scenario("k3s-node");
    for (node, command) in ns.cluster.nodes().zip(["server", "agent"]) {
        let object = ns.api.get(&node.path()).unwrap();
        let annotations = &object["metadata"]["annotations"];
        assert_eq!(object["spec"]["providerID"], format!("k3s://{}", node.name()));
        assert_eq!(object["metadata"]["labels"]["node.kubernetes.io/instance-type"], "k3s");
        assert_eq!(annotations["k3s.io/internal-ip"], node.host.address());
        assert_contains(text(&annotations["k3s.io/node-args"]), &format!("[\"{command}\",\"--"));
        assert_eq!(node.host.fetch("http://127.0.0.1:10248/healthz").unwrap(), "ok");
        assert!(node.host.fetch("http://127.0.0.1:10248/pods").is_err());
    }
}

#[test]
fn a_node_with_configuration_files_private_mounts_and_an_external_cloud_provider() {
    let registries = Some("mirrors: {registry.test: {endpoint: ['http://10.77.0.254:5000']}}");
    let cluster =
        start(Options { server_args: &["--disable-cloud-controller"], registries, ..Options::default() });
    let (node, ns) = (cluster.server(), cluster.namespace("settings"));
    let (registry, image) = (
        skiff_testbed::Registry::start(&cluster.lab, 5000),
        Image::busybox("registry.test/old:1").file("old", "1"),
    );
    registry.push(&image);
    ns.run_pod("old", "containers: [{image: 'registry.test/old:1'}]");
    ns.delete_pod("old");
    ns.api.delete(&node.path());
    node.end("TERM");
    node.host.script("mount --make-rprivate /var/lib");
    node.host.write("/etc/skiff/kubelet.yaml", "maxPods: 1\nimageMinimumGCAge: 1s\nimageMaximumGCAge: 2s\n");
    node.host.write("/var/lib/skiff/agent/etc/kubelet.conf.d/50-own.conf", "maxPods: 222\n");
    node.set_kubelet_args(&["config=/etc/skiff/kubelet.yaml", "cloud-provider=external"]);
    node.start();

    let object = cluster.wait_node(node, "is Ready", |node| condition(node, "Ready")["status"] == "True");
    assert_eq!(object["status"]["capacity"]["pods"], "222");
    let taint = json!({"key": "node.cloudprovider.kubernetes.io/uninitialized", "value": "true", "effect": "NoSchedule"});
    assert!(
        items(&object["spec"]["taints"]).contains(&taint) && object["spec"]["providerID"].is_null(),
        "{object}"
    );

    // The extended resource makes the kubelet write the status after the provider has.
    let addresses = json!([
        {"type": "InternalIP", "address": node.host.address()},
        {"type": "ExternalIP", "address": "10.77.0.200"},
        {"type": "Hostname", "address": node.name()},
    ]);
    ns.api.patch(
        &format!("{}/status", node.path()),
        &json!({"status": {"addresses": addresses, "capacity": {"example.com/a": "1"}}}),
    );
    let object =
        cluster.wait_node(node, "is updated", |node| node["status"]["allocatable"]["example.com/a"] == "1");
    assert_eq!(object["status"]["addresses"], addresses);
    ns.api.patch(&node.path(), &json!({"spec": {"taints": null}}));

    let plugin = "
        securityContext: {sysctls: [{name: net.ipv4.ip_forward, value: '1'}]}
        volumes: [{name: plugins, hostPath: {path: /var/lib/kubelet/plugins, type: DirectoryOrCreate}}]
        containers:
        - serve: httpd -p 8080 -h /www
          securityContext: {privileged: true}
          volumeMounts: [{name: plugins, mountPath: /plugins, mountPropagation: Bidirectional}]";
    ns.run_pod("plugin", plugin);

    // Nothing has the external address, as behind a router that does not reflect it.
    ns.create_object(
        "Service",
        "web",
        "spec: {type: LoadBalancer, selector: {pod: plugin}, ports: [{port: 80, targetPort: 8080}]}",
    );
    let client =
        "containers: [{script: 'until timeout 3 wget -qO- http://10.77.0.200/; do sleep 0.2; done'}]";
    assert_contains(&ns.output_of("client", client), "hello");

    eventually("the unused image has expired", || expect_eq(node.has_image(image.name())?, false));
    assert_eq!(node.has_image(BUSYBOX), Ok(true));
}
