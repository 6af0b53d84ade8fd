//! Verifies the AdmissionReview that a webhook answers with.
//!
//! Upstream: `VerifyAdmissionResponse` in `k8s.io/apiserver/pkg/admission/plugin/webhook/request`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;
use skiff_apimachinery::json;
use skiff_apimachinery::limits::{Meter, quoted};
use skiff_schema::Gvk;

use crate::object;

pub(super) const V1: &str = "admission.k8s.io/v1";
pub(super) const V1BETA1: &str = "admission.k8s.io/v1beta1";

/// Why a call has failed; its `failurePolicy` decides what follows.
#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("failed to call webhook: {0}")]
    Transport(String),
    #[error("received invalid webhook response: {0}")]
    Invalid(#[from] Invalid),
    #[error("received undecodable patch in webhook response: {0}")]
    Patch(String),
    #[error("unsupported patch type {0:?}")]
    PatchType(String),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Invalid {
    #[error("webhook response was absent")]
    Absent,
    #[error("expected response.uid={expected:?}, got {got:?}")]
    Uid { expected: String, got: String },
    #[error("expected webhook response of {V1}, Kind=AdmissionReview, got {0}")]
    Kind(Gvk),
    #[error("webhook returned response.{0} but not response.{1}")]
    Unpaired(&'static str, &'static str),
    #[error("validating webhook may not return response.{0}")]
    Mutates(&'static str),
}

/// The `response` of the answer to a review, and its JSON patch.
pub(super) fn verify(
    review: &Json,
    mut answer: Json,
    mutates: bool,
) -> Result<(Json, Option<Json>), CallError> {
    let response =
        answer.get_mut("response").map(Json::take).filter(Json::is_object).ok_or(Invalid::Absent)?;
    if review["apiVersion"] == V1 {
        verify_v1(review, &answer, &response, mutates)?;
    }
    let patch = object::text(&response, "patch");
    if patch.is_empty() || !mutates || response["allowed"] != true {
        return Ok((response, None));
    }
    if let Some(other) = response["patchType"].as_str().filter(|kind| *kind != "JSONPatch") {
        return Err(CallError::PatchType(quoted(other)));
    }
    let patch = STANDARD.decode(patch).map_err(|error| CallError::Patch(error.to_string()))?;
    let patch = json::parse(&patch, &Meter::object()).map_err(|error| CallError::Patch(error.to_string()))?;
    // Go encodes a list without operations as null.
    let is_empty = patch.is_null() || patch.as_array().is_some_and(Vec::is_empty);
    Ok((response, (!is_empty).then_some(patch)))
}

/// The rules that `v1beta1` does not have.
fn verify_v1(review: &Json, answer: &Json, response: &Json, mutates: bool) -> Result<(), Invalid> {
    let (expected, got) = (object::text(review, "request.uid"), object::text(response, "uid"));
    if expected != got {
        return Err(Invalid::Uid { expected: expected.to_owned(), got: quoted(got) });
    }
    let (version, kind) = (object::text(answer, "apiVersion"), object::text(answer, "kind"));
    // Upstream also refuses an answer that names no kind; webhooks that worked with earlier releases may omit it.
    if !matches!((version, kind), (V1, "AdmissionReview") | ("", "")) {
        return Err(Invalid::Kind(Gvk::of(&quoted(version), &quoted(kind))));
    }
    match (mutates, !object::text(response, "patch").is_empty(), !response["patchType"].is_null()) {
        (false, true, _) => Err(Invalid::Mutates("patch")),
        (false, _, true) => Err(Invalid::Mutates("patchType")),
        (true, true, false) => Err(Invalid::Unpaired("patch", "patchType")),
        (true, false, true) => Err(Invalid::Unpaired("patchType", "patch")),
        _ => Ok(()),
    }
}
