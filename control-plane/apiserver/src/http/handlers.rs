//! The handlers of get, list, create, update, patch and delete, for all resources.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers`.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use skiff_schema::FieldValidation;
use skiff_schema::decode::{Document, Syntax};

use super::encode::{Encoder, Included};
use super::negotiate::{self, ResponseFormat};
use super::path::{Parameters, ResourceCall, Verb};
use super::response::respond;
use super::{ApiServer, body, options, watch};
use crate::engine::{Change, Deleted, ListQuery, check_namespace, parse_version};
use crate::error::{Error, Result};
use crate::request::{RequestContext, Target};
use crate::resource::Resource;
use crate::selector::Selector;
use crate::{object, offload};

/// Media types of patches.
pub(super) const JSON_PATCH: &str = "application/json-patch+json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";
pub(super) const APPLY: &str = "application/apply-patch+yaml";

/// A resource request with its parsed parameters and context.
pub(super) struct ResourceRequest<'a> {
    pub(super) parts: Parts,
    pub(super) parameters: Parameters,
    pub(super) body: Body,
    pub(super) ctx: &'a mut RequestContext,
}

/// The warning that every request for a deprecated resource gets.
fn deprecation_warning(resource: &Resource) -> Option<&str> {
    match resource.builtin() {
        "ComponentStatus" => Some("v1 ComponentStatus is deprecated in v1.19+"),
        "Endpoints" => Some("v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"),
        _ => resource.custom.as_ref()?.deprecation_warning.as_deref(),
    }
}

impl ApiServer {
    /// Dispatches a resource request by verb.
    pub(super) async fn serve(&self, call: ResourceCall, asked: ResourceRequest<'_>) -> Result<Response> {
        if let Some(warning) = deprecation_warning(&call.target.resource) {
            asked.ctx.warn(warning);
        }
        let answer = ResponseFormat::about(&call.target, &asked.parts.headers)?;
        let included = Included::read(answer, asked.parameters.get("includeObject"))?;
        let encoder = Encoder { answer, target: call.target.clone(), included };
        match call.verb {
            Verb::Create | Verb::Update | Verb::Patch => {
                let content = negotiate::content_type(&asked.parts.headers);
                if call.verb == Verb::Patch {
                    // Before the options: a client falls back from CBOR only after a 415.
                    PatchType::of(&call.target, content)?;
                }
                options::write(asked.ctx, call.verb, &asked.parameters, content)?;
            }
            Verb::List | Verb::DeleteCollection | Verb::Watch => {
                options::list(&asked.parameters, call.verb == Verb::Watch)?
            }
            Verb::Get | Verb::Delete => {}
        }
        // The futures of writes are large: unboxed, every request would allocate and copy the largest.
        match call.verb {
            Verb::Get => self.get(&encoder, &asked.parameters).await,
            Verb::List => self.list(&encoder, &asked.parameters, asked.ctx).await,
            Verb::Watch => watch::answer(self, encoder, &asked.parameters).await,
            Verb::Create => self.create(&encoder, asked).boxed().await,
            Verb::Update | Verb::Patch => self.update(&encoder, call.verb, asked).boxed().await,
            Verb::Delete | Verb::DeleteCollection => self.delete(&encoder, call.verb, asked).boxed().await,
        }
    }

    async fn get(&self, encoder: &Encoder, parameters: &Parameters) -> Result<Response> {
        if parameters.is_on("export") {
            return Err(Error::bad_request("the parameter export is no longer supported"));
        }
        if encoder.target.resource.builtin() == "ComponentStatus" {
            let status = self.get_component_status(&encoder.target.name).await?;
            return Ok(respond(200, encoder.answer, encoder.object(&status)?));
        }
        let wanted = Some(parameters.get("resourceVersion")).filter(|version| !version.is_empty());
        let wanted = wanted.map(parse_version).transpose()?;
        if let Some(wanted @ 1..) = wanted {
            let current = self.engine.storage.revision().await?;
            if current < wanted {
                return Err(Error::future_version(wanted, current));
            }
        }
        let found = self.engine.get_shared(&encoder.target, wanted == Some(0)).await?;
        offload::hold(found.json().len())?;
        Ok(respond(200, encoder.answer, encoder.stored(&found)?))
    }

    async fn list(
        &self,
        encoder: &Encoder,
        parameters: &Parameters,
        ctx: &RequestContext,
    ) -> Result<Response> {
        let query = query(&encoder.target, parameters)?;
        if encoder.target.resource.builtin() == "ComponentStatus" {
            let listed = self.list_component_statuses(&encoder.target, &query.selector).await?;
            return Ok(respond(200, encoder.answer, encoder.list(listed).await?));
        }
        let (resource, mut unreadable) = (&encoder.target.resource, Vec::new());
        let listed = self.engine.list_reporting_unreadable(resource, &query, &mut unreadable).await?;
        // A list that is authorized for one name reveals no others.
        let is_asked_for =
            |key: &&String| query.selector.name().is_none_or(|name| key.rsplit('/').next() == Some(name));
        for key in unreadable.iter().filter(is_asked_for) {
            ctx.warn(format!(
                "{} {key} cannot be read from the datastore and is omitted",
                resource.qualified()
            ));
        }
        Ok(respond(200, encoder.answer, encoder.list(listed).await?))
    }

    async fn create(&self, encoder: &Encoder, asked: ResourceRequest<'_>) -> Result<Response> {
        let (target, ctx) = (&encoder.target, &*asked.ctx);
        let content = negotiate::content_type(&asked.parts.headers).to_owned();
        let text = body::read(asked.body).await?;
        offload::reserve(body::weight(&content, &text).await?).await?;
        let mut object = body::decode(ctx, &content, &text, &*target.schema()?)?;
        check_namespace(target, &object)?;
        if !target.resource.namespaced
            && let Some(metadata) = object.get_mut("metadata").and_then(|metadata| metadata.as_object_mut())
        {
            metadata.shift_remove("namespace");
        }
        if target.part.is_some() || target.resource.storage.is_none() {
            let answer = self.create_non_persisted(target, ctx, object).await?;
            return Ok(respond(201, encoder.answer, encoder.object(&answer)?));
        }
        if !ctx.dry_run && matches!(object::text(&object, "metadata.resourceVersion").parse::<u64>(), Ok(1..))
        {
            // Upstream's storage refuses it, so validation and admission answer first.
            let dry = ctx.dry();
            let tried = Box::pin(self.engine.create(&dry, &target.resource, &target.namespace, object)).await;
            return Err(tried.err().filter(|error| !error.is_already_exists()).unwrap_or_else(|| {
                Error::new(500, "", "resourceVersion should not be set on objects to be created")
            }));
        }
        let form = encoder.response_form();
        let created =
            self.engine.create_persisted(ctx, &target.resource, &target.namespace, object, form).await?;
        Ok(respond(201, encoder.answer, encoder.persisted(&created)?))
    }

    async fn update(&self, encoder: &Encoder, verb: Verb, asked: ResourceRequest<'_>) -> Result<Response> {
        let (target, ctx) = (&encoder.target, &*asked.ctx);
        let content = negotiate::content_type(&asked.parts.headers).to_owned();
        let text = body::read(asked.body).await?;
        let weight = body::weight(&content, &text).await?;
        if offload::is_heavy(weight) {
            // A request reserves once, so the object that is changed counts now.
            offload::reserve(weight.saturating_add(self.engine.weight(target).await?)).await?;
        } else {
            offload::reserve(weight).await?;
        }
        let mut problems = Vec::new();
        let inspect = |patch: &Document| match ctx.validation {
            FieldValidation::Ignore => {}
            _ if content == JSON_PATCH => problems = patch.json_patch_problems(),
            _ => problems = patch.merge_patch_problems(),
        };
        let change = match verb {
            Verb::Update => Change::Replace(body::replacement(ctx, target, &content, &text)?),
            _ => patch_inspecting(target, ctx, &asked.parameters, &content, &text, inspect)?,
        };
        if ctx.validation == FieldValidation::Strict && !problems.is_empty() {
            return Err(self.engine.strict_refusal(ctx, target, &change, problems).boxed().await?);
        }
        problems.into_iter().for_each(|problem| ctx.warn(problem));
        let (updated, is_new) =
            self.engine.update_persisted(ctx, target, &change, encoder.response_form()).await?;
        Ok(respond(if is_new { 201 } else { 200 }, encoder.answer, encoder.persisted(&updated)?))
    }

    async fn delete(&self, encoder: &Encoder, verb: Verb, asked: ResourceRequest<'_>) -> Result<Response> {
        let content = negotiate::content_type(&asked.parts.headers).to_owned();
        let text = body::read(asked.body).await?;
        offload::reserve(body::weight(&content, &text).await?).await?;
        let (options, code) = options::delete(asked.ctx, &asked.parameters, &content, &text)?;
        let (target, ctx) = (&encoder.target, &*asked.ctx);
        if verb == Verb::DeleteCollection {
            let query = query(target, &asked.parameters)?;
            let gone = self.engine.delete_collection(ctx, &target.resource, &query, &options).await?;
            return Ok(respond(200, encoder.answer, encoder.list(gone).await?));
        }
        let Deleted { answer, gone, .. } = self.engine.delete_any(ctx, target, &options).await?;
        Ok(respond(if gone { 200 } else { code }, encoder.answer, encoder.object(&answer)?))
    }
}

/// The namespace and the selectors of a list or watch.
pub(super) fn selector(target: &Target, parameters: &Parameters) -> Result<Selector> {
    let mut fields = parameters.get("fieldSelector").to_owned();
    if !target.name.is_empty() {
        // Only a watch of one object has a name.
        let more = if fields.is_empty() { "" } else { "," };
        fields = format!("{fields}{more}metadata.name={}", target.name);
    }
    Selector::new(&target.resource, &target.namespace, parameters.get("labelSelector"), &fields)
}

/// Parses the options of a list.
fn query(target: &Target, parameters: &Parameters) -> Result<ListQuery> {
    // A negative limit is none.
    let limit = usize::try_from(parameters.number("limit")?).unwrap_or(0);
    let after = parameters.get("continue");
    let (version, matching) = (parameters.get("resourceVersion"), parameters.get("resourceVersionMatch"));
    Ok(ListQuery {
        selector: selector(target, parameters)?,
        limit,
        after: after.to_owned(),
        version: ListQuery::version(version, matching, limit, after)?,
    })
}

pub(super) fn patch(
    target: &Target,
    ctx: &RequestContext,
    parameters: &Parameters,
    content: &str,
    text: &Bytes,
) -> Result<Change> {
    patch_inspecting(target, ctx, parameters, content, text, |_| ())
}

/// Parses a patch. `inspect` sees any but an apply configuration before its duplicate fields are lost.
fn patch_inspecting(
    target: &Target,
    ctx: &RequestContext,
    parameters: &Parameters,
    content: &str,
    text: &Bytes,
    inspect: impl FnOnce(&Document),
) -> Result<Change> {
    let parse = || body::document(text, Syntax::Json).inspect(inspect).map(Document::into_value);
    let force = parameters.is_on("force");
    Ok(match PatchType::of(target, content)? {
        PatchType::Json => Change::Json(parse()?),
        PatchType::Merge => Change::Merge(parse()?),
        PatchType::Strategic => Change::Strategic(parse()?),
        PatchType::Apply => {
            Change::Apply { configuration: body::configuration(ctx, text, &*target.schema()?)?, force }
        }
    })
}

enum PatchType {
    Json,
    Merge,
    Strategic,
    Apply,
}

impl PatchType {
    /// 415 for a media type that the resource does not take.
    fn of(target: &Target, content: &str) -> Result<PatchType> {
        let unsupported = |known: &[&str]| Err(Error::unsupported_media_type(&known.join(", ")));
        match content {
            JSON_PATCH => Ok(PatchType::Json),
            MERGE_PATCH => Ok(PatchType::Merge),
            APPLY => Ok(PatchType::Apply),
            _ if target.resource.custom.is_some() => unsupported(&[JSON_PATCH, MERGE_PATCH, APPLY]),
            STRATEGIC_PATCH => Ok(PatchType::Strategic),
            _ => unsupported(&[JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH, APPLY]),
        }
    }
}
