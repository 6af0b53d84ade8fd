//! Requests from this process: the same routing, admission and engine as over HTTP, behind `loopback_filters`.
//! Upstream: the loopback client.

use axum::http::{Method, Uri};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use skiff_kube::{ByteStream, Request, Written};
use skiff_schema::decode::Syntax;

use super::encode::{Encoder, Included};
use super::loopback_filters::LoopbackRequest;
use super::negotiate::ResponseFormat;
use super::path::{self, Parameters, ResourceCall, Verb};
use super::request_info::RequestInfo;
use super::{ApiServer, body, handlers};
use crate::auth::User;
use crate::budget::Flow;
use crate::engine::{Change, DeleteOptions, Persisted, ResponseForm};
use crate::error::{Error, Result};
use crate::offload;
use crate::request::RequestContext;

fn written(response: impl Into<Persisted>) -> Result<Written> {
    let response: Persisted = response.into();
    Ok(Written { body: response.to_json()?.into(), revision: response.revision() })
}

impl ApiServer {
    /// Serves a request for one object. Any other GET, and a request to an aggregated API, takes the whole HTTP path.
    pub(crate) async fn serve_loopback(&self, mut ctx: RequestContext, request: Request) -> Result<Written> {
        let Request { method, path, content_type, body } = request;
        let uri: Uri = path.parse().map_err(|error| Error::bad_request(format!("invalid path: {error}")))?;
        let info = RequestInfo::new(&method, &uri)?;
        let call = path::parse(&self.registry(), &method, &info);
        let is_other_get =
            method == Method::GET && !matches!(call, Ok(Some(ResourceCall { verb: Verb::Get, .. })));
        let is_aggregated =
            !matches!(call, Ok(Some(_))) && self.api_services.borrow().at(uri.path()).is_some();
        if is_other_get || is_aggregated {
            return written(self.ask(&ctx.user, Request { method, path, content_type, body }).await?);
        }
        let (call, parameters) = (call?.ok_or_else(Error::unknown_resource)?, Parameters::of(&uri)?);
        ctx.dry_run = call.verb == Verb::Create && !parameters.get("dryRun").is_empty();
        if call.verb == Verb::Patch && !parameters.get("fieldManager").is_empty() {
            parameters.get("fieldManager").clone_into(&mut ctx.manager);
        }
        offload::authorized(call.verb.writes(), Flow::new(&call.target.namespace, &ctx.user.name, true));
        let body = Bytes::from(body);
        offload::reserve(offload::weigh(&body, offload::weight).await?).await?;
        let handler = self.handle_loopback(&ctx, call, &parameters, content_type, &body).boxed();
        let request = LoopbackRequest { ctx: &ctx, uri: &uri, info: &info, body: &body };
        self.filter(request, handler, |written: &Written| Some(written.body.clone())).await
    }

    async fn handle_loopback(
        &self,
        ctx: &RequestContext,
        ResourceCall { target, verb }: ResourceCall,
        parameters: &Parameters,
        content_type: &str,
        body: &Bytes,
    ) -> Result<Written> {
        let change = match verb {
            Verb::Get => {
                let stored = self.engine.get_shared(&target, false).await?;
                let encoder = Encoder { answer: ResponseFormat::PLAIN, target, included: Included::Metadata };
                return Ok(Written { body: encoder.stored(&stored)?, revision: stored.revision });
            }
            Verb::Create => {
                let object = body::parse(body, Syntax::Json)?;
                if target.part.is_some() || target.resource.storage.is_none() {
                    return written(self.create_non_persisted(&target, ctx, object).await?);
                }
                return written(
                    self.engine
                        .create_persisted(
                            ctx,
                            &target.resource,
                            &target.namespace,
                            object,
                            ResponseForm::Json,
                        )
                        .await?,
                );
            }
            Verb::Delete => {
                let options = DeleteOptions::from_object(&body::parse(body, Syntax::Json)?)?;
                let deleted = self.engine.delete(ctx, &target, &options).await?;
                return Ok(Written { revision: deleted.revision, ..written(deleted.answer)? });
            }
            Verb::Update => Change::Replace(body::decode(ctx, content_type, body, &*target.schema()?)?),
            Verb::Patch => handlers::patch(&target, ctx, parameters, content_type, body)?,
            Verb::List | Verb::Watch | Verb::DeleteCollection => return Err(Error::method_not_allowed()),
        };
        written(self.engine.update_persisted(ctx, &target, &change, ResponseForm::Json).await?.0)
    }

    /// Starts a watch, on the whole HTTP path.
    pub(crate) async fn stream(&self, user: &User, path: &str) -> Result<ByteStream, skiff_kube::Error> {
        let (parts, body) = self.respond_as(user, Request::get(path.to_owned())).await?.into_parts();
        if !parts.status.is_success() {
            return Err(skiff_kube::Error::from_response(parts.status.as_u16(), &body::whole(body).await?));
        }
        Ok(body.into_data_stream().map_err(|error| skiff_kube::Error::Transport(error.to_string())).boxed())
    }
}
