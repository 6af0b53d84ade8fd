//! Keeps the records and the ConfigMap up to date from the informers, and saves a copy of them.
//!
//! CoreDNS: `plugin/kubernetes/controller.go`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_kube::core::ConfigMap;
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::Changes;
use skiff_kube::{Object, ObjectKey};
use tokio::sync::{Mutex, Notify};
use tokio::time::sleep;

use crate::custom::{Custom, Data, Mistake};
use crate::records::Records;
use crate::resolver::{Lists, Resolver};
use crate::{Sources, blocking, resolv_conf, snapshot};

/// For how long after a start a name that the saved copy lacks gets SERVFAIL: a server may still answer.
const SERVER_WAIT: Duration = Duration::from_secs(10);
/// The copy is written at most so often, which spares flash memory.
const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// Mistakes of one ConfigMap that get an event each. The recorder merges a tenth with the others.
const MAX_EVENTS: usize = 8;

/// Reads what the node knows without a server: its resolvers, and the saved copy.
pub(crate) async fn restore(resolver: &Resolver) {
    resolv_conf::load(resolver).await;
    let Some(path) = &resolver.config.snapshot else { return };
    let file = path.clone();
    match blocking(move || snapshot::read(&file)).await {
        Ok(Some((records, data))) => {
            configure(resolver, data);
            let mut state = resolver.state.write();
            (state.records, state.lists) = (records, Lists::Saved(Instant::now() + SERVER_WAIT));
        }
        Ok(None) => {}
        Err(error) => tracing::warn!(file = %path.display(), %error, "ignoring the saved DNS records"),
    }
}

/// What the task that changes the records shares with the one that saves them.
#[derive(Default)]
struct Saving {
    due: Notify,
    /// Held while the records are encoded. A writer that waited for their lock instead would block its
    /// thread, and every query behind it.
    encoding: Mutex<()>,
}

pub(crate) async fn follow(resolver: &Arc<Resolver>, sources: Sources, recorder: &Recorder) -> Infallible {
    let saving = Saving::default();
    tokio::select! {
        never = apply_changes(resolver, sources, recorder, &saving) => never,
        never = keep_saved(resolver, &saving) => never,
    }
}

async fn apply_changes(
    resolver: &Resolver,
    sources: Sources,
    recorder: &Recorder,
    saving: &Saving,
) -> Infallible {
    let Sources { mut services, mut endpoint_slices, mut nodes, mut config_map } = sources;
    // The saved copy serves until all four lists are whole.
    let lists =
        tokio::join!(services.changes(), endpoint_slices.changes(), nodes.changes(), config_map.changes());
    let mut records = Records::default();
    apply(&mut records, lists.0, Records::set_service);
    apply(&mut records, lists.1, Records::set_slice);
    apply(&mut records, lists.2, Records::set_node);
    apply_config_map(resolver, lists.3, recorder);
    {
        let mut state = resolver.state.write();
        (state.records, state.lists) = (records, Lists::Whole);
    }
    saving.due.notify_one();
    loop {
        let changed = tokio::select! {
            changes = services.changes() => update(resolver, saving, changes, Records::set_service).await,
            changes = endpoint_slices.changes() => update(resolver, saving, changes, Records::set_slice).await,
            changes = nodes.changes() => update(resolver, saving, changes, Records::set_node).await,
            changes = config_map.changes() => {
                let _idle = saving.encoding.lock().await;
                apply_config_map(resolver, changes, recorder);
                true
            }
        };
        if changed {
            saving.due.notify_one();
        }
    }
}

/// One of the `set_` methods of [`Records`].
type Set<K> = fn(&mut Records, &ObjectKey, Option<&K>) -> bool;

async fn update<K>(resolver: &Resolver, saving: &Saving, changes: Changes<K>, set: Set<K>) -> bool {
    let _idle = saving.encoding.lock().await;
    apply(&mut resolver.state.write().records, changes, set)
}

fn apply<K>(records: &mut Records, changes: Changes<K>, set: Set<K>) -> bool {
    changes.iter().fold(false, |changed, (key, object)| set(records, key, object.as_deref()) | changed)
}

fn apply_config_map(resolver: &Resolver, changes: Changes<ConfigMap>, recorder: &Recorder) {
    let object = changes.into_values().next().flatten();
    let mut mistakes =
        configure(resolver, object.as_ref().and_then(|object| object.data.clone()).unwrap_or_default());
    let Some(object) = object else { return };
    mistakes.extend(object.binary_data.iter().flatten().map(|(key, _)| Mistake::Binary(key.clone())));
    let more =
        (mistakes.len() > MAX_EVENTS).then(|| format!("{} more mistakes", mistakes.len() - MAX_EVENTS));
    for message in mistakes.iter().take(MAX_EVENTS).map(ToString::to_string).chain(more) {
        tracing::warn!(config_map = %object.key(), "ignoring a part of the DNS configuration: {message}");
        recorder.warning(&object.reference(), "InvalidDNSConfig", message);
    }
}

/// Puts a ConfigMap's data in force.
pub(crate) fn configure(resolver: &Resolver, data: Data) -> Vec<Mistake> {
    let (custom, mistakes) = Custom::parse(&data, &resolver.zone.domain, &resolver.config.addresses);
    let mut state = resolver.state.write();
    (state.custom, state.data) = (custom, data);
    mistakes
}

async fn keep_saved(resolver: &Arc<Resolver>, saving: &Saving) -> Infallible {
    let Some(path) = &resolver.config.snapshot else { return std::future::pending().await };
    let mut failing = false;
    loop {
        saving.due.notified().await;
        let (resolver, file) = (resolver.clone(), path.clone());
        let encoding = saving.encoding.lock().await;
        let encode = move || {
            let state = resolver.state.read();
            snapshot::encode(&state.records, &state.data)
        };
        let bytes = blocking(encode).await;
        drop(encoding);
        let saved = blocking(move || snapshot::write(&file, &bytes?)).await;
        if let Err(error) = &saved {
            if !failing {
                tracing::warn!(file = %path.display(), %error, "failed to save the DNS records; retrying");
            }
            saving.due.notify_one();
        }
        failing = saved.is_err();
        sleep(SAVE_INTERVAL).await;
    }
}
