//! Deployments behind an Ingress, the changes to them, and their clients.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use skiff_testbed::{Namespace, eventually, pod_spec, require};

pub(super) const APPS: [&str; 4] = ["a", "b", "c", "d"];
pub(super) const REPLICAS: u64 = 5;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves its ConfigMap, and goes on for a moment after Traefik has been told of its end.
const WEB: &str = "
    terminationGracePeriodSeconds: 10
    volumes: [{name: pages, configMap: {name: pages}}]
    containers:
    - serve: httpd -p 8080 -h /pages
      volumeMounts: [{name: pages, mountPath: /pages}]
      readinessProbe: {httpGet: {port: 8080}, periodSeconds: 5, timeoutSeconds: 5}
      lifecycle: {preStop: {sleep: {seconds: 5}}}";

/// What has been done so far.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) rolling_updates: AtomicU64,
    pub(super) pod_deletions: AtomicU64,
    pub(super) jobs: AtomicU64,
    pub(super) config_changes: AtomicU64,
    /// Changes to a Deployment that had not finished the one before.
    pub(super) skipped: AtomicU64,
    pub(super) requests: AtomicU64,
    pub(super) failed_requests: AtomicU64,
}

pub(super) struct Workload<'a> {
    ns: &'a Namespace<'a>,
    pub(super) counts: Counts,
}

impl<'a> Workload<'a> {
    /// Creates it, and waits until every pod is Ready and Traefik has every route.
    pub(super) fn start(ns: &'a Namespace<'a>) -> Workload<'a> {
        let workload = Workload { ns, counts: Counts::default() };
        // Helm's Jobs have had their memory before the pods take theirs.
        eventually("Traefik is installed", || {
            let traefik = ns.api.get("/apis/apps/v1/namespaces/kube-system/deployments/traefik")?;
            require(traefik["status"]["readyReplicas"] == 1, &traefik["status"])
        });
        ns.create_object("ConfigMap", "pages", "data: {index.html: first}");
        for app in APPS {
            let template = json!({"metadata": {"labels": {"app": app}}, "spec": pod_spec(WEB)});
            let spec = json!({
                "replicas": REPLICAS,
                "selector": {"matchLabels": {"app": app}},
                "strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
                "template": template,
            });
            workload.create("apps/v1", "Deployment", app, spec);
            let service = format!("spec: {{selector: {{app: {app}}}, ports: [{{port: 8080}}]}}");
            ns.create_object("Service", app, &service);
            eventually("a Deployment is available", || workload.rolled_out(app));
        }
        let rule = |app| {
            let backend = json!({"service": {"name": app, "port": {"number": 8080}}});
            json!({"host": host(app), "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}})
        };
        workload.create("networking.k8s.io/v1", "Ingress", "web", json!({"rules": APPS.map(rule)}));
        for app in APPS {
            eventually("the Ingress answers", || ns.cluster.lab.inside(|| workload.get(app)));
        }
        workload
    }

    fn collection(&self, api_version: &str, kind: &str) -> String {
        let suffix = if kind.ends_with('s') { "es" } else { "s" };
        format!("/apis/{api_version}/namespaces/{}/{}{suffix}", self.ns.name, kind.to_lowercase())
    }

    fn deployment(&self, app: &str) -> String {
        format!("{}/{app}", self.collection("apps/v1", "Deployment"))
    }

    fn create(&self, api_version: &str, kind: &str, name: &str, spec: Value) {
        let object =
            json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
        self.ns.api.create(&self.collection(api_version, kind), &object);
    }

    fn rolled_out(&self, app: &str) -> Result<(), String> {
        let deployment = self.ns.api.get(&self.deployment(app))?;
        let status = &deployment["status"];
        let is_full = |field| status[field] == REPLICAS;
        let is_current = status["observedGeneration"] == deployment["metadata"]["generation"];
        require(
            is_current && ["replicas", "updatedReplicas", "availableReplicas"].into_iter().all(is_full),
            status,
        )
    }

    /// Makes the change of this number. The four kinds take turns, and so do the Deployments.
    pub(super) fn change(&self, number: usize) {
        let (ns, round) = (self.ns, number / 4);
        let done = match number % 4 {
            0 => self.update(APPS[round % APPS.len()], round).map(|()| &self.counts.rolling_updates),
            1 => {
                let spec = pod_spec("{restartPolicy: Never, containers: [{script: seq 10000 | md5sum}]}");
                let spec = json!({"ttlSecondsAfterFinished": 60, "template": {"spec": spec}});
                self.create("batch/v1", "Job", &format!("job-{round}"), spec);
                Ok(&self.counts.jobs)
            }
            2 => self.delete_pod(APPS[(round + 2) % APPS.len()]).map(|()| &self.counts.pod_deletions),
            _ => {
                ns.patch("configmaps/pages", &format!("data: {{index.html: version {round}}}"));
                Ok(&self.counts.config_changes)
            }
        };
        done.unwrap_or(&self.counts.skipped).fetch_add(1, Relaxed);
    }

    fn update(&self, app: &str, round: usize) -> Result<(), String> {
        self.rolled_out(app)?;
        let template = json!({"metadata": {"annotations": {"round": round.to_string()}}});
        self.ns.api.patch(&self.deployment(app), &json!({"spec": {"template": template}}));
        Ok(())
    }

    fn delete_pod(&self, app: &str) -> Result<(), String> {
        self.rolled_out(app)?;
        let pods = self.ns.pods(&format!("app={app}"))?;
        let pod = pods.iter().find(|pod| pod.is_ready() && !pod.is_terminating()).ok_or("no pod is Ready")?;
        // Unlike the deletion of one pod, that of a collection succeeds if the pod has just gone.
        self.ns.api.delete(&self.ns.path(&format!("pods?fieldSelector=metadata.name%3D{}", pod.name())));
        Ok(())
    }

    /// Makes the request of this number, from the calling thread's network.
    pub(super) fn request(&self, number: usize) {
        self.counts.requests.fetch_add(1, Relaxed);
        if let Err(error) = self.get(APPS[number % APPS.len()])
            && self.counts.failed_requests.fetch_add(1, Relaxed) < 10
        {
            eprintln!("a request failed: {error}");
        }
    }

    fn get(&self, app: &str) -> Result<(), String> {
        let exchange = || -> std::io::Result<String> {
            let traefik = SocketAddr::new(self.ns.node.host.ips()[0], 80);
            let (mut stream, mut answer) =
                (TcpStream::connect_timeout(&traefik, REQUEST_TIMEOUT)?, String::new());
            stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
            stream.write_all(format!("GET / HTTP/1.0\r\nHost: {}\r\n\r\n", host(app)).as_bytes())?;
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        let answer = exchange().map_err(|error| error.to_string())?;
        require(answer.split(' ').nth(1) == Some("200"), answer.lines().next().unwrap_or("no answer"))
    }
}

fn host(app: &str) -> String {
    format!("{app}.example.com")
}
