//! Records the readiness of Nodes, the renewals of their Leases, and whether controllers work.
//!
//! Only recent renewals and reconciles count. One that was made before a fault may become visible only when the
//! datastore is back, and would cut a longer outage in two.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use jepsen_tests::cluster::history::{EventType, Time};
use parking_lot::Mutex;
use reqwest::Method;
use serde_json::{Value, json};
use skiff_testbed::{condition, items, pod_spec, text};
use tokio::runtime::Runtime;

use super::client::{Client, Error, Seen, every, name_of};
use super::recorder::Recorder;

pub(super) const NODES: &str = "/api/v1/nodes";
pub(super) const REPLICASETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const MAX_RENEWAL_AGE_SECONDS: f64 = 2.0;
const IDLE: Duration = Duration::from_secs(3);

/// A ReplicaSet without pods, whose `observedGeneration` shows that its controller works.
pub(super) fn probe() -> Value {
    let labels = json!({"app": "probe"});
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec("{}")});
    json!({
        "metadata": {"name": "probe"},
        "spec": {"replicas": 0, "selector": {"matchLabels": labels}, "template": template},
    })
}

pub(super) fn is_ready(node: &Value) -> bool {
    condition(node, "Ready")["status"] == "True"
}

/// Starts the observers; the controller is probed at every `interval`.
pub(super) fn spawn(runtime: &Runtime, client: &Client, recorder: &Recorder, interval: Duration) {
    let nodes = recorder.clone();
    runtime.spawn(client.clone().reflect(NODES, IDLE, move |seen| {
        let record = |node: &Value, exists: bool| {
            let mut history = nodes.history();
            history
                .nodes
                .entry(name_of(node))
                .or_default()
                .ready
                .push((nodes.now(), exists && is_ready(node)));
        };
        match seen {
            Seen::List(list) => items(&list["items"]).iter().for_each(|node| record(node, true)),
            Seen::Event(kind, node) => record(&node, kind != EventType::Deleted),
            Seen::Listing | Seen::Bookmark(_) => {}
        }
    }));
    let leases = recorder.clone();
    runtime.spawn(client.clone().reflect(LEASES, IDLE, move |seen| {
        if let Seen::Event(EventType::Added | EventType::Modified, lease) = seen
            && age(text(&lease["spec"]["renewTime"]), SystemTime::now())
                .is_some_and(|age| age < MAX_RENEWAL_AGE_SECONDS)
        {
            leases.history().nodes.entry(name_of(&lease)).or_default().heartbeats.push(leases.now());
        }
    }));
    let progress = Progress { tolerance: 3 * interval.as_nanos() as Time, ..Progress::default() };
    let (client, recorder, progress) = (client.clone(), recorder.clone(), Arc::new(Mutex::new(progress)));
    runtime
        .spawn(every(interval, move || probe_controller(client.clone(), recorder.clone(), progress.clone())));
}

/// The seconds from an RFC 3339 time in UTC, less than a day ago, until `now`. All hosts have this machine's clock.
fn age(time: &str, now: SystemTime) -> Option<f64> {
    let mut parts = time.split_once('T')?.1.strip_suffix('Z')?.split(':');
    let of_day = parts.try_fold(0.0, |sum, part| Some(sum * 60.0 + part.parse::<f64>().ok()?))?;
    Some((now.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs_f64() - of_day).rem_euclid(86_400.0))
}

/// What is known of the probe's `observedGeneration`.
#[derive(Default)]
struct Progress {
    observed: u64,
    /// It was no higher at this time.
    as_of: Time,
    /// How long ago a recent reconcile may have been.
    tolerance: Time,
}

impl Progress {
    /// Takes a read from `start` to `end`; returns whether it shows a recent reconcile.
    fn read(&mut self, observed: u64, start: Time, end: Time) -> bool {
        let recent = observed > self.observed && end.saturating_sub(self.as_of) <= self.tolerance;
        (self.observed, self.as_of) = (self.observed.max(observed), self.as_of.max(start));
        recent
    }
}

/// Records that the controller has caught up, if it has, and gives it a new generation.
async fn probe_controller(
    client: Client,
    recorder: Recorder,
    progress: Arc<Mutex<Progress>>,
) -> Result<(), Error> {
    let (path, start) = (format!("{REPLICASETS}/probe"), recorder.now());
    let probe = client.get(&path).await?;
    let observed = probe["status"]["observedGeneration"].as_u64().unwrap_or(0);
    if progress.lock().read(observed, start, recorder.now()) {
        recorder.history().reconciles.push(recorder.now());
    }
    if probe["metadata"]["generation"] == observed {
        client.send(Method::PATCH, &path, &json!({"spec": {"minReadySeconds": observed}})).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reconcile_from_before_an_outage_does_not_end_it() {
        let mut progress = Progress { tolerance: 300, ..Progress::default() };
        assert!(progress.read(1, 100, 110));
        assert!(!progress.read(2, 5_500, 5_510));
        assert!(!progress.read(2, 11_000, 11_010));
        assert!(progress.read(3, 11_100, 11_110));
    }

    #[test]
    fn the_age_of_a_renewal_spans_midnight() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(86_401);
        assert_eq!(age("1970-01-01T23:59:59.500000Z", now), Some(1.5));
        assert_eq!(age("", now), None);
    }
}
