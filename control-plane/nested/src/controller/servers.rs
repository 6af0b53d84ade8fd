//! The StatefulSet of a cluster's servers, and the steps that [`super::membership`] asks for. Upstream:
//! `pkg/controller/cluster/server/server.go`.

use std::collections::BTreeMap;

use skiff_control_plane::join::{Client, ServerUrl};
use skiff_kube::api::apps::v1::{StatefulSet, StatefulSetSpec};
use skiff_kube::core::{
    ConfigMap, Node, PersistentVolumeClaim, PersistentVolumeClaimSpec, Pod, Service,
    VolumeResourceRequirements,
};
use skiff_kube::meta::{LabelSelector, ObjectMeta};
use skiff_kube::{Method, Object, ObjectKey, Quantity, conditions};
use skiff_token::{Token, wire};

use super::cluster::{Inner, Progress};
use super::membership::{Membership, Observed, Step};
use super::plan::Plan;
use super::{Host, pods, services};
use crate::entrypoint::{BOOTSTRAP_ANNOTATION, INIT};
use crate::names::{self, Component};
use crate::reconciler::{apply, delete, delete_key, modify, resource};
use crate::{Error, rest};

/// The part of the name of the ConfigMap with the membership, and each server's address under its pod's name.
pub(super) const STATE: &str = "servers";
/// It has the format's version. Without this key the cluster is left alone.
const MEMBERSHIP_KEY: &str = "membership.v1.json";
/// On a kept claim: the address of the member whose data it has.
pub(super) const ADDRESS_ANNOTATION: &str = "skiff.io/server-address";
const DEFAULT_SIZE: &str = "2G";
const REVISION_LABEL: &str = "controller-revision-hash";

pub(super) fn claim_name(cluster: &str, ordinal: usize) -> String {
    format!("{}-{}", pods::DATA_VOLUME, names::server(cluster, ordinal))
}

/// The servers' pods and claims, by ordinal.
struct Existing {
    pods: Vec<Option<Pod>>,
    claims: Vec<Option<PersistentVolumeClaim>>,
}

impl Existing {
    async fn list(host: &Host, plan: &Plan<'_>) -> Result<Existing, Error> {
        fn by_ordinal<K: Object>(objects: &[K], name: impl Fn(usize) -> String) -> Vec<Option<K>> {
            let ordinals = 0..=super::validate::MAX_SERVERS as usize;
            ordinals.map(|at| objects.iter().find(|object| object.name() == name(at)).cloned()).collect()
        }
        let selector = Component::Server.selector(plan.name());
        let pods = host.api::<Pod>(plan.namespace()).list(&selector).await?.items;
        let claims = host.api::<PersistentVolumeClaim>(plan.namespace()).list(&selector).await?.items;
        Ok(Existing {
            pods: by_ordinal(&pods, |at| names::server(plan.name(), at)),
            claims: by_ordinal(&claims, |at| claim_name(plan.name(), at)),
        })
    }

    fn observed(&self, is_ephemeral: bool) -> Vec<Observed> {
        let observe = |(pod, claim): (&Option<Pod>, &Option<PersistentVolumeClaim>)| Observed {
            storage: if is_ephemeral { pod.as_ref().map(Pod::uid) } else { claim.as_ref().map(Object::uid) }
                .map(Into::into),
            is_ready: pod.as_ref().is_some_and(is_ready),
        };
        self.pods.iter().zip(&self.claims).map(observe).collect()
    }

    /// The members and addresses that a deleted cluster of this name left on its claims.
    fn kept(&self, cluster: &str) -> Result<BTreeMap<String, String>, Error> {
        let kept = self.claims.iter().map_while(|claim| {
            let claim = claim.as_ref().filter(|claim| !claim.is_deleting())?;
            Some((claim.uid().to_owned(), claim.annotation(ADDRESS_ANNOTATION)?.to_owned()))
        });
        let (members, addresses): (Vec<_>, Vec<_>) = kept.unzip();
        let mut data: BTreeMap<_, _> = (0..).map(|at| names::server(cluster, at)).zip(addresses).collect();
        data.insert(
            MEMBERSHIP_KEY.to_owned(),
            serde_json::to_string(&Membership { members, ..Default::default() })?,
        );
        Ok(data)
    }
}

pub(super) fn is_ready(pod: &Pod) -> bool {
    !pod.is_deleting()
        && pod.status.as_ref().is_some_and(|status| conditions::is_true(&status.conditions, "Ready"))
}

/// The membership that a state ConfigMap records.
pub(super) fn membership(state: &ConfigMap) -> Result<Membership, Error> {
    let text = state.data.as_ref().and_then(|data| data.get(MEMBERSHIP_KEY));
    Ok(serde_json::from_str(text.map_or("", String::as_str))?)
}

pub(super) async fn reconcile(host: &Host, plan: &Plan<'_>, inner: &Inner<'_>) -> Result<Progress, Error> {
    let states = host.api::<ConfigMap>(plan.namespace());
    // The state first: what exists must not be older than it.
    let state = states.get_optional(&plan.name_of(STATE)).await?;
    let existing = Existing::list(host, plan).await?;
    let state = match state {
        Some(state)
            if state
                .metadata
                .owner_references
                .iter()
                .flatten()
                .any(|owner| owner.uid == plan.cluster.uid()) =>
        {
            state
        }
        Some(_) => {
            return Ok(Progress::Waiting("waiting for the objects of a deleted cluster to go".to_owned()));
        }
        None => {
            let (metadata, data) =
                (plan.metadata(Component::Server, STATE), Some(existing.kept(plan.name())?));
            states.create(&ConfigMap { metadata, data, ..ConfigMap::default() }).await?
        }
    };
    let (servers, desired) = (existing.observed(plan.is_ephemeral()), plan.spec.servers as usize);
    let mut members = membership(&state)?;
    let step = members.next(desired, &servers, plan.is_ephemeral());
    let mut failure = None;
    match &step {
        Step::Record(next) => members = next.clone(),
        Step::Remove(ordinal, next) => match remove_member(plan, inner, *ordinal).await {
            Ok(()) => members = next.clone(),
            Err(error) => failure = Some(error),
        },
        Step::Discard(_) | Step::QuorumLost | Step::Wait => {}
    }

    let replicas = members.replicas(desired, &servers);
    let mut data = BTreeMap::from([(MEMBERSHIP_KEY.to_owned(), serde_json::to_string(&members)?)]);
    for ordinal in 0..replicas {
        let name = names::server(plan.name(), ordinal);
        let former = state.data.as_ref().and_then(|data| data.get(&name));
        let address = services::reconcile_server(host, plan, ordinal, former.map(String::as_str)).await?;
        data.insert(name, address.to_string());
    }
    for name in (replicas..servers.len()).map(|ordinal| names::server(plan.name(), ordinal)) {
        if state.data.as_ref().is_some_and(|data| data.contains_key(&name)) {
            delete_key(&host.client, &resource::<Service>(), &ObjectKey::new(plan.namespace(), &name))
                .await?;
        }
    }
    modify(&host.client, &state, "", |state| state.data = Some(data)).await?;
    let set = StatefulSet::decode(&apply(&host.client, &stateful_set(host, plan, replicas)).await?)?;

    if let Step::Discard(ordinals) = &step {
        for &ordinal in ordinals {
            match (&existing.pods[ordinal], &existing.claims[ordinal]) {
                (Some(pod), _) if plan.is_ephemeral() => delete(&host.client, pod).await?,
                (_, Some(claim)) => delete(&host.client, claim).await?,
                _ => {}
            }
        }
    }
    let status = set.status.unwrap_or_default();
    let revision = status.update_revision.filter(|_| status.observed_generation == set.metadata.generation);
    let bootstrap =
        if members.members.len() == 1 { INIT.to_owned() } else { format!("https://{}", inner.address) };
    for (ordinal, pod) in existing.pods.iter().enumerate().filter_map(|(at, pod)| Some((at, pod.as_ref()?))) {
        if revision.is_some() && pod.label(REVISION_LABEL) != revision.as_deref() && is_stuck(pod) {
            // A StatefulSet would wait for ever for the pod of a template that has been corrected.
            delete(&host.client, pod).await?;
        } else if members.is_member(ordinal, &servers) {
            modify(&host.client, pod, "", |pod| {
                pod.metadata
                    .annotations
                    .get_or_insert_default()
                    .insert(BOOTSTRAP_ANNOTATION.into(), bootstrap.clone());
            })
            .await?;
        }
    }
    failure.map_or(Ok(()), Err)?;
    Ok(progress(plan, &step, &members, &existing, revision.as_deref()))
}

fn progress(
    plan: &Plan<'_>,
    step: &Step,
    members: &Membership,
    existing: &Existing,
    revision: Option<&str>,
) -> Progress {
    let (servers, desired) = (existing.observed(plan.is_ephemeral()), plan.spec.servers as usize);
    let is_updated = |ordinal: usize| {
        existing.pods[ordinal].as_ref().is_some_and(|pod| pod.label(REVISION_LABEL) == revision)
    };
    let done =
        (0..desired).filter(|&ordinal| members.is_ready(ordinal, &servers) && is_updated(ordinal)).count();
    Progress::Waiting(match step {
        Step::QuorumLost => {
            "most servers have lost their claims; restore them, or delete the others to start empty".into()
        }
        _ if done < desired => {
            let cause = existing.pods.iter().flatten().find_map(pods::problem).unwrap_or_default();
            format!("{done} of {desired} servers are ready{cause}")
        }
        Step::Wait if members.members.len() == desired => return Progress::Done,
        _ => "updating the datastore's membership".to_owned(),
    })
}

/// Whether its container is not running.
fn is_stuck(pod: &Pod) -> bool {
    let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    !containers.any(|container| container.state.as_ref().is_some_and(|state| state.running.is_some()))
}

/// Removes a server's member, and its Node, which frees the name.
async fn remove_member(plan: &Plan<'_>, inner: &Inner<'_>, ordinal: usize) -> Result<(), Error> {
    let server = names::server(plan.name(), ordinal);
    let failed = |cause: String| Error::RemoveMember { server: server.clone(), cause };
    let url = ServerUrl::new(&inner.address.ip().to_string(), inner.address.port());
    let credentials = inner.token.parse::<Token>()?.credentials.or_user("server");
    let client = Client::trusting(&url, &rest::certificates(&inner.authorities.server_pem)?, &credentials)
        .map_err(failed)?;
    let reply = client.call(Method::DELETE, &format!("{}/members/{server}", wire::PREFIX), None).await;
    let reply = reply.map_err(|error| failed(error.to_string()))?;
    if !reply.status.is_success() {
        return Err(failed(reply.message()));
    }
    if !plan.is_shared() {
        delete_key(&inner.client()?, &resource::<Node>(), &ObjectKey::new("", &server)).await?;
    }
    tracing::info!(cluster = %plan.cluster.key(), server, "removed a server's member");
    Ok(())
}

fn stateful_set(host: &Host, plan: &Plan<'_>, replicas: usize) -> StatefulSet {
    let (labels, persistence) = (Some(Component::Server.labels(plan.name())), &plan.spec.persistence);
    let size = persistence.storage_request_size.clone().unwrap_or_else(|| Quantity(DEFAULT_SIZE.to_owned()));
    let claim = PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(pods::DATA_VOLUME.to_owned()),
            labels: labels.clone(),
            ..Default::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: persistence.storage_class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                limits: None,
                requests: Some([("storage".into(), size)].into()),
            }),
            ..Default::default()
        }),
        status: None,
    };
    StatefulSet {
        metadata: plan.metadata(Component::Server, "server"),
        spec: Some(StatefulSetSpec {
            replicas: replicas.try_into().ok(),
            // No server is ready before most are running.
            pod_management_policy: Some("Parallel".to_owned()),
            selector: LabelSelector { match_labels: labels, match_expressions: None },
            service_name: Some(plan.name_of(services::HEADLESS)),
            template: pods::server(&host.options, plan),
            volume_claim_templates: (!plan.is_ephemeral()).then(|| vec![claim]),
            ..Default::default()
        }),
        status: None,
    }
}
