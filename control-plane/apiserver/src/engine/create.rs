//! The verb `create`, and the calls into the admission chain.
//!
//! Upstream: `Store.Create` and `rest.BeforeCreate`.

use std::sync::Arc;

use serde_json::Value;
use skiff_store_api::pb::mvccpb::KeyValue;
use skiff_strategy::Decoded;

use super::listers::RequestListers;
use super::persist::{Attempt, PersistOptions, Persisted, ResponseForm};
use super::{
    Engine, RequestContext, Target, metadata, prepare, storage_prefix, storage_version, struct_size,
    subresource, validate,
};
use crate::admission::exemption::is_exempt;
use crate::admission::{Attributes, ConnectAttributes, MutableAttributes, Operation};
use crate::error::{Error, Result};
use crate::object;
use crate::resource::Resource;
use crate::scheme::normalize;
use crate::storage::Stored;

/// Names tried for `generateName` before AlreadyExists is returned.
const MAX_GENERATE_NAME_ATTEMPTS: usize = 8;

/// AlreadyExists. Clients look in its message for whether the name will soon be free.
fn name_taken(target: &Target, existing: Option<&KeyValue>) -> Error {
    let resource = &target.resource;
    match existing.is_some_and(|kv| Stored::read(resource, kv).is_ok_and(|stored| stored.is_deleting())) {
        true => Error::being_deleted(resource, &target.name),
        false => Error::already_exists(resource, &target.name),
    }
}

impl Engine {
    /// Creates an object and returns it as stored.
    ///
    /// # Errors
    /// 409 if the name exists; 422 if invalid; admission and storage errors.
    pub async fn create(
        &self,
        ctx: &RequestContext,
        resource: &Arc<Resource>,
        namespace: &str,
        object: Value,
    ) -> Result<Value> {
        Ok(self.create_persisted(ctx, resource, namespace, object, ResponseForm::Object).await?.object)
    }

    /// The same, with the response's JSON.
    pub(crate) async fn create_persisted(
        &self,
        ctx: &RequestContext,
        resource: &Arc<Resource>,
        namespace: &str,
        mut object: Value,
        form: ResponseForm,
    ) -> Result<Persisted> {
        // Only a generated name is tried again. The text takes a fraction of a copy's time and memory.
        let is_named = !object::text(&object, "metadata.name").is_empty();
        let original = if is_named { Vec::new() } else { object::to_json(&object)? };
        let mut attempts = 1;
        loop {
            let may_retry = metadata::generate_name(&mut object)? && attempts < MAX_GENERATE_NAME_ATTEMPTS;
            match self.create_named(ctx, resource, namespace, object, false, form).await {
                Err(error) if may_retry && error.is_already_exists() => attempts += 1,
                done => return done,
            }
            object = serde_json::from_slice(&original).map_err(Error::internal)?;
        }
    }

    /// Creates an object whose name is set. `applied` means that its managedFields are already computed.
    pub(super) async fn create_named(
        &self,
        ctx: &RequestContext,
        resource: &Arc<Resource>,
        namespace: &str,
        mut new: Value,
        applied: bool,
        form: ResponseForm,
    ) -> Result<Persisted> {
        metadata::fill_system_fields(&mut new, resource, namespace)?;
        let schema = &resource.schema()?;
        struct_size::check(resource, schema, &new, &Value::Null)?;
        resource.set_defaults(&mut new);
        let mut new = normalize(new, schema)?;
        metadata::dedup_owner_references(ctx, &mut new);
        if !applied {
            let mut managed = resource.as_managed(&new);
            subresource::track(ctx, resource, None, None, managed.as_mut().unwrap_or(&mut new), schema)?;
            if let Some(managed) = managed {
                object::set(&mut new, "managedFields", managed["metadata"].get("managedFields").cloned())?;
            }
        }
        let name = object::text(&new, "metadata.name").to_owned();
        resource.check_crd_is_live(&name)?;
        let target = Target { resource: resource.clone(), namespace: namespace.to_owned(), name, part: None };
        let system_fields = metadata::system_fields(&new);
        let (listers, operation) = (RequestListers::new(self), Operation::Create);
        let attrs =
            MutableAttributes { writer: ctx, target: &target, operation, object: Some(&mut new), old: None };
        if !is_exempt() {
            self.admission.admit(&listers, attrs).await?;
        }
        metadata::preserve_immutable(&mut new, &system_fields)?;
        metadata::dedup_admitted_owner_references(ctx, &mut new);
        if resource.has_status()
            && !resource.strategy.keeps_status
            && new["status"].as_object().is_none_or(|status| !status.is_empty())
            && let Some(fields) = new.as_object_mut()
        {
            fields.shift_remove("status");
            new = normalize(new, schema)?;
        }
        let mut decoded = prepare(ctx, &target, &mut new, None)?;
        let allocated = self.allocate(ctx, &target, &mut new, None).await?;
        let is_canonical = resource.is_canonical(&new, None, &mut decoded);
        if let Err(error) = self.validate_create(&listers, ctx, &target, &new, decoded).await {
            self.roll_back(&allocated).await;
            return Err(error);
        }
        let options = PersistOptions { is_canonical, is_applied: applied, form };
        let created = self.insert(ctx, &target, new, options).await;
        // After a timeout the Service may exist and use its allocations.
        if created.as_ref().is_err_and(|error| error.code() < 500) {
            self.roll_back(&allocated).await;
        }
        created
    }

    /// Validation, and then the validating phase of admission.
    async fn validate_create(
        &self,
        listers: &RequestListers<'_>,
        ctx: &RequestContext,
        target: &Target,
        new: &Value,
        decoded: Decoded,
    ) -> Result<()> {
        validate(ctx, target, new, None, decoded)?;
        if is_exempt() {
            return Ok(());
        }
        let operation = Operation::Create;
        let attributes = Attributes { writer: ctx, target, operation, object: Some(new), old: None };
        self.admission.validate(listers, attributes).await?;
        self.check_policies_readable(ctx, target, operation)
    }

    /// Stores a defaulted, validated and admitted object.
    async fn insert(
        &self,
        ctx: &RequestContext,
        target: &Target,
        new: Value,
        options: PersistOptions,
    ) -> Result<Persisted> {
        let resource = &target.resource;
        let stored = storage_version::stored(resource, new);
        if ctx.dry_run {
            return match self.storage.get(storage_prefix(resource)?, &target.key(), false).await? {
                Some(kv) => Err(name_taken(target, Some(&kv))),
                None => self.dry_run(target, stored, None).await,
            };
        }
        match self.persist(target, stored, None, options).await? {
            Attempt::Done(created) => Ok(created),
            Attempt::Conflict(kv) => Err(name_taken(target, kv.as_ref())),
        }
    }

    /// Runs the admission chain for a CONNECT request.
    pub(crate) async fn admit_connect(&self, attrs: ConnectAttributes<'_>) -> Result<()> {
        self.admission.admit_connect(self, attrs).await?;
        self.check_connect_policies_readable()
    }

    /// Both phases of admission for a body that is acted on and not stored: a Binding, an Eviction, a TokenRequest.
    pub(crate) async fn admit_request(
        &self,
        ctx: &RequestContext,
        target: &Target,
        body: &mut Value,
    ) -> Result<()> {
        // Clients may leave out what the URL says; webhooks and policies rely on it.
        let schema = target.schema()?;
        *body = object::ordered(body.take(), &schema.gvk.api_version(), &schema.gvk.kind);
        for (field, value) in [("name", &target.name), ("namespace", &target.namespace)] {
            if object::text(&body["metadata"], field).is_empty() {
                object::set(body, field, Some(value.as_str().into()))?;
            }
        }
        self.admit(ctx, target, Operation::Create, Some(&mut *body), None).await?;
        self.admit_validating(ctx, target, Operation::Create, Some(body), None).await
    }

    /// Policies and webhooks for a resource that is not stored: a review, or `bindings`.
    pub(crate) async fn admit_virtual(
        &self,
        ctx: &RequestContext,
        target: &Target,
        body: &mut Value,
    ) -> Result<()> {
        *body = object::ordered(body.take(), &target.resource.api_version(), &target.resource.kind);
        let target = &Target { name: object::text(body, "metadata.name").to_owned(), ..target.clone() };
        let attrs = MutableAttributes {
            writer: ctx,
            target,
            operation: Operation::Create,
            object: Some(body),
            old: None,
        };
        self.admission.admit_virtual(self, attrs).await
    }

    /// The mutating phase of admission.
    pub(super) async fn admit(
        &self,
        ctx: &RequestContext,
        target: &Target,
        operation: Operation,
        object: Option<&mut Value>,
        old: Option<&Value>,
    ) -> Result<()> {
        if is_exempt() {
            return Ok(());
        }
        self.admission.admit(self, MutableAttributes { writer: ctx, target, operation, object, old }).await
    }

    /// The validating phase of admission.
    pub(super) async fn admit_validating(
        &self,
        ctx: &RequestContext,
        target: &Target,
        operation: Operation,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<()> {
        if is_exempt() {
            return Ok(());
        }
        self.admission.validate(self, Attributes { writer: ctx, target, operation, object, old }).await?;
        self.check_policies_readable(ctx, target, operation)
    }
}
