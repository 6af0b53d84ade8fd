//! What K3s's packaged components leave behind that would compete with Skiff's, or wait for a controller of K3s.
//! K3s: `manifests` and `pkg/cloudprovider/servicelb.go`.
//!
//! Their pods are left to the garbage collector. Traefik's HelmCharts stay, and upgrade the release in place.

use std::collections::BTreeSet;

use skiff_kube::core::{Node, Service};
use skiff_kube::meta::ManagedFieldsEntry;
use skiff_kube::{Object, ObjectKey};

use crate::Survey;
use crate::object::Unstructured;

/// The Addons whose work Skiff does in process.
pub(crate) const ADDONS: [&str; 11] = [
    "ccm",
    "rolebindings",
    "coredns",
    "local-storage",
    "aggregated-metrics-reader",
    "auth-delegator",
    "auth-reader",
    "metrics-apiservice",
    "metrics-server-deployment",
    "metrics-server-service",
    "resource-reader",
];
/// Those of them that make up metrics-server.
pub(crate) const METRICS_SERVER: &[&str] = ADDONS.split_at(4).1;
const SYSTEM: &str = "kube-system";
const SERVICE_FINALIZERS: [&str; 2] =
    ["service.kubernetes.io/load-balancer-cleanup", "svccontroller.k3s.cattle.io/daemonset"];
const NODE_FINALIZERS: [&str; 2] = ["wrangler.cattle.io/node", "wrangler.cattle.io/managed-etcd-controller"];
/// Only a cloud controller manager removes it.
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// The field manager of Skiff's service load balancer, which leaves the status of any other alone.
const SERVICELB: &str = "servicelb";

/// Whether an object belongs to a packaged manifest that is not `skipped`, and Skiff has no use for it.
pub(crate) fn is_replaced(object: &Unstructured, skipped: &BTreeSet<String>) -> bool {
    let owner = |field: &str| object.annotation(&format!("objectset.rio.cattle.io/owner-{field}"));
    let addon = match (object.kind(), object.name()) {
        // Skiff's manifests have these too; claims and resolvers refer to them meanwhile.
        ("StorageClass", _) | ("Service", "kube-dns") => None,
        ("Addon", name) if object.value["apiVersion"] == "k3s.cattle.io/v1" => Some(name),
        // The Deployment controller copies annotations to ReplicaSets, which go with their owner.
        ("ReplicaSet", _) => None,
        _ => owner("name").filter(|_| owner("gvk") == Some("k3s.cattle.io/v1, Kind=Addon")),
    };
    let is_system = [SYSTEM, ""].contains(&object.namespace());
    is_system && addon.is_some_and(|addon| ADDONS.contains(&addon) && !skipped.contains(addon))
}

/// The Service that a DaemonSet of K3s's service load balancer serves.
pub(crate) fn load_balancer_of(object: &Unstructured) -> Option<ObjectKey> {
    let label = |name: &str| object.label(&format!("svccontroller.k3s.cattle.io/{name}"));
    let namespace = label("svcnamespace").unwrap_or(object.namespace());
    label("svcname").filter(|_| object.kind() == "DaemonSet").map(|name| ObjectKey::new(namespace, name))
}

/// An object without its ties to K3s's controllers, as JSON; `None` if it has none.
pub(crate) fn released(object: &Unstructured, survey: &Survey) -> Option<Vec<u8>> {
    if let Some(before) = object.typed::<Node>() {
        let mut node = before.clone();
        remove(&mut node.metadata.finalizers, |name| NODE_FINALIZERS.contains(&name.as_str()));
        let is_external = |flag: &String| flag.trim_end_matches("=true") == "--disable-cloud-controller";
        if !survey.server_args.iter().any(is_external) {
            node.spec
                .iter_mut()
                .for_each(|spec| remove(&mut spec.taints, |taint| taint.key == UNINITIALIZED));
        }
        return (node != before).then(|| node.encode());
    }
    let mut service =
        object.typed::<Service>().filter(|service| survey.load_balancers.contains(&service.key()))?;
    remove(&mut service.metadata.finalizers, |name| SERVICE_FINALIZERS.contains(&name.as_str()));
    let has_ingress = |entry: &ManagedFieldsEntry| {
        entry
            .fields_v1
            .as_ref()
            .is_some_and(|fields| fields.0.pointer("/f:status/f:loadBalancer/f:ingress").is_some())
    };
    let first = service.metadata.managed_fields.iter().flatten().find(|entry| has_ingress(entry)).cloned();
    remove(&mut service.metadata.managed_fields, has_ingress);
    if let Some(entry) = first {
        let entry = ManagedFieldsEntry { manager: Some(SERVICELB.to_owned()), ..entry };
        service.metadata.managed_fields.get_or_insert_default().push(entry);
    }
    Some(service.encode())
}

fn remove<T>(list: &mut Option<Vec<T>>, is_unwanted: impl Fn(&T) -> bool) {
    list.iter_mut().for_each(|list| list.retain(|item| !is_unwanted(item)));
}
