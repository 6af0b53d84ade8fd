//! Why an object, or all of them, cannot be restored.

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
