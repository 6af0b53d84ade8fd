//! Creates, repairs and deletes a StatefulSet's pods.
//!
//! Upstream: `pkg/controller/statefulset/stateful_pod_control.go`.

use std::collections::HashSet;

use futures::future::join_all;
use skiff_kube::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec};
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, Pod, Volume};
use skiff_kube::{Error, Lister, Object};

use super::claims::Fate;
use super::state::{Plan, StatefulSetState, ordinal};
use crate::history::{CONTROLLER_REVISION_HASH, revision_template};
use crate::util::allowance::{Allowance, limit_exceeded};
use crate::util::bug::Bug;
use crate::util::pod::PodSummary;
use crate::util::pod_control::{BURST_REPLICAS, batches, max_batch, pod_from_template};
use crate::volume::MAX_CLAIM_TEMPLATES;

const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// One StatefulSet, for one reconcile.
pub(super) struct StatefulPodControl<'a> {
    pub(super) context: &'a ReconcileContext,
    pub(super) pods: &'a Lister<Pod>,
    pub(super) claims: &'a Lister<PersistentVolumeClaim>,
    pub(super) set: &'a StatefulSet,
    pub(super) spec: &'a StatefulSetSpec,
    pub(super) pod_allowance: Allowance<'a, Pod>,
    pub(super) claim_allowance: Allowance<'a, PersistentVolumeClaim>,
}

impl StatefulPodControl<'_> {
    pub(super) fn pod_name(&self, ordinal: u64) -> String {
        format!("{}-{ordinal}", self.set.name())
    }

    fn identity_labels(&self, ordinal: u64) -> [(String, String); 2] {
        [
            (POD_NAME_LABEL.to_owned(), self.pod_name(ordinal)),
            (POD_INDEX_LABEL.to_owned(), ordinal.to_string()),
        ]
    }

    /// Repairs the pods that exist, and carries out a plan. Returns the outdated pods that it has deleted, and the
    /// first error.
    pub(super) async fn apply(
        &self,
        state: &StatefulSetState<'_>,
        plan: &Plan,
    ) -> (Vec<u64>, Result<(), Error>) {
        if self.claim_templates().len() > MAX_CLAIM_TEMPLATES {
            let message =
                format!("the StatefulSet is beyond the limit of {MAX_CLAIM_TEMPLATES} volumeClaimTemplates");
            self.context.warning(self.set, "FailedCreate", &message);
            return (Vec::new(), Err(limit_exceeded(message)));
        }
        let mut result = self.create_all(state, &plan.create).await;
        let mut due: HashSet<u64> = plan.terminal.iter().chain(&plan.outdated).copied().collect();
        for (&ordinal, pod) in state.pods.range(state.ordinals.clone()) {
            if pod.is_active() && !due.contains(&ordinal) {
                result = result.and(self.repair(ordinal, pod).await);
            }
        }
        // A replica that cannot be created or repaired holds up a scale-down, also of parallel pods.
        let condemned = plan.condemned.as_ref().filter(|_| result.is_ok());
        due.extend(condemned.into_iter().flatten());
        let mut to_delete = Vec::new();
        for (&ordinal, pod) in state.pods.iter().rev() {
            let fate = match (state.ordinals.contains(&ordinal), condemned) {
                (true, _) => Fate::Stays,
                (false, None) if !Bug::HeldScaleDownGivesUpClaims.is_planted(self.set) => Fate::Held,
                (false, _) => Fate::ScaledDown,
            };
            let updated = self.update_claim_owners(ordinal, pod, fate).await;
            // With the wrong owner, a claim would outlive a condemned pod or be deleted with a replica.
            if due.contains(&ordinal)
                && (updated.is_ok()
                    || fate == Fate::Stays
                        && self.claim_owned_by_pod(ordinal).is_ok_and(|claim| claim.is_none()))
            {
                to_delete.push(pod);
            }
            result = result.and(updated);
        }
        to_delete.truncate(BURST_REPLICAS);
        let mut replaced = Vec::new();
        for batch in batches(&to_delete) {
            for (pod, deleted) in batch.iter().zip(join_all(batch.iter().map(|pod| self.delete(pod))).await) {
                if deleted.is_ok() {
                    replaced.extend(ordinal(self.set, pod.name()).filter(|at| plan.outdated.contains(at)));
                }
                result = result.and(deleted);
            }
        }
        (replaced, result)
    }

    /// With slow start, for the claims too: where pods are refused, few claims are created in vain.
    async fn create_all(&self, state: &StatefulSetState<'_>, mut rest: &[u64]) -> Result<(), Error> {
        let (mut result, mut batch) = (Ok(()), 1);
        while !rest.is_empty() {
            let (ordinals, later) = rest.split_at(rest.len().min(batch));
            let created = ordinals.iter().map(|&ordinal| self.create(state.revision_for(ordinal), ordinal));
            for error in join_all(created).await.into_iter().filter_map(Result::err) {
                match error {
                    _ if error.is_namespace_terminating() => return Ok(()),
                    // An earlier pod or claim is in the way of this ordinal alone.
                    _ if error.is_conflict() || error.is_already_exists() => result = Err(error),
                    _ => return Err(error),
                }
            }
            (rest, batch) = (later, (batch * 2).min(max_batch(self.set.encode().len())));
        }
        result
    }

    async fn create(&self, revision: &ControllerRevision, ordinal: u64) -> Result<(), Error> {
        let pod = self.new_pod(revision, ordinal)?;
        self.check_claims_not_stale(ordinal)?;
        let created = async {
            self.pod_allowance.take(pod.encode().len())?;
            self.create_missing_claims(ordinal).await?;
            self.context.create(self.pods, &pod).await.map(drop)
        };
        self.record("Create", pod.name(), created.await)
    }

    async fn delete(&self, pod: &PodSummary) -> Result<(), Error> {
        let deleted = self.context.delete(self.pods, &pod.key(), &delete_options(pod.uid())).await;
        self.record("Delete", pod.name(), deleted)
    }

    /// Gives a pod back the claims that it waits for, and the labels of its identity.
    async fn repair(&self, ordinal: u64, pod: &PodSummary) -> Result<(), Error> {
        if pod.phase() == "Pending" {
            self.create_missing_claims(ordinal).await?;
        }
        if pod.cached.label(POD_NAME_LABEL) == Some(pod.name()) {
            return Ok(());
        }
        let label = |pod: &mut Pod| {
            pod.metadata.labels.get_or_insert_default().extend(self.identity_labels(ordinal));
            Ok(())
        };
        let updated = self.context.modify(self.pods, &pod.cached.decode()?, label).await;
        self.record("Update", pod.name(), updated.map(drop))
    }

    /// Records the event of a write to a pod, and passes its result on.
    fn record(&self, verb: &str, pod: &str, result: Result<(), Error>) -> Result<(), Error> {
        let subject = format!("{verb} Pod {pod} in StatefulSet {}", self.set.name());
        match &result {
            Ok(()) => {
                self.context.normal(self.set, &format!("Successful{verb}"), format!("{subject} successful"))
            }
            Err(error) if error.is_already_exists() || error.is_namespace_terminating() => {}
            Err(error) => {
                self.context.warning(
                    self.set,
                    &format!("Failed{verb}"),
                    format!("{subject} failed error: {error}"),
                );
            }
        }
        result
    }

    /// A pod with the identity and the claims of its ordinal.
    fn new_pod(&self, revision: &ControllerRevision, ordinal: u64) -> Result<Pod, Error> {
        let (mut pod, name) =
            (pod_from_template(&revision_template(revision)?, self.set), self.pod_name(ordinal));
        pod.metadata.name = Some(name.clone());
        let labels = pod.metadata.labels.get_or_insert_default();
        labels.extend(self.identity_labels(ordinal));
        labels.insert(CONTROLLER_REVISION_HASH.to_owned(), revision.name().to_owned());
        let spec = pod.spec.get_or_insert_default();
        spec.hostname = Some(name);
        spec.subdomain = self.spec.service_name.clone().filter(|service| !service.is_empty());
        let templates = self.claim_templates();
        if !templates.is_empty() {
            let volumes = spec.volumes.get_or_insert_default();
            volumes.retain(|volume| !templates.iter().any(|template| template.name() == volume.name));
            volumes.splice(
                ..0,
                templates.iter().map(|template| Volume {
                    name: template.name().to_owned(),
                    persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                        claim_name: self.claim_key(template, ordinal).name,
                        read_only: None,
                    }),
                    ..Volume::default()
                }),
            );
        }
        Ok(pod)
    }
}
