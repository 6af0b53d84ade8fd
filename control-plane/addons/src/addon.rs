//! The `Addon` custom resource, which records a manifest file's checksum and the kinds of its objects.
//!
//! Upstream: `k3s.cattle.io/v1` of K3s.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_kube::controller::{ReconcileContext, delete_options};
use skiff_kube::core::ObjectReference;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Error, Lister, Loopback, ObjectKey, Patch};

use crate::FIELD_MANAGER;
use crate::directory::File;
use crate::objectset::{self, Gvk};

pub(crate) const API_VERSION: &str = "k3s.cattle.io/v1";
pub(crate) const KIND: &str = "Addon";
/// The namespace of all Addons.
pub(crate) const NAMESPACE: &str = "kube-system";
const CRD_NAME: &str = "addons.k3s.cattle.io";
/// The annotation with the kinds that were last applied.
const GVKS_ANNOTATION: &str = "addon.k3s.cattle.io/gvks";

#[derive(Deserialize)]
pub(crate) struct Addon {
    metadata: ObjectMeta,
    spec: Option<AddonSpec>,
}

#[derive(Deserialize)]
struct AddonSpec {
    source: Option<PathBuf>,
    checksum: Option<String>,
}

impl Addon {
    /// The SHA-256 of the file when it was last applied.
    pub(crate) fn checksum(&self) -> Option<&str> {
        self.spec.as_ref()?.checksum.as_deref()
    }

    /// The kinds in the file when it was last applied.
    pub(crate) fn gvks(&self) -> Vec<Gvk> {
        let annotation = self.metadata.annotations.as_ref().and_then(|all| all.get(GVKS_ANNOTATION));
        annotation.map(|text| objectset::parse_gvks(text)).unwrap_or_default()
    }

    pub(crate) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(API_VERSION.to_owned()),
            kind: Some(KIND.to_owned()),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            resource_version: self.metadata.resource_version.clone(),
            ..ObjectReference::default()
        }
    }

    fn key(&self) -> ObjectKey {
        ObjectKey::new(NAMESPACE, self.metadata.name.as_deref().unwrap_or_default())
    }
}

/// The Addons of a cluster.
pub(crate) struct Addons(Lister<Value>);

impl Addons {
    /// Applies their CRD, and waits until they are listed.
    pub(crate) async fn install(client: &Arc<dyn Loopback>) -> Result<Addons, Error> {
        let resource = skiff_kube::crd::install(client, FIELD_MANAGER, &crd(), (API_VERSION, KIND)).await?;
        let lister = Lister::dynamic(client, resource)?;
        lister.wait_for_sync().await?;
        Ok(Addons(lister))
    }

    /// The file of an Addon, on the server that last applied it.
    pub(crate) fn source(&self, name: &str) -> Option<PathBuf> {
        self.0.get(&ObjectKey::new(NAMESPACE, name))?.project::<Addon>().ok()?.spec?.source
    }

    /// The same for all Addons, by name.
    pub(crate) fn sources(&self) -> HashMap<String, PathBuf> {
        let addons = self.0.list(NAMESPACE).into_iter();
        addons.filter_map(|addon| Some((addon.name().to_owned(), self.source(addon.name())?))).collect()
    }

    pub(crate) async fn get_or_create(
        &self,
        context: &ReconcileContext,
        file: &File,
    ) -> Result<Addon, Error> {
        let (key, resource) = (ObjectKey::new(NAMESPACE, file.addon()), self.0.resource());
        if let Some(cached) = self.0.get(&key) {
            return cached.project();
        }
        let addon = json!({
            "apiVersion": API_VERSION,
            "kind": KIND,
            "metadata": { "name": key.name, "namespace": NAMESPACE },
            "spec": { "source": file.path.display().to_string(), "checksum": "" },
        });
        let body = match context.write(&self.0, resource.create(NAMESPACE, addon.to_string().into())).await {
            // Another server has such a file too.
            Err(error) if error.is_already_exists() => context.client().send(resource.get(&key, "")).await?,
            created => created?,
        };
        Ok(serde_json::from_slice(&body)?)
    }

    /// Records that a file was applied.
    pub(crate) async fn record(
        &self,
        context: &ReconcileContext,
        addon: &Addon,
        file: &File,
        checksum: &str,
        gvks: &[Gvk],
    ) -> Result<(), Error> {
        let patch = Patch::Merge(json!({
            "metadata": { "uid": addon.metadata.uid, "annotations": { GVKS_ANNOTATION: objectset::format_gvks(gvks) } },
            "spec": { "source": file.path.display().to_string(), "checksum": checksum },
        }));
        context.write(&self.0, self.0.resource().patch(&addon.key(), "", &patch)).await.map(drop)
    }

    pub(crate) async fn delete(&self, context: &ReconcileContext, addon: &Addon) -> Result<(), Error> {
        let options = delete_options(addon.metadata.uid.as_deref().unwrap_or_default());
        context.delete(&self.0, &addon.key(), &options).await
    }
}

fn crd() -> Value {
    let string = json!({ "type": "string" });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": CRD_NAME },
        "spec": {
            "group": "k3s.cattle.io",
            "scope": "Namespaced",
            "names": { "kind": KIND, "listKind": "AddonList", "plural": "addons", "singular": "addon" },
            "versions": [{
                "name": "v1",
                "served": true,
                "storage": true,
                "schema": { "openAPIV3Schema": {
                    "type": "object",
                    "description": "A file of manifests, and what became of it",
                    "properties": { "spec": {
                        "type": "object",
                        "properties": { "source": string, "checksum": string },
                    } },
                } },
                "additionalPrinterColumns": [
                    { "name": "Source", "type": "string", "jsonPath": ".spec.source" },
                    { "name": "Checksum", "type": "string", "jsonPath": ".spec.checksum" },
                ],
            }],
        },
    })
}
