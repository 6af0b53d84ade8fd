//! The handlers of get, list, create, update, patch and delete, for all resources.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers`.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use skiff_schema::FieldValidation;
use skiff_schema::decode::Syntax;

use super::encode::{Encoder, Included};
use super::negotiate::{self, ResponseFormat};
use super::path::{Parameters, ResourceCall, Verb};
use super::{ApiServer, body, respond, watch};
use crate::auth::User;
use crate::engine::{Change, DeleteOptions, Deleted, ListQuery, check_namespace};
use crate::error::{Cause, Error, Result};
use crate::request::{RequestContext, Target};
use crate::selector::Selector;
use crate::{object, offload};

/// Media types of patches.
pub(super) const JSON_PATCH: &str = "application/json-patch+json";
const MERGE_PATCH: &str = "application/merge-patch+json";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";
const APPLY: &str = "application/apply-patch+yaml";

/// A resource request with its parsed parameters and context.
pub(super) struct ResourceRequest {
    pub(super) parts: Parts,
    pub(super) parameters: Parameters,
    pub(super) body: Body,
    pub(super) ctx: RequestContext,
}

/// Builds the context from the user and the query parameters.
///
/// # Errors
/// 422 for an invalid parameter.
pub(super) fn request_context(user: User, parts: &Parts, parameters: &Parameters) -> Result<RequestContext> {
    let invalid = |cause| Err(Error::invalid_kind("meta.k8s.io", "CreateOptions", "", &[cause]));
    let dry_run = match parameters.get("dryRun") {
        "" => false,
        "All" => true,
        other => return invalid(Cause::unsupported("dryRun", other, &["All"])),
    };
    let validation = match parameters.get("fieldValidation") {
        "" | "Warn" => FieldValidation::Warn,
        "Ignore" => FieldValidation::Ignore,
        "Strict" => FieldValidation::Strict,
        other => {
            return invalid(Cause::unsupported("fieldValidation", other, &["Ignore", "Warn", "Strict"]));
        }
    };
    let agent = parts.headers.get("user-agent").and_then(|agent| agent.to_str().ok()).unwrap_or("unknown");
    let agent = agent.split('/').next().unwrap_or(agent);
    let manager = match parameters.get("fieldManager") {
        "" => agent,
        manager => manager,
    };
    // It is written into managedFields, so upstream's length limit applies.
    if manager.chars().count() > 128 {
        let why = "Too long: may not be more than 128 bytes".to_owned();
        return invalid(Cause {
            reason: "FieldValueTooLong",
            message: why,
            field: "fieldManager".to_owned(),
        });
    }
    Ok(RequestContext {
        user,
        manager: manager.to_owned(),
        dry_run,
        validation,
        warnings: Default::default(),
    })
}

impl ApiServer {
    /// Dispatches a resource request by verb.
    pub(super) async fn serve(&self, call: ResourceCall, asked: ResourceRequest) -> Result<Response> {
        let answer = ResponseFormat::about(&call.target.resource, &asked.parts.headers)?;
        let included = Included::read(asked.parameters.get("includeObject"))?;
        let encoder = Encoder { answer, target: call.target.clone(), included };
        match call.verb {
            Verb::Get => self.get(&encoder, &asked.parameters, &asked.ctx).await,
            Verb::List => self.list(&encoder, &asked.parameters, &asked.ctx).await,
            Verb::Watch => watch::answer(self, encoder, &asked.parameters).await,
            Verb::Create => self.create(&encoder, asked).await,
            Verb::Update | Verb::Patch => self.update(&encoder, call.verb, asked).await,
            Verb::Delete | Verb::DeleteCollection => self.delete(&encoder, call.verb, asked).await,
        }
    }

    async fn get(
        &self,
        encoder: &Encoder,
        parameters: &Parameters,
        ctx: &RequestContext,
    ) -> Result<Response> {
        let stale = parameters.get("resourceVersion") == "0";
        let found = self.engine.get(&encoder.target, stale).await?;
        Ok(respond(200, encoder.answer, encoder.stored(&found)?, ctx))
    }

    async fn list(
        &self,
        encoder: &Encoder,
        parameters: &Parameters,
        ctx: &RequestContext,
    ) -> Result<Response> {
        let query = query(&encoder.target, parameters)?;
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
        offload::reserve(encoder.weight(&listed)).await?;
        Ok(respond(200, encoder.answer, encoder.list(&listed)?, ctx))
    }

    async fn create(&self, encoder: &Encoder, asked: ResourceRequest) -> Result<Response> {
        let (target, ctx) = (&encoder.target, &asked.ctx);
        let content = negotiate::content_type(&asked.parts.headers).to_owned();
        let text = body::read(asked.body).await?;
        offload::reserve(body::weight(&content, &text).await?).await?;
        let object = body::decode(ctx, &content, &text, &*target.schema()?)?;
        check_namespace(&target.namespace, &object)?;
        if target.part.is_some() || target.resource.storage.is_none() {
            let answer = self.create_non_persisted(target, ctx, object).await?;
            return Ok(respond(201, encoder.answer, encoder.object(&answer)?, ctx));
        }
        if !matches!(object::text(&object, "metadata.resourceVersion"), "" | "0") {
            return Err(Error::new(500, "", "resourceVersion should not be set on objects to be created"));
        }
        let made = self.engine.create(ctx, &target.resource, &target.namespace, object).await?;
        Ok(respond(201, encoder.answer, encoder.object(&made)?, ctx))
    }

    async fn update(&self, encoder: &Encoder, verb: Verb, asked: ResourceRequest) -> Result<Response> {
        let (target, ctx) = (&encoder.target, &asked.ctx);
        let content = negotiate::content_type(&asked.parts.headers).to_owned();
        let text = body::read(asked.body).await?;
        let weight = body::weight(&content, &text).await?;
        if offload::is_heavy(weight) {
            // A request reserves once, so the object that is changed counts now.
            offload::reserve(weight.saturating_add(self.engine.weight(target).await?)).await?;
        }
        let change = match verb {
            Verb::Update => Change::Replace(body::decode(ctx, &content, &text, &*target.schema()?)?),
            _ => patch(target, ctx, &asked.parameters, &content, &text)?,
        };
        let (object, is_new) = self.engine.update(ctx, target, &change).await?;
        Ok(respond(if is_new { 201 } else { 200 }, encoder.answer, encoder.object(&object)?, ctx))
    }

    async fn delete(&self, encoder: &Encoder, verb: Verb, mut asked: ResourceRequest) -> Result<Response> {
        let content = negotiate::content_type(&asked.parts.headers).to_owned();
        let text = body::read(std::mem::take(&mut asked.body)).await?;
        offload::reserve(body::weight(&content, &text).await?).await?;
        let options = options(&mut asked, &content, &text)?;
        let (target, ctx) = (&encoder.target, &asked.ctx);
        if verb == Verb::DeleteCollection {
            let query = query(target, &asked.parameters)?;
            let gone = self.engine.delete_collection(ctx, &target.resource, &query, &options).await?;
            return Ok(respond(200, encoder.answer, encoder.list(&gone)?, ctx));
        }
        let Deleted { answer, gone, .. } = self.engine.delete_any(ctx, target, &options).await?;
        let waits = !gone && options.propagation == Some(crate::engine::Propagation::Foreground);
        Ok(respond(if waits { 202 } else { 200 }, encoder.answer, encoder.object(&answer)?, ctx))
    }
}

/// Parses the options of a list or watch.
pub(super) fn query(target: &Target, parameters: &Parameters) -> Result<ListQuery> {
    let (labels, mut fields) = (parameters.get("labelSelector"), parameters.get("fieldSelector").to_owned());
    if !target.name.is_empty() {
        // Only a watch of one object has a name.
        let more = if fields.is_empty() { "" } else { "," };
        fields = format!("{fields}{more}metadata.name={}", target.name);
    }
    let limit = usize::try_from(parameters.number("limit")?)
        .map_err(|_| Error::bad_request("limit must not be negative"))?;
    let after = parameters.get("continue");
    let (version, matching) = (parameters.get("resourceVersion"), parameters.get("resourceVersionMatch"));
    Ok(ListQuery {
        selector: Selector::new(&target.resource, &target.namespace, labels, &fields)?,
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
    let force = parameters.is_on("force");
    if content != APPLY && !parameters.get("force").is_empty() {
        let cause = Cause::forbidden("force", "may not be specified for non-apply patch");
        return Err(Error::invalid_kind("meta.k8s.io", "PatchOptions", "", &[cause]));
    }
    match content {
        JSON_PATCH => Ok(Change::Json(body::parse(text, Syntax::Json)?)),
        MERGE_PATCH => Ok(Change::Merge(body::parse(text, Syntax::Json)?)),
        STRATEGIC_PATCH if target.resource.custom.is_some() => {
            let known = [JSON_PATCH, MERGE_PATCH, APPLY].join(", ");
            Err(Error::unsupported_media_type(&known))
        }
        STRATEGIC_PATCH => Ok(Change::Strategic(body::parse(text, Syntax::Json)?)),
        APPLY if parameters.get("fieldManager").is_empty() => {
            let cause = Cause::required("fieldManager", "is required for apply patch");
            Err(Error::invalid_kind("meta.k8s.io", "PatchOptions", "", &[cause]))
        }
        APPLY => {
            let configuration = body::configuration(ctx, text, &*target.schema()?)?;
            Ok(Change::Apply { configuration, force })
        }
        _ => {
            let known = [JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH, APPLY].join(", ");
            Err(Error::unsupported_media_type(&known))
        }
    }
}

/// Parses DeleteOptions from the body, or else from the query.
fn options(asked: &mut ResourceRequest, content: &str, text: &[u8]) -> Result<DeleteOptions> {
    if !text.is_empty() {
        // Clients send the apiVersion of the deleted object, so it is ignored.
        let options = match content {
            negotiate::PROTOBUF => {
                body::binary(text, &crate::scheme::schema("", "v1", "DeleteOptions")?.gvk)?
            }
            negotiate::YAML => body::parse(text, Syntax::Yaml)?,
            _ => body::parse(text, Syntax::Json)?,
        };
        asked.ctx.dry_run |= DeleteOptions::is_dry(&options);
        return DeleteOptions::from_object(&options);
    }
    let mut options = serde_json::Map::new();
    let parameters = &asked.parameters;
    if !parameters.get("gracePeriodSeconds").is_empty() {
        options.insert("gracePeriodSeconds".to_owned(), parameters.number("gracePeriodSeconds")?.into());
    }
    for name in ["propagationPolicy"] {
        if !parameters.get(name).is_empty() {
            options.insert(name.to_owned(), parameters.get(name).into());
        }
    }
    if !parameters.get("orphanDependents").is_empty() {
        options.insert("orphanDependents".to_owned(), parameters.is_on("orphanDependents").into());
    }
    DeleteOptions::from_object(&options.into())
}
