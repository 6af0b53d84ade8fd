//! Deletes the custom resources of a terminating CRD, and then removes its finalizer.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/controller/finalizer`.

use std::sync::Arc;

use futures::FutureExt;
use skiff_apimachinery::limits;
use skiff_kube::conditions;
use skiff_strategy::apiextensions::Crd;
use skiff_strategy::apiextensions::v1::CustomResourceDefinitionStatus;

use crate::admission::exemption::without_admission;
use crate::controllers::content::Terminating;
use crate::engine::Change;
use crate::error::{Error, Result};
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::Resource;
use crate::resource::crd::{self, CLEANUP, TERMINATING};
use crate::server::ApiServer;

const FAILED: &str = "InstanceDeletionFailed";

/// Whether a CRD waits for its objects to be deleted.
pub(super) fn is_pending(crd: &Crd) -> bool {
    crd.metadata.deletion_timestamp.is_some()
        && crd.metadata.finalizers.iter().flatten().any(|name| name == CLEANUP)
}

/// Whether the `Terminating` condition reports a failure.
pub(super) fn has_failed(status: &CustomResourceDefinitionStatus) -> bool {
    conditions::find(&status.conditions, TERMINATING)
        .is_some_and(|condition| condition.reason.as_deref() == Some(FAILED))
}

/// Reports how the deletion of the objects goes.
pub(super) fn set_progress(status: &mut CustomResourceDefinitionStatus, error: Option<&Error>) {
    let (reason, message) = match error {
        Some(error) => (
            FAILED,
            limits::truncated(format!("could not delete all instances: {error}"), limits::MESSAGE_BYTES),
        ),
        None => ("InstanceDeletionInProgress", "CustomResource deletion is in progress".to_owned()),
    };
    conditions::set(&mut status.conditions, TERMINATING, "True", reason, &message);
}

/// Sets the `Terminating` condition. It follows from the finalizer, so the two cannot wake each other.
pub(super) fn set_condition(crd: &Crd, status: &mut CustomResourceDefinitionStatus) {
    if is_pending(crd) {
        if !has_failed(status) {
            set_progress(status, None);
        }
    } else if crd.metadata.deletion_timestamp.is_some() {
        let message = "removed all instances";
        conditions::set(&mut status.conditions, TERMINATING, "False", "InstanceDeletionCompleted", message);
    }
}

impl ApiServer {
    /// Returns false while objects remain.
    pub(super) async fn finalize_crd(
        &self,
        target: &Target,
        crd: &Crd,
        served: &[Arc<Resource>],
    ) -> Result<bool> {
        // The storage version, served or not: the conversion webhook may already be gone.
        let storage_version =
            served.iter().find(|resource| resource.is_storage_version()).cloned().or_else(|| {
                let version = crd.spec.versions.iter().flatten().find(|version| version.storage)?;
                crd::resource(&crd.spec, version, &crd.spec.names).map(Arc::new)
            });
        let uid = crd.metadata.uid.clone().unwrap_or_default();
        if let Some(resource) = storage_version {
            let ctx = RequestContext::server().into();
            let terminating = Terminating { target: target.clone(), uid: uid.clone(), ctx };
            // So may the admission webhooks of its operator.
            let left = without_admission(self.delete_content(&terminating, &resource, "").boxed()).await?;
            if !left.objects.is_empty() {
                return Ok(false);
            }
        }
        // Watchers must get the DELETED events before their watch is terminated.
        for resource in served {
            self.engine.caches.drained(resource).await;
        }
        let change = Change::edit(move |crd| {
            if object::text(crd, "metadata.uid") == uid
                && let Some(finalizers) = crd["metadata"]["finalizers"].as_array_mut()
            {
                finalizers.retain(|finalizer| finalizer != CLEANUP);
            }
            Ok(())
        });
        self.update_crd(target, &change).await.map(|()| true)
    }
}
