//! Dispatches POSTs whose body is not stored: reviews, TokenRequests, Bindings and Evictions.

use serde_json::{Value, json};

use crate::admission::NodeRestriction;
use crate::error::{Error, Result};
use crate::request::{RequestContext, Target};
use crate::resource::SubresourceKind;
use crate::server::ApiServer;
use crate::{object, offload};

impl ApiServer {
    /// Handles a POST whose body is acted on and not stored.
    pub(super) async fn create_non_persisted(
        &self,
        target: &Target,
        ctx: &RequestContext,
        mut object: Value,
    ) -> Result<Value> {
        let part = target.part.as_ref().map(|part| part.part);
        if matches!(part, Some(SubresourceKind::Binding | SubresourceKind::Eviction))
            && object::text(&object, "metadata.name") != target.name
        {
            let kind = &target.schema()?.gvk.kind;
            return Err(Error::bad_request(format!("name in URL does not match name in {kind} object")));
        }
        match part {
            // `bind` admits it, since the scheduler calls that too.
            Some(SubresourceKind::Binding) => {}
            Some(_) => self.engine.admit_request(ctx, target, &mut object).await?,
            None => self.engine.admit_virtual(ctx, target, &mut object).await?,
        }
        match part {
            Some(SubresourceKind::Token) => {
                // The bound pod may be large, and its status is being written while its volumes are set up.
                offload::read_only();
                NodeRestriction::admit_token_request(
                    &self.engine,
                    &self.registry,
                    &self.authorizer,
                    &ctx.user,
                    target,
                    &object,
                )
                .await?;
                return self.token(target, ctx, object).await;
            }
            Some(SubresourceKind::Binding) => return self.bind(target, ctx, &object).await,
            Some(SubresourceKind::Eviction) => return self.evict(target, ctx, &object).await,
            Some(_) => return Err(Error::method_not_allowed()),
            None => {}
        }
        let (user, kind) = (&ctx.user, target.resource.kind.as_str());
        object["status"] = match kind {
            "Binding" => {
                let pods = self.registry.get("", "v1", "pods").ok_or_else(Error::unknown_resource)?;
                let part = pods.subresource("binding").cloned();
                let name = object::text(&object, "metadata.name").to_owned();
                let pod = Target { resource: pods.clone(), name, part, ..target.clone() };
                return self.bind(&pod, ctx, &object).await;
            }
            "SelfSubjectReview" => json!({ "userInfo": user.info() }),
            "TokenReview" => self.review_token(&object).await?,
            "SelfSubjectRulesReview" => self.review_rules(user, &object).await?,
            "SelfSubjectAccessReview" | "SubjectAccessReview" | "LocalSubjectAccessReview" => {
                self.review_access(target, user, &mut object).await?
            }
            _ => return Err(Error::method_not_allowed()),
        };
        Ok(object)
    }
}
