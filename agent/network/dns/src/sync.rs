//! Keeps the records and the ConfigMaps up to date from the informers, and saves a copy of them.
//!
//! CoreDNS: `plugin/kubernetes/controller.go`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_kube::core::ConfigMap;
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::{Changes, Subscription};
use skiff_kube::{Object, ObjectKey};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::corefile::Corefile;
use crate::custom::{Custom, Data, Mistake};
use crate::quota::{MAX_PER_NAMESPACE, Quota, service_cost, slice_cost};
use crate::records::{EntryKey, Records};
use crate::resolver::{Change, ConfigMaps, Lists, Resolver};
use crate::{CoreDnsSources, Sources, blocking, resolv_conf, snapshot};

/// For how long after a start a name that the saved copy lacks gets SERVFAIL: a server may still answer.
const SERVER_WAIT: Duration = Duration::from_secs(10);
/// How long the other lists wait for `coredns-custom`, which an older server does not let a node read.
const COREDNS_CUSTOM_WAIT: Duration = Duration::from_secs(2);
/// The copy is written at most so often, which spares flash memory.
const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// Mistakes of one ConfigMap that get an event each. The recorder merges a tenth with the others.
const MAX_EVENTS: usize = 8;

/// Reads what the node knows without a server: its resolvers, and the saved copy.
pub(crate) async fn restore(resolver: &Resolver) {
    resolv_conf::load(resolver).await;
    let is_inherited = resolver.state.read().lists.are_whole();
    let Some(path) = resolver.config.snapshot.as_ref().filter(|_| !is_inherited) else { return };
    let file = path.clone();
    match blocking(move || snapshot::read(&file)).await {
        Ok(Some(saved)) => load(resolver, saved, Lists::Saved(Instant::now() + SERVER_WAIT)),
        Ok(None) => {}
        Err(error) => tracing::warn!(file = %path.display(), %error, "ignoring the saved DNS records"),
    }
}

/// Puts a snapshot in force.
pub(crate) fn load(resolver: &Resolver, (records, config_maps): (Records, ConfigMaps), lists: Lists) {
    configure_all(resolver, config_maps);
    resolver.replace_records(records, lists);
}

pub(crate) async fn follow(
    resolver: &Arc<Resolver>,
    sources: Sources,
    coredns: Option<CoreDnsSources>,
    recorder: &Recorder,
) -> Infallible {
    let syncer = Syncer { resolver, recorder, save: Notify::new() };
    syncer.run(sources, coredns).await
}

/// One of the `set_` methods of [`Records`].
type Set<K> = fn(&mut Records, &ObjectKey, Option<&K>) -> Vec<EntryKey>;

struct Syncer<'a> {
    resolver: &'a Arc<Resolver>,
    recorder: &'a Recorder,
    save: Notify,
}

impl Syncer<'_> {
    async fn run(&self, sources: Sources, coredns: Option<CoreDnsSources>) -> Infallible {
        let Sources { mut services, mut endpoint_slices, mut nodes, mut config_map } = sources;
        let (mut custom, mut corefile) = coredns.map(|coredns| (coredns.custom, coredns.corefile)).unzip();
        let (mut service_quota, mut slice_quota) = (Quota::new(service_cost), Quota::new(slice_cost));
        // The saved copy serves until all lists are whole.
        let lists = tokio::join!(
            services.changes(),
            endpoint_slices.changes(),
            nodes.changes(),
            config_map.changes()
        );
        if custom.is_some()
            && let Ok(changes) = timeout(COREDNS_CUSTOM_WAIT, changes_of(&mut custom)).await
        {
            self.configure(changes, configure_corefile).await;
        }
        self.configure(lists.3, configure).await;
        let mut records = Records::default();
        apply(&mut records, self.admit(&mut service_quota, lists.0), Records::set_service);
        apply(&mut records, self.admit(&mut slice_quota, lists.1), Records::set_slice);
        apply(&mut records, lists.2, Records::set_node);
        {
            let _idle = self.resolver.encoding.lock().await;
            self.resolver.replace_records(records, Lists::Whole);
        }
        self.publish(Change::All);
        let follow = async {
            loop {
                tokio::select! {
                    changes = services.changes() => {
                        self.update(self.admit(&mut service_quota, changes), Records::set_service).await;
                    }
                    changes = endpoint_slices.changes() => {
                        self.update(self.admit(&mut slice_quota, changes), Records::set_slice).await;
                    }
                    changes = nodes.changes() => self.update(changes, Records::set_node).await,
                    changes = config_map.changes() => self.configure(changes, configure).await,
                    changes = changes_of(&mut custom) => self.configure(changes, configure_corefile).await,
                    changes = changes_of(&mut corefile) => self.report_corefile(changes),
                }
            }
        };
        tokio::select! {
            never = follow => never,
            never = keep_saved(self.resolver, &self.save) => never,
        }
    }

    fn publish(&self, change: Change) {
        self.save.notify_one();
        // Nobody receives it where this process serves.
        let _ = self.resolver.changes.send(change);
    }

    fn warn(&self, object: &impl Object, reason: &str, message: String) {
        tracing::warn!(object = %object.key(), reason, "cluster DNS: {message}");
        self.recorder.warning(&object.reference(), reason, message);
    }

    fn admit<K: Object>(&self, quota: &mut Quota<K>, mut changes: Changes<K>) -> Changes<K> {
        for object in quota.admit(&mut changes) {
            let message = format!(
                "It has no DNS records: the {}s of its namespace exceed the limit of {MAX_PER_NAMESPACE} ports and addresses",
                K::KIND
            );
            self.warn(&*object, "DNSLimitExceeded", message);
        }
        changes
    }

    async fn update<K>(&self, changes: Changes<K>, set: Set<K>) {
        let _idle = self.resolver.encoding.lock().await;
        let changed = apply(&mut self.resolver.state.write().records, changes, set);
        changed.into_iter().for_each(|key| self.publish(Change::Entry(key)));
    }

    async fn configure(&self, changes: Changes<ConfigMap>, set: fn(&Resolver, Data) -> Vec<Mistake>) {
        let (object, resolver) = (changes.into_values().next().flatten(), self.resolver.clone());
        let data = object.as_ref().and_then(|object| object.data.clone()).unwrap_or_default();
        let _idle = self.resolver.encoding.lock().await;
        let mut mistakes = blocking(move || set(&resolver, data)).await;
        self.publish(Change::ConfigMaps);
        let Some(object) = object else { return };
        mistakes.extend(object.binary_data.iter().flatten().map(|(key, _)| Mistake::Binary(key.clone())));
        let more =
            (mistakes.len() > MAX_EVENTS).then(|| format!("{} more mistakes", mistakes.len() - MAX_EVENTS));
        for message in mistakes.iter().take(MAX_EVENTS).map(ToString::to_string).chain(more) {
            tracing::warn!(config_map = %object.key(), "ignoring a part of the DNS configuration: {message}");
            self.recorder.warning(&object.reference(), "InvalidDNSConfig", message);
        }
    }

    fn report_corefile(&self, changes: Changes<ConfigMap>) {
        for object in changes.into_values().flatten() {
            let message = "The built-in DNS does not read this ConfigMap. Move its settings to coredns-custom, or start \
                           the servers with --cluster-dns-provider=coredns, or with --disable coredns for your own CoreDNS";
            self.warn(&*object, "InvalidDNSConfig", message.to_owned());
        }
    }
}

async fn changes_of(subscription: &mut Option<Subscription<ConfigMap>>) -> Changes<ConfigMap> {
    match subscription {
        Some(subscription) => subscription.changes().await,
        None => std::future::pending().await,
    }
}

fn apply<K>(records: &mut Records, changes: Changes<K>, set: Set<K>) -> Vec<EntryKey> {
    changes.iter().flat_map(|(key, object)| set(records, key, object.as_deref())).collect()
}

/// Puts the data of `skiff-dns` in force.
pub(crate) fn configure(resolver: &Resolver, data: Data) -> Vec<Mistake> {
    let (custom, mistakes) = Custom::parse(&data, &resolver.zone.domain, &resolver.config.addresses);
    let mut state = resolver.state.write();
    (state.custom, state.config_maps.skiff_dns) = (custom, data);
    mistakes
}

/// Likewise for `coredns-custom`.
pub(crate) fn configure_corefile(resolver: &Resolver, data: Data) -> Vec<Mistake> {
    let (corefile, mistakes) = Corefile::parse(&data, &resolver.config.addresses);
    let mut state = resolver.state.write();
    (state.corefile, state.config_maps.coredns_custom) = (corefile, data);
    mistakes
}

/// Likewise for both, whose mistakes have been reported.
pub(crate) fn configure_all(resolver: &Resolver, config_maps: ConfigMaps) {
    configure(resolver, config_maps.skiff_dns);
    configure_corefile(resolver, config_maps.coredns_custom);
}

async fn keep_saved(resolver: &Arc<Resolver>, due: &Notify) -> Infallible {
    let Some(path) = &resolver.config.snapshot else { return std::future::pending().await };
    let mut failing = false;
    loop {
        due.notified().await;
        let encoding = resolver.encoding.lock().await;
        let (resolver, file) = (resolver.clone(), path.clone());
        let bytes = blocking(move || snapshot::encode(&resolver.state.read())).await;
        drop(encoding);
        let saved = blocking(move || snapshot::write(&file, &bytes?)).await;
        if let Err(error) = &saved {
            if !failing {
                tracing::warn!(file = %path.display(), %error, "failed to save the DNS records; retrying");
            }
            due.notify_one();
        }
        failing = saved.is_err();
        sleep(SAVE_INTERVAL).await;
    }
}
