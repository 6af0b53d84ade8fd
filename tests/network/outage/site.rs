//! The objects of the test, and what each node makes of them.

use std::net::IpAddr;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_testbed::{Namespace, Netns, Node, Pod, eventually, expect_eq, pod_spec, require};

use super::traffic::{lookup, page};
use crate::shared::{PORT, cluster_ips};

/// How long a lookup may take that is repeated.
const ATTEMPT: Duration = Duration::from_secs(1);
/// The arguments of `sleep`, by which the containers of each workload are found among a host's processes.
const WEB: &str = "1000000";
const SPARE: &str = "2000000";
const OLD: &str = "3000000";

/// The ids of a host's processes `sleep SECONDS`.
fn sleepers(node: &Node, seconds: &str) -> Vec<u32> {
    let processes = node.host.processes().into_iter();
    processes.filter(|process| process.arguments == ["sleep", seconds]).map(|process| process.pid).collect()
}

/// A Service for the pods of `web`.
fn service(name: &str, kind: &str) -> Value {
    let spec = json!({"type": kind, "selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": PORT}]});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

fn deployments(ns: &Namespace<'_>) -> String {
    format!("/apis/apps/v1/namespaces/{}/deployments", ns.name)
}

/// Creates a Deployment that has at most one pod on a node.
fn deploy(ns: &Namespace<'_>, app: &str, replicas: usize, spec: &str) {
    let (mut spec, selector) = (pod_spec(spec), json!({"matchLabels": {"app": app}}));
    let term = json!({"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"});
    spec["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
    // On a slow machine too, no outage lasts long enough for an eviction.
    spec["tolerations"] = json!([{"operator": "Exists", "effect": "NoExecute"}]);
    let template = json!({"metadata": {"labels": {"app": app}}, "spec": spec});
    let spec = json!({"replicas": replicas, "selector": selector, "template": template});
    let object =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": app}, "spec": spec});
    ns.api.create(&deployments(ns), &object);
}

/// Waits until an app has a Ready pod on each node; gives them in the order of the nodes.
fn wait_everywhere(ns: &Namespace<'_>, app: &str) -> Vec<Pod> {
    eventually(&format!("{app} is Ready on every node"), || {
        let mut pods = ns.pods(&format!("app={app}"))?;
        pods.retain(Pod::is_ready);
        pods.sort_by(|a, b| a.node().cmp(b.node()));
        expect_eq(pods.len(), ns.cluster.nodes().count()).map(|()| pods)
    })
}

/// A node with its pod of `web`.
pub(super) struct Site<'a> {
    ns: &'a Namespace<'a>,
    pub(super) node: &'a Node,
    pub(super) pod: Pod,
    netns: Netns,
    /// The process of the pod's container.
    process: Vec<u32>,
}

impl Site<'_> {
    /// Waits until its DNS has a Service at an address, or does not have it.
    #[track_caller]
    pub(super) fn wait_dns(&self, service: &str, ip: Option<IpAddr>) {
        eventually(&format!("the DNS of {} has {service} at {ip:?}", self.node.name()), || {
            expect_eq(self.netns.inside(|| lookup(self.ns, service, ATTEMPT))?, ip)
        });
    }

    #[track_caller]
    fn wait_rules(&self, ip: IpAddr, expected: bool) {
        eventually(&format!("{} has rules for {ip}: {expected}", self.node.name()), || {
            let (rules, ip) = (self.node.host.try_script("nft list ruleset")?, ip.to_string());
            expect_eq(rules.split(|c: char| c != '.' && !c.is_ascii_digit()).any(|word| word == ip), expected)
        });
    }

    /// Waits until its pod reaches a Service by name, or until its DNS and its service proxy have dropped it.
    #[track_caller]
    fn wait_service(&self, name: &str, ip: IpAddr, exists: bool) {
        self.wait_dns(name, exists.then_some(ip));
        self.wait_rules(ip, exists);
        if exists {
            eventually(&format!("{name} answers on {}", self.node.name()), || {
                self.netns.inside(|| page((ip, 80), "/"))
            });
        }
    }

    #[track_caller]
    fn wait_volume(&self, value: &str) {
        eventually(&format!("the volume on {} says {value}", self.node.name()), || {
            expect_eq(self.netns.inside(|| page((self.pod.ips()[0], PORT), "/config/value"))?, value)
        });
    }

    #[track_caller]
    fn wait_containers(&self, seconds: &str, count: usize) {
        eventually(&format!("{} runs {count} of sleep {seconds}", self.node.name()), || {
            expect_eq(sleepers(self.node, seconds).len(), count)
        });
    }

    /// Its pod's container is the process that it was, and answers.
    #[track_caller]
    pub(super) fn assert_untouched(&self, when: &str) {
        assert_eq!(sleepers(self.node, WEB), self.process, "on {} {when}", self.node.name());
        self.netns.inside(|| page((self.pod.ips()[0], PORT), "/")).expect(when);
    }
}

/// The cluster's state at the snapshot: `web` on every node, `spare` on none, and a pod and a Service named `old`.
pub(super) struct Workloads<'a> {
    ns: &'a Namespace<'a>,
    pub(super) sites: Vec<Site<'a>>,
    /// The Service `web`.
    pub(super) web: Value,
    old_ip: IpAddr,
}

impl<'a> Workloads<'a> {
    pub(super) fn create(ns: &'a Namespace<'a>) -> Workloads<'a> {
        ns.create_object("ConfigMap", "config", "data: {value: snapshot}");
        let web = format!(
            "
            volumes: [{{name: config, configMap: {{name: config}}}}]
            containers:
            - serve: httpd -p {PORT} -h /www
              volumeMounts: [{{name: config, mountPath: /www/config}}]
              readinessProbe: {{httpGet: {{port: {PORT}}}, periodSeconds: 2, timeoutSeconds: 60}}"
        );
        deploy(ns, "web", ns.cluster.nodes().count(), &web);
        deploy(ns, "spare", 0, &format!("containers: [{{command: [sleep, '{SPARE}']}}]"));
        ns.run_pod("old", &format!("containers: [{{command: [sleep, '{OLD}']}}]"));
        let web = ns.api.create(&ns.path("services"), &service("web", "NodePort"));
        let old_ip = create_service_at(ns, ns.cluster.server(), "old");
        let site = |(node, pod): (&'a Node, Pod)| {
            let process = eventually("the container has its process", || {
                let process = sleepers(node, WEB);
                expect_eq(process.len(), 1).map(|()| process)
            });
            Site { ns, node, netns: pod.netns(), pod, process }
        };
        let sites: Vec<_> = ns.cluster.nodes().zip(wait_everywhere(ns, "web")).map(site).collect();
        for site in &sites {
            site.wait_rules(cluster_ips(&web)[0], true);
            for other in &sites {
                let to = (other.pod.ips()[0], PORT);
                eventually("the overlay is up", || site.netns.inside(|| page(to, "/")));
            }
        }
        Workloads { ns, sites, web, old_ip }
    }

    /// The site of the pod `old`.
    fn agent(&self) -> &Site<'a> {
        self.sites.last().expect("the agent is the last node")
    }

    /// Creates, updates and deletes objects, and waits until the controllers, the scheduler and every node have
    /// acted on that. Gives the address of the new Service `name`.
    pub(super) fn change(&self, name: &str) -> IpAddr {
        let ns = self.ns;
        let ip = create_service_at(ns, ns.cluster.server(), name);
        ns.api.delete(&ns.path("services/old"));
        ns.api.delete(&ns.path("pods/old"));
        ns.patch("configmaps/config", &format!("data: {{value: {name}}}"));
        let replicas = json!({"spec": {"replicas": self.sites.len()}});
        ns.api.patch(&format!("{}/spare", deployments(ns)), &replicas);

        wait_everywhere(ns, "spare");
        eventually("the pod is deleted", || ns.api.absent(&ns.path("pods/old")));
        self.agent().wait_containers(OLD, 0);
        for site in &self.sites {
            site.wait_service(name, ip, true);
            site.wait_service("old", self.old_ip, false);
            site.wait_volume(name);
            site.wait_containers(SPARE, 1);
        }
        ip
    }

    /// Waits until every node has undone [`Workloads::change`].
    pub(super) fn wait_restored(&self, name: &str, ip: IpAddr) {
        for site in &self.sites {
            site.wait_service("old", self.old_ip, true);
            site.wait_service(name, ip, false);
            site.wait_volume("snapshot");
            site.wait_containers(SPARE, 0);
        }
        self.agent().wait_containers(OLD, 1);
    }

    /// The API has the same pods of `web` with the same containers.
    #[track_caller]
    pub(super) fn assert_same_pods(&self) {
        let identity = |pod: &Pod| {
            json!([pod.uid(), pod.ip(), pod.container("main")["containerID"], pod.restarts("main")])
        };
        let now: Vec<_> = wait_everywhere(self.ns, "web").iter().map(identity).collect();
        assert_eq!(now, Vec::from_iter(self.sites.iter().map(|site| identity(&site.pod))));
    }
}

/// Creates a Service at one server; gives its address.
pub(super) fn create_service_at(ns: &Namespace<'_>, server: &Node, name: &str) -> IpAddr {
    eventually("a Service is created", || {
        // An attempt whose answer was lost may have taken effect.
        let timeout = Duration::from_secs(10);
        let created =
            ns.api.try_create_at(server, &ns.path("services"), &service(name, "ClusterIP"), timeout);
        let stored = created.or_else(|_| ns.api.get_at(server, &ns.path(&format!("services/{name}"))))?;
        let ips = cluster_ips(&stored);
        require(ips.len() == 1, &stored).map(|()| ips[0])
    })
}
