//! Gives a ReadWriteOncePod volume to one pod at a time. Upstream: `IsVolumeMountedElsewhere`.
//!
//! The scheduler does not see a pod that names its node, or one that was deleted by force and still runs. The
//! holder has a mark in its directory, which outlives a restart of the kubelet and goes once its volumes are unmounted.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use skiff_kube::Object;
use skiff_kube::core::PersistentVolume;

use super::claim::Claim;
use super::{History, users_of};
use crate::context::Context;
use crate::job::blocking;

/// Held from the search for a holder until the mark is made.
static MARKING: Mutex<()> = Mutex::new(());

/// Why a pod does not get a ReadWriteOncePod volume.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    InUse,
    #[error("cannot record the use of a ReadWriteOncePod volume: {0}")]
    Io(#[from] io::Error),
}

/// Succeeds at once for a volume with other access modes.
pub(super) async fn acquire(
    context: &Context,
    claim: &Claim<'_>,
    volume: &PersistentVolume,
) -> Result<(), Error> {
    let Some(name) = mark_name(volume) else { return Ok(()) };
    // A pod that has started has its volumes already.
    let is_new = claim.history == History::New;
    if is_new && may_run_elsewhere(context, claim) {
        return Err(Error::InUse);
    }
    let (pods, mark) =
        (context.config.root_dir.join("pods"), context.config.pod_dir(claim.pod.uid()).join(&name));
    blocking(move || {
        let _marking = MARKING.lock();
        if is_new && !mark.try_exists()? && has_holder(&pods, &name)? {
            return Err(Error::InUse);
        }
        File::create(mark)?;
        Ok(())
    })
    .await
}

/// Two PersistentVolumes with one CSI handle are one volume.
fn mark_name(volume: &PersistentVolume) -> Option<String> {
    let spec = volume.spec.as_ref()?;
    spec.access_modes.iter().flatten().any(|mode| mode == "ReadWriteOncePod").then(|| {
        let unique_name = match &spec.csi {
            Some(csi) => format!("{}^{}", csi.driver, csi.volume_handle),
            None => volume.name().to_owned(),
        };
        format!("read-write-once-pod-{:x}", Sha256::digest(unique_name))
    })
}

fn has_holder(pods: &Path, mark_name: &str) -> io::Result<bool> {
    for pod in fs::read_dir(pods)? {
        if pod?.path().join(mark_name).exists() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Finds a pod without a mark: it started under an earlier release, or before the volume had this access mode.
fn may_run_elsewhere(context: &Context, claim: &Claim<'_>) -> bool {
    context.pods.all().iter().filter(|other| other.uid != claim.pod.uid()).any(|other| {
        let state = other.state();
        let pod = &*state.pod;
        (!state.running.is_empty() || (!state.observed && state.is_active()))
            && pod.namespace() == claim.pod.namespace()
            && {
                let mounted = skiff_volumes::mounted_volumes(pod);
                users_of(pod, claim.name).any(|volume| mounted.contains(volume.name.as_str()))
            }
    })
}
