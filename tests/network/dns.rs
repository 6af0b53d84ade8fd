//! The built-in DNS, as pods meet it. The records themselves are tested in `skiff-dns`.

use std::error::Error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::Name;
use hickory_proto::rr::RecordType::{self, A, AAAA, PTR, SRV};
use serde_json::json;
use skiff_testbed::{Netns, Node, Options, Protocol, eventually, expect_eq, mock_resolver, require, text};

use crate::shared::{self, cluster_ips};

const DNS: [&str; 2] = ["10.43.0.10", "fd43::a"];
/// How long one query may take, where the test asks again.
const ATTEMPT: Duration = Duration::from_secs(2);
/// How long one may take that must be answered.
const TIMEOUT: Duration = Duration::from_secs(60);
const API: &str = "kubernetes.default.svc.cluster.local";

/// A name, a type, and the data of its answers or its error.
type Case<'a> = (&'a str, RecordType, &'a str);

pub(crate) fn exchange(
    protocol: Protocol,
    server: SocketAddr,
    query: &[u8],
    timeout: Duration,
) -> std::io::Result<Vec<u8>> {
    if matches!(protocol, Protocol::Udp) {
        let mut packet = vec![0; 512];
        let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.set_read_timeout(Some(timeout))?;
        socket.connect(server)?;
        socket.send(query)?;
        return socket.recv(&mut packet).map(|length| packet[..length].to_vec());
    }
    exchange_on(&TcpStream::connect_timeout(&server, timeout)?, query, timeout)
}

fn exchange_on(mut stream: &TcpStream, query: &[u8], timeout: Duration) -> std::io::Result<Vec<u8>> {
    let mut packet = vec![0; 2];
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat())?;
    stream.read_exact(&mut packet)?;
    packet.resize(u16::from_be_bytes([packet[0], packet[1]]).into(), 0);
    stream.read_exact(&mut packet).map(|()| packet)
}

/// Whether the answer is as expected at both addresses, by UDP and TCP.
fn check(from: &Netns, (name, kind, expected): Case, timeout: Duration) -> Result<(), String> {
    let ask = |protocol, server: &str| -> Result<String, Box<dyn Error>> {
        let (mut query, server) = (Message::query(), SocketAddr::new(server.parse()?, 53));
        let query = query.add_query(Query::query(Name::from_ascii(name)?, kind)).to_vec()?;
        let response = Message::from_vec(&from.inside(|| exchange(protocol, server, &query, timeout))?)?;
        let data: Vec<_> = response.answers.iter().map(|record| record.data.to_string()).collect();
        Ok(match response.metadata.response_code {
            ResponseCode::NoError => data.join(", "),
            code => format!("{code:?}"),
        })
    };
    for (protocol, server) in [Protocol::Udp, Protocol::Tcp].into_iter().flat_map(|by| DNS.map(|at| (by, at)))
    {
        let found = ask(protocol, server).unwrap_or_else(|error| error.to_string());
        expect_eq(found, expected)
            .map_err(|error| format!("{name} {kind} at {server} by {protocol:?}: {error}"))?;
    }
    Ok(())
}

#[track_caller]
fn wait_for(from: &Netns, cases: &[Case]) {
    eventually("the names resolve", || cases.iter().try_for_each(|case| check(from, *case, ATTEMPT)));
}

#[test]
fn pods_reach_services_by_name() {
    let cluster = shared::vxlan();
    let ns = cluster.namespace("dns");
    let web = "echo hello > /tmp/index.html; httpd -p 8080 -h /tmp";
    let server = cluster.agents[1].name();
    ns.create_pod(
        "web",
        &format!(
            "{{nodeName: {server}, hostname: web-0, subdomain: peers, containers: [{{serve: '{web}'}}]}}"
        ),
    );
    ns.create_pod("client", "{}");
    ns.create_pod("host", "{hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet}");
    let create = |name: &str, fields: &str| {
        let spec = format!(
            "spec: {{{fields}, selector: {{pod: web}}, ports: [{{name: http, port: 80, targetPort: 8080}}]}}"
        );
        cluster_ips(&ns.create_object("Service", name, &spec))
    };
    let [v4, v6] = create("web", "ipFamilyPolicy: RequireDualStack")[..] else { panic!("two cluster IPs") };
    create("web6", "ipFamilies: [IPv6]");
    let headless = "spec: {clusterIP: None, ipFamilyPolicy: RequireDualStack, selector: {pod: web}, ports: [{name: http, port: 8080}]}";
    ns.create_object("Service", "peers", headless);
    let full = |name: &str| format!("{name}.{}.svc.cluster.local.", ns.name);
    ns.create_object(
        "Service",
        "alias",
        &format!("spec: {{type: ExternalName, externalName: {}}}", full("web")),
    );
    let pod_ips = ns.wait_ready("web").ips();

    let client = ns.wait_ready("client").netns();
    ns.wait_ready("host");
    for (pod, netns) in [("client", &client), ("host", &ns.node.host.netns())] {
        wait_for(
            netns,
            &[
                (&full("web"), A, &v4.to_string()),
                (&full("web"), AAAA, &v6.to_string()),
                (&full("alias"), A, &format!("{}, {v4}", full("web"))),
                (&full("peers"), A, &pod_ips[0].to_string()),
                (&full("web-0.peers"), AAAA, &pod_ips[1].to_string()),
                (&full("_http._tcp.peers"), SRV, &format!("0 100 8080 {}", full("web-0.peers"))),
                (&Name::from(v6).to_ascii(), PTR, &full("web")),
                (&server, A, &cluster.agents[1].host.address()),
                (&full("none"), A, "NXDomain"),
            ],
        );
        // It fails for the search domains that lack the name.
        let found = ns.exec(pod, "nslookup web || true");
        assert!(
            found.contains(&format!("Address: {v4}")) && found.contains(&format!("Address: {v6}")),
            "{found}"
        );
        for url in ["web", "web6", "alias", "web-0.peers:8080"] {
            eventually(&format!("pod {pod} gets {url}"), || {
                expect_eq(
                    ns.exec(pod, &format!("timeout 5 wget -qO- http://{url}/ 2>&1 || true")).trim(),
                    "hello",
                )
            });
        }
    }
    ns.api.delete(&ns.path("services/web"));
    ns.delete_pod("web");
    wait_for(&client, &[(&full("web"), A, "NXDomain"), (&full("web-0.peers"), A, "NXDomain")]);
}

#[test]
fn other_names_are_forwarded_and_the_config_map_changes_that() {
    let cluster = shared::vxlan();
    mock_resolver(&cluster.lab, 53, [192, 0, 2, 1].into());
    let corp = mock_resolver(&cluster.lab, 0, [192, 0, 2, 2].into());
    let ns = cluster.namespace("dns-custom");
    let pod = ns.run_pod("client", "{}").netns();
    let plain = [("www.corp.test", A, "192.0.2.1"), ("nas.test", A, "NXDomain"), ("api.test", A, "NXDomain")];
    wait_for(&pod, &plain);

    let data = json!({
        "hosts": "\u{feff}192.0.2.256 broken.test\r\n192.0.2.5 nas.test\r\n",
        "rewrites": format!("api.test {API}"),
        "stub-domains": format!("corp.test {corp}"),
    });
    let config_maps = "/api/v1/namespaces/kube-system/configmaps";
    let object =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "skiff-dns"}, "data": data});
    cluster.api.create(config_maps, &object);
    wait_for(
        &pod,
        &[("www.corp.test", A, "192.0.2.2"), ("nas.test", A, "192.0.2.5"), ("api.test", A, "10.43.0.1")],
    );
    let event = eventually("the mistake is reported", || {
        let events = cluster
            .api
            .list("/api/v1/namespaces/kube-system/events?fieldSelector=involvedObject.name%3Dskiff-dns")?;
        events.into_iter().next().ok_or("no event".to_owned())
    });
    let expected =
        ["Warning", "InvalidDNSConfig", r#"key hosts, line 1: "192.0.2.256" is not an IP address"#];
    assert_eq!(["type", "reason", "message"].map(|field| text(&event[field])), expected);

    cluster.api.delete(&format!("{config_maps}/skiff-dns"));
    wait_for(&pod, &plain);

    let data = json!({
        "a.override": format!("rewrite name api.test {API}\nautopath @kubernetes"),
        "a.server": format!("corp.test:53 {{\n log\n forward . {corp}\n}}"),
    });
    cluster.api.create(config_maps, &json!({"metadata": {"name": "coredns-custom"}, "data": data}));
    wait_for(&pod, &[("www.corp.test", A, "192.0.2.2"), ("api.test", A, "10.43.0.1")]);
    eventually("the plugin is reported, and the query logged", || {
        let events =
            "/api/v1/namespaces/kube-system/events?fieldSelector=involvedObject.name%3Dcoredns-custom";
        let events = json!(cluster.api.list(events)?).to_string();
        require(events.contains("key a.override, line 2: the built-in DNS does not implement"), events)?;
        require(ns.node.log().contains("name=www.corp.test. kind=A rcode=NoError"), "no line in the log")
    });
    cluster.api.delete(&format!("{config_maps}/coredns-custom"));
    wait_for(&pod, &plain);
}

fn dns_processes(node: &Node) -> Vec<u32> {
    let processes = node.host.processes().into_iter();
    processes.filter(|process| process.arguments == ["skiff-dns"]).map(|process| process.pid).collect()
}

/// Waits until a node has one DNS process, other than `former`.
#[track_caller]
fn wait_replaced(node: &Node, former: u32) -> u32 {
    eventually("a new DNS process is alone", || match dns_processes(node)[..] {
        [pid] if pid != former => Ok(pid),
        ref pids => Err(format!("{pids:?}")),
    })
}

/// Every start replaces the DNS process with one of its own binary, so a restart takes the steps of an upgrade.
#[test]
fn no_query_is_lost_while_the_only_node_is_stopped_killed_or_restarted() {
    let cluster = shared::start(Options { agents: 0, ..shared::three_hosts(&[]) });
    mock_resolver(&cluster.lab, 53, [192, 0, 2, 1].into());
    let (node, ns) = (cluster.server(), cluster.namespace("dns-restart"));
    let pod = ns.run_pod("client", "{}").netns();
    // Newer than the saved copy.
    let create = |name: &str| {
        let address = cluster_ips(&ns.create_object("Service", name, "spec: {ports: [{port: 80}]}"))[0];
        let (name, address) = (format!("{name}.{}.svc.cluster.local", ns.name), address.to_string());
        wait_for(&pod, &[(&name, A, &address)]);
        (name, address)
    };
    let ((name, address), rounds) = (create("first"), AtomicUsize::new(0));
    let assert_progress = || {
        let before = rounds.load(Ordering::SeqCst);
        eventually("queries go on", || require(rounds.load(Ordering::SeqCst) > before + 5, "too few"));
    };
    let mut process = wait_replaced(node, 0);
    // A caching resolver keeps one connection.
    let held = pod.inside(|| TcpStream::connect((DNS[0], 53))).unwrap();
    let question = Query::query(Name::from_ascii(&name).unwrap(), A);
    let query = Message::query().add_query(question).to_vec().unwrap();
    std::thread::scope(|scope| {
        let faults = scope.spawn(|| {
            for signal in ["KILL", "TERM"] {
                node.end(signal);
                assert_progress();
                node.start();
                process = wait_replaced(node, process);
                eventually("the server is ready", || cluster.api.raw("/readyz"));
                create(&signal.to_lowercase());
            }
        });
        while !faults.is_finished() {
            let uncached = format!("www.{}.test", rounds.fetch_add(1, Ordering::SeqCst));
            for case in
                [(&*name, A, &*address), (&uncached, A, "192.0.2.1"), ("no.cluster.local", A, "NXDomain")]
            {
                check(&pod, case, TIMEOUT).unwrap();
                let response = Message::from_vec(&exchange_on(&held, &query, TIMEOUT).unwrap()).unwrap();
                assert_eq!(response.answers[0].data.to_string(), address);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    println!("{} queries", 15 * rounds.into_inner());

    node.host.end(process, "KILL");
    check(&pod, (&name, A, &address), TIMEOUT).unwrap();
    wait_replaced(node, process);
    create("last");
    drop(ns);
    node.end("TERM");
    node.start_with(&["--disable=coredns"]);
    eventually("the process has exited", || expect_eq(dns_processes(node).len(), 0));
}

#[test]
fn dns_answers_beside_others_on_port_53_and_while_other_nodes_and_every_server_are_down() {
    let cluster = shared::start(shared::three_hosts(&[]));
    let ([node, other], server) = ([&cluster.agents[0], &cluster.agents[1]], cluster.server());
    let ns = cluster.namespace("dns-outage");
    ns.create_pod("client", "{}");
    let ports = "[{containerPort: 8080, hostPort: 53, protocol: UDP}, {containerPort: 8080, hostPort: 53}]";
    let _hole = shared::EchoPod::of(ns.run_pod("hole", &format!("containers: [{{ports: {ports}}}]")));
    let _own = server.host.netns().serve("own", 53);
    let (pod, lab) = (ns.wait_ready("client").netns(), cluster.lab.netns());
    let api = (API, A, "10.43.0.1");
    for protocol in [Protocol::Udp, Protocol::Tcp] {
        assert_eq!(lab.reach(protocol, (node.host.ips()[0], 53)).server, "hole");
        assert_eq!(lab.reach(protocol, (server.host.ips()[0], 53)).server, "own");
    }
    for netns in [&pod, &node.host.netns(), &server.host.netns()] {
        wait_for(netns, &[api]);
    }
    node.host.script("nft delete table inet skiff-dns; ip route flush table local proto 53");
    wait_for(&pod, &[api]);

    eventually("the records are saved", || {
        let saved = node.host.read("/var/lib/skiff/agent/etc/skiff-dns.json")?;
        require(saved.contains("kubernetes.default"), saved)
    });
    let missing = ("none.default.svc.cluster.local", A, "NXDomain");
    for down in [other, server] {
        cluster.lab.plug(&down.host, false);
        down.end("KILL");
        for case in [api, missing] {
            check(&pod, case, TIMEOUT).unwrap();
        }
    }
    node.end("KILL");
    node.host.end(wait_replaced(node, 0), "KILL");
    let metrics_port = node.host.netns().serve("own", 9153);
    node.start();
    wait_for(&pod, &[api]);
    drop(metrics_port);
    eventually("the metrics are served once their port is free", || {
        let page = node.host.try_script("curl -sS -m 60 http://10.43.0.10:9153/metrics")?;
        require(page.contains("coredns_dns_requests_total"), page)
    });
    // Or dropping the namespace waits for the server.
    cluster.lab.plug(&server.host, true);
}

#[test]
fn a_server_without_a_quorum_answers_its_pods_also_after_a_restart() {
    let cluster = shared::start(Options { servers: 2, agents: 0, ..shared::three_hosts(&[]) });
    let ([server, other], ns) = ([&cluster.servers[0], &cluster.servers[1]], cluster.namespace("dns-quorum"));
    let (pod, api) =
        (ns.run_pod("client", &format!("nodeName: {}", server.name())).netns(), (API, A, "10.43.0.1"));
    wait_for(&pod, &[api]);
    eventually("the records are saved", || {
        let saved = server.host.read("/var/lib/skiff/agent/etc/skiff-dns.json")?;
        require(saved.contains("kubernetes.default"), saved)
    });
    other.end("KILL");
    check(&pod, api, TIMEOUT).unwrap();
    server.end("KILL");
    server.host.end(wait_replaced(server, 0), "KILL");
    server.start();
    wait_for(&pod, &[api]);

    other.start();
    eventually("the quorum is back", || cluster.api.raw("/readyz"));
    let address = cluster_ips(&ns.create_object("Service", "new", "spec: {ports: [{port: 80}]}"))[0];
    wait_for(&pod, &[(&format!("new.{}.svc.cluster.local", ns.name), A, &address.to_string())]);
}
