//! The objects of one scenario.

use serde_json::{Value, json};

use crate::pod::default;
use crate::{Api, Cluster, Kubectl, Node, Pod, Watch, eventually, pod_spec, require, text, yaml};

/// A Kubernetes namespace, deleted when dropped. If the test is failing then, its state is printed.
#[derive(Debug)]
pub struct Namespace<'a> {
    /// Its cluster.
    pub cluster: &'a Cluster,
    /// The cluster's API.
    pub api: &'a Api,
    /// The node of its pods, unless their spec names another.
    pub node: &'a Node,
    /// Its name.
    pub name: String,
    /// Every version of its pods.
    pub history: Watch,
}

impl<'a> Namespace<'a> {
    pub(crate) fn create(cluster: &'a Cluster, name: String) -> Namespace<'a> {
        let api = &cluster.api;
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        api.create("/api/v1/namespaces", &object);
        let history = api.watch(&format!("/api/v1/namespaces/{name}/pods"));
        let namespace = Namespace { cluster, api, node: cluster.worker(), name, history };
        for needed in ["serviceaccounts/default", "configmaps/kube-root-ca.crt"] {
            eventually("the namespace takes pods", || api.get(&namespace.path(needed)));
        }
        namespace
    }

    /// The API path of something of the core group in it, such as `pods/web/log`.
    pub fn path(&self, rest: &str) -> String {
        format!("/api/v1/namespaces/{}/{rest}", self.name)
    }

    /// kubectl for it.
    pub fn kubectl(&self) -> Kubectl<'_> {
        self.cluster.kubectl(&self.name)
    }

    /// Creates an object of the core group; `fields` is YAML.
    #[track_caller]
    pub fn create_object(&self, kind: &str, name: &str, fields: &str) -> Value {
        self.post(kind, name, yaml(fields))
    }

    #[track_caller]
    fn post(&self, kind: &str, name: &str, mut object: Value) -> Value {
        object["apiVersion"] = json!("v1");
        object["kind"] = json!(kind);
        object["metadata"]["name"] = json!(name);
        self.api.create(&self.path(&format!("{}s", kind.to_lowercase())), &object)
    }

    /// Creates a pod with the label `pod=NAME`, bound to its node. `spec` is read by [`pod_spec`].
    #[track_caller]
    pub fn create_pod(&self, name: &str, spec: &str) -> Pod {
        let mut spec = pod_spec(spec);
        default(&mut spec["nodeName"], json!(self.node.name()));
        Pod(self.post("Pod", name, json!({"metadata": {"labels": {"pod": name}}, "spec": spec})))
    }

    /// Creates a pod and waits until it is Ready.
    #[track_caller]
    pub fn run_pod(&self, name: &str, spec: &str) -> Pod {
        self.create_pod(name, spec);
        self.wait_ready(name)
    }

    /// Runs a pod that is never restarted to its success; gives what its container `main` printed.
    #[track_caller]
    pub fn output_of(&self, name: &str, spec: &str) -> String {
        let mut spec = yaml(spec);
        spec["restartPolicy"] = json!("Never");
        self.create_pod(name, &spec.to_string());
        let pod = self.wait_ended(name);
        let log = eventually("the log is read", || self.log(name, "main"));
        assert_eq!(pod.phase(), "Succeeded", "{}\n{log}", pod["status"]);
        log
    }

    /// Applies a strategic merge patch, in YAML, to something such as `pods/web/status`.
    #[track_caller]
    pub fn patch(&self, rest: &str, patch: &str) -> Value {
        self.api.patch(&self.path(rest), &yaml(patch))
    }

    /// The pods with a label, as `key=value`; all for an empty one.
    pub fn pods(&self, label: &str) -> Result<Vec<Pod>, String> {
        let path = self.path(&format!("pods?labelSelector={}", label.replace('=', "%3D")));
        Ok(self.api.list(&path)?.into_iter().map(Pod).collect())
    }

    /// A pod as it is now.
    #[track_caller]
    pub fn pod(&self, name: &str) -> Pod {
        self.wait(name, "exists", |_| true)
    }

    /// Waits until a pod is in a state.
    #[track_caller]
    pub fn wait(&self, name: &str, what: &str, state: impl Fn(&Pod) -> bool) -> Pod {
        eventually(&format!("pod {name} {what}"), || {
            let pod = Pod(self.api.get(&self.path(&format!("pods/{name}")))?);
            require(state(&pod), &pod["status"])?;
            Ok(pod)
        })
    }

    /// Waits until a pod is Ready.
    #[track_caller]
    pub fn wait_ready(&self, name: &str) -> Pod {
        self.wait(name, "is Ready", Pod::is_ready)
    }

    /// Waits until a pod has succeeded or failed.
    #[track_caller]
    pub fn wait_ended(&self, name: &str) -> Pod {
        self.wait(name, "has ended", |pod| matches!(pod.phase(), "Succeeded" | "Failed"))
    }

    /// Waits until a pod's container `main` has been waiting for a reason; gives the message.
    #[track_caller]
    pub fn wait_reason(&self, name: &str, reason: &str) -> String {
        let change = self.history.saw(name, reason, |change| change.pod.waiting("main") == reason);
        text(&change.pod.container("main")["state"]["waiting"]["message"]).to_owned()
    }

    /// Waits until a pod is gone from the API; gives its last version.
    #[track_caller]
    pub fn wait_deleted(&self, name: &str) -> Pod {
        self.history.saw(name, "deleted", |change| change.deleted).pod
    }

    /// Deletes a pod and waits until it is gone from the API; gives its last version.
    #[track_caller]
    pub fn delete_pod(&self, name: &str) -> Pod {
        self.api.delete(&self.path(&format!("pods/{name}")));
        self.wait_deleted(name)
    }

    /// The events about the object of a name.
    pub fn events(&self, name: &str) -> Result<Vec<Value>, String> {
        let mut events = self.api.list(&self.path("events"))?;
        events.retain(|event| event["involvedObject"]["name"] == name);
        Ok(events)
    }

    /// Waits for an event about a pod, with a reason and a part of its message.
    #[track_caller]
    pub fn wait_event(&self, name: &str, reason: &str, part: &str) -> Value {
        eventually(&format!("pod {name} has an event {reason} with {part:?}"), || {
            let mut events = self.events(name)?.into_iter();
            let found =
                events.find(|event| event["reason"] == reason && text(&event["message"]).contains(part));
            found.ok_or_else(|| "it has none".to_owned())
        })
    }

    /// The log of a container.
    pub fn log(&self, name: &str, container: &str) -> Result<String, String> {
        self.api.raw(&self.path(&format!("pods/{name}/log?container={container}")))
    }

    /// Waits until the log of a container has some text; gives all of it.
    #[track_caller]
    pub fn wait_log(&self, name: &str, container: &str, part: &str) -> String {
        eventually(&format!("{name}/{container} has logged {part:?}"), || {
            let log = self.log(name, container)?;
            require(log.contains(part), &log)?;
            Ok(log)
        })
    }

    /// What a script prints under `kubectl exec`; it must succeed. `target` is a pod, perhaps with `-c NAME`.
    #[track_caller]
    pub fn exec(&self, target: &str, script: &str) -> String {
        let finished = self.kubectl().start(&format!("exec {target}"), Some(script)).finish();
        assert_eq!(finished.code, 0, "{script} in {target}: {}{}", finished.stdout, finished.stderr);
        finished.stdout
    }

    fn print_state(&self) {
        eprintln!("--- pods and events of {}", self.name);
        for pod in self.pods("").unwrap_or_default().iter().take(20) {
            eprintln!("{} on {}: {}", pod.name(), pod.node(), pod["status"]);
        }
        let events = self.api.list(&self.path("events")).unwrap_or_default();
        for event in &events[events.len().saturating_sub(60)..] {
            let fields = [&event["lastTimestamp"], &event["involvedObject"]["name"], &event["reason"]];
            eprintln!("{}: {}", fields.map(text).join(" "), text(&event["message"]));
        }
    }
}

impl Drop for Namespace<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_state();
        }
        // A cluster that does not answer has failed the test already, or will fail the next.
        let _ = self.api.try_delete(&format!("/api/v1/namespaces/{}", self.name));
    }
}
