//! The service proxy between real pods, nodes and the outside. Its rules are tested in detail in `skiff-proxy`.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_testbed::{
    Answer, Families, Namespace, Netns, Options, Protocol, eventually, expect_eq, pod_spec, require, yaml,
};

use crate::shared::{EchoPod, PORT, both_backends, cluster_ips, start, vxlan};

/// How long an answer that must come may take.
const ANSWER: Duration = Duration::from_secs(30);
/// How long an attempt may take that is repeated, or that must get no answer.
const ATTEMPT: Duration = Duration::from_millis(500);

/// A dual-stack Service with port 80 by TCP and UDP.
struct Service(Value);

impl Service {
    /// `spec` is YAML.
    fn create(ns: &Namespace<'_>, name: &str, spec: &str) -> Service {
        let mut spec = yaml(spec);
        let port =
            |name, protocol| json!({"name": name, "protocol": protocol, "port": 80, "targetPort": PORT});
        spec["ports"] = json!([port("tcp", "TCP"), port("udp", "UDP")]);
        spec["ipFamilyPolicy"] = json!("RequireDualStack");
        Service(ns.create_object("Service", name, &json!({"spec": spec}).to_string()))
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        cluster_ips(&self.0).into_iter().map(|ip| (ip, 80).into()).collect()
    }

    fn node_port(&self, protocol: Protocol) -> u16 {
        port(&self.0["spec"]["ports"][usize::from(protocol == Protocol::Udp)]["nodePort"])
    }
}

pub(crate) fn port(value: &Value) -> u16 {
    value.as_u64().and_then(|port| port.try_into().ok()).expect("a port")
}

fn label(ns: &Namespace<'_>, pod: &str, app: &str) {
    ns.patch(&format!("pods/{pod}"), &format!("metadata: {{labels: {{app: {app}}}}}"));
}

/// Who answers 32 connections.
fn servers(from: &Netns, to: SocketAddr, timeout: Duration) -> Result<BTreeSet<String>, String> {
    let ask = |_| from.ask(Protocol::Tcp, to, timeout).map(|answer| answer.server);
    (0..32).map(ask).collect::<io::Result<_>>().map_err(|error| error.to_string())
}

#[track_caller]
fn wait_for_servers(from: &Netns, to: SocketAddr, expected: &[&str]) {
    eventually(&format!("{to} leads to {expected:?}"), || {
        expect_eq(Vec::from_iter(servers(from, to, ATTEMPT)?), expected)
    });
}

#[track_caller]
fn wait_for_error(from: &Netns, to: SocketAddr, kind: io::ErrorKind) {
    eventually(&format!("{to} gives {kind}"), || {
        expect_eq(from.ask(Protocol::Tcp, to, ATTEMPT).map_err(|error| error.kind()), Err(kind))
    });
}

/// The whole answer to a GET from the calling thread's network.
pub(crate) fn get(to: SocketAddr, path: &str) -> io::Result<String> {
    let (mut stream, mut answer) = (TcpStream::connect_timeout(&to, ANSWER)?, String::new());
    stream.set_read_timeout(Some(ANSWER))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    stream.read_to_string(&mut answer).map(|_| answer)
}

#[track_caller]
fn wait_for_page(from: &Netns, to: SocketAddr, path: &str, parts: &[&str]) {
    eventually(&format!("{to}{path} has {parts:?}"), || {
        let answer = from.inside(|| get(to, path)).map_err(|error| error.to_string())?;
        require(parts.iter().all(|part| answer.contains(part)), &answer)
    });
}

#[test]
fn pods_nodes_and_the_outside_reach_a_service() {
    for cluster in both_backends() {
        let (ns, [one, other]) = (cluster.namespace("services"), [&cluster.agents[0], &cluster.agents[1]]);
        let service = Service::create(&ns, "web", "{type: NodePort, selector: {pod: web}}");
        let [web, near, far] = EchoPod::start(&ns, [("web", one), ("near", one), ("far", other)]);
        for (family, to) in service.addresses().into_iter().enumerate() {
            for protocol in Protocol::ALL {
                for client in [&near, &far] {
                    let expected = Answer { server: "web".to_owned(), client: client.pod.ips()[family] };
                    assert_eq!(client.netns.reach(protocol, to), expected);
                }
                assert_ne!(web.netns.reach(protocol, to).client, web.pod.ips()[family], "hairpin");
                for node in cluster.nodes() {
                    let node_port = (node.host.ips()[family], service.node_port(protocol));
                    assert_eq!(node.host.netns().reach(protocol, to).server, "web");
                    for from in [&cluster.lab.netns(), &node.host.netns(), &far.netns] {
                        assert_eq!(from.reach(protocol, node_port).server, "web");
                    }
                }
            }
            wait_for_error(&far.netns, (to.ip(), 81).into(), io::ErrorKind::ConnectionRefused);
        }

        let api = cluster_ips(&cluster.api.get("/api/v1/namespaces/default/services/kubernetes").unwrap())[0];
        far.netns.connect(Protocol::Tcp, (api, 443), ANSWER).expect("a pod reaches the API server");
        ns.patch("services/web", "spec: {selector: {pod: none}}");
        for to in service.addresses() {
            wait_for_error(&far.netns, to, io::ErrorKind::ConnectionRefused);
        }
    }
}

#[test]
fn affinity_local_policies_and_udp_flows_follow_their_service() {
    let cluster = vxlan();
    let (ns, [one, other]) = (cluster.namespace("policies"), [&cluster.agents[0], &cluster.agents[1]]);
    let (server, outside) = (cluster.server(), cluster.lab.netns());
    let [a, b, client] = EchoPod::start(&ns, [("a", one), ("b", other), ("client", server)]);
    label(&ns, "a", "web");
    label(&ns, "b", "web");

    let sticky = Service::create(&ns, "sticky", "{selector: {pod: b}, sessionAffinity: ClientIP}");
    sticky.addresses().into_iter().for_each(|to| wait_for_servers(&client.netns, to, &["b"]));
    ns.patch("services/sticky", "spec: {selector: {pod: null, app: web}}");
    for address in a.pod.ips() {
        eventually("the new endpoint is in force", || {
            let family = if address.is_ipv4() { "ip" } else { "ip6" };
            let endpoints = server
                .host
                .try_script(&format!("nft list map {family} skiff-proxy address-tcp-endpoints"))?;
            require(endpoints.contains(&format!(": {address} . {PORT}")), &endpoints)
        });
    }
    for to in sticky.addresses() {
        assert_eq!(Vec::from_iter(servers(&client.netns, to, ANSWER).unwrap()), ["b"]);
    }
    ns.patch("services/sticky", "spec: {sessionAffinity: None, sessionAffinityConfig: null}");
    sticky.addresses().into_iter().for_each(|to| wait_for_servers(&client.netns, to, &["a", "b"]));

    // The class keeps the built-in load balancer away.
    let spec = "{type: LoadBalancer, loadBalancerClass: example.com/none, selector: {app: web},
                 externalTrafficPolicy: Local, internalTrafficPolicy: Local}";
    let local = Service::create(&ns, "local", spec);
    let (node_port, health) = (local.node_port(Protocol::Tcp), port(&local.0["spec"]["healthCheckNodePort"]));
    for (family, to) in local.addresses().into_iter().enumerate() {
        for (node, pod) in [(one, &a), (other, &b)] {
            let address = node.host.ips()[family];
            wait_for_servers(&pod.netns, to, &[pod.pod.name()]);
            wait_for_servers(&outside, (address, node_port).into(), &[pod.pod.name()]);
            assert_eq!(outside.reach(Protocol::Tcp, (address, node_port)).client, cluster.lab.ips()[family]);
            wait_for_page(
                &outside,
                (address, health).into(),
                "/healthz",
                &[" 200 ", r#""localEndpoints":1"#],
            );
        }
        let address = server.host.ips()[family];
        wait_for_page(&outside, (address, health).into(), "/healthz", &[" 503 ", r#""localEndpoints":0"#]);
        wait_for_servers(&client.netns, (address, node_port).into(), &["a", "b"]);
        wait_for_error(&outside, (address, node_port).into(), io::ErrorKind::TimedOut);
        wait_for_error(&client.netns, to, io::ErrorKind::TimedOut);
    }

    // Both endpoints keep answering, so only the deletion of a flow's conntrack entry moves it.
    let udp = Service::create(&ns, "udp", "{selector: {pod: a}}");
    let open = |to| client.netns.connect(Protocol::Udp, to, ATTEMPT).unwrap();
    let mut flows: Vec<_> = udp.addresses().into_iter().map(open).collect();
    for name in ["a", "b"] {
        ns.patch("services/udp", &format!("spec: {{selector: {{pod: {name}}}}}"));
        for flow in &mut flows {
            eventually("the flow moves", || {
                expect_eq(flow.ask().map_err(|error| error.to_string())?.server, name)
            });
        }
    }
}

#[test]
fn a_service_that_cannot_be_programmed_gets_an_event_and_holds_up_no_other() {
    let cluster = vxlan();
    let (ns, server) = (cluster.namespace("events"), cluster.server().host.address());
    ns.create_object(
        "Service",
        "greedy",
        &format!("spec: {{externalIPs: [{server}], ports: [{{port: 6443}}]}}"),
    );
    let services = ["first", "second"].map(|name| Service::create(&ns, name, "externalIPs: [192.0.2.80]"));
    ns.wait_event("greedy", "ReservedPort", &format!("{server}:6443/TCP"));
    let event = ns.wait_event("second", "ServiceAddressConflict", "/first has it");
    assert_eq!(event["type"], "Warning");
    for node in cluster.nodes() {
        let netns = node.host.netns();
        wait_for_error(&netns, services[1].addresses()[0], io::ErrorKind::ConnectionRefused);
        let api = (server.parse::<IpAddr>().unwrap(), 6443);
        netns.connect(Protocol::Tcp, api, ANSWER).expect("the API server is not captured");
    }
}

#[test]
fn a_rolling_update_loses_no_request() {
    let cluster = vxlan();
    let ns = cluster.namespace("rolling");
    let apply = |version: &str| {
        let spec = pod_spec(&format!(
            "
            terminationGracePeriodSeconds: 30
            containers:
            - serve: mkdir -p /tmp/www; echo {version} > /tmp/www/index.html; httpd -p {PORT} -h /tmp/www
              readinessProbe: {{httpGet: {{port: {PORT}}}, periodSeconds: 1, timeoutSeconds: 30}}
              lifecycle: {{preStop: {{sleep: {{seconds: 5}}}}}}"
        ));
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
            "spec": {
                "replicas": 2,
                "selector": {"matchLabels": {"app": "web"}},
                "template": {"metadata": {"labels": {"app": "web"}}, "spec": spec},
            },
        });
        ns.kubectl().apply(&deployment.to_string());
    };
    apply("one");
    let service = Service::create(&ns, "web", "{type: NodePort, selector: {app: web}}");
    let node_port = (cluster.agents[1].host.ips()[0], service.node_port(Protocol::Tcp)).into();
    let client = ns.run_pod("client", "{}");
    let clients = [
        (client.netns(), service.addresses()[0]),
        (client.netns(), service.addresses()[1]),
        (cluster.lab.netns(), node_port),
    ];
    clients.iter().for_each(|(from, to)| wait_for_page(from, *to, "/", &["one\n"]));
    ns.kubectl().ok("rollout status deployment/web");

    let done = AtomicBool::new(false);
    let load = |to: SocketAddr| {
        let mut pages = Vec::new();
        // The last request begins after the update.
        for last in std::iter::repeat_with(|| done.load(Ordering::SeqCst)) {
            let page = get(to, "/").unwrap_or_else(|error| error.to_string());
            pages.push(page.lines().last().unwrap_or_default().to_owned());
            if last {
                break;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        pages
    };
    std::thread::scope(|scope| {
        let loads = clients.each_ref().map(|(from, to)| scope.spawn(move || from.inside(|| load(*to))));
        let update = scope.spawn(|| {
            apply("two");
            ns.kubectl().ok("rollout status deployment/web");
            eventually("the old pods are gone", || expect_eq(ns.pods("app=web")?.len(), 2));
        });
        let updated = update.join();
        done.store(true, Ordering::SeqCst);
        updated.expect("the update ends");
        for pages in loads.map(|load| load.join().unwrap()) {
            assert_eq!(Vec::from_iter(BTreeSet::from_iter(&pages)), ["one", "two"], "of {}", pages.len());
        }
    });
}

#[test]
fn rules_outlive_the_agent_come_back_after_a_flush_and_go_when_disabled() {
    let node_args = &["--kube-proxy-arg=metrics-bind-address=0.0.0.0", "--kube-proxy-arg=ipvs-scheduler=rr"];
    let cluster = start(Options { agents: 1, families: Families::Dual, node_args, ..Options::default() });
    let (ns, server, agent) = (cluster.namespace("restart"), cluster.server(), cluster.worker());
    let [_web, _next, client] = EchoPod::start(&ns, [("web", agent), ("next", agent), ("client", agent)]);
    let service = Service::create(&ns, "web", "{type: NodePort, selector: {pod: web}}");
    let moved = Service::create(&ns, "moved", "{selector: {pod: web}}");
    let (outside, mut connections) = (cluster.lab.netns(), Vec::new());
    for (to, address) in service.addresses().into_iter().zip(agent.host.ips()) {
        for protocol in Protocol::ALL {
            for (from, to) in [(&client.netns, to), (&outside, (address, service.node_port(protocol)).into())]
            {
                from.reach(protocol, to);
                connections.push(from.connect(protocol, to, ANSWER).unwrap());
            }
        }
    }
    let mut assert_unbroken = || {
        connections.iter_mut().for_each(|connection| assert_eq!(connection.ask().unwrap().server, "web"));
        for to in service.addresses() {
            assert_eq!(client.netns.ask(Protocol::Tcp, to, ANSWER).unwrap().server, "web");
        }
    };
    client.netns.reach(Protocol::Udp, moved.addresses()[0]);
    let mut flow = client.netns.connect(Protocol::Udp, moved.addresses()[0], ANSWER).unwrap();
    assert_eq!(flow.ask().unwrap().server, "web");
    assert_unbroken();

    agent.end("KILL");
    ns.patch("services/moved", "spec: {selector: {pod: next}}");
    assert_unbroken();
    agent.start();
    eventually("the flow that went stale meanwhile moves", || {
        assert_unbroken();
        expect_eq(flow.ask().map_err(|error| error.to_string())?.server, "next")
    });
    assert_unbroken();

    for path in ["/healthz", "/livez"] {
        wait_for_page(
            &agent.host.netns(),
            ([127, 0, 0, 1], 10256).into(),
            path,
            &[" 200 ", r#""healthy":true"#],
        );
    }
    let full_syncs = r#"kubeproxy_sync_full_proxy_rules_duration_seconds_count{ip_family="IPv6"} 1"#;
    wait_for_page(&outside, (agent.host.ips()[0], 10249).into(), "/metrics", &[full_syncs]);
    assert!(agent.log().contains("--kube-proxy-arg ipvs-scheduler has no effect"));

    agent.host.script("nft flush ruleset");
    for to in service.addresses() {
        assert_eq!(client.netns.reach(Protocol::Tcp, to).server, "web");
    }

    let has_rules = || server.host.script("nft list tables").contains("skiff-proxy");
    assert!(has_rules());
    server.end("TERM");
    server.start_with(&["--disable-kube-proxy"]);
    eventually("the tables are removed", || require(!has_rules(), "they are there"));
}
