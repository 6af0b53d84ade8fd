//! Pod addresses on one node, host ports, the host's network and masquerade.

use skiff_testbed::{Lab, eventually, require, text};

use crate::shared::{WEB, assert_contains, scenario};

#[test]
fn pods_of_a_node_reach_each_other_under_their_own_addresses() {
    let ns = scenario("pod-to-pod");
    ns.create_pod("client", "{}");
    let server =
        ns.run_pod("server", &WEB.replace("httpd -p 8080 -h /www", "httpd -f -v -p 0.0.0.0:8080 -h /www &"));
    let client = ns.wait_ready("client");
    let node = ns.api.get(&ns.node.path()).unwrap();
    for pod in [&server, &client] {
        let (network, _) = pod.ip().rsplit_once('.').unwrap();
        assert_eq!(text(&node["spec"]["podCIDR"]), format!("{network}.0/24"));
    }
    assert_eq!(ns.node.host.fetch(&format!("http://{}:8080/", server.ip())).unwrap(), "hello\n");
    assert_eq!(ns.exec("client", &format!("wget -qO- {}:8080", server.ip())), "hello\n");
    ns.wait_log("server", "main", &format!("{}:", client.ip()));
}

#[test]
fn traffic_that_leaves_the_node_is_masqueraded() {
    let ns = scenario("masquerade");
    let (port, requests) = ns.http_listener();
    ns.output_of("client", &format!("containers: [{{script: 'wget -qO- {}:{port}'}}]", Lab::ADDRESS));
    assert_eq!(requests.try_recv().unwrap().0.ip().to_string(), ns.node.host.address());
}

#[test]
fn a_host_port_leads_to_one_pod_and_goes_with_it() {
    let ns = scenario("host-port");
    let spec = WEB.replace("containerPort: 8080", "containerPort: 8080, hostPort: 18080");
    ns.run_pod("web", &spec);
    let url = format!("http://{}:18080/", ns.node.host.address());
    assert_eq!(ns.cluster.lab.fetch(&url).unwrap(), "hello\n");
    assert_eq!(ns.node.host.fetch(&url).unwrap(), "hello\n");

    ns.create_pod("rival", &spec);
    assert_eq!(ns.wait_ended("rival")["status"]["reason"], "NodePorts");
    ns.delete_pod("web");
    eventually("the port is closed", || {
        let answer = ns.cluster.lab.fetch(&url);
        require(answer.as_ref().is_err_and(|error| error.contains("curl: (7)")), format_args!("{answer:?}"))
    });
}

#[test]
fn a_host_network_pod_has_the_address_and_name_of_its_node() {
    let ns = scenario("host-network");
    let pod = ns.run_pod("web", &format!("\n    hostNetwork: true{}", WEB.replace("8080", "18081")));
    assert_eq!(pod.ip(), ns.node.host.address());
    assert_eq!(ns.cluster.lab.fetch(&format!("http://{}:18081/", pod.ip())).unwrap(), "hello\n");
    assert_contains(&ns.exec("web", "echo on $(hostname)."), &format!("on {}.", ns.node.name()));
}
