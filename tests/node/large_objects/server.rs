//! A server with its node in 512 MiB, and what a tenant's objects cost it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_test_support::Scratch;
use skiff_test_support::scratch::write_script;
use skiff_testbed::measure::{cpu_seconds, try_memory};
use skiff_testbed::{Cluster, Options, Pod, eventually, expect_eq, items, pod_spec, require, text};

use super::fields::collection;
use super::search::Usage;

/// The server has finished its work once it takes less than this CPU time in this period, and is mostly asleep.
const QUIET: (f64, Duration) = (0.06, Duration::from_millis(500));
/// How often its threads are looked at in a period.
const SAMPLES: u32 = 5;
/// Work that goes on for more periods is not waited for; its cost so far counts.
const MAX_PERIODS: usize = 360;
/// Warnings after which a scheduled pod goes on starting.
const NOT_FINAL: [&str; 4] =
    ["DNSConfigForming", "FailedScheduling", "FailedToRetrieveImagePullSecret", "SandboxMetadataTruncated"];
/// Warnings that say nothing of a size: the first scene's Secret is no pull secret, and the samples have no images.
const AT_ANY_SIZE: [&str; 2] = ["ErrImageNeverPull", "FailedToRetrieveImagePullSecret"];

/// CPU seconds of Skiff, containerd and the tools that they ran, and the rise of Skiff's anonymous memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) seconds: f64,
    pub(super) mib: f64,
}

/// A namespace for a scene. The testbed's own would record every version of its pods.
pub(super) struct Tenant {
    path: String,
    /// The collection and the name of each object.
    objects: Vec<(String, String)>,
}

pub(super) struct Server {
    pub(super) cluster: Cluster,
    _launcher: Scratch,
}

impl Server {
    pub(super) fn start() -> Server {
        let launcher = Scratch::new("confined");
        let script = launcher.path().join("confine.sh");
        write_script(&script, include_str!("confine.sh"));
        std::os::unix::fs::symlink(crate::SKIFF, launcher.path().join("skiff")).unwrap();
        let cluster = Cluster::start(&script, Options::default());
        for needed in
            ["/api/v1/namespaces/default/serviceaccounts/default", "/apis/helm.cattle.io/v1/helmcharts"]
        {
            eventually("the server takes all kinds", || cluster.api.get(needed));
        }
        Server { cluster, _launcher: launcher }
    }

    /// Sends a request, up to ten times while it gets 429, as a full namespace always does. An error is a refusal.
    fn send(&self, method: &str, path: &str, body: &Value) -> Result<String, String> {
        let mut attempts = 0;
        let (status, response) = eventually("the server responds", || {
            self.cluster.server().pid();
            let (status, response) = self.cluster.api.request(method, path, body)?;
            attempts += 1;
            require(status != 429 || attempts == 10, &response).map(|()| (status, response))
        });
        require(status < 300, format_args!("{status} {response:.400}"))?;
        Ok(response)
    }

    pub(super) fn dry_run(&self, object: &Value) -> Result<Usage, String> {
        // The server closes the connection on a larger body, and its response may be lost.
        let bytes = object.to_string().len();
        require(bytes <= skiff_apimachinery::limits::BYTES, "too large for a request")?;
        let response = self.send("POST", &format!("{}?dryRun=All", collection("default", object)), object)?;
        Ok(Usage::of(bytes, &response.parse().expect("an object")))
    }

    /// Creates the objects in a new namespace. After a refusal none is left.
    pub(super) fn create(&self, scene: &Value) -> Result<Tenant, String> {
        let api = &self.cluster.api;
        let namespace = api.create("/api/v1/namespaces", &json!({"metadata": {"generateName": "tenant-"}}));
        let name = text(&namespace["metadata"]["name"]);
        let mut tenant = Tenant { path: format!("/api/v1/namespaces/{name}"), objects: Vec::new() };
        for needed in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
            eventually("the namespace takes pods", || api.raw(&format!("{}/{needed}", tenant.path)));
        }
        for object in items(scene) {
            let collection = collection(name, object);
            tenant.objects.push((collection.clone(), text(&object["metadata"]["name"]).to_owned()));
            self.send("POST", &collection, object).inspect_err(|_| self.remove(&tenant))?;
        }
        Ok(tenant)
    }

    fn events(&self, tenant: &Tenant) -> Vec<Value> {
        eventually("the events are listed", || {
            self.cluster.server().pid();
            self.cluster.api.list(&format!("{}/events", tenant.path))
        })
    }

    /// The start of one warning for each reason.
    pub(super) fn warnings(&self, tenant: &Tenant) -> BTreeMap<String, String> {
        let counts = |it: &Value| it["type"] == "Warning" && !AT_ANY_SIZE.contains(&text(&it["reason"]));
        let warnings = self.events(tenant).into_iter().filter(counts);
        warnings
            .map(|it| (text(&it["reason"]).to_owned(), format!("{:.160}", text(&it["message"]))))
            .collect()
    }

    /// Waits until the node has started a scheduled pod, or reported why not. Skiff is quiet while the runtime works.
    pub(super) fn wait_for_pod(&self, tenant: &Tenant) {
        eventually(&format!("the pod in {} starts or gets a warning", tenant.path), || {
            let mut events = self.events(tenant);
            events.retain(|it| {
                it["involvedObject"]["kind"] == "Pod" && !NOT_FINAL.contains(&text(&it["reason"]))
            });
            let reasons: Vec<_> = events.iter().map(|event| text(&event["reason"])).collect();
            let has_result = reasons.contains(&"Started") || events.iter().any(|it| it["type"] == "Warning");
            require(has_result || !reasons.contains(&"Scheduled"), reasons.join(" "))
        });
    }

    pub(super) fn assert_is_ready(&self, tenant: &Tenant) {
        eventually("the scene's pod is Ready", || {
            let pod = Pod(self.cluster.api.get(&format!("{}/pods/a", tenant.path))?);
            require(pod.is_ready(), &pod["status"])
        });
    }

    pub(super) fn remove(&self, tenant: &Tenant) {
        for (collection, name) in tenant.objects.iter().rev() {
            self.delete(&format!("{collection}/{name}"));
        }
        self.cluster.api.delete(&tenant.path);
    }

    pub(super) fn assert_is_empty(&self) {
        let node = self.cluster.server();
        eventually("the node has removed the pods", || {
            node.pid();
            expect_eq(node.host.list("/var/lib/kubelet/pods").len(), 0)
        });
        assert!(!node.log().contains("panicked"), "a task has panicked");
    }

    /// By force: an object of the largest size has no room for the status with which it would end.
    fn delete(&self, path: &str) {
        eventually("the object is deleted", || {
            let patched = self.send("PATCH", path, &json!({"metadata": {"finalizers": null}})).err();
            let deleted = self.send("DELETE", path, &json!({"gracePeriodSeconds": 0})).err();
            self.cluster.api.absent(path).map_err(|_| format!("{path}: {patched:?}, {deleted:?}"))
        });
    }

    pub(super) fn assert_survives_a_restart(&self) {
        let node = self.cluster.server();
        node.end("TERM");
        node.start();
        self.cluster.wait_schedulable(node);
        self.assert_serves_a_neighbour();
        self.wait_until_quiet();
    }

    /// A new pod of another namespace is scheduled, resolves its new Service, and answers through it.
    pub(super) fn assert_serves_a_neighbour(&self) {
        let (namespace, node) = (self.cluster.namespace("neighbour"), self.cluster.server());
        let service =
            namespace.create_object("Service", "web", "spec: {selector: {app: web}, ports: [{port: 80}]}");
        let resolve = format!("nslookup -type=a web.{}.svc.cluster.local", namespace.name);
        let spec =
            pod_spec(&format!("containers: [{{serve: 'until {resolve}; do sleep 1; done; httpd -h /www'}}]"));
        namespace.create_object(
            "Pod",
            "web",
            &json!({"metadata": {"labels": {"app": "web"}}, "spec": spec}).to_string(),
        );
        eventually("the neighbour's Service answers", || {
            node.pid();
            let page =
                node.host.try_script(&format!("curl -sSf -m 2 {}", text(&service["spec"]["clusterIP"])))?;
            expect_eq(page.trim(), "hello")
        });
        namespace.api.delete(&namespace.path("pods/web"));
    }

    fn cpu_seconds(&self) -> f64 {
        let node = self.cluster.server();
        cpu_seconds(&node.host, node.pid()) + cpu_seconds(&node.host, node.containerd().pid)
    }

    /// Whether a thread runs, or waits for a CPU or a disk. On a busy machine, little CPU time says nothing.
    fn is_working(&self) -> bool {
        let node = self.cluster.server();
        let tasks = format!("/proc/{}/task", node.pid());
        let mut stats = node
            .host
            .list(&tasks)
            .into_iter()
            .filter_map(|id| node.host.read(&format!("{tasks}/{id}/stat")).ok());
        stats.any(|stat| stat.contains(") R ") || stat.contains(") D "))
    }

    fn wait_until_quiet(&self) {
        for _ in 0..MAX_PERIODS {
            let before = self.cpu_seconds();
            let mut working = 0;
            for _ in 0..SAMPLES {
                std::thread::sleep(QUIET.1 / SAMPLES);
                working += u32::from(self.is_working());
            }
            if self.cpu_seconds() - before < QUIET.0 && working <= SAMPLES / 2 {
                return;
            }
        }
        eprintln!("  the server is still busy");
    }

    /// Creates a scene, and gives its cost until the server is quiet again. Other scenes can only add to it.
    pub(super) fn measure(&self, scene: &Value) -> Result<(Tenant, Cost), String> {
        let (host, pid) = (&self.cluster.server().host, self.cluster.server().pid());
        let memory = || try_memory(host, pid).map_or(0.0, |memory| memory.anonymous_mib);
        let mut mib = memory();
        self.wait_until_quiet();
        // What the allocator has yet to return would hide the rise.
        while memory() < mib - 1.0 {
            mib = memory();
            std::thread::sleep(Duration::from_secs(1));
        }
        let (seconds, mib) = (self.cpu_seconds(), memory());
        let mut peak = mib;
        let tenant = std::thread::scope(|scope| {
            let worker = scope.spawn(|| {
                self.create(scene).inspect(|tenant| {
                    self.wait_until_quiet();
                    self.wait_for_pod(tenant);
                    self.wait_until_quiet();
                })
            });
            while !worker.is_finished() {
                peak = peak.max(memory());
                std::thread::sleep(Duration::from_millis(20));
            }
            worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })?;
        Ok((tenant, Cost { seconds: self.cpu_seconds() - seconds, mib: peak - mib }))
    }
}
