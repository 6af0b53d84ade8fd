//! Records an Event for each time that the SQL database lost commits. K3s has no counterpart.
//!
//! All servers read the same losses from the database and derive the Event's name from them, so there is one Event
//! however many servers run or restart.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;
use skiff_apiserver::ApiServer;
use skiff_kube::core::{Event, EventSource, ObjectReference};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Api, Backoff, Client, Error, LoopbackServer, Patch};
use skiff_net::serve::Stop;
use skiff_sql::LostCommits;
use tokio::sync::watch;

const COMPONENT: &str = "skiff-supervisor";
/// Where the Events of cluster-scoped objects are.
const NAMESPACE: &str = "default";
/// The TTL of Events: that of an older loss may have expired, and must not return.
const MAX_AGE: Duration = Duration::from_secs(3600);
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(60));

/// Runs until `stop`, or until the store is gone.
pub(super) async fn record_events(
    api: Arc<ApiServer>,
    mut losses: watch::Receiver<Vec<LostCommits>>,
    mut stop: Stop,
) {
    let client: Arc<dyn Client> = api.loopback(skiff_addons::USER, COMPONENT);
    let events = Api::<Event>::namespaced(&client, NAMESPACE);
    let recording = async {
        let mut backoff = RETRY;
        loop {
            let current = losses.borrow_and_update().clone();
            if let Err(error) = record(&events, &current).await {
                tracing::warn!(%error, "failed to record the event of lost commits; retrying");
                tokio::time::sleep(backoff.jittered()).await;
                continue;
            }
            backoff.reset();
            if losses.changed().await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = stop.wait() => {}
        () = recording => {}
    }
}

async fn record(events: &Api<Event>, losses: &[LostCommits]) -> Result<(), Error> {
    for loss in losses {
        if loss.time.elapsed().is_ok_and(|age| age >= MAX_AGE) {
            continue;
        }
        let name = format!("datastore-lost-commits.{}", loss.resumed_revision);
        match events.create(&event(&name, loss)).await {
            // A server that returns later may have served more of the lost revisions.
            Err(error) if error.is_already_exists() => {
                events.patch(&name, &Patch::Merge(json!({"message": loss.to_string()}))).await?
            }
            created => created?,
        };
    }
    Ok(())
}

fn event(name: &str, loss: &LostCommits) -> Event {
    let seconds = loss.time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let time = skiff_kube::time(seconds.try_into().unwrap_or_default());
    Event {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            ..ObjectMeta::default()
        },
        // By convention this Namespace stands for the cluster.
        involved_object: ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Namespace".to_owned()),
            name: Some("kube-system".to_owned()),
            ..ObjectReference::default()
        },
        type_: Some("Warning".to_owned()),
        reason: Some("DatastoreLostCommits".to_owned()),
        message: Some(loss.to_string()),
        count: Some(1),
        first_timestamp: Some(time.clone()),
        last_timestamp: Some(time),
        source: Some(EventSource { component: Some(COMPONENT.to_owned()), host: None }),
        reporting_component: Some(COMPONENT.to_owned()),
        ..Event::default()
    }
}
