//! Applies a VirtualClusterPolicy to the namespaces that name it. Upstream: `pkg/controller/policy`.

use std::time::Duration;

use serde::Deserialize;
use skiff_kube::core::{LimitRange, Namespace, ResourceQuota};
use skiff_kube::informer::Informer;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Object, ObjectKey, Request, Resource, conditions, escape};

use super::{Host, all_in, plan, validate};
use crate::Error;
use crate::api::{Invalid, Level, PolicySpec, READY, VirtualClusterPolicy};
use crate::names::{POLICY_LABEL, strings};
use crate::reconciler::{Queue, Reconciled, apply, delete_key, modify, resource};

/// On a namespace that has, or had until now, a policy's objects.
const APPLIED: &str = "skiff.io/applied-policy";
const POD_SECURITY: &str = "pod-security.kubernetes.io";
/// How soon a LimitRange that somebody deleted is back.
const RESYNC: Duration = Duration::from_secs(60);

fn checked(policy: &VirtualClusterPolicy) -> Result<PolicySpec, Invalid> {
    policy.spec().and_then(|spec| validate::policy(&spec).map(|()| spec))
}

/// The key is a policy's, or stands for a namespace.
pub(super) async fn reconcile(
    host: &Host,
    namespaces: &Informer<Namespace>,
    queue: &Queue,
    key: ObjectKey,
) -> Reconciled {
    if key.name.is_empty() {
        return match namespaces.get(&ObjectKey::new("", &key.namespace)) {
            Some(namespace) if !namespace.is_deleting() => reconcile_namespace(host, &namespace).await,
            _ => Ok(None),
        };
    }
    for namespace in
        namespaces.list().iter().filter(|namespace| namespace.label(POLICY_LABEL) == Some(&key.name))
    {
        queue.add(all_in(namespace.name()));
    }
    let Some(policy) = host.api::<VirtualClusterPolicy>("").get_optional(&key.name).await? else {
        return Ok(None);
    };
    let (is_ready, reason, message) = match checked(&policy) {
        Ok(_) => ("True", "Valid", String::new()),
        Err(invalid) => ("False", "ValidationFailed", invalid.to_string()),
    };
    modify(&host.client, &policy, "status", |policy| {
        let status = policy.status.get_or_insert_default();
        status.observed_generation = policy.metadata.generation.unwrap_or_default();
        conditions::set(&mut status.conditions, READY, is_ready, reason, &message);
    })
    .await?;
    Ok(None)
}

async fn reconcile_namespace(host: &Host, namespace: &Namespace) -> Reconciled {
    let policy = match namespace.label(POLICY_LABEL).filter(|name| !name.is_empty()) {
        Some(name) => host.api::<VirtualClusterPolicy>("").get_optional(name).await?,
        None => None,
    };
    let mut own = Namespace::default();
    own.metadata.name = namespace.metadata.name.clone();
    // Or the apply would create a namespace that has just been deleted.
    own.metadata.uid = namespace.metadata.uid.clone();
    let Some(policy) = policy else {
        if namespace.annotation(APPLIED).is_some() {
            prune::<ResourceQuota>(host, namespace, None).await?;
            prune::<LimitRange>(host, namespace, None).await?;
            apply(&host.client, &own).await?;
        }
        return Ok(None);
    };
    // The limits of its last valid spec stay.
    let Ok(spec) = checked(&policy) else { return Ok(None) };

    own.metadata.annotations = Some(strings([(APPLIED, policy.name())]));
    own.metadata.labels = spec.pod_security_admission_level.map(|level| {
        let modes = if level == Level::Privileged { &["enforce"][..] } else { &["enforce", "warn"] };
        let labels = |mode| {
            [
                (format!("{POD_SECURITY}/{mode}"), level.as_str()),
                (format!("{POD_SECURITY}/{mode}-version"), "latest"),
            ]
        };
        modes.iter().flat_map(labels).map(|(key, value)| (key, value.to_owned())).collect()
    });
    apply(&host.client, &own).await?;

    let metadata = ObjectMeta {
        name: Some(object_name(policy.name())),
        namespace: namespace.metadata.name.clone(),
        labels: Some(strings([(POLICY_LABEL, policy.name())])),
        owner_references: Some(vec![plan::owner(&policy)]),
        ..ObjectMeta::default()
    };
    if spec.limit.is_some() {
        apply(&host.client, &LimitRange { metadata: metadata.clone(), spec: spec.limit.clone() }).await?;
    }
    if spec.quota.is_some() {
        apply(&host.client, &ResourceQuota { metadata, spec: spec.quota.clone(), status: None }).await?;
    }
    prune::<LimitRange>(host, namespace, spec.limit.map(|_| policy.name())).await?;
    prune::<ResourceQuota>(host, namespace, spec.quota.map(|_| policy.name())).await?;
    Ok(Some(RESYNC))
}

/// The name of a policy's LimitRange and ResourceQuota.
fn object_name(policy: &str) -> String {
    format!("k3k-{policy}")
}

#[derive(Deserialize)]
struct List {
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    metadata: ObjectMeta,
}

/// Deletes the objects that policies have in a namespace, but for one policy's. A user's object may have the label
/// too, as when kustomize labels it together with its namespace.
async fn prune<K: Resource>(host: &Host, namespace: &Namespace, kept: Option<&str>) -> Result<(), Error> {
    let others = kept.map(|policy| format!(",{POLICY_LABEL}!={policy}")).unwrap_or_default();
    let (escaped, selector) = (escape(namespace.name()), escape(&format!("{POLICY_LABEL}{others}")));
    let path = format!("/api/v1/namespaces/{escaped}/{}?labelSelector={selector}", K::URL_PATH_SEGMENT);
    let list: List = serde_json::from_slice(&host.client.send(Request::get(path)).await?)?;
    for Item { metadata } in list.items {
        let (name, labels) = (metadata.name.unwrap_or_default(), metadata.labels.unwrap_or_default());
        if labels.get(POLICY_LABEL).is_some_and(|policy| object_name(policy) == name) {
            delete_key(&host.client, &resource::<K>(), &ObjectKey::new(namespace.name(), &name)).await?;
        }
    }
    Ok(())
}
