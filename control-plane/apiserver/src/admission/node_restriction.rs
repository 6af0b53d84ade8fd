//! NodeRestriction: a node writes its own Node, its own pods and their claims' status, and nothing by which
//! it could attract workloads or read more. Upstream: plugin/pkg/admission/noderestriction.

mod tokens;

use std::collections::BTreeSet;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::Value;

use super::{AdmissionPlugin, MutableAttributes, Operation};
use crate::auth::references::{MIRROR_ANNOTATION, Pod};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::Target;
use crate::resource::Registry;
use crate::signing::{KUBELET_CLIENT, KUBELET_SERVING, Requested};

/// The labels below `kubernetes.io` and `k8s.io` that a kubelet may set: these, and all of these domains.
const KUBELET_LABELS: [&str; 10] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
];
const KUBELET_LABEL_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];

/// Limits what a node may write.
pub struct NodeRestriction;

/// Admitted, or why not.
type Verdict = Result<(), String>;

fn require(condition: bool, reason: impl FnOnce() -> String) -> Verdict {
    if condition { Ok(()) } else { Err(reason()) }
}

/// A write by a node. An object that the operation does not have is null.
struct Write<'a> {
    node: &'a str,
    target: &'a Target,
    operation: Operation,
    new: &'a Value,
    old: &'a Value,
}

#[async_trait]
impl AdmissionPlugin for NodeRestriction {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let (target, user) = (attrs.target, &attrs.writer.user);
        let forbidden = |why: String| Error::forbidden(&target.resource, &target.name, why);
        if user.name == "system:node:" && user.is_in("system:nodes") {
            return Err(forbidden(format!("could not determine node from user {:?}", user.name)));
        }
        let Some(node) = user.node() else { return Ok(()) };
        let write = Write {
            node,
            target,
            operation: attrs.operation,
            new: attrs.object.as_deref().unwrap_or(&Value::Null),
            old: attrs.old.unwrap_or(&Value::Null),
        };
        let subresource = target.part.as_ref().map_or("", |part| part.name);
        let is_own = |what: &str| {
            require(target.name == node, || {
                format!("can only access {what} with the same name as the requesting node")
            })
        };
        let verdict = match (target.resource.builtin(), subresource, write.operation) {
            ("Pod", "", Operation::Create) => match write.mirror_pod_owner() {
                Ok(owner) => {
                    let uid = node_uid(listers, node).await?;
                    require(owner == uid, || format!("node {node} UID mismatch: expected {owner} got {uid}"))
                }
                Err(why) => Err(why),
            },
            ("Pod", "", Operation::Delete) => write.names_itself(write.old, "delete pods"),
            ("Pod", "", _) => Err(format!(
                "unexpected operation \"UPDATE\", node {node:?} can only create and delete mirror pods"
            )),
            ("Pod", "status", _) => write.pod_status(),
            // The handler has the pod, and checks it.
            ("Pod", "eviction", _) => Ok(()),
            ("Pod", other, _) => {
                Err(format!("unexpected pod subresource {other:?}, only 'status' and 'eviction' are allowed"))
            }
            ("Node", ..) => write.node(),
            ("PersistentVolumeClaim", "status", _) => write.claim_status(),
            ("PersistentVolumeClaim", ..) => Err("may only update PVC status".to_owned()),
            ("Lease", ..) if target.namespace != "kube-node-lease" => {
                Err("can only access leases in the \"kube-node-lease\" system namespace".to_owned())
            }
            ("Lease", ..) => is_own("node lease"),
            ("CSINode", ..) => is_own("CSINode"),
            ("ResourceSlice", _, Operation::Create) => write.resource_slice(write.new, "create"),
            ("ResourceSlice", _, Operation::Delete) => write.resource_slice(write.old, "delete"),
            // The authorizer has checked its node, which must not change.
            ("ResourceSlice", ..) if write.changes("spec.nodeName") => {
                write.resource_slice(write.new, "update")
            }
            ("CertificateSigningRequest", _, Operation::Create) => write.signing_request(),
            _ => Ok(()),
        };
        verdict.map_err(forbidden)
    }
}

async fn node_uid(listers: &dyn Listers, name: &str) -> Result<String> {
    let nodes = Registry::builtin().get("", "v1", "nodes").cloned().ok_or_else(Error::unknown_resource)?;
    let node = listers.get(&Target::new(&nodes, "", name), false).await?.value()?;
    Ok(object::text(&node, "metadata.uid").to_owned())
}

/// A field, unless it is null or empty: clients differ in how they write those.
fn present<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    object::at(object, path).filter(|value| match value {
        Value::Null => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
        _ => true,
    })
}

fn is_protected_label(label: &str) -> bool {
    let domain = label.split_once('/').map_or("", |(domain, _)| domain);
    let is_within =
        |parent: &str| domain.strip_suffix(parent).is_some_and(|sub| sub.is_empty() || sub.ends_with('.'));
    (is_within("kubernetes.io") || is_within("k8s.io"))
        && !KUBELET_LABELS.contains(&label)
        && !KUBELET_LABEL_DOMAINS.into_iter().any(is_within)
}

impl Write<'_> {
    fn changes(&self, path: &str) -> bool {
        present(self.new, path) != present(self.old, path)
    }

    fn names_itself(&self, pod: &Value, action: &str) -> Verdict {
        require(object::text(pod, "spec.nodeName") == self.node, || {
            format!("node {:?} can only {action} with spec.nodeName set to itself", self.node)
        })
    }

    /// Checks a new pod, and returns the UID that its ownerReference claims for the node.
    fn mirror_pod_owner(&self) -> Result<String, String> {
        let node = self.node;
        let pod = Pod::deserialize(self.new).map_err(|error| format!("cannot read the pod: {error}"))?;
        require(pod.is_mirror(), || {
            format!(
                "pod does not have {MIRROR_ANNOTATION:?} annotation, node {node:?} can only create mirror pods"
            )
        })?;
        self.names_itself(self.new, "create pods")?;
        let needs = |what: &str| {
            format!("node {node:?} can only create pods with {what} owner reference set to itself")
        };
        let owner = match pod.metadata.owner_references.as_deref().unwrap_or_default() {
            [owner] if owner.api_version == "v1" && owner.kind == "Node" && owner.name == node => owner,
            [] | [_] => return Err(needs("an")),
            _ => return Err(needs("a single")),
        };
        require(owner.controller == Some(true), || needs("a controller"))?;
        require(owner.block_owner_deletion != Some(true), || {
            format!("node {node:?} must not set blockOwnerDeletion on an owner reference")
        })?;
        match pod.api_reference() {
            Some(kind) => Err(format!("node {node:?} can not create pods that reference {kind}")),
            None => Ok(owner.uid.clone()),
        }
    }

    fn pod_status(&self) -> Verdict {
        self.names_itself(self.old, "update pod status for pods")?;
        let fixed = [
            ("metadata.labels", "labels through pod status"),
            ("status.resourceClaimStatuses", "resource claim statuses"),
            ("status.extendedResourceClaimStatus", "extended resource claim status"),
        ];
        fixed.into_iter().try_for_each(|(path, what)| {
            require(!self.changes(path), || format!("node {:?} cannot update {what}", self.node))
        })
    }

    /// A kubelet reports the progress of a resize, and nothing else.
    fn claim_status(&self) -> Verdict {
        let rest = |claim: &Value| {
            let status = ["capacity", "conditions", "allocatedResources", "allocatedResourceStatuses"];
            let claim = object::without(claim.clone(), "status", &status);
            object::without(claim, "metadata", &["resourceVersion", "managedFields"])
        };
        require(rest(self.new) == rest(self.old), || {
            format!(
                "node {:?} is not allowed to update fields other than status.quantity and status.conditions",
                self.node
            )
        })
    }

    fn node(&self) -> Verdict {
        let not_allowed = |what: &str| format!("node {:?} is not allowed to {what}", self.node);
        require(self.target.name == self.node, || {
            not_allowed(&format!("modify node {:?}", self.target.name))
        })?;
        if self.operation == Operation::Delete {
            return Ok(());
        }
        require(
            present(self.new, "spec.configSource").is_none() || !self.changes("spec.configSource"),
            || not_allowed("update configSource to a new non-nil configSource"),
        )?;
        if self.operation == Operation::Update {
            require(!self.changes("spec.taints"), || not_allowed("modify taints"))?;
            require(!self.changes("metadata.ownerReferences"), || not_allowed("modify ownerReferences"))?;
        }
        let (new, old) = (&self.new["metadata"]["labels"], &self.old["metadata"]["labels"]);
        let keys = [new, old].into_iter().filter_map(Value::as_object).flat_map(|labels| labels.keys());
        let forbidden: BTreeSet<&str> = keys
            .map(String::as_str)
            .filter(|key| new.get(key) != old.get(key) && is_protected_label(key))
            .collect();
        let is_allowed = forbidden.is_empty();
        require(is_allowed, || {
            let labels = Vec::from_iter(forbidden).join(", ");
            match self.operation {
                Operation::Create => not_allowed(&format!("set the following labels: {labels}")),
                _ => format!("is not allowed to modify labels: {labels}"),
            }
        })
    }

    fn resource_slice(&self, slice: &Value, verb: &str) -> Verdict {
        require(object::text(slice, "spec.nodeName") == self.node, || {
            format!("can only {verb} ResourceSlice with the same NodeName as the requesting node")
        })
    }

    fn signing_request(&self) -> Verdict {
        if ![KUBELET_CLIENT, KUBELET_SERVING].contains(&object::text(self.new, "spec.signerName")) {
            return Ok(());
        }
        let requested =
            Requested::of(self.new).map_err(|problem| format!("unable to parse csr: {problem}"))?;
        let own = format!("system:node:{}", self.node);
        require(requested.name == own, || format!("can only create a node CSR with CN={own}"))
    }
}
