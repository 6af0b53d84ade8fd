//! Which pod has which address, at one moment.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use skiff_kube::Object;
use skiff_kube::core::Namespace;

use crate::budget::Budget;
use crate::pod::{PodInfo, version};
use crate::spec::{Namespaces, Peers, PodPeer};

/// One address of a pod.
pub(crate) struct Endpoint {
    pub(crate) address: IpAddr,
    pub(crate) pod: Arc<PodInfo>,
}

pub(crate) struct Topology {
    /// By namespace.
    all: BTreeMap<String, Vec<Endpoint>>,
    /// Those of this node, and the built-in DNS.
    local: BTreeMap<String, Vec<Endpoint>>,
    namespaces: HashMap<String, Arc<Namespace>>,
    pub(crate) dns: Arc<PodInfo>,
}

impl Topology {
    /// The kubelet's `sandboxes`, oldest first, decide the addresses of this node; the pods' status lags.
    pub(crate) fn new(
        node: &str,
        dns: &[IpAddr],
        sandboxes: &[Arc<PodInfo>],
        pods: &[Arc<PodInfo>],
        namespaces: Vec<Arc<Namespace>>,
    ) -> Topology {
        let (here, elsewhere): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| pod.node == node);
        let mut local = BTreeMap::new();
        for own in sandboxes {
            let stored =
                here.iter().copied().find(|pod| pod.identity == own.identity && pod.key() == own.key());
            let pod = stored.filter(|pod| version(&pod.metadata) >= version(&own.metadata)).unwrap_or(own);
            let addresses = if own.addresses.is_empty() { &pod.addresses } else { &own.addresses };
            local.extend(addresses.iter().map(|address| (*address, pod.clone())));
        }
        // Of two pods with one address, one has a stale status. The address gets the rights of neither.
        let mut owners = BTreeMap::<IpAddr, Option<Arc<PodInfo>>>::new();
        for pod in elsewhere {
            for address in &pod.addresses {
                owners.entry(*address).and_modify(|owner| *owner = None).or_insert_with(|| Some(pod.clone()));
            }
        }
        owners.extend(local.iter().map(|(address, pod)| (*address, Some(pod.clone()))));
        let dns = Arc::new(PodInfo::dns(dns));
        local.extend(dns.addresses.iter().map(|address| (*address, dns.clone())));
        owners.retain(|address, _| !dns.addresses.contains(address));
        Topology {
            all: by_namespace(owners.into_iter().filter_map(|(address, pod)| Some((address, pod?)))),
            local: by_namespace(local),
            namespaces: namespaces
                .into_iter()
                .map(|namespace| (namespace.name().to_owned(), namespace))
                .collect(),
            dns,
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Endpoint> {
        self.all.values().flatten()
    }

    pub(crate) fn local<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Endpoint> + use<'a> {
        self.local.get(namespace).into_iter().flatten()
    }

    pub(crate) fn is_dns(&self, endpoint: &Endpoint) -> bool {
        Arc::ptr_eq(&endpoint.pod, &self.dns)
    }

    /// It ends early when the budget does.
    pub(crate) fn selected<'a>(
        &'a self,
        peer: &'a PodPeer,
        budget: &'a Budget,
    ) -> impl Iterator<Item = &'a Endpoint> {
        let bound = match &peer.namespaces {
            Namespaces::Named(name) => Bound::Included(name.as_str()),
            Namespaces::Selected(_) => Bound::Unbounded,
        };
        let endpoints = self
            .all
            .range::<str, _>((bound, bound))
            .take_while(|_| budget.spend(peer.steps))
            .filter(|(name, _)| self.selects_namespace(peer, name))
            .take_while(|(_, endpoints)| budget.spend(peer.steps.saturating_mul(endpoints.len())))
            .flat_map(|(_, endpoints)| endpoints);
        endpoints.filter(|endpoint| peer.pods.matches_set(endpoint.pod.metadata.labels.as_ref()))
    }

    /// Whether a rule's peers include an address of a pod.
    pub(crate) fn is_peer(&self, peers: Option<&Peers>, pod: &PodInfo, address: IpAddr) -> bool {
        let selects = |peer: &PodPeer| {
            self.selects_namespace(peer, pod.namespace())
                && peer.pods.matches_set(pod.metadata.labels.as_ref())
        };
        peers.is_none_or(|peers| peers.has_block_with(address) || peers.pods.iter().any(selects))
    }

    /// A namespace that is not known yet is not taken to lack labels, which `NotIn` would match.
    fn selects_namespace(&self, peer: &PodPeer, name: &str) -> bool {
        match &peer.namespaces {
            Namespaces::Named(own) => own == name,
            Namespaces::Selected(selector) => {
                let known = self.namespaces.get(name);
                selector.is_empty()
                    || known.is_some_and(|known| selector.matches_set(known.metadata.labels.as_ref()))
            }
        }
    }
}

fn by_namespace(owners: impl IntoIterator<Item = (IpAddr, Arc<PodInfo>)>) -> BTreeMap<String, Vec<Endpoint>> {
    let mut all = BTreeMap::<String, Vec<Endpoint>>::new();
    for (address, pod) in owners {
        all.entry(pod.namespace().to_owned()).or_default().push(Endpoint { address, pod });
    }
    all
}
