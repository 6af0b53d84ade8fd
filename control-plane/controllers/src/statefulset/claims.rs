//! Creates the PersistentVolumeClaims of a StatefulSet's pods, and applies the claim retention policy.
//!
//! Upstream: `stateful_pod_control.go` and `stateful_set_utils.go` in `pkg/controller/statefulset`.

use skiff_kube::core::PersistentVolumeClaim;
use skiff_kube::meta::OwnerReference;
use skiff_kube::metadata::PartialObjectMetadata;
use skiff_kube::ownership::controller_ref;
use skiff_kube::{Cached, Error, Object, ObjectKey};

use super::pod_control::StatefulPodControl;
use crate::util::pod::PodSummary;

/// What a scale-down means for a pod.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is one of the replicas.
    Stays,
    /// It is condemned, but the scale-down waits for a replica that stays: it may have the only good data.
    Held,
    /// It is condemned, and the scale-down is under way.
    ScaledDown,
}

fn owner_references(claim: &Cached<PersistentVolumeClaim>) -> Result<Vec<OwnerReference>, Error> {
    Ok(claim.project::<PartialObjectMetadata>()?.metadata.owner_references.unwrap_or_default())
}

impl StatefulPodControl<'_> {
    pub(super) fn claim_templates(&self) -> &[PersistentVolumeClaim] {
        self.spec.volume_claim_templates.as_deref().unwrap_or_default()
    }

    pub(super) fn claim_key(&self, template: &PersistentVolumeClaim, ordinal: u64) -> ObjectKey {
        ObjectKey::new(self.set.namespace(), &format!("{}-{}", template.name(), self.pod_name(ordinal)))
    }

    fn existing_claims(&self, ordinal: u64) -> Vec<Cached<PersistentVolumeClaim>> {
        let claim = |template| self.claims.get(&self.claim_key(template, ordinal));
        self.claim_templates().iter().filter_map(claim).collect()
    }

    /// Whether claims are deleted `whenScaled`, and `whenDeleted`.
    fn deletes_claims(&self) -> (bool, bool) {
        let policy = self.spec.persistent_volume_claim_retention_policy.as_ref();
        let deletes = |when: &Option<String>| when.as_deref() == Some("Delete");
        policy.map_or((false, false), |policy| (deletes(&policy.when_scaled), deletes(&policy.when_deleted)))
    }

    /// A claim that is garbage collected with a pod of the ordinal, if there is one.
    pub(super) fn claim_owned_by_pod(
        &self,
        ordinal: u64,
    ) -> Result<Option<Cached<PersistentVolumeClaim>>, Error> {
        let pod = self.pod_name(ordinal);
        for claim in self.existing_claims(ordinal) {
            if owner_references(&claim)?.iter().any(|owner| owner.kind == "Pod" && owner.name == pod) {
                return Ok(Some(claim));
            }
        }
        Ok(None)
    }

    /// A claim that an earlier pod of the ordinal owns is about to be garbage collected: no new pod may use it.
    pub(super) fn check_claims_not_stale(&self, ordinal: u64) -> Result<(), Error> {
        let (when_scaled, _) = self.deletes_claims();
        if when_scaled && let Some(claim) = self.claim_owned_by_pod(ordinal)? {
            return Err(Error::conflict(format!("pvc {} belongs to an earlier pod", claim.name())));
        }
        Ok(())
    }

    pub(super) async fn create_missing_claims(&self, ordinal: u64) -> Result<(), Error> {
        let mut result = Ok(());
        for template in self.claim_templates() {
            result = result.and(self.create_claim_if_missing(template, ordinal).await);
        }
        result
    }

    async fn create_claim_if_missing(
        &self,
        template: &PersistentVolumeClaim,
        ordinal: u64,
    ) -> Result<(), Error> {
        let key = self.claim_key(template, ordinal);
        match self.claims.get(&key) {
            Some(claim) if claim.is_deleting() => {
                return Err(Error::conflict(format!("pvc {} is being deleted", key.name)));
            }
            Some(_) => return Ok(()),
            None => {}
        }
        let mut claim = PersistentVolumeClaim { status: None, ..template.clone() };
        (claim.metadata.namespace, claim.metadata.name) = (Some(key.namespace), Some(key.name));
        if let Some(labels) = &self.spec.selector.match_labels {
            claim.metadata.labels.get_or_insert_default().extend(labels.clone());
        }
        let (name, pod) =
            (claim.name(), format!("Pod {} in StatefulSet {}", self.pod_name(ordinal), self.set.name()));
        let created = async {
            self.claim_allowance.take(claim.encode().len())?;
            self.context.create(self.claims, &claim).await
        };
        match created.await {
            Ok(_) => self.context.normal(
                self.set,
                "SuccessfulCreate",
                format!("Create Claim {name} {pod} success"),
            ),
            Err(error) if error.is_already_exists() => {}
            Err(error) => {
                let message = format!("Create Claim {name} for {pod} failed error: {error}");
                self.context.warning(self.set, "FailedCreate", message);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Gives a pod's claims the ownerReference that `persistentVolumeClaimRetentionPolicy` asks for, and removes it
    /// when the policy changes or the pod is no longer condemned. A claim with another controller gets none.
    pub(super) async fn update_claim_owners(
        &self,
        ordinal: u64,
        pod: &PodSummary,
        fate: Fate,
    ) -> Result<(), Error> {
        let wanted = |owners: &[OwnerReference]| {
            let condemned = match fate {
                Fate::Stays => false,
                // What the scale-down did to a claim before it was held is not undone.
                Fate::Held => owners.iter().any(|owner| owner.uid == pod.uid()),
                Fate::ScaledDown => true,
            };
            self.claim_owner(pod, condemned)
        };
        let is_managed = |owner: &OwnerReference| {
            owner.uid == self.set.uid() || owner.kind == "Pod" && owner.name == pod.name()
        };
        let is_foreign = |owner: &OwnerReference| owner.controller == Some(true) && !is_managed(owner);
        let updated = |mut owners: Vec<OwnerReference>| {
            let wanted = wanted(&owners).filter(|_| !owners.iter().any(is_foreign));
            owners.retain(|owner| !is_managed(owner) || Some(owner) == wanted.as_ref());
            if !owners.iter().any(is_managed) {
                owners.extend(wanted);
            }
            owners
        };
        let mut result = Ok(());
        for claim in self.existing_claims(ordinal) {
            let owners = owner_references(&claim)?;
            if wanted(&owners).is_some() && owners.iter().any(is_foreign) {
                let message = format!(
                    "PersistentVolumeClaim {} has a conflicting OwnerReference that acts as a manging controller, \
                     the retention policy is ignored for this claim",
                    claim.name()
                );
                self.context.warning(self.set, "ConflictingController", message);
            }
            if updated(owners.clone()) == owners {
                continue;
            }
            let change = |claim: &mut PersistentVolumeClaim| {
                let owners = updated(claim.metadata.owner_references.take().unwrap_or_default());
                claim.metadata.owner_references = (!owners.is_empty()).then_some(owners);
                Ok(())
            };
            result = result.and(self.context.modify(self.claims, &claim.decode()?, change).await.map(drop));
        }
        result
    }

    /// The object with which a pod's claims are garbage collected, if any.
    fn claim_owner(&self, pod: &PodSummary, condemned: bool) -> Option<OwnerReference> {
        let (when_scaled, when_deleted) = self.deletes_claims();
        if condemned && when_scaled {
            return Some(OwnerReference {
                api_version: "v1".to_owned(),
                kind: "Pod".to_owned(),
                name: pod.name().to_owned(),
                uid: pod.uid().to_owned(),
                controller: Some(true),
                block_owner_deletion: Some(true),
            });
        }
        when_deleted.then(|| controller_ref(self.set))
    }
}
