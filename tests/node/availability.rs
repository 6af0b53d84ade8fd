//! Three servers and an agent: what is killed or cut off takes no pod with it that it need not.

use serde_json::{Value, json};
use skiff_testbed::{Cluster, Namespace, Node, Options, Pod, Process};
use skiff_testbed::{condition, eventually, expect_eq, items, pod_spec, require};

use crate::shared::{start, wait_cleaned_up};

fn three_servers_and_an_agent() -> Cluster {
    start(Options { servers: 3, agents: 1, ..Options::default() })
}

/// A pod with every kind of container and of probe.
const PROBED: &str = "
    initContainers:
    - {name: init, command: ['true']}
    - {name: sidecar, restartPolicy: Always}
    containers:
    - serve: httpd -p 8080 -h /www
      startupProbe: {tcpSocket: {port: 8080}, periodSeconds: 2, timeoutSeconds: 60, failureThreshold: 300}
      readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 60}
      livenessProbe: {exec: {command: ['true']}, periodSeconds: 3, timeoutSeconds: 60}";

/// What no kill may change about a pod.
fn fingerprint(pod: &Pod) -> Value {
    let status = &pod["status"];
    let conditions = ["Initialized", "ContainersReady", "Ready"]
        .map(|kind| json!([kind, pod.condition(kind)["status"], pod.condition(kind)["lastTransitionTime"]]));
    let containers =
        [&status["initContainerStatuses"], &status["containerStatuses"]].into_iter().flat_map(items);
    let fields = ["name", "containerID", "restartCount", "ready", "started", "state", "lastState"];
    let containers: Vec<_> = containers.map(|container| fields.map(|field| &container[field])).collect();
    json!([pod.uid(), pod.phase(), pod.ip(), status["startTime"], conditions, containers])
}

/// The processes of a node that have this command line.
fn processes(node: &Node, line: &[&str]) -> Vec<Process> {
    node.host.processes().into_iter().filter(|process| process.arguments == line).collect()
}

/// Running pods, and how they were before anything was killed.
struct Witnesses<'a> {
    ns: &'a Namespace<'a>,
    pods: Vec<Pod>,
    /// Of each node, the processes that keep the pods' containers running.
    sleepers: Vec<Vec<Process>>,
    round: u32,
}

impl<'a> Witnesses<'a> {
    fn start(ns: &'a Namespace<'a>) -> Witnesses<'a> {
        let probed = |node: &Node| format!("probed-{}", node.name());
        for node in ns.cluster.nodes() {
            ns.create_pod(&probed(node), &format!("\n    nodeName: {}{PROBED}", node.name()));
        }
        ns.create_pod("unready", "containers: [{readinessProbe: {tcpSocket: {port: 1}, periodSeconds: 2}}]");
        let restarted = "
            volumes: [{name: state, emptyDir: {medium: Memory}}]
            containers: [{serve: 'mkdir /state/ran && exit 1', volumeMounts: [{name: state, mountPath: /state}]}]";
        ns.create_pod("restarted", restarted);
        let mut pods: Vec<Pod> = ns.cluster.nodes().map(|node| ns.wait_ready(&probed(node))).collect();
        pods.push(ns.wait("unready", "has started", |pod| pod.container("main")["started"] == true));
        pods.push(ns.wait("restarted", "runs again", |pod| pod.restarts("main") == 1 && pod.is_ready()));
        let sleepers = eventually("every container has its process", || {
            let sleepers = Witnesses::sleepers(ns.cluster);
            expect_eq(sleepers.iter().map(Vec::len).collect::<Vec<_>>(), [2, 2, 2, 4]).map(|()| sleepers)
        });
        Witnesses { ns, pods, sleepers, round: 0 }
    }

    fn sleepers(cluster: &Cluster) -> Vec<Vec<Process>> {
        cluster.nodes().map(|node| processes(node, &["sleep", "1000000"])).collect()
    }

    /// Makes every kubelet write the status of every pod, then checks all versions since the start.
    fn assert_untouched(&mut self, by: &str) {
        let ns = self.ns;
        self.round += 1;
        // A new pod shows that the runtime is back too, and gives the probes time to run.
        ns.output_of(&format!("canary-{}", self.round), "containers: [{script: sleep 3}]");
        for before in &self.pods {
            let name = before.name();
            let patch = format!("spec: {{activeDeadlineSeconds: {}}}", 100_000 - self.round);
            let generation = ns.patch(&format!("pods/{name}"), &patch)["metadata"]["generation"].clone();
            ns.history
                .saw(name, "reconciled", |change| change.pod["status"]["observedGeneration"] == generation);
            let version =
                |pod: &Pod| pod["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
            for change in ns.history.of(name).iter().filter(|change| version(&change.pod) > version(before)) {
                assert_eq!(fingerprint(&change.pod), fingerprint(before), "{name} was changed by {by}");
            }
        }
        assert_eq!(Witnesses::sleepers(ns.cluster), self.sleepers, "after {by}");
        for pod in self.pods.iter().filter(|pod| pod.name().starts_with("probed")) {
            eventually("the tunnel is back", || ns.log(pod.name(), "main"));
        }
        assert_eq!(ns.exec("restarted", "ls /state"), "ran\n");
    }
}

#[test]
fn sigkill_restarts_no_container_and_flips_no_readiness() {
    let cluster = three_servers_and_an_agent();
    let ns = cluster.namespace("sigkill");
    let agent = cluster.worker();
    let mut witnesses = Witnesses::start(&ns);
    ns.output_of("finished", "containers: [{script: echo once}]");
    let finished = ns.pod("finished");
    let phoenix = ["sleep", "2000000"];
    ns.run_pod("phoenix", "containers: [{command: [sleep, '2000000']}]");

    agent.end("KILL");
    agent.start();
    witnesses.assert_untouched("killing the agent");

    let pid = agent.pid();
    agent.host.end(agent.containerd().pid, "KILL");
    witnesses.assert_untouched("killing containerd");
    assert_eq!(agent.pid(), pid);

    cluster.servers.iter().for_each(|server| server.end("KILL"));
    // A node without servers still restarts a container that dies.
    let dead = processes(agent, &phoenix).remove(0);
    agent.host.end(dead.pid, "KILL");
    eventually("the container is restarted", || expect_eq(processes(agent, &phoenix).len(), 1));
    // And one that starts without them removes nothing.
    agent.end("KILL");
    agent.start();
    cluster.servers.iter().for_each(Node::start);
    eventually("the servers are back", || ns.api.raw("/readyz"));
    witnesses.assert_untouched("killing all servers");

    ns.wait("phoenix", "shows its restart", |pod| pod.restarts("main") == 1 && pod.is_ready());
    assert_eq!(ns.pod("finished").container("main"), finished.container("main"));
    assert_eq!(ns.log("finished", "main").unwrap(), "once\n");
}

#[test]
fn a_node_that_is_cut_off_has_its_pods_replaced_and_cleans_up_when_it_returns() {
    let cluster = three_servers_and_an_agent();
    let ns = cluster.namespace("partition");
    let (kubectl, agent) = (ns.kubectl(), cluster.worker());
    let spec = pod_spec(
        "tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 1}]",
    );
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {
            "replicas": 2,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": spec},
        },
    });
    let two_ready_pods = |on_agent: bool| {
        eventually("two pods are Ready", || {
            let mut pods = ns.pods("app=web")?;
            pods.retain(|pod| pod.is_ready() && (pod.node() == agent.name()) == on_agent);
            expect_eq(pods.len(), 2).map(|()| pods)
        })
    };
    kubectl.ok("cordon n1 n2 n3");
    kubectl.apply(&deployment.to_string());
    let mut old = two_ready_pods(true);
    kubectl.ok("uncordon n1 n2 n3");
    old.push(ns.run_pod("forced", "{}"));
    let patient = ns.run_pod("patient", "tolerations: [{operator: Exists}]");

    cluster.lab.plug(&agent.host, false);
    kubectl.ok("delete pod forced --force --grace-period=0");
    cluster.wait_node(agent, "is unreachable", |node| condition(node, "Ready")["status"] == "Unknown");
    two_ready_pods(false);
    for pod in &old[..2] {
        ns.wait(pod.name(), "is terminating", Pod::is_terminating);
    }
    assert_eq!(processes(agent, &["sleep", "1000000"]).len(), 4, "the node stopped pods on its own");

    cluster.lab.plug(&agent.host, true);
    cluster.wait_schedulable(agent);
    for pod in &old {
        ns.wait_deleted(pod.name());
        wait_cleaned_up(agent, pod.uid());
    }
    let returned = ns.wait_ready("patient");
    assert_eq!(returned.container("main"), patient.container("main"));
    eventually("the tunnel is back", || require(ns.log("patient", "main")?.is_empty(), "the pod has logged"));
}
