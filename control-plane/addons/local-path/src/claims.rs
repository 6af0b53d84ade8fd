//! Provisions a volume for a claim. Upstream: `syncClaim` of `sig-storage-lib-external-provisioner`.
//!
//! A claim lists a node as pending, and has a finalizer, from before that node is asked for a directory until a
//! PersistentVolume names the directory or the node has removed it again. So an interruption leaks nothing.

use std::path::Path;

use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::{Node, PersistentVolume, PersistentVolumeClaim};
use skiff_kube::{Error, Object, ObjectKey, storage};
use skiff_local_path::api::{Operation, Response};

use crate::PROVISIONER;
use crate::controller::{Outcome, Provisioner};
use crate::error::Failure;
use crate::nodes::{is_ready, unexpected};
use crate::objects::{self, MAX_PENDING, pending_nodes, selected_node, set_pending_nodes, volume_name};
use crate::plan::{self, Plan};

impl Provisioner {
    pub(crate) async fn sync_claim(
        &self,
        context: &ReconcileContext,
        key: &ObjectKey,
        attempt: usize,
    ) -> Result<Outcome, Error> {
        if !self.claims.get_decoded(key)?.is_some_and(|claim| self.claim_has_work(&claim)) {
            return Ok(Outcome::Done);
        }
        // The cache may lack what the previous leader wrote.
        let Some(mut claim) = self.get_live(&self.claims, key).await? else { return Ok(Outcome::Done) };
        let mut volume = self.get_live(&self.volumes, &ObjectKey::new("", &volume_name(&claim))).await?;
        if volume.is_none() && objects::needs_volume(&claim) {
            volume = match self.provision(context, &mut claim, attempt).await {
                Ok(None) => return Ok(Outcome::Done),
                Ok(volume) => volume,
                Err(Failure::Api(error)) if error.is_conflict() || error.is_already_exists() => {
                    return Err(error);
                }
                Err(failure) => return self.provisioning_failed(context, &claim, &failure).await,
            };
        }
        let settled = self.settle(context, &claim, volume.as_ref()).await?;
        self.expand(context, &claim).await.map(|()| settled)
    }

    /// `None` while the claim waits for the scheduler, or is another provisioner's.
    async fn provision(
        &self,
        context: &ReconcileContext,
        claim: &mut PersistentVolumeClaim,
        attempt: usize,
    ) -> Result<Option<PersistentVolume>, Failure> {
        let class = self.classes.get_decoded(&ObjectKey::new("", storage::claim_class(claim)))?;
        let class = class.ok_or(Failure::NoClass)?;
        if class.provisioner != PROVISIONER
            || storage::waits_for_first_consumer(&class) && selected_node(claim).is_none()
        {
            return Ok(None);
        }
        let (config, known) = (self.config(class.name())?, claim.clone());
        let plan = Plan::new(&known, &class, &config)?;
        let node = self.choose_node(claim, config.is_shared(), attempt).await?;
        let base = plan.base(node.name(), attempt)?;
        if plan.has_pattern() {
            self.check_overlap(&node, &base.join(&plan.directory))?;
        }
        if attempt == 0 {
            let message =
                format!("External provisioner is provisioning volume for claim \"{}\"", claim.key());
            context.normal(claim, "Provisioning", message);
        }
        let before = pending_nodes(claim);
        let others: Vec<String> = before.iter().filter(|name| *name != node.name()).cloned().collect();
        if others.len() == MAX_PENDING {
            return Err(Failure::TooManyPending(others.join(", ")));
        }
        let pending = [others.as_slice(), &[node.name().to_owned()]].concat();
        let mark = |current: &mut PersistentVolumeClaim| {
            if !objects::needs_volume(current) || selected_node(current) != selected_node(&known) {
                return Err(Error::conflict("the claim has been modified"));
            }
            set_pending_nodes(current, &pending);
            Ok(())
        };
        *claim = context.modify(&self.claims, claim, mark).await?;

        let name = volume_name(claim);
        let create = Operation::Create { base: base.clone(), directory: plan.directory.clone(), bytes: 0 };
        let (path, existed) = match self.send(&node, &name, create).await {
            Ok(Response::Created { path, existed }) => (path, existed),
            Ok(response) => return Err(unexpected(&node, &response)),
            Err(failure @ (Failure::Refused { .. } | Failure::NodeTooOld(_))) => {
                *claim = self.set_pending(context, claim, &others).await?;
                return Err(failure);
            }
            Err(failure) => return Err(failure),
        };
        // The configuration may have changed since an earlier attempt, and no node chooses what pods mount.
        if !config.bases(node.name()).iter().any(|base| base.join(&plan.directory) == path) {
            self.send(&node, &name, Operation::Abort).await?;
            return Err(Failure::OtherPath { node: node.name().to_owned(), path });
        }
        let volume = context.create(&self.volumes, &plan.volume(&node, &path)).await?;
        let ignored = plan.ignored();
        if !ignored.is_empty() {
            let message =
                format!("No helper pod or script is run, and these have no effect: {}", ignored.join(", "));
            context.warning(claim, "SettingsIgnored", message);
        }
        if existed {
            let message =
                format!("{} exists already: it is used as it is, and never deleted", path.display());
            context.warning(claim, "DirectoryExists", message);
        }
        context.normal(claim, "ProvisioningSucceeded", format!("Successfully provisioned volume {name}"));
        Ok(Some(volume))
    }

    async fn choose_node(
        &self,
        claim: &PersistentVolumeClaim,
        shared: bool,
        attempt: usize,
    ) -> Result<Node, Failure> {
        // On a shared filesystem, another node would take the directory of the first for one that was there before.
        let first = match pending_nodes(claim).last() {
            Some(name) if shared => self.node(name).await?,
            _ => None,
        };
        let node = match (first, selected_node(claim)) {
            (Some(node), _) => node,
            (None, Some(name)) => self.node(name).await?.ok_or_else(|| Failure::NodeGone(name.to_owned()))?,
            (None, None) if shared => {
                let ready: Vec<Node> = self.all_nodes().filter(is_ready).collect();
                plan::pick(&ready, claim, attempt).ok_or(Failure::NoNodeReady)?.clone()
            }
            (None, None) => return Err(Failure::NoNodeSelected),
        };
        if is_ready(&node) { Ok(node) } else { Err(Failure::NodeNotReady(node.name().to_owned())) }
    }

    /// A pattern may lead to the directory of a volume that will be deleted, such as that of a claim's predecessor.
    fn check_overlap(&self, node: &Node, path: &Path) -> Result<(), Failure> {
        let overlaps = |volume: &PersistentVolume| {
            objects::is_provisioned(volume)
                && objects::has_delete_policy(volume)
                && objects::volume_path(volume)
                    .is_some_and(|other| other.starts_with(path) || path.starts_with(other))
                && objects::is_accessible(volume, node)
        };
        match self.volumes.all().iter().filter_map(|volume| volume.decode().ok()).find(overlaps) {
            Some(volume) => {
                Err(Failure::Overlaps { path: path.to_owned(), volume: volume.name().to_owned() })
            }
            None => Ok(()),
        }
    }

    /// Where the node is at fault, removing `selected-node` makes the scheduler choose again.
    async fn provisioning_failed(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        failure: &Failure,
    ) -> Result<Outcome, Error> {
        let class = storage::claim_class(claim);
        let message = format!("failed to provision volume with StorageClass {class:?}: {failure}");
        context.warning(claim, "ProvisioningFailed", message);
        if failure.is_of_node() {
            let reschedule = |current: &mut PersistentVolumeClaim| {
                if selected_node(current) == selected_node(claim) {
                    current
                        .metadata
                        .annotations
                        .iter_mut()
                        .for_each(|all| _ = all.remove(storage::SELECTED_NODE));
                }
                Ok(())
            };
            context.modify(&self.claims, claim, reschedule).await?;
        }
        Ok(Outcome::Failed)
    }

    /// Has the pending nodes remove the directories that `volume` does not name.
    async fn settle(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        volume: Option<&PersistentVolume>,
    ) -> Result<Outcome, Error> {
        if !objects::is_pending(claim) {
            return Ok(Outcome::Done);
        }
        let mut left = Vec::new();
        for name in pending_nodes(claim) {
            if let Err(failure) = self.abort(claim, &name, volume).await {
                let message =
                    format!("failed to remove the unused directory of an earlier attempt: {failure}");
                context.warning(claim, "ProvisioningCleanupFailed", message);
                left.push(name);
            }
        }
        self.set_pending(context, claim, &left).await?;
        Ok(if left.is_empty() { Outcome::Done } else { Outcome::Failed })
    }

    async fn abort(
        &self,
        claim: &PersistentVolumeClaim,
        name: &str,
        volume: Option<&PersistentVolume>,
    ) -> Result<(), Failure> {
        let Some(node) = self.node(name).await? else { return Ok(()) };
        let uses = |volume: &PersistentVolume| {
            volume.annotation(objects::VOLUME_NODE) == Some(name) || objects::is_accessible(volume, &node)
        };
        if volume.is_some_and(uses) {
            return Ok(());
        }
        match self.send(&node, &volume_name(claim), Operation::Abort).await {
            Ok(_) | Err(Failure::NodeTooOld(_)) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    pub(crate) async fn set_pending(
        &self,
        context: &ReconcileContext,
        claim: &PersistentVolumeClaim,
        nodes: &[String],
    ) -> Result<PersistentVolumeClaim, Error> {
        let change = |current: &mut PersistentVolumeClaim| {
            set_pending_nodes(current, nodes);
            Ok(())
        };
        context.modify(&self.claims, claim, change).await
    }
}
