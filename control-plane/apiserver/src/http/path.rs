//! Routes a request to its resource and verb, and parses its query.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/installer.go`.

use std::num::{IntErrorKind, ParseIntError};
use std::sync::Arc;

use axum::extract::Query;
use axum::http::{Method, Uri};

use super::request_info::RequestInfo;
use crate::error::{Error, Result};
use crate::request::Target;
use crate::resource::{Names, Registry};

/// A Kubernetes API verb.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
}

impl Verb {
    /// Its name in RBAC rules.
    pub(super) fn name(self) -> &'static str {
        match self {
            Verb::Get => "get",
            Verb::List => "list",
            Verb::Watch => "watch",
            Verb::Create => "create",
            Verb::Update => "update",
            Verb::Patch => "patch",
            Verb::Delete => "delete",
            Verb::DeleteCollection => "deletecollection",
        }
    }

    /// The verb of an HTTP method on a named object or a collection; `None` if there is none.
    pub(super) fn of(method: &Method, is_named: bool, watches: bool) -> Option<Verb> {
        Some(match *method {
            Method::GET | Method::HEAD if watches => Verb::Watch,
            Method::GET | Method::HEAD if is_named => Verb::Get,
            Method::GET | Method::HEAD => Verb::List,
            Method::POST => Verb::Create,
            Method::PUT => Verb::Update,
            Method::PATCH => Verb::Patch,
            Method::DELETE if is_named => Verb::Delete,
            Method::DELETE => Verb::DeleteCollection,
            _ => return None,
        })
    }

    pub(super) fn writes(self) -> bool {
        !matches!(self, Verb::Get | Verb::List | Verb::Watch)
    }
}

/// A request for a resource.
#[derive(Debug, Clone)]
pub(super) struct ResourceCall {
    pub(super) target: Target,
    pub(super) verb: Verb,
}

/// The query parameters.
#[derive(Debug, Clone, Default)]
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub(super) fn of(uri: &Uri) -> Result<Parameters> {
        let pairs = Query::<Vec<(String, String)>>::try_from_uri(uri);
        pairs.map(|Query(pairs)| Parameters(pairs)).map_err(|e| Error::bad_request(e.to_string()))
    }

    /// The first value of a name; empty for none.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Whether a name is given, even without a value.
    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(key, _)| key == name)
    }

    /// Every value of a name, in order.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether a boolean parameter is true; without a value it is.
    pub(super) fn is_on(&self, name: &str) -> bool {
        let given = self.0.iter().find(|(key, _)| key == name);
        given.is_some_and(|(_, value)| !matches!(value.to_lowercase().as_str(), "false" | "0"))
    }

    /// A numeric parameter; 0 if absent.
    pub(super) fn number(&self, name: &str) -> Result<i64> {
        match self.get(name) {
            "" => Ok(0),
            text => text.parse().map_err(|error: ParseIntError| {
                let overflows = matches!(error.kind(), IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
                let why = if overflows { "value out of range" } else { "invalid syntax" };
                Error::bad_request(format!("strconv.ParseInt: parsing {text:?}: {why}"))
            }),
        }
    }
}

/// Resolves the resource of a request; `None` for a non-resource URL. It reads only `info`, so what is served is
/// what was authorized.
///
/// # Errors
/// 400 if a name is not a valid path segment; 404 for an unknown resource; 405 for an unsupported verb.
pub(super) fn parse(
    registry: &Registry,
    method: &Method,
    info: &RequestInfo,
) -> Result<Option<ResourceCall>> {
    let Some((plural, rest)) = info.parts.split_first() else { return Ok(None) };
    // Generated clients write an empty namespace for all namespaces. No other segment may be empty.
    let empty_segments =
        info.path.trim_end_matches('/').split('/').skip(1).filter(|segment| segment.is_empty());
    if empty_segments.count() > usize::from(info.is_nested && info.namespace.is_empty()) || rest.len() > 2 {
        return Err(Error::unknown_resource());
    }
    let resource = registry.get(&info.group, &info.version, plural).ok_or_else(Error::unknown_resource)?;
    let name = rest.first().map_or("", String::as_str);
    let part = rest.get(1).map(|part| resource.subresource(part).ok_or_else(Error::unknown_resource));
    let part = part.transpose()?;
    let namespace = if info.is_nested { info.namespace.as_str() } else { "" };
    // A namespaced resource needs a namespace in the path, except across all namespaces.
    let fits_scope =
        if resource.namespaced { !namespace.is_empty() || name.is_empty() } else { !info.is_nested };
    if !fits_scope {
        return Err(Error::unknown_resource());
    }
    let watches = info.verb == Verb::Watch.name();
    if info.verb == "proxy" || watches && part.is_some() {
        return Err(Error::unknown_resource());
    }
    let verb = Verb::of(method, !name.is_empty(), watches).filter(|verb| verb.name() == info.verb);
    let verb = verb.ok_or_else(Error::method_not_allowed)?;
    let needs_namespace = resource.namespaced && verb.writes() && namespace.is_empty();
    if needs_namespace {
        // Across all namespaces, only lists have a path.
        let is_listed = resource.custom.is_none() && resource.verbs.contains(&Verb::List.name());
        return Err(if is_listed { Error::method_not_allowed() } else { Error::unknown_resource() });
    }
    if let Some(problem) = Names::Path.problem(name) {
        return Err(Error::bad_request(format!("Name parameter invalid: {name:?}: {problem}")));
    }
    let makes_sense = match verb {
        Verb::Create => name.is_empty() || part.is_some(),
        Verb::Update | Verb::Patch => !name.is_empty(),
        Verb::Delete => part.is_none(),
        _ => true,
    };
    if !makes_sense {
        return Err(Error::method_not_allowed());
    }
    let allowed = match part {
        Some(part) => part.part.verbs(),
        None => &resource.verbs,
    };
    if !allowed.contains(&verb.name()) {
        return Err(Error::method_not_allowed());
    }
    let target = Target {
        resource: Arc::clone(resource),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        part: part.cloned(),
    };
    Ok(Some(ResourceCall { target, verb }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The resource, namespace, name, subresource and verb.
    type Read = (String, String, String, String, Verb);

    fn read(method: Method, path: &str) -> Result<Option<Read>, u16> {
        let uri: Uri = path.parse().unwrap();
        let registry = Registry::builtin();
        let call = parse(&registry, &method, &RequestInfo::new(&method, &uri).unwrap());
        let call = call.map_err(|error| error.code())?;
        Ok(call.map(|ResourceCall { target, verb }| {
            let part = target.part.map_or("", |part| part.name).to_owned();
            (target.resource.qualified(), target.namespace, target.name, part, verb)
        }))
    }

    #[test]
    fn paths_lead_to_resources() {
        let call = |resource: &str, namespace: &str, name: &str, part: &str, verb| {
            Ok(Some((resource.to_owned(), namespace.to_owned(), name.to_owned(), part.to_owned(), verb)))
        };
        assert_eq!(read(Method::GET, "/api/v1/pods"), call("pods", "", "", "", Verb::List));
        assert_eq!(read(Method::GET, "/api/v1/pods?watch"), call("pods", "", "", "", Verb::Watch));
        assert_eq!(read(Method::GET, "/api/v1/watch/pods"), call("pods", "", "", "", Verb::Watch));
        let pods = "/api/v1/namespaces/a/pods";
        assert_eq!(read(Method::DELETE, pods), call("pods", "a", "", "", Verb::DeleteCollection));
        assert_eq!(
            read(Method::PUT, &format!("{pods}/b/status")),
            call("pods", "a", "b", "status", Verb::Update)
        );
        assert_eq!(read(Method::GET, "/api/v1/namespaces/a"), call("namespaces", "", "a", "", Verb::Get));
        assert_eq!(
            read(Method::PUT, "/api/v1/namespaces/a/finalize"),
            call("namespaces", "", "a", "finalize", Verb::Update)
        );
        let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode";
        let of = "clusterroles.rbac.authorization.k8s.io";
        assert_eq!(read(Method::PATCH, roles), call(of, "", "system:node", "", Verb::Patch));
        assert_eq!(read(Method::GET, "/healthz"), Ok(None));
        for path in [
            "/api/v1/nothing",
            "/api/v2/pods",
            "/api/v1/pods/a",
            "/api/v1/namespaces/a/nodes",
            "/api/v1/nodes/a/b",
        ] {
            assert_eq!(read(Method::GET, path), Err(404), "{path}");
        }
        assert_eq!(read(Method::POST, "/api/v1/nodes/a"), Err(405));
        assert_eq!(read(Method::DELETE, "/api/v1/namespaces"), Err(405));
    }
}
