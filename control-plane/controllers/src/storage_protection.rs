//! Removes the finalizers of the admission plugin `StorageObjectInUseProtection` once a PersistentVolumeClaim, a
//! PersistentVolume or a VolumeAttributesClass is no longer in use, and adds them to objects that have none.
//!
//! Upstream: `pkg/controller/volume/pvcprotection`, `pvprotection` and `vacprotection`.

use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value, json};
use skiff_apiserver::admission::protection_finalizer;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::quota::volume_attributes_classes;
use skiff_apiserver::{Client, object};

use crate::controller::{Controller, itself, sides};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, uid};

/// How often an object that is deleted but in use is checked without a change of its users.
const RESYNC: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
enum Protected {
    Claims,
    Volumes,
    AttributesClasses,
}

/// Protects the objects of one kind.
pub(crate) struct StorageProtection {
    kind: Protected,
    objects: Lister,
    /// Those that may use them.
    users: Vec<Lister>,
}

impl StorageProtection {
    pub(crate) fn claims(client: &Client) -> Result<StorageProtection> {
        StorageProtection::new(client, Protected::Claims, ("", "persistentvolumeclaims"), &["pods"])
    }

    pub(crate) fn volumes(client: &Client) -> Result<StorageProtection> {
        StorageProtection::new(
            client,
            Protected::Volumes,
            ("", "persistentvolumes"),
            &["persistentvolumeclaims"],
        )
    }

    pub(crate) fn attributes_classes(client: &Client) -> Result<StorageProtection> {
        let (classes, users) =
            (("storage.k8s.io", "volumeattributesclasses"), ["persistentvolumeclaims", "persistentvolumes"]);
        StorageProtection::new(client, Protected::AttributesClasses, classes, &users)
    }

    fn new(
        client: &Client,
        kind: Protected,
        (group, plural): (&str, &str),
        users: &[&str],
    ) -> Result<StorageProtection> {
        let users = users.iter().map(|plural| Lister::new(client, "", plural)).collect::<Result<_>>()?;
        Ok(StorageProtection { kind, objects: Lister::new(client, group, plural)?, users })
    }

    fn uses(&self, user: &Value, object: &Value) -> bool {
        match self.kind {
            Protected::Claims => pod_uses(user, object),
            // Upstream goes by the phase alone, which its volume binder changes when the claim is gone.
            Protected::Volumes => {
                let is_claim = |field: &&str| user["metadata"][*field] == object["spec"]["claimRef"][*field];
                object["status"]["phase"] == "Bound" && ["namespace", "name"].iter().all(is_claim)
            }
            Protected::AttributesClasses => {
                volume_attributes_classes(user).contains(&object::text(object, "metadata.name"))
            }
        }
    }

    async fn is_in_use(&self, work: &Work, key: &Key, object: &Value) -> Result<bool> {
        for users in &self.users {
            let known = if key.namespace.is_empty() { users.known() } else { users.within(&key.namespace) };
            if known.iter().filter_map(|user| user.value().ok()).any(|user| self.uses(&user, object)) {
                return Ok(true);
            }
        }
        if !matches!(self.kind, Protected::Claims) {
            return Ok(false);
        }
        // The cache may not have the pod yet that has just been bound.
        let path = format!("/api/v1/namespaces/{}/pods", key.namespace);
        let pods = work.client.ask(&path).await?;
        Ok(pods["items"].as_array().into_iter().flatten().any(|pod| pod_uses(pod, object)))
    }
}

/// A pod that is not scheduled yet does not keep a claim.
fn pod_uses(pod: &Value, claim: &Value) -> bool {
    let name = object::text(claim, "metadata.name");
    // The claim of an ephemeral volume may hold up its pod's deletion in turn.
    let is_shut_down = pod["metadata"]["deletionGracePeriodSeconds"] == 0;
    let mut owners = claim["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    let owns = owners.any(|owner| owner["uid"] == uid(pod));
    let is_own = |volume: &Value| {
        name == format!("{}-{}", object::text(pod, "metadata.name"), object::text(volume, "name"))
    };
    let mut volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    !object::text(pod, "spec.nodeName").is_empty()
        && volumes.any(|volume| {
            volume["persistentVolumeClaim"]["claimName"] == name
                || volume["ephemeral"].is_object() && owns && !is_shut_down && is_own(volume)
        })
}

#[async_trait]
impl Controller for StorageProtection {
    fn name(&self) -> &'static str {
        match self.kind {
            Protected::Claims => "pvc-protection-controller",
            Protected::Volumes => "pv-protection-controller",
            Protected::AttributesClasses => "volumeattributesclass-protection-controller",
        }
    }

    fn follows(&self) -> Vec<&Lister> {
        std::iter::once(&self.objects).chain(&self.users).collect()
    }

    fn due(&self, kind: &str, change: &Change) -> Vec<Key> {
        if kind == self.objects.kind() {
            return itself(change);
        }
        let objects = match (self.kind, sides(change).next()) {
            // Only the deletion of a pod frees its claims.
            (Protected::Claims, _) if change.after.as_ref().is_some_and(|pod| !pod.is_deleting()) => {
                Vec::new()
            }
            (Protected::Claims, Some(pod)) => self.objects.within(pod.namespace()),
            _ if change.before.is_none() => Vec::new(),
            _ => self.objects.known(),
        };
        objects.iter().filter(|object| object.is_deleting()).map(|object| Key::of(object)).collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let (Some(stored), Some(finalizer)) =
            (self.objects.get(key), protection_finalizer(self.objects.kind()))
        else {
            return Ok(None);
        };
        let (object, is_deleting) = (stored.value()?, stored.is_deleting());
        let is_protected = object::finalizers(&object).iter().any(|own| own == finalizer);
        if is_protected != is_deleting {
            return Ok(None);
        }
        if is_deleting && self.is_in_use(work, key, &object).await? {
            return Ok(Some(RESYNC));
        }
        let change = move |object: &mut Value| {
            let mut finalizers = object::finalizers(object);
            finalizers.retain(|own| own != finalizer);
            if object::text(object, "metadata.deletionTimestamp").is_empty() {
                finalizers.push(finalizer.to_owned());
            }
            object::set(object, "finalizers", (!finalizers.is_empty()).then(|| json!(finalizers)))
        };
        work.edit(&self.objects, key, uid(&object), change).await?;
        Ok(None)
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(StorageProtection::claims(&context.legacy.client)?);
    context.spawn_legacy(StorageProtection::volumes(&context.legacy.client)?);
    context.spawn_legacy(StorageProtection::attributes_classes(&context.legacy.client)?);
    Ok(())
}
