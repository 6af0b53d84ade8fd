//! Creates a pod's claims from their templates, and reserves allocated claims for a pod that names its node.
//!
//! Upstream: `syncPod` in `pkg/controller/resourceclaim`.

use async_trait::async_trait;
use skiff_kube::api::resource::v1::{ResourceClaim, ResourceClaimTemplate};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{Pod, PodResourceClaim, PodResourceClaimStatus};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::resourceclaim::{self, ClaimName};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, ownership, pod};

use crate::manager::{ControllerContext, ControllerName};
use crate::util::allowance::Allowance;
use crate::util::index::Index;
use crate::util::mentions;

/// On a generated claim: its name in the pod.
const POD_CLAIM_NAME: &str = "resource.kubernetes.io/pod-claim-name";

pub(super) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let (pods, claims, templates) = (context.lister()?, context.lister()?, context.lister()?);
    context.spawn(
        ControllerName::ResourceClaim,
        PodController { pods, claims, templates, pods_by_source: Index::default() },
    );
    Ok(())
}

struct PodController {
    pods: Lister<Pod>,
    claims: Lister<ResourceClaim>,
    templates: Lister<ResourceClaimTemplate>,
    pods_by_source: Index<ObjectKey>,
}

fn entries(pod: &Pod) -> Vec<(&PodResourceClaim, ClaimName)> {
    let statuses = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.as_deref());
    let entries = pod::spec(pod).resource_claims.iter().flatten();
    entries.map(|entry| (entry, ClaimName::new(entry, statuses.unwrap_or_default()))).collect()
}

/// A pod's claims, and the templates of those that it lacks.
fn sources(pod: Option<&Cached<Pod>>) -> Vec<ObjectKey> {
    let pod = pod.filter(|pod| mentions(pod, "\"resourceClaims\""));
    let Some(pod) = pod.and_then(|pod| pod.decode().ok()) else { return Vec::new() };
    let sources = entries(&pod).into_iter().filter_map(|(entry, claim)| {
        Some(ObjectKey::new(pod.namespace(), claim.name().or(entry.resource_claim_template_name.as_deref())?))
    });
    sources.collect()
}

#[async_trait]
impl Controller for PodController {
    fn name(&self) -> &'static str {
        "resource_claim"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        self.pods_by_source.clear();
        let users = |keys: Vec<ObjectKey>| -> Vec<ObjectKey> {
            keys.iter().flat_map(|key| self.pods_by_source.get(key)).collect()
        };
        vec![
            self.pods.watch(|event| {
                let (old, new) = (sources(event.old.as_ref()), sources(event.new.as_ref()));
                let keys = if old.is_empty() && new.is_empty() { Vec::new() } else { event.keys() };
                keys.iter().for_each(|key| self.pods_by_source.update(key, &old, &new));
                keys
            }),
            self.claims.watch(move |event| users(event.keys())),
            self.templates.watch(move |event| users(event.keys())),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let pod = self.pods.get_decoded(key)?.filter(|pod| !pod.is_deleting() && !pod::is_terminal(pod));
        let Some(pod) = pod else { return Ok(None) };
        let is_bound = pod::spec(&pod).node_name.as_ref().is_some_and(|node| !node.is_empty());
        let (allowance, mut created) = (Allowance::new(&self.claims, &key.namespace), Vec::new());
        let mut result = Ok(());
        for (entry, name) in entries(&pod).into_iter().take(resourceclaim::MAX_POD_CLAIMS) {
            let found = match name.name() {
                Some(name) => self.claims.get_decoded(&ObjectKey::new(&key.namespace, name))?,
                None => None,
            };
            // A generated claim that has another owner is replaced.
            let is_generated = matches!(name, ClaimName::Generated(_));
            match (name, found.filter(|claim| !is_generated || resourceclaim::is_for_pod(claim, pod.uid()))) {
                (_, Some(claim)) if is_bound => {
                    result = result.and(self.reserve(context, &pod, &claim).await)
                }
                (ClaimName::Pending | ClaimName::Generated(_), None) => {
                    match self.create(context, &pod, entry, &allowance).await {
                        Ok(name) => created.push(PodResourceClaimStatus {
                            name: entry.name.clone(),
                            resource_claim_name: Some(name),
                        }),
                        Err(error) if error.is_namespace_terminating() => return Ok(None),
                        Err(error) => {
                            let message = format!("PodResourceClaim {}: {error}", entry.name);
                            context.warning(&pod, "FailedResourceClaimCreation", message);
                            result = result.and(Err(error));
                        }
                    }
                }
                _ => {}
            }
        }
        if !created.is_empty() {
            let record = |pod: &mut Pod| {
                let statuses =
                    pod.status.get_or_insert_default().resource_claim_statuses.get_or_insert_default();
                statuses.retain(|old| created.iter().all(|new| new.name != old.name));
                statuses.extend(created.iter().cloned());
                Ok(())
            };
            context.modify_subresource(&self.pods, &pod, "status", &record).await?;
        }
        result.map(|()| None)
    }
}

impl PodController {
    /// Returns the name of the claim, which an earlier attempt may have created.
    async fn create(
        &self,
        context: &ReconcileContext,
        pod: &Pod,
        entry: &PodResourceClaim,
        allowance: &Allowance<'_, ResourceClaim>,
    ) -> Result<String, Error> {
        for owned in self.claims.controlled_by(pod.uid()) {
            if owned.namespace() == pod.namespace()
                && owned.decode()?.annotation(POD_CLAIM_NAME) == Some(entry.name.as_str())
            {
                return Ok(owned.name().to_owned());
            }
        }
        let key = ObjectKey::new(
            pod.namespace(),
            entry.resource_claim_template_name.as_deref().unwrap_or_default(),
        );
        let Some(template) = self.templates.get_decoded(&key)? else {
            return Err(Error::not_found(format!("resource claim template {:?} not found", key.name)));
        };
        let ObjectMeta { labels, mut annotations, .. } = template.spec.metadata.unwrap_or_default();
        annotations.get_or_insert_default().insert(POD_CLAIM_NAME.to_owned(), entry.name.clone());
        let metadata = ObjectMeta {
            generate_name: Some(resourceclaim::generate_name(pod.name(), &entry.name)),
            namespace: Some(key.namespace),
            owner_references: Some(vec![ownership::controller_ref(pod)]),
            labels,
            annotations,
            ..ObjectMeta::default()
        };
        let claim = ResourceClaim { metadata, spec: template.spec.spec, status: None };
        allowance.take(claim.encode().len())?;
        Ok(context.create(&self.claims, &claim).await?.name().to_owned())
    }

    async fn reserve(
        &self,
        context: &ReconcileContext,
        pod: &Pod,
        claim: &ResourceClaim,
    ) -> Result<(), Error> {
        let reserve = |claim: &mut ResourceClaim| {
            if resourceclaim::allocation(claim).is_some() && !claim.is_deleting() {
                resourceclaim::reserve(claim, pod.name(), pod.uid());
            }
            Ok(())
        };
        context.modify_subresource(&self.claims, claim, "status", &reserve).await.map(drop)
    }
}
