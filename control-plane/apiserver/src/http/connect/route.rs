//! The paths of subresources that lead to a node.

use axum::http::Method;
use percent_encoding::percent_decode_str;

use crate::error::{Error, Result};
use crate::http::path::Verb;
use crate::request::Target;
use crate::resource::{Connector, Registry};

/// A request for such a subresource.
pub(in crate::http) struct Route {
    /// The object; for a proxy its name is `[scheme:]name[:port]`.
    pub(super) target: Target,
    pub(super) connector: Connector,
    /// As RBAC names it. OPTIONS has none, and needs `*`.
    pub(super) verb: &'static str,
    /// The path up to the subresource, as the client wrote it.
    pub(super) prefix: String,
    /// The rest: empty, or with a leading slash.
    pub(super) path: String,
}

impl Route {
    /// `None` for any other path.
    ///
    /// # Errors
    /// 405: the subresource does not take the method. 400: a name is not UTF-8.
    pub(in crate::http) fn parse(registry: &Registry, method: &Method, path: &str) -> Result<Option<Route>> {
        let Some(below) = path.strip_prefix("/api/v1/") else { return Ok(None) };
        let in_namespace = below.strip_prefix("namespaces/").and_then(|below| below.split_once('/'));
        let (namespace, below) = in_namespace.unwrap_or(("", below));
        let mut segments = below.splitn(4, '/');
        let (Some(plural), Some(name), Some(subresource)) =
            (segments.next(), segments.next(), segments.next())
        else {
            return Ok(None);
        };
        let rest = segments.next();
        let resource = registry.get("", "v1", plural);
        let resource =
            resource.filter(|resource| resource.namespaced != namespace.is_empty() && !name.is_empty());
        let Some(resource) = resource else { return Ok(None) };
        let connector = resource.connectors().iter().copied().find(|connector| {
            connector.name() == subresource && (connector.is_proxy() || rest.is_none_or(str::is_empty))
        });
        let Some(connector) = connector else { return Ok(None) };
        let verb = match Verb::of(method, true, false).map(Verb::name) {
            Some(verb) if connector.verbs().contains(&verb) => verb,
            None if connector.is_proxy() && method == Method::OPTIONS => "",
            _ => return Err(Error::method_not_allowed()),
        };
        let decode = |segment| {
            percent_decode_str(segment)
                .decode_utf8()
                .map_err(|_| Error::bad_request("the path is not valid UTF-8"))
        };
        let (prefix, path) = path.split_at(path.len() - rest.map_or(0, |rest| rest.len() + 1));
        let target = Target::new(resource, &decode(namespace)?, &decode(name)?);
        Ok(Some(Route { target, connector, verb, prefix: prefix.to_owned(), path: path.to_owned() }))
    }
}
