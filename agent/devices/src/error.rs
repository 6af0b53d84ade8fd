//! Why a plugin is refused, or a pod has to wait for its devices.

use std::io;
use std::path::PathBuf;

/// Why a plugin is refused, or a pod has to wait for its devices.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("plugins of type {0:?} are not supported, only CSIPlugin, DevicePlugin and DRAPlugin")]
    PluginType(String),
    #[error("the plugin supports the versions {0:?}, but {1} is required")]
    Version(Vec<String>, &'static str),
    #[error("the resource name {0:?} is invalid: it must be an extended resource, such as example.com/gpu")]
    ResourceName(String),
    #[error("the endpoint {0:?} must be a socket in the directory of kubelet.sock")]
    Endpoint(String),
    #[error("the node is at its limit of {0} device plugin resources")]
    TooManyResources(usize),
    #[error("the device plugin of {0} is not registered")]
    NoPlugin(String),
    #[error("DRA driver {0} is not registered")]
    NoDriver(String),
    #[error("not enough healthy devices of {resource}: requested {requested}, available {available}")]
    Unavailable { resource: String, requested: usize, available: usize },
    #[error("{call} of {plugin} failed: {message}")]
    Call { call: &'static str, plugin: String, message: String },
    #[error("the ResourceClaim for {0} is not created yet")]
    ClaimPending(String),
    #[error("cannot get ResourceClaim {0}: {1}")]
    GetClaim(String, skiff_kube::Error),
    #[error("ResourceClaim {0} is not allocated and reserved for this pod")]
    NotReserved(String),
    #[error("old ResourceClaim with same name {0} and different UID {1} still exists on the node")]
    OldClaim(String, String),
    #[error("cannot write {0}: {1}")]
    Checkpoint(PathBuf, io::Error),
}

/// The most bytes that are kept of a plugin's error.
const MAX_MESSAGE: usize = 1024;

impl Error {
    pub(crate) fn call(call: &'static str, plugin: &str, message: &str) -> Error {
        let message = message[..message.floor_char_boundary(MAX_MESSAGE)].to_owned();
        Error::Call { call, plugin: plugin.to_owned(), message }
    }
}
