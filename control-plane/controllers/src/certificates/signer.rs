//! Issues the certificates of approved CSRs for the built-in signer names.
//!
//! Upstream: `pkg/controller/certificates/signer`.

use std::sync::Arc;
use std::time::Duration;

use skiff_kube::controller::ReconcileContext;
use skiff_kube::recovery::Panicked;
use skiff_kube::{ByteString, Error, Lister};
use skiff_kubeapis::certificates::{
    KUBE_APISERVER_CLIENT, KUBE_APISERVER_CLIENT_KUBELET, KUBELET_SERVING, LEGACY_UNKNOWN,
};

use super::{Csr, FAILED, set_condition, validation};

/// The CA that issues a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authority {
    /// The client CA.
    Clients,
    /// The server CA.
    Servers,
}

/// Issues certificates with the cluster's CAs.
pub trait Signer: Send + Sync {
    /// Signs a PEM request as it is, for these usages and at most this lifetime; returns the PEM certificate.
    /// It may block.
    ///
    /// # Errors
    /// The message for the CSR's `Failed` condition: the request or a usage is invalid.
    fn sign(
        &self,
        authority: Authority,
        request: &[u8],
        usages: &[String],
        lifetime: Option<Duration>,
    ) -> Result<String, String>;
}

/// The CA of a built-in signer.
fn ca_for(signer_name: &str) -> Option<Authority> {
    match signer_name {
        KUBE_APISERVER_CLIENT | KUBE_APISERVER_CLIENT_KUBELET => Some(Authority::Clients),
        KUBELET_SERVING | LEGACY_UNKNOWN => Some(Authority::Servers),
        _ => None,
    }
}

/// Sets an approved CSR's certificate, or its `Failed` condition. CSRs for other signers are left alone.
pub(super) async fn sign(
    context: &ReconcileContext,
    csrs: &Lister<Csr>,
    csr: &Csr,
    signer: Arc<dyn Signer>,
) -> Result<(), Error> {
    let Some(ca) = ca_for(&csr.spec.signer_name) else { return Ok(()) };
    let spec = csr.spec.clone();
    let issued = tokio::task::spawn_blocking(move || {
        validation::validate(&spec).map_err(|error| error.to_string())?;
        let lifetime =
            spec.expiration_seconds.and_then(|seconds| seconds.try_into().ok()).map(Duration::from_secs);
        signer.sign(ca, &spec.request.0, &spec.usages.unwrap_or_default(), lifetime)
    });
    let mut status = csr.status.clone().unwrap_or_default();
    match issued.await.map_err(|_| Panicked)? {
        Ok(certificate) => status.certificate = Some(ByteString(certificate.into_bytes())),
        Err(message) => set_condition(&mut status, FAILED, "SignerValidationFailure", &message),
    }
    context.update_status(csrs, csr, status).await
}
