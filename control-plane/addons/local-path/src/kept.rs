//! Compares the kept directories of a node with the cluster's volumes: moves one back whose volume has returned, and
//! confirms the deletion of the others, without which the node deletes none. Upstream has no counterpart.

use std::sync::Arc;

use skiff_kube::core::{Namespace, Node, PersistentVolume};
use skiff_kube::{Api, Client, Object, ObjectKey};
use skiff_local_path::api::{KeptEntry, Operation, Response};

use crate::controller::Provisioner;
use crate::error::Failure;
use crate::monitor::{Finding, Findings, Shared};
use crate::nodes::unexpected;
use crate::{config, objects};

/// The most volumes in one request, whose body is limited to 64 KiB.
const MAX_CONFIRMED: usize = 1000;

impl Provisioner {
    /// With the node's time. It also marks newly kept directories as this cluster's.
    pub(crate) async fn list_kept(&self, node: &Node) -> Result<(Vec<KeptEntry>, u64), Failure> {
        // A live read, which a server without a quorum cannot serve.
        let client: Arc<dyn Client> = self.context().client().clone();
        let cluster = Api::<Namespace>::all(&client).get(config::NAMESPACE).await?.uid().to_owned();
        match self.send(node, "", Operation::ListKept { cluster }).await {
            Ok(Response::ListedKept { entries, at }) => Ok((entries, at)),
            Ok(response) => Err(unexpected(node, &response)),
            Err(Failure::NodeTooOld(_) | Failure::CannotKeep(_)) => Ok((Vec::new(), 0)),
            Err(failure) => Err(failure),
        }
    }

    /// Returns the directories that cannot move back, and those of another cluster.
    pub(crate) async fn sync_kept(&self, node: &Node, shared: &Shared) -> Result<Findings, Failure> {
        // Before the listing, so that a volume which is deleted meanwhile is not missed.
        self.keeping.lock().remove(node.name());
        let listed = self.list_kept(node).await;
        if listed.as_ref().is_ok_and(|(entries, _)| entries.is_empty()) {
            return Ok(Findings::default());
        }
        self.keeping.lock().insert(node.name().to_owned());
        let (entries, at) = listed?;
        let cached = self.path_volumes(shared).await?;
        let (mut blocked, mut foreign, mut deleted) = (Vec::new(), Vec::new(), Vec::new());
        for entry in entries {
            // An administrator has given the kept directory itself a volume.
            if cached.iter().any(|(path, _)| path.starts_with(&entry.directory)) {
                continue;
            }
            let key = ObjectKey::new("", &entry.volume);
            let volume = match entry.expired || self.volumes.get(&key).is_some() {
                true => self.get_live(&self.volumes, &key).await?,
                false => None,
            };
            match volume {
                Some(volume) => blocked.extend(self.move_back(node, &entry, &volume).await),
                None if entry.foreign => foreign.push(Finding {
                    text: format!("{} (kept by another cluster)", entry.directory.display()),
                    subjects: vec![node.reference()],
                }),
                None => deleted.push(entry.volume),
            }
        }
        for volumes in deleted.chunks(MAX_CONFIRMED) {
            self.send(node, "", Operation::ConfirmDeleted { volumes: volumes.to_vec(), at }).await?;
        }
        Ok([blocked, foreign])
    }

    async fn move_back(&self, node: &Node, entry: &KeptEntry, volume: &PersistentVolume) -> Option<Finding> {
        if objects::is_reclaimable(volume) || objects::volume_path(volume) != Some(entry.path.as_path()) {
            return None;
        }
        let operation = Operation::Undelete { path: entry.path.clone(), dry_run: false };
        match self.send(node, &entry.volume, operation).await {
            Ok(Response::Exists(true)) => {
                let message = format!("Moved the kept data back to {}", entry.path.display());
                self.context().normal(volume, "DirectoryRestored", message);
                None
            }
            // The directory is gone, and is reported as missing.
            Ok(_) => None,
            Err(failure) => Some(Finding {
                text: format!(
                    "{} (its data is in {}, and moves back once its path is free: {failure})",
                    entry.volume,
                    entry.directory.display()
                ),
                subjects: vec![volume.reference()],
            }),
        }
    }
}
