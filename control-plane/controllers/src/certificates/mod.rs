//! CertificateSigningRequests (CSRs): the approver approves those of kubelets where RBAC allows it, the signer
//! issues the certificates of approved ones, and the cleaner deletes old ones.
//!
//! Upstream: `pkg/controller/certificates`.

mod approver;
mod cleaner;
mod signer;
mod validation;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use skiff_kube::api::certificates::v1::{
    CertificateSigningRequest as Csr, CertificateSigningRequestCondition, CertificateSigningRequestStatus,
};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch, delete_options};
use skiff_kube::{Error, Lister, Object, ObjectKey, WatchEvent, conditions, now, now_seconds};
use skiff_kubeapis::certificates::is_in_effect;

pub use self::signer::{Authority, Signer};
use crate::manager::{ControllerContext, ControllerName};

const APPROVED: &str = "Approved";
const DENIED: &str = "Denied";
const FAILED: &str = "Failed";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    // They have one service account.
    let [approving, signing, cleaning] =
        [ControllerName::CsrApproving, ControllerName::CsrSigning, ControllerName::CsrCleaner]
            .map(|name| context.client_of(name));
    let controller = CertificateController {
        csrs: context.lister()?,
        signer: context.options.signer.clone().filter(|_| signing.is_some()),
        approves: approving.is_some(),
        cleans: cleaning.is_some(),
    };
    if let Some(client) = approving.or(signing).or(cleaning) {
        context.spawn_with(client, controller);
    }
    Ok(())
}

struct CertificateController {
    csrs: Lister<Csr>,
    signer: Option<Arc<dyn Signer>>,
    approves: bool,
    cleans: bool,
}

#[async_trait]
impl Controller for CertificateController {
    fn name(&self) -> &'static str {
        "certificate-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.csrs.watch(WatchEvent::keys)]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(csr) = self.csrs.get_decoded(key)? else { return Ok(None) };
        let left =
            cleaner::expiration(&csr).filter(|_| self.cleans).map(|expiration| expiration - now_seconds());
        if left.is_some_and(|left| left <= 0) {
            context.delete(&self.csrs, key, &delete_options(csr.uid())).await?;
            return Ok(None);
        }
        let mut retry = None;
        if is_pending(&csr) {
            if self.approves {
                retry = approver::approve(context, &self.csrs, &csr).await?;
            }
        } else if !is_finished(&csr)
            && let Some(signer) = &self.signer
        {
            signer::sign(context, &self.csrs, &csr, signer.clone()).await?;
        }
        Ok(left
            .and_then(|left| u64::try_from(left).ok())
            .map(Duration::from_secs)
            .into_iter()
            .chain(retry)
            .min())
    }
}

fn all_conditions(csr: &Csr) -> impl Iterator<Item = &CertificateSigningRequestCondition> {
    csr.status.iter().flat_map(|status| &status.conditions).flatten()
}

fn has_condition(csr: &Csr, type_: &str) -> bool {
    all_conditions(csr).any(|condition| condition.type_ == type_ && is_in_effect(&condition.status))
}

/// Whether it is neither approved nor denied.
fn is_pending(csr: &Csr) -> bool {
    !has_condition(csr, APPROVED) && !has_condition(csr, DENIED)
}

/// Whether it is denied, failed or issued.
fn is_finished(csr: &Csr) -> bool {
    let certificate = csr.status.as_ref().and_then(|status| status.certificate.as_ref());
    has_condition(csr, DENIED)
        || has_condition(csr, FAILED)
        || certificate.is_some_and(|pem| !pem.0.is_empty())
}

fn set_condition(status: &mut CertificateSigningRequestStatus, type_: &str, reason: &str, message: &str) {
    conditions::set(&mut status.conditions, type_, "True", reason, message).last_update_time = Some(now());
}
