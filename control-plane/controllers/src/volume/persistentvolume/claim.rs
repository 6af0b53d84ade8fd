//! Reconciles a claim. Upstream: `syncClaim` and `provisionClaim` of `pv_controller.go`.

use std::cmp::Reverse;
use std::time::Duration;

use skiff_kube::api::storage::v1::StorageClass;
use skiff_kube::controller::{ReconcileContext, ReconcileResult};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::{Error, Object, ObjectKey, storage};

use super::bind::{annotate, update};
use super::{Counterpart, PersistentVolumeController, matching};
use crate::util::mentions;
use crate::volume::pod_claims::PodClaims;
use crate::volume::{claim_phase, claim_ref, claim_uid, elapsed, optional, volume_key};

/// A pending claim's event is repeated before it expires: after the claim's age, within these bounds.
const MIN_RESYNC: Duration = Duration::from_secs(15);
const MAX_RESYNC: Duration = Duration::from_secs(600);

impl PersistentVolumeController {
    pub(super) async fn sync_claim(
        &self,
        context: &ReconcileContext,
        claim: PersistentVolumeClaim,
    ) -> ReconcileResult {
        if claim.annotation(storage::BIND_COMPLETED).is_some() {
            return self.sync_bound_claim(context, &claim).await.map(|()| None);
        }
        let class = self.classes.get_decoded(&ObjectKey::new("", storage::claim_class(&claim)))?;
        let volume = match volume_key(&claim) {
            Some(key) => self.requested_volume(context, &claim, &key)?,
            None => self.find_volume(context, &claim, class.as_ref()).await?,
        };
        if let Some(volume) = volume {
            return self.bind(context, &volume, &claim).await.map(|()| None);
        }
        if claim_phase(&claim) != "Pending" {
            // This write requeues it.
            return self.set_unbound(context, &claim, "Pending").await.map(|()| None);
        }
        if volume_key(&claim).is_none() {
            self.wait_for_volume(context, &claim, class.as_ref()).await?;
        }
        Ok(Some(elapsed(claim.metadata.creation_timestamp.as_ref()).clamp(MIN_RESYNC, MAX_RESYNC)))
    }

    /// The volume that a user has named in a claim, if it can be bound.
    fn requested_volume(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        key: &ObjectKey,
    ) -> Result<Option<PersistentVolume>, Error> {
        let Some(volume) = self.volumes.get_decoded(key)? else { return Ok(None) };
        let name = volume.name();
        if claim_ref(&volume).is_none() {
            if let Err(why) = matching::check(&volume, claim) {
                context.warning(
                    claim,
                    "VolumeMismatch",
                    format!("Cannot bind to requested volume {name:?}: {why}"),
                );
                return Ok(None);
            }
        } else if !storage::is_bound_to_claim(&volume, claim) {
            context.warning(
                claim,
                "FailedBinding",
                format!("volume {name:?} already bound to a different claim."),
            );
            return Ok(None);
        }
        Ok(Some(volume))
    }

    /// The volume that is reserved for a claim, or else a free one, which it takes.
    async fn find_volume(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        class: Option<&StorageClass>,
    ) -> Result<Option<PersistentVolume>, Error> {
        let best_match = |counterparts: &[Counterpart]| {
            let keys: Vec<_> = counterparts.iter().flat_map(|value| self.volume_index.get(value)).collect();
            matching::best_match(claim, keys.iter().filter_map(|key| self.volumes.get(key)?.decode().ok()))
        };
        let candidates =
            [Counterpart::Named(claim.key()), Counterpart::OfClass(storage::claim_class(claim).to_owned())];
        let reserved = best_match(&candidates[..1])?;
        // With WaitForFirstConsumer the scheduler chooses, by setting a claimRef.
        if reserved.is_some() || class.is_some_and(storage::waits_for_first_consumer) {
            return Ok(reserved);
        }
        let _matching = self.matching.lock().await;
        let Some(volume) = best_match(&candidates)? else { return Ok(None) };
        let volume = self.set_claim_ref(context, &volume, claim).await?;
        context.wait_for_cache().await?;
        Ok(Some(volume))
    }

    /// Gives a claim that no volume suits the default class, or to its provisioner, or says what it waits for.
    async fn wait_for_volume(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        class: Option<&StorageClass>,
    ) -> Result<(), Error> {
        let has_class = claim.annotation(storage::BETA_STORAGE_CLASS).is_some()
            || claim.spec.as_ref().is_some_and(|spec| spec.storage_class_name.is_some());
        if !has_class && let Some(default) = self.default_class() {
            let assign = |claim: &mut PersistentVolumeClaim| {
                claim.spec.get_or_insert_default().storage_class_name = default.metadata.name;
            };
            return update(context, &self.claims, claim, "", assign).await.map(drop);
        }
        match (class, storage::claim_class(claim)) {
            (Some(class), _)
                if storage::waits_for_first_consumer(class)
                    && claim.annotation(storage::SELECTED_NODE).is_none() =>
            {
                self.report_delayed_binding(context, claim);
            }
            (Some(class), _) => self.provision(context, claim, &class.provisioner).await?,
            (None, "") => {
                let message = "no persistent volumes available for this claim and no storage class is set";
                context.normal(claim, "FailedBinding", message);
            }
            (None, name) => {
                let message = format!("storageclass.storage.k8s.io {name:?} not found");
                context.warning(claim, "ProvisioningFailed", message);
            }
        }
        Ok(())
    }

    /// The newest default class; of several, the first by name.
    fn default_class(&self) -> Option<StorageClass> {
        let classes = self.classes.all().into_iter().filter_map(|class| class.decode().ok());
        let defaults = classes.filter(storage::is_default_class);
        defaults
            .min_by_key(|class| (Reverse(class.metadata.creation_timestamp.clone()), class.name().to_owned()))
    }

    fn report_delayed_binding(&self, context: &ReconcileContext, claim: &PersistentVolumeClaim) {
        let pods = self.pods.list(claim.namespace());
        let waiting = pods.iter().filter(|pod| {
            self.pods.node_name(pod).is_empty()
                && !pod.is_deleting()
                && !self.pods.is_terminal(pod)
                // The claim of an ephemeral volume is named after its pod.
                && (claim.name().starts_with(pod.name()) || mentions(pod, claim.name()))
                && PodClaims::of(pod).is_some_and(|claims| claims.uses(claim))
        });
        let (reason, message) = match waiting.map(|pod| pod.name()).collect::<Vec<_>>().as_slice() {
            [] => {
                ("WaitForFirstConsumer", "waiting for first consumer to be created before binding".to_owned())
            }
            [pod] => ("WaitForPodScheduled", format!("waiting for pod {pod} to be scheduled")),
            pods => ("WaitForPodScheduled", format!("waiting for pods {} to be scheduled", pods.join(","))),
        };
        context.normal(claim, reason, message);
    }

    async fn provision(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        provisioner: &str,
    ) -> Result<(), Error> {
        if provisioner.starts_with(super::volume::IN_TREE_PREFIX) {
            context.warning(
                claim,
                "ProvisioningFailed",
                format!("no volume plugin matched name: {provisioner}"),
            );
            return Ok(());
        }
        let assign = |claim: &mut PersistentVolumeClaim| {
            if claim.annotation(storage::STORAGE_PROVISIONER) != Some(provisioner) {
                annotate(claim, storage::STORAGE_PROVISIONER, provisioner);
                annotate(claim, storage::BETA_STORAGE_PROVISIONER, provisioner);
            }
        };
        let claim = update(context, &self.claims, claim, "", assign).await.inspect_err(|error| {
            if !error.is_conflict() && !error.is_not_found() {
                context.warning(claim, "ProvisioningFailed", format!("Error saving claim: {error}"));
            }
        })?;
        let message = format!(
            "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by the \
             system administrator. If volume creation is delayed, please verify that the provisioner is running and \
             correctly registered."
        );
        context.normal(&claim, "ExternalProvisioning", message);
        Ok(())
    }

    async fn sync_bound_claim(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
    ) -> Result<(), Error> {
        let is_own =
            |volume: &PersistentVolume| claim_ref(volume).is_none() || claim_uid(volume) == Some(claim.uid());
        let (key, is_lost) = (volume_key(claim), claim_phase(claim) == "Lost");
        let mut volume = None;
        if let Some(key) = &key {
            volume = self.volumes.get_decoded(key)?;
            // A cache that lags must not make a claim Lost.
            if !is_lost && !volume.as_ref().is_some_and(is_own) {
                volume = optional(context.get_live(&self.volumes, key).await)?;
            }
        }
        let (reason, message) = match (key, volume) {
            (_, Some(volume)) if is_own(&volume) => return self.bind(context, &volume, claim).await,
            _ if is_lost => return Ok(()),
            (None, _) => (
                "ClaimLost",
                "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!",
            ),
            (_, None) => {
                ("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!")
            }
            _ => ("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"),
        };
        self.set_unbound(context, claim, "Lost").await?;
        context.warning(claim, reason, message);
        Ok(())
    }
}
