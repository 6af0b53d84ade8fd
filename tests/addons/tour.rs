//! The steps of `docs/tour/README.md`, with its files, on one server without outside network.

use std::time::Instant;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_testbed::tour::{self, HOST, MANIFESTS, ask};
use skiff_testbed::{Cluster, Options, Pod, condition, eventually, expect_eq, items, require, text};

use crate::shared::start;

const POD: &str = "/api/v1/namespaces/notes/pods/notes-0";
const HELM_CHARTS: &str = "/apis/helm.cattle.io/v1/namespaces/kube-system/helmcharts";
const TRAEFIK: &str = "/apis/apps/v1/namespaces/kube-system/deployments/traefik";
const TRAEFIK_PODS: &str =
    "/api/v1/namespaces/kube-system/pods?labelSelector=app.kubernetes.io/name%3Dtraefik";
const STORAGE: &str = "/var/lib/skiff/storage";
const NOTE: &str = "first note\n";

#[test]
fn the_tour_works_without_outside_network() {
    let server_args = ["--kube-controller-manager-arg=horizontal-pod-autoscaler-sync-period=1s"];
    let options =
        Options { traefik: true, images: tour::images(), server_args: &server_args, ..Options::default() };
    let tour = Tour(start(options));
    let steps = [
        ("install", Tour::install as fn(&Tour)),
        ("reach", Tour::reach),
        ("delete the pod", Tour::delete_the_pod),
        ("scale", Tour::scale),
        ("reboot", Tour::reboot),
        ("misconfigure Traefik", Tour::misconfigure_traefik),
        ("change Traefik", Tour::change_traefik),
        ("remove", Tour::remove),
        ("disable Traefik", Tour::disable_traefik),
    ];
    for (name, step) in steps {
        let begin = Instant::now();
        step(&tour);
        eprintln!("tour: {name} took {:.1?}", begin.elapsed());
    }
}

/// Prints the cluster's state if the test fails.
struct Tour(Cluster);

impl Tour {
    #[track_caller]
    fn get(&self, path: &str) -> Value {
        eventually(&format!("{path} exists"), || self.0.api.get(path))
    }

    fn add_manifest(&self, name: &str) {
        self.0.server().host.write(&format!("{MANIFESTS}/{name}"), tour::file(name));
    }

    /// Where the test keeps the CA certificate that the chart has made.
    fn ca_file(&self) -> String {
        self.0.server().host.dir().join("notes-ca.crt").display().to_string()
    }

    /// Waits until the note is read over TLS, with the application's certificate.
    #[track_caller]
    fn read_note(&self) {
        // Until Traefik has the new endpoints, a former address of the pod may be the other replica's.
        eventually("the note is read", || {
            expect_eq(ask(&self.0, "https", "notes", &["--cacert", &self.ca_file()])?, NOTE)
        });
    }

    /// The folders of the volumes.
    fn volumes(&self) -> Vec<String> {
        self.0.server().host.list(STORAGE).into_iter().filter(|name| name.starts_with("pvc-")).collect()
    }

    fn install(&self) {
        tour::add_chart(self.0.server());
        self.add_manifest("notes.yaml");
        eventually("the application is Ready", || {
            let pod = Pod(self.0.api.get(POD)?);
            require(pod.is_ready(), &pod["status"])
        });
        let claim = self.get("/api/v1/namespaces/notes/persistentvolumeclaims/data-notes-0");
        assert_eq!(claim["spec"]["storageClassName"], "local-path");
    }

    fn reach(&self) {
        let (cluster, host) = (&self.0, &self.0.server().host);
        eventually("the Ingress has the node's address", || {
            let ingress = cluster.api.get("/apis/networking.k8s.io/v1/namespaces/notes/ingresses/notes")?;
            expect_eq(text(&ingress["status"]["loadBalancer"]["ingress"][0]["ip"]), host.address())
        });
        let class = self.get("/apis/networking.k8s.io/v1/ingressclasses/traefik");
        assert_eq!(class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"], "true");

        eventually("another host name is not found", || {
            let answer = ask(cluster, "http", "notes", &["--header", "Host: other.example.com"]);
            require(answer.as_ref().is_err_and(|error| error.contains("error: 404")), format!("{answer:?}"))
        });
        let notes =
            eventually("a note is written through port 80", || match ask(cluster, "http", "notes", &[])? {
                notes if notes.is_empty() => {
                    ask(cluster, "http", "notes", &["--max-time", "120", "--data", NOTE.trim_end()])
                }
                notes => Ok(notes),
            });
        assert_eq!(notes, NOTE);

        let secret = self.get("/api/v1/namespaces/notes/secrets/notes-tls");
        std::fs::write(self.ca_file(), STANDARD.decode(text(&secret["data"]["ca.crt"])).unwrap()).unwrap();
        self.read_note();
        assert_eq!(host.script(&format!("cat {STORAGE}/pvc-*_notes_data-notes-0/notes")), NOTE);

        // Traefik's own kinds are served and watched.
        cluster.kubectl("notes").apply(
            r#"{"apiVersion": "traefik.io/v1alpha1", "kind": "IngressRoute", "metadata": {"name": "own"}, "spec": {"routes": [
                {"match": "Host(`own.example.com`)", "services": [{"name": "notes-first", "port": 8080}]}]}}"#,
        );
        let own = eventually("the IngressRoute answers", || {
            ask(cluster, "http", "notes", &["--header", "Host: own.example.com"])
        });
        assert_eq!(own, NOTE);
    }

    fn delete_the_pod(&self) {
        let old = Pod(self.get(POD));
        self.0.api.delete(POD);
        eventually("another pod is Ready", || {
            let new = Pod(self.0.api.get(POD)?);
            require(new.uid() != old.uid() && new.is_ready(), &new["status"])
        });
        self.read_note();
    }

    fn scale(&self) {
        eventually("the HPA finds the idle application below its target", || {
            let hpa =
                self.0.api.get("/apis/autoscaling/v2/namespaces/notes/horizontalpodautoscalers/notes")?;
            let percent =
                hpa["status"]["currentMetrics"][0]["resource"]["current"]["averageUtilization"].as_u64();
            let target = hpa["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"].as_u64();
            require(percent.is_some() && percent < target, &hpa["status"])
        });
        std::thread::scope(|scope| {
            let waiter = scope.spawn(|| {
                eventually("the second replica answers", || {
                    expect_eq(ask(&self.0, "http", "work", &[])?.as_str(), "notes-1\n")
                });
            });
            while !waiter.is_finished() {
                // A request may fail while Traefik's endpoints change.
                let _ = ask(&self.0, "http", "work", &[]);
            }
        });
        eventually("the HPA says why it scaled", || {
            let events = self
                .0
                .api
                .list("/api/v1/namespaces/notes/events?fieldSelector=reason%3DSuccessfulRescale")?;
            require(
                events.iter().any(|event| text(&event["message"]).contains("above target")),
                json!(events),
            )
        });
        assert_eq!(self.volumes().len(), 2);
    }

    fn reboot(&self) {
        let node = self.0.server();
        node.lose_all_but_the_disk();
        assert!(!node.host.mounts().iter().any(|mount| mount.contains("/kubelet/pods/")));
        assert!(ask(&self.0, "http", "notes", &[]).is_err());
        node.start();
        self.read_note();
    }

    /// Not in the README: a failed upgrade names its cause, and leaves Traefik as it is.
    fn misconfigure_traefik(&self) {
        let before = self.get(TRAEFIK);
        let config = json!({
            "apiVersion": "helm.cattle.io/v1",
            "kind": "HelmChartConfig",
            "metadata": {"name": "traefik"},
            "spec": {"valuesContent": "affinity: {nodeAfinity: {}}"},
        });
        self.0.kubectl("kube-system").apply(&config.to_string());
        eventually("the failure names the field", || {
            let chart = self.0.api.get(&format!("{HELM_CHARTS}/traefik"))?;
            require(text(&condition(&chart, "Failed")["message"]).contains("nodeAfinity"), &chart["status"])
        });
        self.read_note();
        let after = self.get(TRAEFIK);
        assert_eq!(
            (&after["metadata"]["uid"], &after["spec"]),
            (&before["metadata"]["uid"], &before["spec"])
        );
    }

    fn change_traefik(&self) {
        let uid = self.get(TRAEFIK)["metadata"]["uid"].clone();
        self.add_manifest("traefik-config.yaml");
        eventually("HTTP is redirected", || {
            let location =
                ask(&self.0, "http", "notes", &["--output", "/dev/null", "--write-out", "%{redirect_url}"])?;
            expect_eq(location, format!("https://{HOST}/cgi-bin/notes"))
        });
        self.read_note();
        eventually("the misspelled value is named", || {
            let described = self.0.kubectl("kube-system").ok("describe helmchart traefik");
            let names_it = |line: &str| line.contains("Warning") && line.ends_with("values: log.levle");
            require(described.lines().any(names_it), &described)
        });
        eventually("the upgrade has succeeded", || {
            let chart = self.0.api.get(&format!("{HELM_CHARTS}/traefik"))?;
            require(condition(&chart, "Ready")["status"] == "True", &chart["status"])
        });
        assert_eq!(self.get(TRAEFIK)["metadata"]["uid"], uid, "it was reinstalled");
    }

    fn remove(&self) {
        let (api, host) = (&self.0.api, &self.0.server().host);
        host.script(&format!("rm {MANIFESTS}/notes.yaml"));
        api.delete(&format!("{HELM_CHARTS}/notes"));
        eventually("the application is gone", || {
            api.absent(&format!("{HELM_CHARTS}/notes"))?;
            for list in ["namespaces/notes/pods", "namespaces/notes/secrets", "persistentvolumes"] {
                let left = api.list(&format!("/api/v1/{list}"))?;
                require(left.is_empty(), json!(left))?;
            }
            api.absent("/apis/networking.k8s.io/v1/namespaces/notes/ingresses/notes")
        });
        assert_eq!(self.volumes(), [""; 0]);
    }

    fn disable_traefik(&self) {
        let (api, node) = (&self.0.api, self.0.server());
        assert!(!items(&self.get(TRAEFIK_PODS)["items"]).is_empty());
        node.end("TERM");
        node.start_with(&["--disable=traefik"]);
        eventually("Traefik is gone", || {
            for list in [HELM_CHARTS, TRAEFIK_PODS, "/apis/networking.k8s.io/v1/ingressclasses"] {
                let left = api.list(list)?;
                require(left.is_empty(), json!(left))?;
            }
            api.absent("/api/v1/namespaces/kube-system/services/traefik")?;
            require(!node.host.list(MANIFESTS).contains(&"traefik.yaml".to_owned()), "its manifest is there")
        });
        // The user's objects stay.
        self.get("/apis/traefik.io/v1alpha1/namespaces/notes/ingressroutes/own");
    }
}

impl Drop for Tour {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let lines = [
                "get helmcharts,jobs,pods,services,pvc,hpa --all-namespaces",
                "events --all-namespaces --types=Warning",
                "logs --selector=app.kubernetes.io/name=traefik --tail=20",
            ];
            for line in lines {
                let finished = self.0.kubectl("kube-system").run(line);
                eprintln!("--- kubectl {line}\n{}{}", finished.stdout, finished.stderr);
            }
        }
    }
}
