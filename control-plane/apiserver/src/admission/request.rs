//! A request as policies and webhooks see it, in the version that their rules matched.
//!
//! Upstream: `VersionedAttributes` in `k8s.io/apiserver/pkg/admission`, and `plugin/webhook/request`.

use std::borrow::Cow;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use skiff_schema::apply;

use super::{Operation, verb};
use crate::cache::Caches;
use crate::error::Result;
use crate::lister::Listers;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::{Connector, Registry, Resource};
use crate::scheme::normalize;

/// Why a mutation is not allowed.
type Rejection = &'static str;
const CHANGES_IDENTITY: Rejection = "may not change the object's name, namespace or UID";
const INVALID_MANAGERS: &str = ".metadata.managedFields was in an invalid state after admission; this could be caused by an \
                                outdated mutating admission controller; please fix your requests";

/// The operation.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Write(Operation),
    Connect(Connector),
}

impl Action {
    /// As rules and AdmissionRequests spell it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Action::Write(Operation::Create) => "CREATE",
            Action::Write(Operation::Update) => "UPDATE",
            Action::Write(Operation::Delete) => "DELETE",
            Action::Connect(_) => "CONNECT",
        }
    }
}

/// A request in its own version, without its object, which may still be mutated.
pub(super) struct PendingRequest<'a> {
    pub(super) writer: &'a RequestContext,
    pub(super) target: &'a Target,
    pub(super) action: Action,
    old: Option<&'a Json>,
    /// Its Namespace object; `None` if it is cluster-scoped.
    pub(super) namespace: Option<Json>,
    /// The other groups and versions of its resource.
    pub(super) equivalents: Vec<Arc<Resource>>,
}

impl<'a> PendingRequest<'a> {
    pub(super) fn new(
        writer: &'a RequestContext,
        target: &'a Target,
        action: Action,
        old: Option<&'a Json>,
    ) -> PendingRequest<'a> {
        PendingRequest { writer, target, action, old, namespace: None, equivalents: Vec::new() }
    }

    /// Fetches what rules and selectors read; needed only if there is a policy or a webhook.
    pub(super) async fn prepare(&mut self, listers: &dyn Listers, served: &Registry) -> Result<()> {
        let Target { resource, namespace, part, .. } = self.target;
        self.equivalents = served.equivalents(resource, part.as_ref());
        if let Some(namespaces) = served.get("", "v1", "namespaces").filter(|_| !namespace.is_empty()) {
            let found = listers.caches().of(namespaces)?.get(&namespaces.key("", namespace)).await?;
            self.namespace = found.map(|namespace| namespace.value()).transpose()?;
        }
        Ok(())
    }

    /// The existing object.
    pub(super) fn old(&self) -> Option<&'a Json> {
        self.old
    }

    /// The request's namespace. A Namespace is in itself.
    pub(super) fn namespace_name(&self) -> &'a str {
        if self.target.resource.builtin() == "Namespace" { &self.target.name } else { &self.target.namespace }
    }

    /// The subresource; empty for the object itself.
    pub(super) fn subresource(&self) -> &'static str {
        match self.action {
            Action::Write(_) => self.target.part.as_ref().map_or("", |part| part.name),
            Action::Connect(connector) => connector.name(),
        }
    }

    /// The group, version and kind of a body that is not the resource's object: `scale`, `eviction`, ...
    fn body_kind(&self) -> Option<(&'static str, &'static str, &'static str)> {
        self.target.part.as_ref()?.part.kind()
    }

    /// The request in the version of `resource`, which is its own or one of its equivalents.
    pub(super) async fn versioned<'s>(
        &'s self,
        caches: &Caches,
        resource: &Arc<Resource>,
        object: Option<&'s Json>,
    ) -> Result<VersionedRequest<'s>> {
        let own = &self.target.resource;
        let is_converted = !Arc::ptr_eq(own, resource) && self.body_kind().is_none();
        let mut objects = [object, self.old].map(|object| object.map(Cow::Borrowed));
        for object in objects.iter_mut().flatten().filter(|_| self.body_kind().is_none()) {
            // A client may leave out what the URL says.
            if ["kind", "apiVersion"].iter().any(|field| object::text(object, field).is_empty()) {
                *object = Cow::Owned(object::ordered(Json::clone(object), &own.api_version(), &own.kind));
            }
        }
        if is_converted {
            for object in objects.iter_mut().flatten() {
                *object = Cow::Owned(caches.to_version(own, resource, Json::clone(object)).await?);
            }
        }
        let [object, old] = objects;
        let target = Target { resource: resource.clone(), ..self.target.clone() };
        Ok(VersionedRequest {
            pending: self,
            request: self.request(resource),
            target,
            is_converted,
            object,
            old,
        })
    }

    /// The AdmissionRequest without its objects.
    fn request(&self, matched: &Resource) -> Json {
        let kind = |resource: &Resource| {
            let kind = match self.action {
                Action::Write(_) => resource.kind.as_str(),
                Action::Connect(connector) => connector.kind(),
            };
            let (group, version, kind) =
                self.body_kind().unwrap_or((&resource.group, &resource.version, kind));
            json!({ "group": group, "version": version, "kind": kind })
        };
        let plural = |resource: &Resource| json!({ "group": resource.group, "version": resource.version, "resource": resource.plural });
        let options = match self.action {
            Action::Write(operation) => verb::options(self.writer, operation),
            Action::Connect(_) => Json::Null,
        };
        let (own, part) = (&self.target.resource, self.subresource());
        let mut request = json!({
            "kind": kind(matched), "resource": plural(matched), "subResource": part,
            "requestKind": kind(own), "requestResource": plural(own), "requestSubResource": part,
            "name": self.target.name, "namespace": self.namespace_name(), "operation": self.action.name(),
            "userInfo": self.writer.user.info(), "dryRun": self.writer.dry_run, "options": options,
        });
        if verb::deletes_collection(own)
            && let Some(fields) = request.as_object_mut()
        {
            fields.shift_remove("name");
        }
        request
    }
}

/// A request with its objects, in the version that a rule matched.
pub(super) struct VersionedRequest<'a> {
    pub(super) pending: &'a PendingRequest<'a>,
    /// The target in that version.
    pub(super) target: Target,
    is_converted: bool,
    pub(super) object: Option<Cow<'a, Json>>,
    pub(super) old: Option<Cow<'a, Json>>,
    /// The AdmissionRequest without its objects, which is the CEL variable `request`.
    pub(super) request: Json,
}

impl VersionedRequest<'_> {
    /// Replaces the object by a mutated one, defaulted and normalized; returns whether that changed it. The inner
    /// error says why the mutation is not allowed.
    ///
    /// # Errors
    /// 400 if it does not fit the schema.
    pub(super) fn accept(&mut self, mut changed: Json) -> Result<Result<bool, Rejection>> {
        let Some(object) = &mut self.object else { return Ok(Ok(false)) };
        // The handler decodes the options.
        if !matches!(self.pending.action, Action::Connect(_)) {
            if self.pending.body_kind().is_none() {
                self.target.resource.set_defaults(&mut changed);
            }
            // A converted custom resource may carry fields that only the request's version has.
            if !self.is_converted || self.target.resource.custom.is_none() {
                changed = normalize(changed, &*self.target.schema()?)?;
            }
            // These determine the object's key and identity.
            let own =
                |object: &Json| ["name", "namespace", "uid"].map(|field| object["metadata"][field].clone());
            if own(&changed) != own(object) || self.is_converted && !changed["metadata"].is_object() {
                return Ok(Err(CHANGES_IDENTITY));
            }
            let managers = object["metadata"].get("managedFields");
            if changed["metadata"].get("managedFields") != managers
                && let Err(error) = apply::check_managers(&changed)
            {
                self.pending.writer.warn(format!("{INVALID_MANAGERS}: {error}"));
                object::set(&mut changed, "managedFields", managers.cloned())?;
            }
        }
        let has_changed = changed != **object;
        *object = Cow::Owned(changed);
        Ok(Ok(has_changed))
    }

    /// The mutated object, in the request's own version again.
    pub(super) async fn into_object(self, caches: &Caches) -> Result<Option<Json>> {
        let Some(object) = self.object.map(Cow::into_owned) else { return Ok(None) };
        if !self.is_converted {
            return Ok(Some(object));
        }
        let own = &self.pending.target.resource;
        let mut object = caches.to_version(&self.target.resource, own, object).await?;
        own.set_defaults(&mut object);
        normalize(object, &*own.schema()?).map(Some)
    }
}

/// The versions of a request in the validating phase; each is converted once.
#[derive(Default)]
pub(super) struct Versions<'a>(Vec<Arc<VersionedRequest<'a>>>);

impl<'a> Versions<'a> {
    /// As [`PendingRequest::versioned`].
    pub(super) async fn get(
        &mut self,
        caches: &Caches,
        pending: &'a PendingRequest<'a>,
        resource: &Arc<Resource>,
        object: Option<&'a Json>,
    ) -> Result<Arc<VersionedRequest<'a>>> {
        if let Some(known) = self.0.iter().find(|known| Arc::ptr_eq(&known.target.resource, resource)) {
            return Ok(known.clone());
        }
        let versioned = Arc::new(pending.versioned(caches, resource, object).await?);
        self.0.push(versioned.clone());
        Ok(versioned)
    }
}
