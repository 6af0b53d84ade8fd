//! Real CoreDNS in place of the built-in DNS, and back.

use serde_json::json;
use skiff_addons::images;
use skiff_testbed::{Families, Image, Namespace, Options, eventually, expect_eq, items, require};

use crate::shared;

const KUBE_DNS: &str = "/api/v1/namespaces/kube-system/services/kube-dns";
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// Waits until the answer to a pod's `nslookup` has some text.
#[track_caller]
fn wait_lookup(ns: &Namespace<'_>, arguments: &str, part: &str) {
    eventually(&format!("nslookup {arguments} says {part}"), || {
        let done =
            ns.kubectl().start("exec client", Some(&format!("nslookup -timeout=1 {arguments}"))).finish();
        require(done.stdout.contains(part), format_args!("{}{}", done.stdout, done.stderr))
    });
}

#[test]
fn coredns_answers_pods_with_its_custom_config_map_until_the_switch_back() {
    let server_args = &["--system-default-registry=images.test", "--cluster-domain=boats.test"];
    let cluster = shared::start(Options { families: Families::Dual, server_args, ..Options::default() });
    let (ns, server, api) = (cluster.namespace("coredns"), cluster.server(), &cluster.api);
    let program = std::fs::read(skiff_test_support::tools::coredns()).unwrap();
    let image = Image::busybox(&format!("images.test/{}", images::COREDNS)).program("/coredns", program);
    server.add_image(&image);
    ns.run_pod("client", "{}");
    let builtin = api.get(KUBE_DNS).unwrap();
    assert_eq!(builtin["spec"]["clusterIPs"], json!(["10.43.0.10", "fd43::a"]));
    let custom = json!({
        "alias.override": "rewrite name api.alias.test kubernetes.default.svc.boats.test\n",
        "harbour.server": "harbour.test:53 {\n  hosts {\n    192.0.2.7 pier.harbour.test\n  }\n}\n",
    });
    let custom = json!({"metadata": {"name": "coredns-custom"}, "data": custom});
    api.create("/api/v1/namespaces/kube-system/configmaps", &custom);
    server.wait_for_image(image.name());

    server.end("TERM");
    server.start_with(&["--cluster-dns-provider=coredns"]);
    wait_lookup(&ns, "-type=a pier.harbour.test", "192.0.2.7");
    wait_lookup(&ns, "-type=a pier.harbour.test fd43::a", "192.0.2.7");
    wait_lookup(&ns, "-type=a kubernetes.default.svc.boats.test", "Address: 10.43.0.1\n");
    wait_lookup(&ns, "-type=a api.alias.test", "Address: 10.43.0.1\n");
    wait_lookup(&ns, "-type=aaaa n1.", "fd77::1");
    let service = api.get(KUBE_DNS).unwrap();
    assert_eq!(service["metadata"]["uid"], builtin["metadata"]["uid"], "the address was never free");
    assert_eq!(service["metadata"]["labels"].get(PROXY_NAME), None);

    server.end("TERM");
    server.start();
    eventually("CoreDNS is gone", || {
        api.absent("/apis/apps/v1/namespaces/kube-system/deployments/coredns")?;
        api.absent("/api/v1/namespaces/kube-system/configmaps/coredns")?;
        let slices = api.list("/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices")?;
        expect_eq(
            slices
                .iter()
                .flat_map(|slice| items(&slice["endpoints"]))
                .filter(|endpoint| endpoint["targetRef"]["kind"] == "Pod")
                .filter(|endpoint| endpoint["conditions"]["ready"] == true)
                .count(),
            0,
        )
    });
    assert_eq!(api.get(KUBE_DNS).unwrap()["metadata"]["labels"][PROXY_NAME], "skiff-dns");
    let web = ns.create_object("Service", "web", "spec: {ports: [{port: 80}]}");
    let name = format!("web.{}.svc.boats.test", ns.name);
    // It may still answer while it terminates.
    eventually("its pod is gone", || expect_eq(api.list("/api/v1/namespaces/kube-system/pods")?.len(), 0));
    wait_lookup(&ns, &format!("-type=a {name}"), &format!("Address: {}\n", shared::cluster_ips(&web)[0]));
}
