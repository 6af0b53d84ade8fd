//! Deletes what the garbage collector cannot, and keeps the data if asked. Upstream: `pkg/controller/cluster/
//! cluster_finalize.go`.

use std::time::Duration;

use skiff_kube::Object;
use skiff_kube::api::apps::v1::{Deployment, StatefulSet};
use skiff_kube::api::networking::v1::NetworkPolicy;
use skiff_kube::api::rbac::v1::ClusterRoleBinding;
use skiff_kube::core::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service};

use super::{Host, plan, servers, workers};
use crate::Error;
use crate::api::Cluster;
use crate::names::{self, COMPONENT_LABEL, Component, KEEP_DATA};
use crate::reconciler::{Reconciled, delete, delete_key, delete_within, modify, resource};

const FINALIZER: &str = "cluster.k3k.io/finalizer";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest grace period that a tenant's pod gets.
const MAX_GRACE_SECONDS: i64 = 30;

pub(super) async fn add(host: &Host, cluster: &Cluster) -> Result<Cluster, Error> {
    modify(&host.client, cluster, "", |cluster| {
        if !cluster.has_finalizer(FINALIZER) {
            cluster.metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned());
        }
    })
    .await
}

async fn list<K: Object>(host: &Host, cluster: &Cluster) -> Result<Vec<K>, Error> {
    Ok(host.api::<K>(cluster.namespace()).list(&names::selector(cluster.name())).await?.items)
}

async fn delete_all<K: Object>(host: &Host, cluster: &Cluster) -> Result<Vec<K>, Error> {
    let objects = list::<K>(host, cluster).await?;
    for object in &objects {
        delete(&host.client, object).await?;
    }
    Ok(objects)
}

pub(super) async fn finalize(host: &Host, cluster: &Cluster) -> Reconciled {
    if !cluster.has_finalizer(FINALIZER) {
        return Ok(None);
    }
    let keeps_data = cluster.annotation(KEEP_DATA).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    if !keeps_data && is_orphaning(host, cluster).await? {
        // Recorded, since what shows it is about to be deleted.
        modify(&host.client, cluster, "", |cluster| {
            cluster
                .metadata
                .annotations
                .get_or_insert_default()
                .insert(KEEP_DATA.to_owned(), "true".to_owned());
        })
        .await?;
        return Ok(Some(POLL_INTERVAL));
    }
    let claims = list::<PersistentVolumeClaim>(host, cluster).await?;
    let first_claim =
        claims.iter().find(|claim| keeps_data && claim.name() == servers::claim_name(cluster.name(), 0));
    if keeps_data {
        record_addresses(host, cluster, &claims).await?;
    }
    delete_all::<Deployment>(host, cluster).await?;
    delete_all::<StatefulSet>(host, cluster).await?;
    if !delete_pods(host, cluster).await? {
        return Ok(Some(POLL_INTERVAL));
    }
    if !keeps_data && !delete_all::<PersistentVolumeClaim>(host, cluster).await?.is_empty() {
        return Ok(Some(POLL_INTERVAL));
    }
    let opens_data = [names::of(cluster.name(), "token"), names::of(cluster.name(), "ca")];
    for secret in list::<Secret>(host, cluster).await? {
        match first_claim.filter(|_| opens_data.iter().any(|name| name == secret.name())) {
            Some(claim) => {
                modify(&host.client, &secret, "", |secret| {
                    secret.metadata.owner_references = Some(vec![plan::owner(claim)])
                })
                .await?;
            }
            None => delete(&host.client, &secret).await?,
        }
    }
    // The garbage collector would, but a cluster of the same name may be created before.
    delete_all::<Service>(host, cluster).await?;
    delete_all::<ConfigMap>(host, cluster).await?;
    delete_all::<NetworkPolicy>(host, cluster).await?;
    delete_key(&host.client, &resource::<ClusterRoleBinding>(), &workers::cluster_role_binding(cluster))
        .await?;
    modify(&host.client, cluster, "", |cluster| {
        cluster
            .metadata
            .finalizers
            .iter_mut()
            .for_each(|finalizers| finalizers.retain(|name| name != FINALIZER));
    })
    .await?;
    tracing::info!(cluster = %cluster.key(), keeps_data, "deleted a cluster");
    Ok(None)
}

/// Whether it was deleted with `--cascade=orphan`. The garbage collector removes that finalizer only after the
/// dependents' ownerReferences.
async fn is_orphaning(host: &Host, cluster: &Cluster) -> Result<bool, Error> {
    if cluster.has_finalizer("orphan") {
        return Ok(true);
    }
    let states = host.api::<ConfigMap>(cluster.namespace());
    let state = states.get_optional(&names::of(cluster.name(), servers::STATE)).await?;
    Ok(state.is_some_and(|state| state.metadata.owner_references.is_none_or(|owners| owners.is_empty())))
}

/// Returns whether all are gone. A tenant's wait for the virtual kubelet's end, which would replace them.
async fn delete_pods(host: &Host, cluster: &Cluster) -> Result<bool, Error> {
    let pods = list::<Pod>(host, cluster).await?;
    let is = |pod: &Pod, component: Component| pod.label(COMPONENT_LABEL) == Some(component.as_str());
    if !pods.iter().any(|pod| is(pod, Component::Kubelet)) {
        for pod in pods.iter().filter(|pod| is(pod, Component::Workload)) {
            let asked = skiff_kube::pod::spec(pod).termination_grace_period_seconds;
            let grace = asked.unwrap_or(MAX_GRACE_SECONDS).min(MAX_GRACE_SECONDS);
            if pod.metadata.deletion_grace_period_seconds.is_none_or(|running| running > grace) {
                delete_within(&host.client, pod, Some(grace)).await?;
            }
        }
    }
    Ok(pods.is_empty())
}

/// Leaves each member's address on its claim, for a later cluster of this name.
async fn record_addresses(
    host: &Host,
    cluster: &Cluster,
    claims: &[PersistentVolumeClaim],
) -> Result<(), Error> {
    let states = host.api::<ConfigMap>(cluster.namespace());
    let Some(state) = states.get_optional(&names::of(cluster.name(), servers::STATE)).await? else {
        return Ok(());
    };
    for (ordinal, storage) in servers::membership(&state)?.members.iter().enumerate() {
        let address = state.data.as_ref().and_then(|data| data.get(&names::server(cluster.name(), ordinal)));
        if let (Some(claim), Some(address)) = (claims.iter().find(|claim| claim.uid() == storage), address) {
            modify(&host.client, claim, "", |claim| {
                let annotations = claim.metadata.annotations.get_or_insert_default();
                annotations.insert(servers::ADDRESS_ANNOTATION.to_owned(), address.clone());
            })
            .await?;
        }
    }
    Ok(())
}
