//! Creates and deletes a StatefulSet's pods, creates their PersistentVolumeClaims and applies the claim retention
//! policy.
//!
//! Upstream: `pkg/controller/statefulset/stateful_pod_control.go`.

use serde::Deserialize;
use skiff_kube::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec};
use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, Volume};
use skiff_kube::meta::OwnerReference;
use skiff_kube::ownership::controller_ref;
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey};

use super::state::{Plan, StatefulSetState};
use crate::history::{CONTROLLER_REVISION_HASH, revision_template};
use crate::util::pod::PodSummary;
use crate::util::pod_control::{PodControl, pod_from_template};

const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// One StatefulSet, for one reconcile.
pub(super) struct StatefulPodControl<'a> {
    pub(super) context: &'a ReconcileContext,
    pub(super) pods: &'a Lister<Pod>,
    pub(super) claims: &'a Lister<PersistentVolumeClaim>,
    pub(super) set: &'a StatefulSet,
    pub(super) spec: &'a StatefulSetSpec,
}

impl StatefulPodControl<'_> {
    fn pod_name(&self, ordinal: u64) -> String {
        format!("{}-{ordinal}", self.set.name())
    }

    fn claim_templates(&self) -> &[PersistentVolumeClaim] {
        self.spec.volume_claim_templates.as_deref().unwrap_or_default()
    }

    fn claim_key(&self, template: &PersistentVolumeClaim, ordinal: u64) -> ObjectKey {
        ObjectKey::new(self.set.namespace(), &format!("{}-{}", template.name(), self.pod_name(ordinal)))
    }

    /// Carries out a plan.
    pub(super) async fn apply(&self, state: &StatefulSetState<'_>, plan: &Plan) -> Result<(), Error> {
        let control = PodControl::new(self.context, self.pods, self.set);
        // Slow start, for the claims too: where pods are refused, few claims are created in vain.
        let (mut rest, mut batch) = (plan.create.as_slice(), 1);
        while !rest.is_empty() {
            let (ordinals, later) = rest.split_at(rest.len().min(batch));
            let mut pods = Vec::new();
            for &ordinal in ordinals {
                pods.push(self.new_pod(state.revision_for(ordinal), ordinal)?);
                self.create_missing_claims(ordinal).await?;
            }
            control.create(pods.len(), &|index| pods[index].clone()).await?;
            (rest, batch) = (later, batch * 2);
        }
        let pods: Vec<&PodSummary> =
            plan.delete.iter().filter_map(|ordinal| state.pods.get(ordinal)).collect();
        control.delete(&pods).await
    }

    /// A pod with the identity and the claims of its ordinal.
    fn new_pod(&self, revision: &ControllerRevision, ordinal: u64) -> Result<Pod, Error> {
        let (mut pod, name) =
            (pod_from_template(&revision_template(revision)?, self.set), self.pod_name(ordinal));
        (pod.metadata.name, pod.metadata.generate_name) = (Some(name.clone()), None);
        pod.metadata.labels.get_or_insert_default().extend([
            (POD_NAME_LABEL.to_owned(), name.clone()),
            (POD_INDEX_LABEL.to_owned(), ordinal.to_string()),
            (CONTROLLER_REVISION_HASH.to_owned(), revision.name().to_owned()),
        ]);
        let spec = pod.spec.get_or_insert_default();
        spec.hostname = Some(name);
        if let Some(service) = self.spec.service_name.as_ref().filter(|service| !service.is_empty()) {
            spec.subdomain = Some(service.clone());
        }
        let templates = self.claim_templates();
        if !templates.is_empty() {
            let volumes = spec.volumes.get_or_insert_default();
            volumes.retain(|volume| !templates.iter().any(|template| template.name() == volume.name));
            volumes.extend(templates.iter().map(|template| Volume {
                name: template.name().to_owned(),
                persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                    claim_name: self.claim_key(template, ordinal).name,
                    read_only: None,
                }),
                ..Volume::default()
            }));
        }
        Ok(pod)
    }

    async fn create_missing_claims(&self, ordinal: u64) -> Result<(), Error> {
        for template in self.claim_templates() {
            let key = self.claim_key(template, ordinal);
            if self.claims.get(&key).is_some() {
                continue;
            }
            let mut claim = PersistentVolumeClaim { status: None, ..template.clone() };
            (claim.metadata.namespace, claim.metadata.name) = (Some(key.namespace), Some(key.name));
            if let Some(labels) = &self.spec.selector.match_labels {
                claim.metadata.labels.get_or_insert_default().extend(labels.clone());
            }
            match self.context.create(self.claims, &claim).await {
                Err(error) if error.is_already_exists() => {}
                Err(error) => return Err(error),
                Ok(_) => {
                    let (claim, pod, set) = (claim.name(), self.pod_name(ordinal), self.set.name());
                    let message = format!("create Claim {claim} Pod {pod} in StatefulSet {set} success");
                    self.context.normal(self.set, "SuccessfulCreate", message);
                }
            }
        }
        Ok(())
    }

    /// Gives each pod's claims the ownerReference that `persistentVolumeClaimRetentionPolicy` asks for, and
    /// removes it when the policy changes or the pod is no longer condemned.
    pub(super) async fn update_claim_owners(&self, state: &StatefulSetState<'_>) -> Result<(), Error> {
        for (&ordinal, pod) in &state.pods {
            let wanted = self.claim_owner(pod, !state.ordinals.contains(&ordinal));
            let is_managed = |owner: &OwnerReference| {
                owner.uid == self.set.uid() || owner.kind == "Pod" && owner.name == pod.name()
            };
            let updated = |mut owners: Vec<OwnerReference>| {
                owners.retain(|owner| !is_managed(owner));
                owners.extend(wanted.clone());
                owners
            };
            for template in self.claim_templates() {
                let Some(claim) = self.claims.get(&self.claim_key(template, ordinal)) else { continue };
                let owners = owner_references(&claim)?;
                if updated(owners.clone()) == owners {
                    continue;
                }
                let change = |claim: &mut PersistentVolumeClaim| {
                    let owners = updated(claim.metadata.owner_references.take().unwrap_or_default());
                    claim.metadata.owner_references = (!owners.is_empty()).then_some(owners);
                    Ok(())
                };
                self.context.modify(self.claims, &claim.decode()?, change).await?;
            }
        }
        Ok(())
    }

    /// The object with which a pod's claims are garbage collected, if any.
    fn claim_owner(&self, pod: &PodSummary, condemned: bool) -> Option<OwnerReference> {
        let policy = self.spec.persistent_volume_claim_retention_policy.as_ref()?;
        if condemned && policy.when_scaled.as_deref() == Some("Delete") {
            return Some(OwnerReference {
                api_version: "v1".to_owned(),
                kind: "Pod".to_owned(),
                name: pod.name().to_owned(),
                uid: pod.uid().to_owned(),
                controller: None,
                block_owner_deletion: Some(true),
            });
        }
        (policy.when_deleted.as_deref() == Some("Delete"))
            .then(|| OwnerReference { controller: None, ..controller_ref(self.set) })
    }
}

fn owner_references(claim: &Cached<PersistentVolumeClaim>) -> Result<Vec<OwnerReference>, Error> {
    #[derive(Deserialize)]
    struct Partial {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        owner_references: Option<Vec<OwnerReference>>,
    }
    Ok(claim.project::<Partial>()?.metadata.owner_references.unwrap_or_default())
}
