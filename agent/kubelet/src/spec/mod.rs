//! A pod's spec as CRI wants it. Upstream: `pkg/kubelet/kubelet_pods.go` and `pkg/kubelet/kuberuntime`.

pub(crate) mod container;
mod dns;
pub(crate) mod env;
mod env_file;
mod expand;
mod hosts;
pub(crate) mod large_environment;
mod metadata;
mod mounts;
mod paths;
pub(crate) mod resources;
pub(crate) mod sandbox;
pub(crate) mod security;
pub(crate) mod sources;

use std::io;
use std::path::PathBuf;

use skiff_kube::Object;
use skiff_kube::core::Pod;
use skiff_kube::downward::DownwardError;
use skiff_kube::pod::spec;

pub(crate) use expand::expand_static;

/// The seconds that a pod has to stop where it does not say.
pub(crate) const DEFAULT_GRACE: i64 = 30;

/// A pod as upstream's messages name it.
pub(crate) fn describe(pod: &Pod) -> String {
    format!("{}_{}({})", pod.name(), pod.namespace(), pod.uid())
}

pub(crate) fn is_host_network(pod: &Pod) -> bool {
    spec(pod).host_network == Some(true)
}

/// Its `terminationGracePeriodSeconds`.
pub(crate) fn grace_period(pod: &Pod) -> i64 {
    spec(pod).termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE)
}

/// Why a spec cannot be turned into a sandbox or a container; shown as upstream's message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SpecError {
    #[error("{kind} {name:?} not found")]
    Missing { kind: &'static str, name: String },
    #[error("couldn't find key {key} in {kind} {namespace}/{name}")]
    MissingKey { kind: &'static str, namespace: String, name: String, key: String },
    #[error("failed to sync {0} cache: {1}")]
    Cache(&'static str, skiff_kube::Error),
    #[error("services have not yet been read at least once, cannot construct envvars")]
    Services,
    #[error(transparent)]
    Downward(#[from] DownwardError),
    #[error("the environment and arguments expand to more than {0} bytes")]
    TooLarge(usize),
    #[error("{0} has {1} bytes, and exceeds the limit of {limit}", limit = paths::MAX_BYTES)]
    TooLong(&'static str, usize),
    #[error(
        "the large environments of this namespace's containers on the node exceed the limit of {0} bytes"
    )]
    NamespaceTooLarge(usize),
    #[error("couldn't parse env file {0:?}: {1}")]
    EnvFile(String, io::Error),
    #[error("environment variable key {0:?} not found in file {1:?}")]
    EnvFileKey(String, String),
    #[error("cannot find volume {0:?} to mount into container {1:?}")]
    Volume(String, String),
    #[error("missing value for {0}")]
    SubPathVariable(String),
    #[error("error SubPath `{0}` must not be an absolute path")]
    SubPathAbsolute(String),
    #[error("unable to provision SubPath `{0}`: must not contain '..'")]
    SubPathBacksteps(String),
    #[error(transparent)]
    SubPath(Box<skiff_volumes::SubPathError>),
    #[error("failed to prepare subPath for volumeMount {0:?}: the volume does not answer")]
    SubPathTimeout(String),
    #[error("volume {0:?} requested recursive read-only mode, but it is not supported by the runtime")]
    RecursiveReadOnly(String),
    #[error("{0} (pod: {1:?}, container: {2})")]
    NonRoot(security::RootUser, String, String),
    #[error("unable to find target container {0}")]
    Target(String),
    #[error("invalid {0} profile: {1:?}")]
    Profile(&'static str, String),
    #[error("failed to construct FQDN from pod hostname and cluster domain, FQDN {0} is too long (64 characters is the max, {n} characters requested)", n = .0.len())]
    Fqdn(String),
    #[error("the container runtime does not support {0}")]
    Runtime(&'static str),
    #[error("cannot get the RuntimeClass {0:?}: {1}")]
    RuntimeClass(String, skiff_kube::Error),
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
}
