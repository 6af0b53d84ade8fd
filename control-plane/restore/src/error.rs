//! Why an object, or all of them, cannot be restored.

use skiff_kube::ObjectKey;

/// Why an object, or all of them, cannot be restored.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request failed.
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
    /// An object of this resource is damaged.
    #[error("one of the saved {0} has no valid apiVersion, kind or metadata")]
    Malformed(String),
    /// Nothing can be created in this namespace yet.
    #[error("namespace {0} is still being deleted: repeat the command once it is gone")]
    NamespaceTerminating(String),
    /// The object has a deletionTimestamp, which cannot be removed.
    #[error("it is still being deleted: repeat the command once it is gone")]
    Terminating,
    /// A provisioner may be deleting the volume's data.
    #[error("it is still being reclaimed: wait until it is gone, or set its reclaim policy to Retain")]
    Reclaiming,
    /// Writing would replace something that the plan did not show.
    #[error("it has changed since the plan was made")]
    Changed,
    /// A CRD's resource is not served.
    #[error("timed out waiting for its resource to be served: see its conditions")]
    NotEstablished,
    /// A StatefulSet's claim of this name is missing.
    #[error("it would replace the claim {0}, which was not restored, with an empty one")]
    ClaimFailed(String),
    /// A kept directory was deleted meanwhile.
    #[error("its data has been deleted since the plan was made")]
    DataGone,
    /// The node of a local-path volume did not answer, or refused.
    #[error("node {node}: {reason}")]
    Node {
        /// Its name.
        node: String,
        /// What went wrong.
        reason: String,
    },
    /// A claim that is bound to this volume is being deleted.
    #[error(
        "it is still being deleted, which cannot be cancelled. Protect its data with `kubectl patch pv/{0} -p \
         '{{\"spec\":{{\"persistentVolumeReclaimPolicy\":\"Retain\"}}}}'`, stop its pods by scaling their \
         StatefulSet or Deployment to 0, and repeat the command"
    )]
    ClaimTerminating(String),
    /// Another claim has the name of a volume's claim.
    #[error(
        "a new claim {claim} is in the way. To replace that, and discard what was written to it, {remedy}"
    )]
    ClaimReplaced {
        /// Its namespace and name.
        claim: ObjectKey,
        /// What to do.
        remedy: String,
    },
    /// A volume is bound to this other claim.
    #[error(
        "it belongs to the claim {0} now, so its former claim does not get its data: copy the files from there"
    )]
    VolumeTaken(ObjectKey),
    /// A volume's data was neither retained nor kept.
    #[error(
        "its data is gone, so its claim, and any StatefulSet or pod that uses it, is without the files: copy them \
         from a backup. The reclaim policy Retain or --local-storage-keep-deleted prevents this"
    )]
    DataLost,
    /// The history has this release only half uninstalled.
    #[error("the Helm release {0} was being uninstalled: restore it from an earlier revision or snapshot")]
    Uninstalling(ObjectKey),
    /// Helm's record of a release does not match the restored objects.
    #[error("Helm still has the release as of its later revision {version}: {remedy}")]
    NewerRelease {
        /// That revision.
        version: u64,
        /// What to do.
        remedy: String,
    },
}

impl Error {
    /// Whether further requests would fail too.
    pub(crate) fn is_fatal(&self) -> bool {
        matches!(
            self,
            Error::Api(skiff_kube::Error::Transport(_) | skiff_kube::Error::Status { code: 401, .. })
        )
    }
}
