//! What `skiff cluster` does on the host cluster, as its user. Upstream: k3k's `cli/cmds`.

pub mod address;
mod host;
pub mod policy;
pub mod secrets;
mod update;

use skiff_kube::ObjectKey;

pub use self::host::Host;
pub use self::update::Update;

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A request to the host.
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
    /// A cluster's spec is invalid.
    #[error(transparent)]
    Invalid(#[from] crate::api::Invalid),
    /// The host lacks the CRDs.
    #[error("the host cluster does not serve k3k.io/v1beta1: install the chart skiff-clusters first")]
    NotInstalled,
    /// The cluster does not exist.
    #[error("there is no cluster {0}; `list` shows the clusters with their namespaces")]
    NoCluster(ObjectKey),
    /// The controller refuses the cluster, with this message.
    #[error("the cluster {0} is refused: {1}")]
    Refused(ObjectKey, String),
    /// A wait ended at this step.
    #[error("timed out, and the controller goes on: {0}")]
    TimedOut(String),
    /// A namespace is not bound to the requested policy.
    #[error("the namespace {namespace} has {has}; {advice}")]
    OtherPolicy {
        /// Its name.
        namespace: String,
        /// The policy that it has, in words.
        has: String,
        /// The remedy.
        advice: &'static str,
    },
    /// The requested release is older than the running one.
    #[error("{0} is older than the cluster's {1}, and may not read its data")]
    Downgrade(String, String),
    /// A file is missing or unreadable; the message names it.
    #[error("{0}")]
    File(String),
}
