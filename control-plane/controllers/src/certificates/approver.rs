//! Approves the CSR of a kubelet's client certificate, if a SubjectAccessReview allows its requester that.
//!
//! Upstream: `pkg/controller/certificates/approver`.

use std::sync::Arc;
use std::time::Duration;

use skiff_kube::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use skiff_kube::controller::{ReconcileContext, ReconcileResult};
use skiff_kube::{Api, Client, Error, Lister, now_seconds};
use skiff_kubeapis::certificates::KUBE_APISERVER_CLIENT_KUBELET;

use super::{APPROVED, Csr, is_pending, set_condition, validation};

const MESSAGE: &str = "Auto approving kubelet client certificate after SubjectAccessReview.";
/// The most seconds between two reviews of a CSR.
const MAX_RETRY: i64 = 1000;

pub(super) async fn approve(context: &ReconcileContext, csrs: &Lister<Csr>, csr: &Csr) -> ReconcileResult {
    if csr.spec.signer_name != KUBE_APISERVER_CLIENT_KUBELET {
        return Ok(None);
    }
    let Ok(request) = validation::validate(&csr.spec) else { return Ok(None) };
    // A kubelet renews its own certificate, or a bootstrapping one asks for its first.
    let is_renewal = csr.spec.username.as_ref() == Some(&request.common_name);
    let allowed = is_renewal && is_allowed(context, csrs, csr, "selfnodeclient").await?
        || is_allowed(context, csrs, csr, "nodeclient").await?;
    if !allowed {
        // Its requester may yet get the role. Waiting as long as it is old doubles each delay.
        let created = csr.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        return Ok(Some(Duration::from_secs((now_seconds() - created).clamp(1, MAX_RETRY).unsigned_abs())));
    }
    let change = |csr: &mut Csr| {
        if is_pending(csr) {
            set_condition(csr.status.get_or_insert_default(), APPROVED, "AutoApproved", MESSAGE);
        }
        Ok(())
    };
    context.modify_subresource(csrs, csr, "approval", &change).await.map(|_| None)
}

/// Whether the requester, as the API server recorded it in the spec, may create a subresource of CSRs.
async fn is_allowed(
    context: &ReconcileContext,
    csrs: &Lister<Csr>,
    csr: &Csr,
    subresource: &str,
) -> Result<bool, Error> {
    let attributes = ResourceAttributes {
        verb: Some("create".to_owned()),
        group: Some(csrs.resource().group.clone()),
        version: Some("*".to_owned()),
        resource: Some(csrs.resource().plural.clone()),
        subresource: Some(subresource.to_owned()),
        ..ResourceAttributes::default()
    };
    let spec = SubjectAccessReviewSpec {
        user: csr.spec.username.clone(),
        uid: csr.spec.uid.clone(),
        extra: csr.spec.extra.clone(),
        groups: csr.spec.groups.clone(),
        resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    let client: Arc<dyn Client> = context.client().clone();
    let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
    Ok(Api::all(&client).create(&review).await?.status.is_some_and(|status| status.allowed))
}
