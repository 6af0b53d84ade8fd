//! Slices of `Endpoints` that users write, for services that select no pods.

use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;

use super::{MANAGED_BY, SERVICE, labels, selector};
use crate::controller::{Controller, itself, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, exactly, uid};

const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Users who want no slices say so.
const SKIP: &str = "endpointslice.kubernetes.io/skip-mirror";
/// `Endpoints` that were only ever a lock.
const LOCK: &str = "control-plane.alpha.kubernetes.io/leader";
/// Notes that are about the `Endpoints` themselves.
const OWN_NOTES: [&str; 2] =
    ["kubectl.kubernetes.io/last-applied-configuration", "endpoints.kubernetes.io/last-change-trigger-time"];

/// Keeps such slices up to date.
pub(crate) struct Mirrors {
    services: Lister,
    endpoints: Lister,
    slices: Lister,
}

impl Mirrors {
    pub(crate) fn new(client: &Client) -> Result<Mirrors> {
        Ok(Mirrors {
            services: Lister::new(client, "", "services")?,
            endpoints: Lister::new(client, "", "endpoints")?,
            slices: Lister::new(client, "discovery.k8s.io", "endpointslices")?,
        })
    }

    /// The `Endpoints` of a name, where they are to have slices.
    fn source(&self, key: &Key) -> Result<Option<Value>> {
        let (Some(service), Some(endpoints)) = (self.services.get(key), self.endpoints.get(key)) else {
            return Ok(None);
        };
        let skipped = endpoints.is_deleting() || endpoints.label(SKIP) == Some("true");
        if skipped || selector(&service.value()?).is_some() {
            return Ok(None);
        }
        let endpoints = endpoints.value()?;
        Ok(Some(endpoints).filter(|endpoints| endpoints["metadata"]["annotations"].get(LOCK).is_none()))
    }
}

/// The slices of `Endpoints`: one for each subset and family of addresses.
fn mirror(endpoints: &Value) -> Vec<Value> {
    let labels =
        labels(endpoints, &[(SERVICE, object::text(endpoints, "metadata.name")), (MANAGED_BY, MANAGER)]);
    let mut notes = endpoints["metadata"]["annotations"].clone();
    if let Some(notes) = notes.as_object_mut() {
        OWN_NOTES.iter().for_each(|note| drop(notes.shift_remove(*note)));
    }
    let mut slices = Vec::new();
    for subset in endpoints["subsets"].as_array().into_iter().flatten() {
        for family in ["IPv4", "IPv6"] {
            let found = addresses(subset, family);
            if found.is_empty() {
                continue;
            }
            let mut slice = json!({
                "metadata": { "labels": labels }, "addressType": family, "endpoints": found, "ports": ports(subset),
            });
            if notes.as_object().is_some_and(|notes| !notes.is_empty()) {
                slice["metadata"]["annotations"] = notes.clone();
            }
            slices.push(slice);
        }
    }
    slices
}

fn addresses(subset: &Value, family: &str) -> Vec<Value> {
    let lists = [("addresses", true), ("notReadyAddresses", false)].into_iter();
    let all = lists.flat_map(|(list, ready)| {
        subset[list].as_array().into_iter().flatten().map(move |address| (address, ready))
    });
    let of_family =
        all.filter(|(address, _)| object::text(address, "ip").contains(':') == (family == "IPv6"));
    let endpoint = |(address, ready): (&Value, bool)| {
        let mut endpoint = json!({ "addresses": [address["ip"]], "conditions": { "ready": ready } });
        for field in ["hostname", "nodeName", "targetRef"] {
            if let Some(value) = address.get(field).filter(|value| !value.is_null()) {
                endpoint[field] = value.clone();
            }
        }
        endpoint
    };
    of_family.map(endpoint).collect()
}

fn ports(subset: &Value) -> Vec<Value> {
    let port = |port: &Value| {
        let mut named = json!({ "name": "", "protocol": "TCP" });
        for field in ["name", "port", "protocol", "appProtocol"] {
            if let Some(value) = port.get(field).filter(|value| !value.is_null()) {
                named[field] = value.clone();
            }
        }
        named
    };
    subset["ports"].as_array().into_iter().flatten().map(port).collect()
}

#[async_trait]
impl Controller for Mirrors {
    fn name(&self) -> &'static str {
        "endpoint-slice-mirroring-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.services, &self.endpoints, &self.slices]
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        if kind != "EndpointSlice" {
            return itself(change);
        }
        let own = sides(change).filter(|slice| slice.label(MANAGED_BY) == Some(MANAGER));
        own.filter_map(|slice| Some(Key::new(slice.namespace(), slice.label(SERVICE)?))).collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let mut known = Vec::new();
        for slice in self.slices.within(&key.namespace) {
            let own = slice.label(MANAGED_BY) == Some(MANAGER) && slice.label(SERVICE) == Some(&key.name);
            if own && !slice.is_deleting() {
                known.push(slice.value()?);
            }
        }
        let source = self.source(key)?;
        for mut wanted in source.as_ref().map(mirror).unwrap_or_default() {
            let fits = |slice: &Value| {
                slice["addressType"] == wanted["addressType"] && slice["ports"] == wanted["ports"]
            };
            let Some(place) = known.iter().position(fits) else {
                wanted["metadata"]["generateName"] = format!("{}-", key.name).into();
                wanted["metadata"]["ownerReferences"] = json!([{
                    "apiVersion": "v1", "kind": "Endpoints", "name": key.name,
                    "uid": source.as_ref().map(uid), "controller": true, "blockOwnerDeletion": true,
                }]);
                work.create(&self.slices, &key.namespace, wanted).await?;
                continue;
            };
            let before = known.swap_remove(place);
            let parts = ["/metadata/labels", "/metadata/annotations", "/endpoints"];
            if parts.iter().all(|part| before.pointer(part) == wanted.pointer(part)) {
                continue;
            }
            let change = move |slice: &mut Value| {
                slice["endpoints"] = wanted["endpoints"].clone();
                slice["metadata"]["labels"] = wanted["metadata"]["labels"].clone();
                match (slice["metadata"].as_object_mut(), wanted["metadata"].get("annotations")) {
                    (Some(metadata), None) => drop(metadata.shift_remove("annotations")),
                    (_, notes) => slice["metadata"]["annotations"] = notes.cloned().unwrap_or_default(),
                }
                Ok(())
            };
            let name = Key::new(&key.namespace, object::text(&before, "metadata.name"));
            work.edit(&self.slices, &name, uid(&before), change).await?;
        }
        for slice in &known {
            let name = Key::new(&key.namespace, object::text(slice, "metadata.name"));
            work.delete(&self.slices, &name, exactly(uid(slice))).await?;
        }
        Ok(None)
    }
}
