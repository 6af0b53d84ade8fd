//! Writes one object of a manifest. This is a server-side apply that takes what K3s's create and patch take.
//!
//! Upstream: wrangler's `pkg/apply`.

mod duplicates;
mod managers;
mod replace;
mod stray;

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::Value;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::{Error, Loopback, Method, ObjectKey, Request};
use skiff_schema::apply::{FieldSet, Writer};
use skiff_schema::{Gvk, Schema, Schemas};

use crate::{FIELD_MANAGER, objectset};

/// How a file relates to the objects that exist.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Revision {
    /// It is as it was last applied, by K3s or Skiff.
    Unchanged,
    Changed,
    /// Skiff has written it, so it is no later version of the file that K3s applied.
    Packaged,
}

/// Applies the objects of one file.
pub(crate) struct Applier<'a> {
    client: &'a dyn Loopback,
    revision: Revision,
    /// Of custom resources, by CRD and version.
    schemas: HashMap<(String, String), Arc<Schema>>,
    /// The fields that were left out, each with its object.
    pub(crate) ignored: Vec<String>,
    /// The objects that were deleted to be created again.
    pub(crate) replaced: Vec<String>,
    /// The objects that were another Addon's, by its name.
    pub(crate) overwritten: HashMap<String, Vec<String>>,
}

/// An object as its file has it, without stray fields.
struct Desired<'a> {
    client: &'a dyn Loopback,
    resource: &'a ApiResource,
    key: &'a ObjectKey,
    schema: &'a Schema,
    configuration: Value,
}

impl<'a> Applier<'a> {
    pub(crate) fn new(client: &'a dyn Loopback, revision: Revision) -> Self {
        Applier {
            client,
            revision,
            schemas: HashMap::new(),
            ignored: Vec::new(),
            replaced: Vec::new(),
            overwritten: HashMap::new(),
        }
    }

    pub(crate) async fn apply(
        &mut self,
        resource: &ApiResource,
        key: &ObjectKey,
        mut configuration: Value,
    ) -> Result<(), Error> {
        let (schema, object) = (self.schema(resource).await?, format!("{} {key}", resource.kind));
        let ignored = stray::remove(&mut configuration, &schema.root, resource.namespaced);
        self.ignored.extend(ignored.into_iter().map(|field| format!("{object}: {field}")));
        let desired = Desired { client: self.client, resource, key, schema: &schema, configuration };
        let live = match desired.send(resource.get(key, "")).await {
            Err(error) if error.is_not_found() => return desired.create().await,
            live => live?,
        };
        let own = objectset::owner(&desired.configuration);
        if let Some(other) = objectset::owner(&live).filter(|owner| Some(*owner) != own) {
            self.overwritten.entry(other.to_owned()).or_default().push(object.clone());
        }
        match desired.update(&live, self.revision).await {
            Err(error) if error.code() == Some(422) && desired.must_replace(&live, self.revision).await? => {
                desired.delete(&live).await?;
                self.replaced.push(object);
                // While a finalizer keeps the old one this fails, and the file is retried.
                desired.create().await
            }
            updated => updated,
        }
    }

    async fn schema(&mut self, resource: &ApiResource) -> Result<Arc<Schema>, Error> {
        let ApiResource { group, version, kind, .. } = resource;
        let id = (resource.qualified_name(), version.clone());
        if let Some(schema) = Schemas::builtin().get(group, version, kind).or(self.schemas.get(&id)) {
            return Ok(schema.clone());
        }
        let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{}", id.0);
        let crd: Value = serde_json::from_slice(&self.client.send(Request::get(path)).await?)?;
        let served = items(&crd["spec"]["versions"]).iter().find(|served| served["name"] == *version);
        let served = served.ok_or_else(|| Error::not_found(format!("{} has no version {version}", id.0)))?;
        let gvk = Gvk::new(group, version, kind);
        // A CRD from before apiextensions.k8s.io/v1 may have no schema, or keep what its schema lacks.
        let open = serde_json::json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        let source = served.pointer("/schema/openAPIV3Schema");
        let source = source.filter(|_| crd["spec"]["preserveUnknownFields"] != true).unwrap_or(&open);
        let schema = Schema::custom(gvk, source).map_err(|error| Error::bad_request(error.to_string()))?;
        Ok(self.schemas.entry(id).or_insert(Arc::new(schema)).clone())
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

impl Desired<'_> {
    async fn send(&self, request: Request) -> Result<Value, Error> {
        Ok(serde_json::from_slice(&self.client.send(request).await?)?)
    }

    async fn server_side_apply(&self) -> Result<Value, Error> {
        self.send(self.resource.apply(self.key, FIELD_MANAGER, &self.configuration)).await
    }

    /// The resourceVersion in the object is the precondition.
    async fn put(&self, object: &Value) -> Result<(), Error> {
        let body = object.to_string().into_bytes();
        self.client
            .send(Request { method: Method::PUT, body, ..self.resource.get(self.key, "") })
            .await
            .map(drop)
    }

    async fn create(&self) -> Result<(), Error> {
        if duplicates::without(&self.configuration, &self.schema.root).is_none() {
            return self.server_side_apply().await.map(drop);
        }
        let request = self.resource.create(&self.key.namespace, self.configuration.to_string().into());
        self.client.send(request).await.map(drop)
    }

    async fn update(&self, live: &Value, revision: Revision) -> Result<(), Error> {
        let adopted = (revision == Revision::Changed).then(|| managers::adopted(live)).flatten();
        if let Some(unique) = duplicates::without(&self.configuration, &self.schema.root) {
            let mut merged = self.merge(adopted.as_ref().unwrap_or(live), &unique)?;
            // The server records this write as an update, which the next change adopts.
            merged["metadata"]["managedFields"] = live["metadata"]["managedFields"].clone();
            return self.put(&merged).await;
        }
        if let Some(adopted) = adopted {
            self.put(&adopted).await?;
        }
        let applied = self.server_side_apply().await?;
        match (revision == Revision::Unchanged).then(|| managers::released(applied)).flatten() {
            Some(released) => self.put(&released).await,
            None => Ok(()),
        }
    }

    /// What a server-side apply would make of `live`, if it took repeated list entries.
    fn merge(&self, live: &Value, unique: &Value) -> Result<Value, Error> {
        let writer =
            Writer { manager: FIELD_MANAGER, subresource: "", time: "", reset: &FieldSet::default() };
        let merged = skiff_schema::apply::apply(Some(live), unique, self.schema, &writer, true);
        let mut merged = merged.map_err(|error| Error::bad_request(error.to_string()))?;
        duplicates::restore(&mut merged, &self.configuration, &self.schema.root);
        Ok(merged)
    }
}
