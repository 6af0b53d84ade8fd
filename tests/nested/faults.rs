//! The controller and the servers are killed while clusters are created, scaled, upgraded and deleted.

use std::sync::atomic::{AtomicBool, Ordering};

use skiff_testbed::nested::{self, Guest, HostCluster};
use skiff_testbed::{Options, Pod, eventually, expect_eq, require, text};

use crate::{SKIFF, delete, get, leftovers, output};

/// Kills the controller after each change of the cluster's objects that it is seen to make, while `work` runs.
fn killing_the_controller(guest: &Guest<'_>, work: impl FnOnce() + Send) {
    let (cluster, is_done) = (&guest.host.cluster, AtomicBool::new(false));
    let pods = format!("/api/v1/namespaces/{}/pods", nested::NAMESPACE);
    let state = || {
        let in_namespace =
            |kind| cluster.api.list(&format!("/api/v1/namespaces/{}/{kind}", guest.namespace)).unwrap();
        let mut objects = ["secrets", "services", "configmaps"].map(in_namespace).concat();
        objects.extend(guest.object());
        objects
            .iter()
            .map(|object| text(&object["metadata"]["resourceVersion"]).to_owned())
            .collect::<Vec<_>>()
    };
    let (mut seen, mut kills) = (state(), 0);
    std::thread::scope(|scope| {
        let worker = scope.spawn(|| {
            work();
            is_done.store(true, Ordering::Relaxed);
        });
        loop {
            let has_ended = worker.is_finished();
            if state() != seen {
                let host = &cluster.server().host;
                for process in host
                    .processes()
                    .iter()
                    .filter(|process| process.arguments.join(" ").contains("cluster controller"))
                {
                    // It may have ended since it was listed.
                    kills += usize::from(host.try_script(&format!("kill -KILL {}", process.pid)).is_ok());
                }
                // A new pod starts without the back-off of a crashed container.
                for pod in cluster.api.list(&pods).unwrap().into_iter().map(Pod) {
                    cluster.api.delete(&format!("{pods}/{}?gracePeriodSeconds=0", pod.name()));
                }
                seen = state();
            }
            if has_ended {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    });
    assert!(is_done.into_inner() && kills > 0, "the controller was never killed");
}

/// Sends a signal to the server in a pod.
fn signal_server(guest: &Guest<'_>, pod: &Pod, signal: &str) {
    let host = &guest.host.cluster.server().host;
    let service = get(guest.on_host(), &format!("service {}", pod.name())).unwrap();
    let flag = format!("--etcd-advertise-address={} ", text(&service["spec"]["clusterIP"]));
    let server =
        host.processes().into_iter().find(|process| process.arguments.join(" ").contains(&flag)).unwrap();
    host.try_script(&format!("kill -{signal} {}", server.pid)).unwrap();
}

/// Kills a server, and waits until its container is ready again in the same pod.
fn crash_server(guest: &Guest<'_>, ordinal: usize) {
    signal_server(guest, &guest.host_pods("server").unwrap()[ordinal], "KILL");
    eventually("the server has restarted", || {
        let pod = &guest.host_pods("server")?[ordinal];
        expect_eq(pod.restarts("server"), 1)?;
        require(pod.is_ready(), "it is not ready")
    });
}

/// Kills servers with their pods, and waits until as many others are ready.
fn replace_servers(guest: &Guest<'_>, ordinals: &[usize]) {
    let before = guest.host_pods("server").unwrap();
    // The kubelet kills them. Had they ended before their pods' deletion, it might restart them with their data.
    ordinals.iter().for_each(|&ordinal| signal_server(guest, &before[ordinal], "STOP"));
    let names: Vec<_> = ordinals.iter().map(|&ordinal| before[ordinal].name()).collect();
    guest.on_host().ok(&format!("delete pods {} --wait=false --grace-period=1", names.join(" ")));
    eventually("new servers are ready", || {
        let pods = guest.host_pods("server")?;
        expect_eq(pods.iter().filter(|pod| pod.is_ready() && !pod.is_terminating()).count(), before.len())?;
        require(ordinals.iter().all(|&ordinal| pods[ordinal].uid() != before[ordinal].uid()), "an old pod")
    });
    guest.wait_phase("Ready");
}

fn write(guest: &Guest<'_>, name: &str) {
    let manifest = format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, labels: {{written: 'yes'}}}}}}"
    );
    // A server that has just left may still get the request.
    eventually("a write is acknowledged", || {
        let mut session = guest.kubectl().start("apply -f - --request-timeout=10s", None);
        session.feed(manifest.clone().into());
        let finished = session.finish();
        require(finished.code == 0, finished.stderr)
    });
}

fn written(guest: &Guest<'_>) -> String {
    let line = "get configmaps -l written -o jsonpath={.items[*].metadata.name} --request-timeout=10s";
    eventually("the cluster answers", || output(guest.kubectl(), line))
}

#[test]
fn killing_the_controller_or_servers_converges_and_keeps_the_data() {
    let host = HostCluster::start(SKIFF.as_ref(), Options::default());
    let guest = host.guest("faults", "ha");
    killing_the_controller(&guest, || drop(host.create("faults", "ha", "")));
    write(&guest, "a");
    crash_server(&guest, 0);
    replace_servers(&guest, &[0]);

    killing_the_controller(&guest, || drop(guest.cli("update", "--servers 3 -y").ok()));
    write(&guest, "b");
    // Each comes back with another pod IP.
    replace_servers(&guest, &[0, 1, 2]);
    guest.on_host().ok("delete pvc varlibrancherk3s-k3k-ha-server-0 --wait=false");
    replace_servers(&guest, &[0]);
    write(&guest, "c");

    let next = format!("{}:v1.36.99-skiff1", nested::REPOSITORY);
    host.cluster.server().ctr(&format!("images tag {} {next}", nested::image_name())).unwrap();
    guest.cli("update", "--version v1.36.99+skiff1 -y").ok();
    assert!(
        guest.host_pods("server").unwrap().iter().all(|pod| pod.0["spec"]["containers"][0]["image"] == next)
    );
    assert!(guest.cli("update", "--version v1.36.98+skiff1 -y").stderr.contains("is older than"));
    assert_eq!(written(&guest), "a b c");

    killing_the_controller(&guest, || drop(guest.cli("delete", "--keep-data").ok()));
    let claims =
        (0..3).map(|ordinal| format!("persistentvolumeclaim/varlibrancherk3s-k3k-ha-server-{ordinal}"));
    let kept: Vec<_> =
        ["secret/k3k-ha-ca", "secret/k3k-ha-token"].map(str::to_owned).into_iter().chain(claims).collect();
    eventually("only its data is left", || expect_eq(&leftovers(&guest)?, &kept));
    // From three servers' claims, with one.
    killing_the_controller(&guest, || drop(host.create("faults", "ha", "")));
    assert_eq!(written(&guest), "a b c");
    assert_eq!(output(guest.on_host(), "get pvc -o name").unwrap().lines().count(), 1);
    delete(&guest);

    let guest = host.create("faults", "brief", "--servers 3 --persistence-type ephemeral");
    write(&guest, "a");
    crash_server(&guest, 1);
    replace_servers(&guest, &[0]);
    assert_eq!(written(&guest), "a");
    replace_servers(&guest, &[0, 1]);
    assert_eq!(written(&guest), "", "without most of its servers, it starts over");
    delete(&guest);
}
