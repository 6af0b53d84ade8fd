//! The targets that kube-prometheus scrapes, and the series that its rules and dashboards read.

use serde_json::json;
use skiff_testbed::{eventually, expect_eq, items, require, text};

use crate::shared;

/// The sum of the series that have a name and all of these labels; `None` if there is none.
fn sum(page: &str, name: &str, labels: &[&str]) -> Option<f64> {
    page.lines()
        .filter_map(|line| line.strip_prefix(name))
        .filter(|rest| rest.starts_with(['{', ' ']) && labels.iter().all(|label| rest.contains(*label)))
        .filter_map(|rest| rest.rsplit('}').next()?.split_whitespace().next()?.parse::<f64>().ok())
        .reduce(|sum, value| sum + value)
}

/// Waits until each of the names, which whitespace separates, is above zero; returns that page.
#[track_caller]
fn wait_positive(scrape: impl Fn() -> Result<String, String>, names: &str, labels: &[&str]) -> String {
    eventually("the series are above zero", || {
        let page = scrape()?;
        for name in names.split_whitespace() {
            let found = sum(&page, name, labels);
            require(found > Some(0.0), format_args!("{name}{labels:?} is {found:?}"))?;
        }
        Ok(page)
    })
}

#[test]
fn the_control_plane_serves_each_component_its_series_to_authorized_users() {
    let cluster = shared::vxlan();
    let (ns, host) = (cluster.namespace("monitoring"), &cluster.server().host);
    let (kubectl, name) = (ns.kubectl(), &ns.name);
    ns.create_object("ServiceAccount", "prometheus", "{}");
    kubectl.ok(&format!(
        "create clusterrolebinding {name} --clusterrole=system:monitoring --serviceaccount={name}:prometheus"
    ));
    ns.create_pod("scheduled", "nodeName: ''");
    let [monitor, nobody] = ["prometheus", "default"].map(|account| {
        format!("-H 'Authorization: Bearer {}'", kubectl.ok(&format!("create token {account}")).trim())
    });
    let curl = |flags: &str, port: u16, path: &str| {
        let ca = "/var/lib/skiff/server/tls/server-ca.crt";
        host.try_script(&format!("curl -sS -m 60 --cacert {ca} {flags} https://127.0.0.1:{port}{path}"))
    };
    let api_server =
        "apiserver_request_sli_duration_seconds_count apiserver_client_certificate_expiration_seconds_sum";
    let controllers = "workqueue_queue_duration_seconds_count leader_election_master_status";
    let scheduler = "scheduler_scheduling_algorithm_duration_seconds_sum scheduler_pod_scheduling_sli_duration_seconds_sum";
    for (port, own) in [(6443, api_server), (10257, controllers), (10259, scheduler)] {
        let names =
            format!("{own} kubernetes_build_info process_resident_memory_bytes rest_client_requests_total");
        let page = wait_positive(|| curl(&monitor, port, "/metrics"), &names, &[]);
        assert_eq!(sum(&page, "apiserver_request_total", &[]).is_some(), port == 6443);
        wait_positive(|| curl(&monitor, port, "/metrics/slis"), "kubernetes_healthcheck", &["\"shutdown\""]);
        let status = |flags: &str, path: &str| {
            curl(&format!("{flags} -o /dev/null -w '%{{http_code}}'"), port, path).unwrap()
        };
        eventually("it is healthy", || expect_eq(status("", "/healthz"), "200"));
        for path in ["/metrics", "/metrics/slis", "/statusz", "/flagz"] {
            assert_eq!([status("", path), status(&nobody, path)], ["401", "403"], "{port}{path}");
        }
    }
    for (port, component) in [(10257, "kube-controller-manager"), (10259, "kube-scheduler")] {
        for page in ["statusz", "flagz"] {
            let text = curl(&monitor, port, &format!("/{page}")).unwrap();
            assert!(text.contains(&format!("{component} {page}")), "{text}");
        }
    }
    assert!(
        curl(&monitor, 10259, "/flagz").unwrap().contains("\nleader-elect-resource-name=kube-scheduler\n")
    );
    assert_eq!(curl("", 10259, "/readyz/sched-handler-sync").unwrap().trim(), "ok");
    assert!(curl(&nobody, 10259, "/configz").unwrap().contains("Forbidden"));
    eventually("the metrics API counts as available", || {
        let page = cluster.api.raw("/metrics")?;
        expect_eq(sum(&page, "aggregator_unavailable_apiservice", &["v1beta1.metrics.k8s.io"]), Some(0.0))
    });
    let outside = host.try_script(&format!("curl -sSk -m 60 https://{}:10259/healthz", host.address()));
    assert!(outside.unwrap_err().contains("curl: (7)"), "the port is on loopback by default");
}

#[test]
fn a_node_reports_the_throttling_and_the_traffic_of_a_pod() {
    let ns = shared::vxlan().namespace("cadvisor");
    let spec = "containers: [{serve: 'nslookup kubernetes.default.svc.cluster.local.; \
        while :; do :; done', resources: {limits: {cpu: 20m}}}]";
    let pod = ns.run_pod("busy", spec);
    let scrape = |path: &str| ns.api.raw(&format!("/api/v1/nodes/{}/proxy/metrics{path}", pod.node()));
    let namespace = format!("namespace=\"{}\"", ns.name);
    let container = [namespace.as_str(), "container=\"main\""];
    let names = "container_cpu_cfs_periods_total container_cpu_cfs_throttled_periods_total
        container_cpu_cfs_throttled_seconds_total container_cpu_user_seconds_total";
    let page = wait_positive(|| scrape("/cadvisor"), names, &container);
    assert_eq!(sum(&page, "container_oom_events_total", &container), Some(0.0));
    assert!(sum(&page, "container_memory_cache", &container).is_some());
    let names = "container_network_receive_bytes_total container_network_transmit_packets_total";
    let page = wait_positive(|| scrape("/cadvisor"), names, &[&namespace, "pause"]);
    assert_eq!(sum(&page, "container_network_receive_bytes_total", &[&namespace, "image=\"\""]), None);

    let names = "kubernetes_build_info process_cpu_seconds_total rest_client_requests_total
        kubelet_cgroup_manager_duration_seconds_count kubelet_pleg_relist_interval_seconds_count";
    wait_positive(|| scrape(""), names, &[]);
    wait_positive(|| scrape(""), "kubelet_runtime_operations_total", &["run_podsandbox"]);
    let names = "storage_operation_duration_seconds_count volume_manager_total_volumes";
    wait_positive(|| scrape(""), names, &["kubernetes.io/projected"]);
    wait_positive(|| scrape("/slis"), "kubernetes_healthcheck", &["syncloop"]);

    let spec = "restartPolicy: Never\nvolumes: [{name: v, downwardAPI: {}}]\n\
        containers: [{script: 'exit 0', volumeMounts: [{name: v, mountPath: /v}]}]";
    ns.create_pod("finished", spec);
    eventually("a finished pod's volume no longer counts", || {
        expect_eq(sum(&scrape("")?, "volume_manager_total_volumes", &["downward-api"]), Some(0.0))
    });

    let proxy = || shared::vxlan().agents[0].host.try_script("curl -sS -m 60 http://127.0.0.1:10249/metrics");
    let names = "kubeproxy_sync_proxy_rules_duration_seconds_count process_cpu_seconds_total rest_client_requests_total";
    wait_positive(proxy, names, &[]);
}

#[test]
fn each_node_is_a_target_of_the_services_that_select_coredns() {
    let cluster = shared::vxlan();
    let (ns, api) = (cluster.namespace("dns-metrics"), &cluster.api);
    // As the chart kube-prometheus-stack has it.
    let ports = json!([{"name": "http-metrics", "port": 9153}]);
    let spec = json!({"clusterIP": "None", "selector": {"k8s-app": "kube-dns"}, "ports": ports});
    api.create(
        "/api/v1/namespaces/kube-system/services",
        &json!({"metadata": {"name": "stack"}, "spec": spec}),
    );
    let nodes: Vec<String> = cluster.nodes().map(|node| node.host.address()).collect();
    for (service, port) in [("kube-dns", "metrics"), ("stack", "http-metrics")] {
        eventually("the nodes are endpoints", || {
            let endpoints = api.get(&format!("/api/v1/namespaces/kube-system/endpoints/{service}"))?;
            let subset = &endpoints["subsets"][0];
            expect_eq(&subset["ports"], &json!([{"name": port, "port": 9153, "protocol": "TCP"}]))?;
            let found: Vec<&str> =
                items(&subset["addresses"]).iter().map(|address| text(&address["ip"])).collect();
            expect_eq(&found, &nodes)
        });
    }
    // It is served, but the nodes' addresses keep this one port.
    let spec = json!({"type": "LoadBalancer", "selector": {"pod": "client"}, "ports": ports});
    ns.create_object("Service", "other-dns", &json!({"spec": spec}).to_string());
    eventually("every node serves a load balancer that has port 9153", || {
        let service = api.get(&ns.path("services/other-dns"))?;
        expect_eq(items(&service["status"]["loadBalancer"]["ingress"]).len(), nodes.len())
    });
    ns.run_pod("client", "{}");
    let scrape = |address: &str| {
        let script = format!(
            "nslookup -type=mx absent.svc.cluster.local. >/dev/null 2>&1; wget -qO- http://{address}:9153/metrics; true"
        );
        Ok::<_, String>(ns.exec("client", &script))
    };
    wait_positive(|| scrape("10.43.0.10"), "coredns_dns_requests_total", &["type=\"MX\"", "proto=\"udp\""]);
    wait_positive(|| scrape("[fd43::a]"), "coredns_dns_responses_total", &["rcode=\"NXDOMAIN\""]);
    for address in &nodes {
        wait_positive(|| scrape(address), "process_resident_memory_bytes", &[]);
    }
}
