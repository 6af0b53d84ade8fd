//! The CSR rules of [`skiff_kubeapis::certificates`], for the JSON values that admission and validation work on.
//!
//! Upstream: `pkg/apis/certificates`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use skiff_kubeapis::certificates::{CertificateRequest, is_in_effect};
pub use skiff_kubeapis::certificates::{
    KUBE_APISERVER_CLIENT as CLIENT, KUBE_APISERVER_CLIENT_KUBELET as KUBELET_CLIENT, KUBELET_SERVING,
    LEGACY_UNKNOWN as LEGACY,
};

use crate::object;

/// The subject and the SANs that a CertificateSigningRequest asks for; see [`CertificateRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Requested {
    /// The common name, which is the user name.
    pub name: String,
    /// The organizations, which are the user's groups.
    pub groups: Vec<String>,
    /// The number of DNS and IP SANs.
    pub hosts: usize,
    /// The number of other SANs, such as email addresses and URIs.
    pub others: usize,
}

impl Requested {
    /// Parses a CSR's `spec.request`.
    ///
    /// # Errors
    /// It is not a CSR, or is not signed by its own key.
    pub fn of(object: &Value) -> Result<Requested, String> {
        let CertificateRequest { common_name, organizations, host_sans, other_sans } =
            CertificateRequest::parse(&pem(object)?).map_err(|error| error.to_string())?;
        Ok(Requested { name: common_name, groups: organizations, hosts: host_sans, others: other_sans })
    }
}

/// A CSR's `spec.request`, as PEM.
///
/// # Errors
/// It is not valid base64.
pub fn pem(object: &Value) -> Result<Vec<u8>, String> {
    let text = object::text(object, "spec.request");
    STANDARD.decode(text).map_err(|error| format!("the certificate request is not valid base64: {error}"))
}

/// Whether a CSR has a condition in effect.
#[must_use]
pub fn is(object: &Value, condition: &str) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|known| known["type"] == condition && is_in_effect(object::text(known, "status")))
}
