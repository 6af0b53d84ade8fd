//! SIGKILL of the agent in each call, before and after the driver has done the work. Each case has a volume and a
//! pod of its own, and one kill hits them all.

use skiff_testbed::csi::Fault::{HangAfter, HangBefore};
use skiff_testbed::csi::Method::{Expand, Publish, Stage, Unpublish, Unstage};
use skiff_testbed::csi::{Driver, Fault, Identity, Method};
use skiff_testbed::{Options, eventually, expect_eq, items, text};

use super::sidecars::{ALL, STORAGE, Storage, pod};
use crate::shared::start;

/// The name, the call that the kill hits, and whether the pod is removed while the agent is away.
const CASES: [(&str, Method, Fault, bool); 12] = [
    ("expand-after", Expand, HangAfter, false),
    ("expand-before", Expand, HangBefore, false),
    ("publish-after", Publish, HangAfter, false),
    ("publish-before", Publish, HangBefore, false),
    ("publish-orphan", Publish, HangAfter, true),
    ("stage-after", Stage, HangAfter, false),
    ("stage-before", Stage, HangBefore, false),
    ("stage-orphan", Stage, HangAfter, true),
    ("unpublish-after", Unpublish, HangAfter, false),
    ("unpublish-before", Unpublish, HangBefore, true),
    ("unstage-after", Unstage, HangAfter, true),
    ("unstage-before", Unstage, HangBefore, false),
];

#[test]
fn every_volume_converges_after_a_kill_in_any_call() {
    let cluster = start(Options { agents: 1, agentless_servers: true, ..Options::default() });
    let ns = cluster.namespace("csi-kill");
    let storage = Storage::install(&ns, "attachRequired: true", ALL);
    let (driver, names) = (&storage.driver, CASES.map(|case| case.0));
    let uninstalled = Driver::start(&ns.node.host, "uninstalled", &[]);
    uninstalled.register(Identity::default()).unwrap();

    let pods = CASES.map(|(name, method, fault, _)| {
        driver.inject(method, name, fault);
        storage.provision(name, "Filesystem", "");
        ns.create_pod(name, &pod(name, "hostNetwork: true"))
    });
    names.iter().for_each(|name| storage.attach(name));
    for (name, method, ..) in CASES.into_iter().filter(|case| !matches!(case.1, Stage | Publish)) {
        ns.wait_ready(name);
        match method {
            Expand => storage.resize(name, "16Mi", name),
            _ => ns.api.delete(&ns.path(&format!("pods/{name}"))),
        }
    }
    driver.wait_hanging(&names);
    ns.node.end("KILL");
    driver.wait_hanging(&[]);
    driver.heal();
    drop(uninstalled);
    for (name, ..) in CASES.into_iter().filter(|case| case.3) {
        let status = cluster.kubectl(&ns.name).start(&format!("delete pod {name} --force"), None).finish();
        assert_eq!(status.code, 0, "{}", status.stderr);
    }
    ns.node.start();

    let mut running = Vec::new();
    for ((name, method, _, removed), pod) in CASES.into_iter().zip(&pods) {
        if removed || matches!(method, Unpublish | Unstage) {
            ns.wait_deleted(name);
            eventually("nothing is left of the pod", || expect_eq(ns.node.traces(pod.uid())?, [""; 0]));
            storage.assert_released(name);
            continue;
        }
        assert_eq!(ns.wait_ready(name).restarts("main"), 0);
        if method == Expand {
            storage.wait_claim(name, "has grown", |status| status["capacity"]["storage"] == "16Mi");
        }
        let target = format!(
            "/var/lib/kubelet/pods/{}/volumes/kubernetes.io~csi/{}/mount",
            pod.uid(),
            storage.pv(name)
        );
        let size = ns.node.host.script(&format!("findmnt --noheadings --output SIZE {target}"));
        assert_eq!(size.trim(), if method == Expand { "16M" } else { "8M" }, "{name}");
        running.push(name);
    }
    assert_eq!(storage.in_use().unwrap(), running);
    eventually("the CSINode has only the driver that is still there", || {
        let object = ns.api.get(&format!("{STORAGE}/csinodes/{}", ns.node.name()))?;
        let drivers: Vec<_> =
            items(&object["spec"]["drivers"]).iter().map(|entry| text(&entry["name"])).collect();
        expect_eq(drivers, [driver.name()])
    });

    ns.api.delete(&ns.path("pods"));
    for name in running {
        ns.wait_deleted(name);
        storage.assert_released(name);
    }
}
