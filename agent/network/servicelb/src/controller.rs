//! The loop that reconciles whenever Services, Nodes, pods or the host's sockets change.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::core::{Node, Service};
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::{Changes, SharedInformer};
use skiff_kube::{Api, Client, Object, ObjectKey};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::annotation::Served;
use crate::assignment::{Assignment, Placement, assign};
use crate::host_ports::HostPorts;
use crate::port::{Conflict, Port, Refusal, load_balancer_ports, node_ports};
use crate::sockets::Sockets;
use crate::{annotation, wants_load_balancer};

/// How often the host's sockets are read while a Service wants a port.
const SCAN_PERIOD: Duration = Duration::from_secs(2);
/// How often a refusal is recorded again; events expire after an hour.
const EVENT_PERIOD: Duration = Duration::from_secs(30 * 60);
/// New events of one namespace in one pass. The others follow later, and do not fill the node's queue.
const MAX_BURST: usize = 10;
/// Each pass reads all Services, so changes coalesce for this many times its duration.
const PAUSE_FACTOR: u32 = 10;

/// The service load balancer of one node.
pub struct ServiceLb<'a> {
    /// The node's name.
    pub node_name: &'a str,
    /// Its Node, once that is registered.
    pub node: watch::Receiver<Option<Arc<Node>>>,
    /// May patch that Node and watch its pods.
    pub client: Arc<dyn Client>,
    /// For events on Services.
    pub recorder: Recorder,
    /// TCP ports that no Service gets.
    pub reserved_ports: &'a BTreeSet<u16>,
    /// Local addresses that the service proxy never translates, so that sockets on them are no conflict.
    pub untranslated: &'a [IpAddr],
    /// Where the served Services are published.
    pub served: &'a watch::Sender<Option<BTreeSet<ObjectKey>>>,
}

impl ServiceLb<'_> {
    /// Serves what the labels and the free ports allow. Publishes nothing before both informers have synced.
    pub async fn run(&self, services: &SharedInformer<Service>, nodes: &SharedInformer<Node>) -> Infallible {
        let (entries, receiver) = watch::channel(None);
        tokio::select! {
            never = annotation::maintain(Api::all(&self.client), self.node.clone(), receiver) => never,
            never = self.decide(services, nodes, &entries) => never,
        }
    }

    /// Serves nothing, and removes the annotation of an earlier run.
    pub async fn run_disabled(&self) -> Infallible {
        self.served.send_replace(Some(BTreeSet::new()));
        let (_entries, receiver) = watch::channel(Some(Served::default()));
        annotation::maintain(Api::all(&self.client), self.node.clone(), receiver).await
    }

    async fn decide(
        &self,
        services: &SharedInformer<Service>,
        nodes: &SharedInformer<Node>,
        entries: &watch::Sender<Option<Served>>,
    ) -> Infallible {
        let (mut service_changes, mut node_changes) = (services.subscribe(), nodes.subscribe());
        let mut state = State::default();
        state.apply(service_changes.changes().await);
        node_changes.changes().await;
        let own_key = ObjectKey::new("", self.node_name);
        let own = nodes.get(&own_key);
        state.served = Served::parse(|key| own.as_ref()?.annotation(key));
        let mut placement = Placement::of(self.node_name, &nodes.list());
        let mut next_scan = Instant::now();
        loop {
            let candidates: Vec<_> =
                state.services.values().filter(|one| placement.admits(one)).cloned().collect();
            let is_idle = candidates.is_empty();
            let wanted: BTreeSet<Port> = candidates.iter().flat_map(|one| load_balancer_ports(one)).collect();
            if is_idle {
                (state.host_ports, state.sockets) = (None, Sockets::default());
            } else {
                if state.host_ports.is_none() {
                    state.host_ports = Some(HostPorts::start(&self.client, self.node_name).await);
                }
                if wanted != state.sockets.wanted || next_scan <= Instant::now() {
                    let served = state.served.0.values().flatten().copied().collect();
                    state.sockets.scan(wanted, &served, self.addresses(nodes.get(&own_key).as_deref())).await;
                    next_scan = Instant::now() + SCAN_PERIOD;
                }
            }
            let began = Instant::now();
            let Assignment { served, refused } = assign(candidates, self.conflicts(&state), &state.served);
            state.served = Served::of(&served);
            publish(self.served, served.iter().map(|service| service.key()).collect());
            publish(entries, state.served.clone());
            state.recorded = self.record(refused, state.recorded);
            sleep((began.elapsed() * PAUSE_FACTOR).min(SCAN_PERIOD)).await;
            tokio::select! {
                changes = service_changes.changes() => state.apply(changes),
                _ = node_changes.changes() => placement = Placement::of(self.node_name, &nodes.list()),
                () = changed(state.host_ports.as_mut()) => {}
                () = sleep_until(next_scan), if !is_idle => {}
            }
        }
    }

    /// Those that a Service's status may list.
    fn addresses(&self, node: Option<&Node>) -> Vec<IpAddr> {
        let listed = node.and_then(|node| node.status.as_ref()?.addresses.as_ref()).into_iter().flatten();
        let addresses = listed.filter_map(|listed| listed.address.parse().ok());
        addresses.filter(|address| !self.untranslated.contains(address)).collect()
    }

    /// The wanted ports that something else has; the most specific cause is last.
    fn conflicts(&self, state: &State) -> Vec<(Port, Conflict)> {
        let mut taken = Vec::from_iter(state.sockets.taken.clone());
        taken.extend(state.host_ports.iter().flat_map(HostPorts::taken));
        for (key, service) in &state.services {
            let contested = node_ports(service).filter(|port| state.sockets.wanted.contains(port));
            taken.extend(contested.map(|port| (port, Conflict::NodePort(key.clone()))));
        }
        let reserved = self.reserved_ports.iter().filter_map(|number| Port::new(None, (*number).into()));
        taken.extend(reserved.map(|port| (port, Conflict::Reserved)));
        taken
    }

    /// Records the refusals that are new, or were last recorded long ago.
    fn record(&self, refused: Vec<(Arc<Service>, Refusal)>, mut before: Recorded) -> Recorded {
        let mut bursts = BTreeMap::<String, usize>::new();
        let record = |(service, refusal): (Arc<Service>, Refusal)| {
            let known = before.remove(service.uid());
            let known = known.filter(|(old, at)| *old == refusal && at.elapsed() < EVENT_PERIOD);
            let recorded = known.or_else(|| {
                let left = bursts.entry(service.namespace().to_owned()).or_insert(MAX_BURST);
                *left = left.checked_sub(1)?;
                tracing::warn!(service = %service.key(), cause = %refusal, "not serving a load balancer");
                let message = format!("Node {} does not serve this load balancer: {refusal}", self.node_name);
                self.recorder.warning(&service.versioned_reference(), "PortUnavailable", message);
                Some((refusal, Instant::now()))
            });
            Some((service.uid().to_owned(), recorded?))
        };
        refused.into_iter().filter_map(record).collect()
    }
}

/// The last event of each refused Service, by its UID.
type Recorded = BTreeMap<String, (Refusal, Instant)>;

#[derive(Default)]
struct State {
    /// The Services that have or want ports of the node.
    services: BTreeMap<ObjectKey, Arc<Service>>,
    /// Pods are watched only while a Service selects the node.
    host_ports: Option<HostPorts>,
    sockets: Sockets,
    served: Served,
    recorded: Recorded,
}

impl State {
    fn apply(&mut self, changes: Changes<Service>) {
        for (key, service) in changes {
            match service
                .filter(|service| wants_load_balancer(service) || node_ports(service).next().is_some())
            {
                Some(service) => self.services.insert(key, service),
                None => self.services.remove(&key),
            };
        }
    }
}

async fn changed(host_ports: Option<&mut HostPorts>) {
    match host_ports {
        Some(host_ports) => host_ports.changed().await,
        None => std::future::pending().await,
    }
}

fn publish<T: PartialEq>(channel: &watch::Sender<Option<T>>, value: T) {
    channel.send_if_modified(|known| {
        let is_new = known.as_ref() != Some(&value);
        *known = Some(value);
        is_new
    });
}
