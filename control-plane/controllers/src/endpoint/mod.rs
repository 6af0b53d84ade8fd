//! What services lead to: the pods that they select, in `EndpointSlice`s, and in `Endpoints` for
//! those who still read them.

mod backends;
mod mirrors;
mod slices;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;
use skiff_apiserver::selector::LabelSelector;
use skiff_apiserver::storage::Stored;

use self::backends::Backend;
pub(crate) use self::mirrors::Mirrors;
use crate::controller::{Controller, itself, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, exactly, uid};

const SERVICE: &str = "kubernetes.io/service-name";
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const MANAGER: &str = "endpointslice-controller.k8s.io";
const ENDPOINTS_MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
const HEADLESS: &str = "service.kubernetes.io/headless";
const ZONE: &str = "topology.kubernetes.io/zone";
/// Addresses in `Endpoints`, at most. Slices have no such limit.
const MAX_ADDRESSES: usize = 1000;
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";

/// Looks after what all services lead to.
pub(crate) struct Endpoints {
    services: Lister,
    pods: Lister,
    slices: Lister,
    endpoints: Lister,
    nodes: Lister,
    /// Read once for each service, and not for each change of a pod.
    selectors: Mutex<HashMap<Key, Arc<LabelSelector>>>,
}

/// How a service selects pods; `None` where somebody else says what it leads to.
fn selector(service: &Value) -> Option<LabelSelector> {
    let labels = service["spec"]["selector"].as_object().filter(|labels| !labels.is_empty())?;
    if service["spec"]["type"] == "ExternalName" {
        return None;
    }
    LabelSelector::from_object(&json!({ "matchLabels": labels })).ok()
}

impl Endpoints {
    pub(crate) fn new(client: &Client) -> Result<Endpoints> {
        Ok(Endpoints {
            services: Lister::new(client, "", "services")?,
            pods: Lister::new(client, "", "pods")?,
            slices: Lister::new(client, "discovery.k8s.io", "endpointslices")?,
            endpoints: Lister::new(client, "", "endpoints")?,
            nodes: Lister::new(client, "", "nodes")?,
            selectors: Mutex::default(),
        })
    }

    /// Notes how a changed service selects pods.
    fn note(&self, change: &Change) {
        let Some(object) = change.after.as_ref().or(change.before.as_ref()) else { return };
        let selector = change.after.as_ref().and_then(|service| selector(&service.value().ok()?));
        let mut selectors = self.selectors.lock();
        match selector {
            Some(selector) => drop(selectors.insert(Key::of(object), Arc::new(selector))),
            None => drop(selectors.remove(&Key::of(object))),
        }
    }

    /// The services that select a pod.
    fn selecting(&self, pod: &Stored) -> Vec<Key> {
        let selectors = self.selectors.lock();
        let selects = |(key, selector): &(&Key, &Arc<LabelSelector>)| {
            key.namespace == pod.namespace() && selector.matches(|label| pod.label(label))
        };
        selectors.iter().filter(selects).map(|(key, _)| key.clone()).collect()
    }

    fn zone(&self, node: &str) -> Option<String> {
        self.nodes.get(&Key::new("", node))?.label(ZONE).map(str::to_owned)
    }

    /// Brings the slices of a family of addresses in order.
    async fn slice(
        &self,
        work: &Work,
        service: &Value,
        key: &Key,
        family: &str,
        backends: &[Backend],
    ) -> Result<()> {
        let own = |slice: &Stored| {
            slice.label(SERVICE) == Some(&key.name) && slice.label(MANAGED_BY) == Some(MANAGER)
        };
        let mut known = Vec::new();
        for slice in
            self.slices.within(&key.namespace).iter().filter(|slice| own(slice) && !slice.is_deleting())
        {
            known.push(slice.value()?);
        }
        known.retain(|slice| slice["addressType"] == family);
        let arranged = slices::arrange(&known, backends, &|node| self.zone(node));
        let labels = labels(service, &[(SERVICE, &key.name), (MANAGED_BY, MANAGER)]);
        let mut used = Vec::new();
        for slice in arranged {
            let Some(place) = slice.known else {
                let new = json!({
                    "metadata": {
                        "generateName": format!("{}-", key.name),
                        "labels": labels,
                        "ownerReferences": [{
                            "apiVersion": "v1", "kind": "Service", "name": key.name, "uid": uid(service),
                            "controller": true, "blockOwnerDeletion": true,
                        }],
                    },
                    "addressType": family,
                    "endpoints": slice.endpoints,
                    "ports": slice.ports,
                });
                work.create(&self.slices, &key.namespace, new).await?;
                continue;
            };
            used.push(place);
            let (before, labels) = (&known[place], labels.clone());
            let endpoints = Value::from(slice.endpoints);
            if before["endpoints"] == endpoints && before["metadata"]["labels"] == labels {
                continue;
            }
            let change = move |slice: &mut Value| {
                slice["endpoints"] = endpoints.clone();
                slice["metadata"]["labels"] = labels.clone();
                Ok(())
            };
            let name = Key::new(&key.namespace, object::text(before, "metadata.name"));
            work.edit(&self.slices, &name, uid(before), change).await?;
        }
        for (_, slice) in known.iter().enumerate().filter(|(place, _)| !used.contains(place)) {
            let name = Key::new(&key.namespace, object::text(slice, "metadata.name"));
            work.delete(&self.slices, &name, exactly(uid(slice))).await?;
        }
        Ok(())
    }

    /// Writes the same as `Endpoints`.
    async fn list(&self, work: &Work, service: &Value, key: &Key, backends: &[Backend]) -> Result<()> {
        let (subsets, all) = subsets(service, backends);
        let labels = labels(service, &[(ENDPOINTS_MANAGED_BY, "endpoint-controller")]);
        let Some(known) = self.endpoints.get(key) else {
            let mut new = json!({ "metadata": { "name": key.name, "labels": labels }, "subsets": subsets });
            if !all {
                new["metadata"]["annotations"][OVER_CAPACITY] = "truncated".into();
            }
            return match work.create(&self.endpoints, &key.namespace, new).await {
                // The namespace is on its way out.
                Err(error) if error.code() == 403 => Ok(()),
                made => made.map(drop),
            };
        };
        let known = known.value()?;
        if known["subsets"].as_array().map_or(&[][..], Vec::as_slice) == subsets
            && known["metadata"]["labels"] == labels
        {
            return Ok(());
        }
        let change = move |endpoints: &mut Value| {
            endpoints["subsets"] = subsets.clone().into();
            endpoints["metadata"]["labels"] = labels.clone();
            match endpoints["metadata"]["annotations"].as_object_mut() {
                Some(notes) if all => drop(notes.shift_remove(OVER_CAPACITY)),
                None if all => {}
                _ => endpoints["metadata"]["annotations"][OVER_CAPACITY] = "truncated".into(),
            }
            Ok(())
        };
        work.edit(&self.endpoints, key, uid(&known), change).await.map(drop)
    }
}

/// The labels of a service and some more.
fn labels(service: &Value, more: &[(&str, &str)]) -> Value {
    let mut labels = json!({});
    for (name, value) in service["metadata"]["labels"].as_object().into_iter().flatten() {
        labels[name] = value.clone();
    }
    for (name, value) in more {
        labels[*name] = (*value).into();
    }
    if service["spec"]["clusterIP"] == "None" {
        labels[HEADLESS] = "".into();
    }
    labels
}

/// Backends by their ports, as `Endpoints` hold them, and whether all have found room.
fn subsets(service: &Value, backends: &[Backend]) -> (Vec<Value>, bool) {
    let at_once = object::flag(service, "spec.publishNotReadyAddresses");
    let shown: Vec<&Backend> = backends.iter().filter(|backend| at_once || !backend.terminating).collect();
    let mut by_ports: BTreeMap<String, Value> = BTreeMap::new();
    for backend in shown.iter().take(MAX_ADDRESSES) {
        let ports = Value::from(backend.ports.clone());
        let subset = by_ports.entry(ports.to_string()).or_insert_with(|| match backend.ports.is_empty() {
            true => json!({}),
            false => json!({ "ports": ports.clone() }),
        });
        let mut address = json!({ "ip": backend.address });
        if !backend.hostname.is_empty() {
            address["hostname"] = backend.hostname.clone().into();
        }
        if !backend.node.is_empty() {
            address["nodeName"] = backend.node.clone().into();
        }
        address["targetRef"] = backend.reference.clone();
        let list = &mut subset[if backend.ready { "addresses" } else { "notReadyAddresses" }];
        match list.as_array_mut() {
            Some(list) => list.push(address),
            None => *list = json!([address]),
        }
    }
    (by_ports.into_values().collect(), shown.len() <= MAX_ADDRESSES)
}

#[async_trait]
impl Controller for Endpoints {
    fn name(&self) -> &'static str {
        "endpoint-slice-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.services, &self.pods, &self.slices, &self.endpoints]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        match kind {
            "Service" => {
                self.note(change);
                itself(change)
            }
            "Pod" => {
                let mut due: Vec<Key> = sides(change).flat_map(|pod| self.selecting(pod)).collect();
                due.sort();
                due.dedup();
                due
            }
            "EndpointSlice" => {
                let own = sides(change).filter(|slice| slice.label(MANAGED_BY) == Some(MANAGER));
                let services =
                    own.filter_map(|slice| Some(Key::new(slice.namespace(), slice.label(SERVICE)?)));
                services.collect()
            }
            _ => itself(change),
        }
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(service) = self.services.get(key) else {
            // The slices go with their owner.
            if let Some(left) =
                self.endpoints.get(key).filter(|left| left.label(ENDPOINTS_MANAGED_BY).is_some())
            {
                work.delete(&self.endpoints, key, exactly(uid(&left.value()?))).await?;
            }
            return Ok(None);
        };
        self.nodes.cache.reaches(1).await?;
        let service = service.value()?;
        let Some(selector) = selector(&service) else { return Ok(None) };
        let mut pods = self.pods.within(&key.namespace);
        pods.retain(|pod| selector.matches(|label| pod.label(label)));
        let families = service["spec"]["ipFamilies"].as_array().into_iter().flatten();
        let mut families: Vec<&str> = families.filter_map(Value::as_str).collect();
        if families.is_empty() {
            families.push("IPv4");
        }
        for (index, family) in families.iter().enumerate() {
            let backends = backends::of(&service, &pods, family);
            self.slice(work, &service, key, family, &backends).await?;
            if index == 0 {
                self.list(work, &service, key, &backends).await?;
            }
        }
        Ok(None)
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Endpoints::new(&context.legacy.client)?);
    context.spawn_legacy(Mirrors::new(&context.legacy.client)?);
    Ok(())
}
