//! StatefulSets of one pod that move between nodes, and the scan of the hosts that shows where they really run.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jepsen_tests::cluster::history::Container;
use reqwest::Method;
use serde_json::{Value, json};
use skiff_test_support::Fault;
use skiff_testbed::{BUSYBOX, Pod, require};

use super::client::{Client, Error};
use super::recorder::Recorder;

pub(super) const STATEFULSETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// Precedes the pod's name in the command line of its process.
const MARKER: &str = "stateful-pod";
/// It is slow to stop, so that a successor which starts early overlaps it.
const SCRIPT: &str = "trap 'sleep 2; exit 0' TERM; sleep 1000000 & wait";
const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// A StatefulSet, by name.
#[derive(Clone, Copy)]
pub(super) struct StatefulSet(&'static str);

/// Is on the node that a fault hits, and may start elsewhere only once it has stopped there.
pub(super) const RESIDENT: StatefulSet = StatefulSet("resident");
/// Moves between healthy nodes during each fault.
pub(super) const MIGRANT: StatefulSet = StatefulSet("migrant");

impl StatefulSet {
    /// It has no pod until it is assigned to a node.
    pub(super) fn manifest(self) -> Value {
        let labels = json!({"app": self.0});
        let container =
            json!({"name": "main", "image": BUSYBOX, "command": ["sh", "-c", SCRIPT, MARKER, self.pod()]});
        json!({
            "metadata": {"name": self.0},
            "spec": {
                "replicas": 0,
                "selector": {"matchLabels": labels},
                "updateStrategy": {"type": "OnDelete"},
                "template": {
                    "metadata": {"labels": labels},
                    "spec": {"containers": [container], "terminationGracePeriodSeconds": 5},
                },
            },
        })
    }

    fn pod(self) -> String {
        format!("{}-0", self.0)
    }

    pub(super) fn pod_path(self) -> String {
        format!("/api/v1/namespaces/default/pods/{}", self.pod())
    }

    /// Succeeds once its next pod would go to `node`.
    pub(super) async fn assign(self, client: &Client, node: &str) -> Result<(), Fault> {
        let path = format!("{STATEFULSETS}/{}", self.0);
        let set = client.get(&path).await?;
        let assigned = set["spec"]["template"]["spec"]["nodeSelector"][HOSTNAME] == node;
        if !assigned {
            let patch =
                json!({"spec": {"replicas": 1, "template": {"spec": {"nodeSelector": {HOSTNAME: node}}}}});
            client.send(Method::PATCH, &path, &patch).await?;
        }
        let observed = assigned && set["status"]["observedGeneration"] == set["metadata"]["generation"];
        Ok(require(observed, format_args!("StatefulSet {} is not reconciled", self.0))?)
    }

    /// Takes the next step of a graceful move; succeeds once the pod is Ready on `node`, and was seen there.
    pub(super) async fn move_to(self, client: &Client, recorder: &Recorder, node: &str) -> Result<(), Fault> {
        let asked = recorder.now();
        self.assign(client, node).await?;
        let pod = Pod(client.get(&self.pod_path()).await?);
        if pod["spec"]["nodeSelector"][HOSTNAME] != node && !pod.is_terminating() {
            client
                .send(Method::DELETE, &self.pod_path(), &json!({"preconditions": {"uid": pod.uid()}}))
                .await?;
        }
        let (name, terminating) = (self.pod(), pod.is_terminating());
        if pod.node() != node || terminating || !pod.is_ready() {
            let state = format!("node {:?}, terminating {terminating}, {}", pod.node(), pod["status"]);
            return Err(format!("{name} is not Ready on {node}: {state}").into());
        }
        tokio::time::sleep(2 * SCAN_INTERVAL).await;
        let runs = |seen: &Container| seen.pod == name && seen.node == node && seen.last_seen > asked;
        let seen = recorder.history().containers.iter().any(runs);
        Ok(require(seen, format_args!("{name} is Ready, but has no process on {node}"))?)
    }

    /// Succeeds once the deletion of its pod on `node` has begun.
    pub(super) async fn is_leaving(self, client: &Client, node: &str) -> Result<(), Fault> {
        match client.get(&self.pod_path()).await.map(Pod) {
            Ok(pod) if pod.node() == node && !pod.is_terminating() => {
                Err(format!("{} is not evicted from {node}", pod.name()).into())
            }
            Ok(_) | Err(Error::Status(404, _)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// Records the pods' processes in a host's `/proc`, whatever its kubelet reports.
pub(super) async fn observe(proc: PathBuf, node: String, recorder: Recorder) {
    let mut running: BTreeMap<(u32, String), usize> = BTreeMap::new();
    loop {
        tokio::time::sleep(SCAN_INTERVAL).await;
        let (last_seen, found, first_seen) = (recorder.now(), scan(&proc), recorder.now());
        running.retain(|process, _| found.contains(process));
        let containers = &mut recorder.history().containers;
        for process in found {
            let index = running.entry(process).or_insert_with_key(|(_, pod)| {
                containers.push(Container { pod: pod.clone(), node: node.clone(), first_seen, last_seen });
                containers.len() - 1
            });
            containers[*index].last_seen = last_seen;
        }
    }
}

/// The process id and pod of each container.
fn scan(proc: &Path) -> Vec<(u32, String)> {
    let container = |entry: fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let line = fs::read_to_string(entry.path().join("cmdline")).ok()?;
        let pod = line.split('\0').skip_while(|word| *word != MARKER).nth(1)?;
        // The shell's forks have its command line too, but only it is PID 1 of the container.
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        status
            .lines()
            .any(|line| line.starts_with("NSpid:") && line.ends_with("\t1"))
            .then(|| (pid, pod.to_owned()))
    };
    fs::read_dir(proc).into_iter().flatten().flatten().filter_map(container).collect()
}
