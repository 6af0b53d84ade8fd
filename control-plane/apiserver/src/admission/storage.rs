//! The plugins `StorageObjectInUseProtection` and `PersistentVolumeClaimResize`.
//!
//! Upstream: `plugin/pkg/admission/storage`.

use async_trait::async_trait;
use serde_json::Value;

use super::attributes::{Getter, forbidden, items, push};
use super::{AdmissionPlugin, Attributes, MutableAttributes};
use crate::error::Result;
use crate::lister::Listers;
use crate::{object, quota};

/// The finalizer that keeps an object of this kind while it is in use; a controller removes it.
#[must_use]
pub fn protection_finalizer(kind: &str) -> Option<&'static str> {
    match kind {
        "PersistentVolumeClaim" => Some("kubernetes.io/pvc-protection"),
        "PersistentVolume" => Some("kubernetes.io/pv-protection"),
        "VolumeAttributesClass" => Some("kubernetes.io/vac-protection"),
        _ => None,
    }
}

pub(super) struct StorageObjectInUseProtection;

#[async_trait]
impl AdmissionPlugin for StorageObjectInUseProtection {
    async fn admit(&self, _listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let kind = attrs.target.resource.builtin();
        let (Some(finalizer), Some(object)) = (protection_finalizer(kind), attrs.created(kind)) else {
            return Ok(());
        };
        let finalizers = &mut object["metadata"]["finalizers"];
        if !items(finalizers).any(|own| own == finalizer) {
            push(finalizers, finalizer.into());
        }
        Ok(())
    }
}

/// Lets a claim grow only if its storage class allows that.
pub(super) struct PersistentVolumeClaimResize(pub(super) Getter);

#[async_trait]
impl AdmissionPlugin for PersistentVolumeClaimResize {
    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some((claim, old)) = attributes.written("PersistentVolumeClaim").zip(attributes.old) else {
            return Ok(());
        };
        let size = |claim: &Value| quota::read(&claim["spec"]["resources"]["requests"]).remove("storage");
        if size(claim) <= size(old) {
            return Ok(());
        }
        if object::text(old, "status.phase") != "Bound" {
            return Err(forbidden(attributes.target, "Only bound persistent volume claims can be expanded"));
        }
        let name = quota::storage_class(claim);
        if !name.is_empty()
            && name == quota::storage_class(old)
            && let Some(class) = self.0.find(listers, name).await?
            && object::flag(&class.value()?, "allowVolumeExpansion")
        {
            return Ok(());
        }
        let why = "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must \
                   support resize";
        Err(forbidden(attributes.target, why))
    }
}
