//! The controllers of persistent volumes. The finalizers of claims and volumes are in `storage_protection`.
//!
//! Upstream: `pkg/controller/volume`.

mod attachdetach;
mod ephemeral;
mod expand;
mod persistentvolume;
pub(crate) mod pod_claims;

use std::time::Duration;

use skiff_kube::core::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use skiff_kube::meta::Time;
use skiff_kube::{Error, ObjectKey};

use crate::manager::ControllerContext;

/// On a volume: its capacity before an expansion that its file system has not had yet.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

/// The claims that are created for one pod, from its ephemeral volumes or its StatefulSet.
pub(crate) const MAX_CLAIM_TEMPLATES: usize = 100;

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    persistentvolume::start(context)?;
    attachdetach::start(context)?;
    ephemeral::start(context)?;
    expand::start(context)
}

/// The time since a timestamp.
fn elapsed(since: Option<&Time>) -> Duration {
    let since = since.map_or(0, |time| time.0.as_second());
    Duration::from_secs(skiff_kube::now_seconds().saturating_sub(since).try_into().unwrap_or_default())
}

/// The key of a claim's volume, once it has one.
fn volume_key(claim: &PersistentVolumeClaim) -> Option<ObjectKey> {
    let name = claim.spec.as_ref()?.volume_name.as_deref()?;
    (!name.is_empty()).then(|| ObjectKey::new("", name))
}

fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

/// The key in a volume's `claimRef`, which is not validated: `None` also for one that no claim can have.
fn claim_key(volume: &PersistentVolume) -> Option<ObjectKey> {
    let reference = claim_ref(volume)?;
    let is_segment = |text: &&str| !["", ".", ".."].contains(text) && !text.contains(['/', '%']);
    let namespace = reference.namespace.as_deref().filter(is_segment)?;
    Some(ObjectKey::new(namespace, reference.name.as_deref().filter(is_segment)?))
}

/// The UID in a volume's `claimRef`. A volume without one is free, or only reserved.
fn claim_uid(volume: &PersistentVolume) -> Option<&str> {
    claim_ref(volume)?.uid.as_deref().filter(|uid| !uid.is_empty())
}

fn claim_phase(claim: &PersistentVolumeClaim) -> &str {
    claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

pub(crate) fn volume_phase(volume: &PersistentVolume) -> &str {
    volume.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// `None` for an object that does not exist.
fn optional<K>(result: Result<K, Error>) -> Result<Option<K>, Error> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}
