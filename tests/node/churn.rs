//! Pods come and go, and leave nothing.

use std::collections::BTreeSet;

use skiff_testbed::{Namespace, Node, Options, eventually, require};

use crate::shared::{start, wait_cleaned_up};

const PODS: usize = 200;
const AT_ONCE: usize = 20;

/// Everything of the kinds that a pod could leave on its node.
fn inventory(node: &Node) -> Result<BTreeSet<String>, String> {
    let host = &node.host;
    let mut found = BTreeSet::new();
    let mut add =
        |kind: &str, things: Vec<String>| found.extend(things.iter().map(|thing| format!("{kind} {thing}")));
    let lines = |text: String| text.lines().map(str::to_owned).collect();
    add("mount", host.mounts());
    add("cgroup", host.cgroups().iter().map(|dir| dir.display().to_string()).collect());
    add("process", host.processes().iter().map(|process| format!("{process:?}")).collect());
    add("link", host.list("/sys/class/net"));
    // host-local keeps a file for each address that it has given out.
    add("address", lines(host.try_script("find /var/lib /run -xdev -name '10.42.*'")?));
    add("rule", lines(host.try_script("nft --stateless list ruleset | grep -F 10.42. || true")?));
    for folder in ["/var/lib/kubelet/pods", "/var/log/pods", "/var/log/containers", "/run/netns"] {
        add(folder, host.list(folder));
    }
    add("container", lines(node.ctr("containers list --quiet")?));
    add(
        "snapshot",
        lines(node.ctr("snapshots list")?.lines().filter(|line| line.contains("Active")).collect()),
    );
    Ok(found)
}

/// How a pod goes.
#[derive(Clone, Copy)]
enum Fate {
    Deleted,
    Finished,
    Forced,
    DeletedWhileStarting,
    NeverStarted,
}

const FATES: [Fate; 5] =
    [Fate::Deleted, Fate::Finished, Fate::Forced, Fate::DeletedWhileStarting, Fate::NeverStarted];

fn spec(fate: Fate, number: usize) -> String {
    let volumes =
        "volumes: [{name: config, configMap: {name: config}}, {name: memory, emptyDir: {medium: Memory}}]";
    let mounts =
        "volumeMounts: [{name: config, mountPath: /file, subPath: key}, {name: memory, mountPath: /memory}]";
    let fields = match fate {
        Fate::Deleted => format!("ports: [{{containerPort: 80, hostPort: {}}}]", 20_000 + number),
        Fate::Finished => "command: [cat, /file], resources: {limits: {memory: 64Mi}}".to_owned(),
        Fate::Forced | Fate::DeletedWhileStarting => "resources: {requests: {cpu: 1m}}".to_owned(),
        Fate::NeverStarted => "image: 'images.test/absent:1', imagePullPolicy: Never".to_owned(),
    };
    format!("{{restartPolicy: Never, {volumes}, containers: [{{{fields}, {mounts}}}]}}")
}

/// Creates pods of every fate and sees them go; gives their UIDs.
fn come_and_go(ns: &Namespace<'_>, numbers: std::ops::Range<usize>) -> Vec<String> {
    let pods: Vec<_> =
        numbers.map(|number| (format!("pod-{number}"), FATES[number % FATES.len()], number)).collect();
    let delete = |name: &str, query: &str| ns.api.delete(&ns.path(&format!("pods/{name}{query}")));
    for (name, fate, number) in &pods {
        ns.create_pod(name, &spec(*fate, *number));
    }
    for (name, ..) in pods.iter().filter(|(_, fate, _)| matches!(fate, Fate::DeletedWhileStarting)) {
        ns.history.saw(name, "by the kubelet", |change| change.pod["status"]["startTime"].is_string());
        delete(name, "");
    }
    for (name, fate, _) in &pods {
        match fate {
            Fate::Deleted | Fate::Forced => drop(ns.wait_ready(name)),
            Fate::Finished => assert_eq!(ns.wait_ended(name).phase(), "Succeeded"),
            Fate::NeverStarted => drop(ns.wait_reason(name, "ErrImageNeverPull")),
            Fate::DeletedWhileStarting => continue,
        }
        delete(name, if matches!(fate, Fate::Forced) { "?gracePeriodSeconds=0" } else { "" });
    }
    pods.iter().map(|(name, ..)| ns.wait_deleted(name).uid().to_owned()).collect()
}

#[test]
fn two_hundred_pods_leave_nothing_behind() {
    let cluster = start(Options::default());
    let ns = cluster.namespace("churn");
    ns.create_object("ConfigMap", "config", "data: {key: value}");
    // What the first pods set up for all stays: the bridge, the chains, the cgroups of the QoS classes.
    for uid in come_and_go(&ns, PODS..PODS + FATES.len()) {
        wait_cleaned_up(ns.node, &uid);
    }
    let before = eventually("the node is listed", || inventory(ns.node));
    let left = || Ok::<Vec<_>, String>(inventory(ns.node)?.difference(&before).cloned().collect());

    // The inventory does see a pod.
    ns.run_pod("sample", &spec(Fate::Deleted, 0));
    let of_one_pod = eventually("the node is listed", left);
    for kind in [
        "mount",
        "cgroup",
        "process",
        "link",
        "address",
        "/var/lib/kubelet/pods",
        "/var/log/pods",
        "container",
    ] {
        assert!(of_one_pod.iter().any(|thing| thing.starts_with(kind)), "no {kind} in {of_one_pod:#?}");
    }
    ns.delete_pod("sample");

    for first in (0..PODS).step_by(AT_ONCE) {
        come_and_go(&ns, first..first + AT_ONCE);
    }
    eventually("nothing is left", || {
        let left = left()?;
        require(
            left.is_empty(),
            format_args!("{} things, among them {:#?}", left.len(), &left[..left.len().min(40)]),
        )
    });
    assert_eq!(ns.pods("").unwrap().len(), 0);
    cluster.wait_schedulable(ns.node);
}
