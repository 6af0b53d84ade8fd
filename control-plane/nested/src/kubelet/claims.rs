//! The copies of PersistentVolumeClaims. Upstream: `persistentvolumeclaims.go` of the syncers.
//!
//! The inner scheduler places no pod whose claim is unbound, and the host may bind its claim only once a pod uses
//! it. So the inner claim is bound at once, to a placeholder. No PersistentVolume of a tenant reaches the host.

use std::collections::BTreeMap;
use std::convert::Infallible;

use async_trait::async_trait;
use skiff_kube::core::{
    FlexPersistentVolumeSource, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec,
    PersistentVolumeSpec, TypedLocalObjectReference,
};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Api, Object, ObjectKey, Resource, Selector, storage};

use super::syncer::{Copied, Syncer};
use super::{Context, Refusal, Settings};
use crate::Error;
use crate::names::strings;
use crate::reconciler::{self, Reconciled, delete, modify, synced};

const PLACEHOLDER_LABEL: &str = "skiff.io/placeholder";
const PLACEHOLDER_DRIVER: &str = "skiff.io/host";

fn placeholder_name(claim: &PersistentVolumeClaim) -> String {
    format!("pvc-{}", claim.uid())
}

#[async_trait]
impl Copied for PersistentVolumeClaim {
    const FINALIZER: Option<&'static str> = Some("pvc.k3k.io/finalizer");

    fn to_host(&self, settings: &Settings) -> Result<Vec<Self>, Refusal> {
        let is_copied = settings.sync.persistent_volume_claims.selects(&self.metadata);
        let Some(spec) = self.spec.as_ref().filter(|_| is_copied) else { return Ok(Vec::new()) };
        let data_source = match (&spec.data_source, &spec.data_source_ref) {
            (None, None) => None,
            (Some(source), _)
                if source.kind == Self::KIND && source.api_group.as_deref().is_none_or(str::is_empty) =>
            {
                Some(TypedLocalObjectReference {
                    name: settings.host_name(self.namespace(), &source.name),
                    ..source.clone()
                })
            }
            _ => return Err(Refusal::Unsupported("a dataSource that is no claim".to_owned())),
        };
        let spec = PersistentVolumeClaimSpec {
            access_modes: spec.access_modes.clone(),
            data_source,
            resources: spec.resources.clone(),
            // An empty class would bind to one of the host's static volumes.
            storage_class_name: spec.storage_class_name.clone().filter(|class| !class.is_empty()),
            volume_mode: spec.volume_mode.clone(),
            ..Default::default()
        };
        // The Cluster's finalizer deletes it, unless its data is to be kept.
        let metadata = ObjectMeta { owner_references: None, ..settings.host_metadata(self, BTreeMap::new()) };
        Ok(vec![PersistentVolumeClaim { metadata, spec: Some(spec), status: None }])
    }

    fn update(&mut self, desired: &Self) {
        // A claim may adopt a larger copy, which cannot shrink.
        let capacity =
            storage::storage_bytes(self.status.as_ref().and_then(|status| status.capacity.as_ref()));
        if storage::requested_bytes(desired) > capacity {
            self.spec.get_or_insert_default().resources =
                desired.spec.as_ref().and_then(|spec| spec.resources.clone());
        }
    }

    async fn report(&self, context: &Context, copy: Option<&Self>) -> Result<(), Error> {
        let (Some(copy), Some(spec), false) = (copy, &self.spec, self.is_deleting()) else { return Ok(()) };
        let (volumes, name) = (Api::<PersistentVolume>::all(&context.inner), placeholder_name(self));
        match spec.volume_name.as_deref() {
            None | Some("") => match volumes.create(&placeholder(self, spec)).await {
                Err(error) if !error.is_already_exists() => Err(error.into()),
                _ => Ok(()),
            },
            Some(bound) if bound == name => {
                let capacity = |claim: &Self| claim.status.as_ref()?.capacity.clone();
                let Some(real) =
                    capacity(copy).filter(|real| capacity(self).is_some_and(|shown| shown != *real))
                else {
                    return Ok(());
                };
                let volume = volumes.get(&name).await?;
                modify(&context.inner, &volume, "", |volume| {
                    volume.spec.get_or_insert_default().capacity = Some(real.clone())
                })
                .await?;
                modify(&context.inner, self, "status", |claim| {
                    claim.status.get_or_insert_default().capacity = Some(real)
                })
                .await
                .map(drop)
            }
            Some(bound) => {
                let message =
                    format!("pods get a new volume of the host's, and not the PersistentVolume {bound}");
                context.recorder.warning(&self.reference(), "Unsupported", message);
                Ok(())
            }
        }
    }
}

fn placeholder(claim: &PersistentVolumeClaim, spec: &PersistentVolumeClaimSpec) -> PersistentVolume {
    let labels = Some(strings([(PLACEHOLDER_LABEL, "true")]));
    PersistentVolume {
        metadata: ObjectMeta { name: Some(placeholder_name(claim)), labels, ..Default::default() },
        spec: Some(PersistentVolumeSpec {
            access_modes: spec.access_modes.clone(),
            capacity: spec.resources.as_ref().and_then(|resources| resources.requests.clone()),
            claim_ref: Some(claim.reference()),
            flex_volume: Some(FlexPersistentVolumeSource {
                driver: PLACEHOLDER_DRIVER.to_owned(),
                ..Default::default()
            }),
            storage_class_name: spec.storage_class_name.clone(),
            volume_mode: spec.volume_mode.clone(),
            ..Default::default()
        }),
        status: None,
    }
}

/// Copies claims, and deletes the placeholders of those that are gone.
pub(super) async fn run(context: &Context, claims: &Syncer<PersistentVolumeClaim>) -> Infallible {
    let (queue, selector) =
        (reconciler::queue(), Selector { labels: PLACEHOLDER_LABEL.to_owned(), ..Default::default() });
    let volumes =
        reconciler::watch(Api::<PersistentVolume>::all(&context.inner), selector, &queue, |volume| {
            [volume.key()]
        });
    let release = async |key: ObjectKey| -> Reconciled {
        let is_released = |volume: &PersistentVolume| {
            volume.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Released"))
        };
        if let Some(volume) = volumes.get(&key).filter(|volume| is_released(volume)) {
            delete(&context.inner, &*volume).await?;
        }
        Ok(None)
    };
    let releasing = async {
        synced(&volumes).await;
        reconciler::work(PersistentVolume::KIND, &queue, 1, |key| Box::pin(release(key))).await
    };
    tokio::select! {
        never = claims.run(context) => never,
        never = releasing => never,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubelet::settings;
    use crate::testing::{object, value};

    fn copy(uid: &str) -> PersistentVolumeClaim {
        let claim: PersistentVolumeClaim = object(json!({
            "metadata": {"name": "data", "uid": uid},
            "spec": {"volumeName": "hosts", "storageClassName": "", "selector": {"matchLabels": {"a": "b"}}, "volumeMode": "Block"},
        }));
        claim.to_host(&settings("a")).unwrap().remove(0)
    }

    #[test]
    fn a_copy_cannot_choose_a_volume_of_the_host() {
        assert_eq!(value(&copy("1"))["spec"], json!({"volumeMode": "Block"}));
    }

    #[test]
    fn a_copy_grows_and_never_shrinks() {
        let sized = |size: &str| -> PersistentVolumeClaim {
            let size = json!({"storage": size});
            object(json!({"spec": {"resources": {"requests": size}}, "status": {"capacity": size}}))
        };
        for (requested, expected) in [("1", 2), ("3", 3)] {
            let mut copy = sized("2");
            copy.update(&sized(requested));
            assert_eq!(storage::requested_bytes(&copy), expected);
        }
    }
}
