//! The request attributes used for authorization and routing, parsed from the method and URL alone.
//! Upstream: `RequestInfo` in apiserver/pkg/endpoints/request.

use axum::http::{Method, Uri};
use percent_encoding::percent_decode_str;

use super::path::{Parameters, Verb};
use crate::auth::{AuthorizerAttributes, User};
use crate::error::{Error, Result};
use crate::resource::Names;
use crate::selector::FieldSelector;

#[derive(Debug, Default)]
pub(super) struct RequestInfo {
    /// Percent-decoded.
    pub(super) path: String,
    /// The RBAC verb; for a non-resource URL the method in lower case.
    pub(super) verb: String,
    pub(super) group: String,
    pub(super) version: String,
    /// A Namespace counts as being in itself, so that its RoleBindings reach it.
    pub(super) namespace: String,
    /// The resource follows `namespaces/NAME/`.
    pub(super) is_nested: bool,
    /// The resource, name, subresource and what follows them; empty for a non-resource URL.
    pub(super) parts: Vec<String>,
    /// The one name that a list or watch is narrowed to.
    selected_name: String,
    field_selector: String,
}

impl RequestInfo {
    /// # Errors
    /// 400: the path is not UTF-8.
    pub(super) fn new(method: &Method, uri: &Uri) -> Result<RequestInfo> {
        let path = percent_decode_str(uri.path()).decode_utf8();
        let path = path.map_err(|_| Error::bad_request("the path is not valid UTF-8"))?;
        let segments: Vec<&str> = path.trim_matches('/').split('/').collect();
        let mut info = RequestInfo { path: path.to_string(), ..RequestInfo::default() };
        let (group, version, rest) = match segments.as_slice() {
            ["api", version, rest @ ..] if !rest.is_empty() => ("", version, rest),
            ["apis", group, version, rest @ ..] if !rest.is_empty() => (*group, version, rest),
            _ => return Ok(RequestInfo { verb: method.as_str().to_lowercase(), ..info }),
        };
        (info.group, info.version) = (group.to_owned(), (*version).to_owned());
        let (prefix, mut rest) = match rest {
            [verb @ ("watch" | "proxy"), rest @ ..] if !rest.is_empty() => (Some(*verb), rest),
            rest => (None, rest),
        };
        if let ["namespaces", namespace, below @ ..] = rest {
            (*namespace).clone_into(&mut info.namespace);
            info.is_nested = !matches!(below, [] | ["status" | "finalize", ..]);
            if info.is_nested {
                rest = below;
            }
        }
        info.parts = rest.iter().map(|part| (*part).to_owned()).collect();
        if let Some(verb) = prefix {
            return Ok(RequestInfo { verb: verb.to_owned(), ..info });
        }
        let is_named = rest.get(1).is_some_and(|name| !name.is_empty());
        let parameters = if is_named { Parameters::default() } else { Parameters::of(uri)? };
        let verb = Verb::of(method, is_named, parameters.is_on("watch"));
        verb.map_or("", Verb::name).clone_into(&mut info.verb);
        let selects = matches!(verb, Some(Verb::List | Verb::Watch | Verb::DeleteCollection));
        if selects && is_unambiguous(uri.query().unwrap_or_default()) {
            parameters.get("fieldSelector").clone_into(&mut info.field_selector);
        }
        if verb != Some(Verb::DeleteCollection) {
            let names = FieldSelector::required_values(&info.field_selector, "metadata.name");
            let name = names.and_then(|names| names.into_iter().min());
            info.selected_name = name.filter(|name| Names::Path.problem(name).is_none()).unwrap_or_default();
        }
        Ok(info)
    }

    pub(super) fn authorizer_attributes<'a>(&'a self, user: &'a User) -> AuthorizerAttributes<'a> {
        let part = |index: usize| self.parts.get(index).map_or("", String::as_str);
        AuthorizerAttributes {
            user,
            verb: &self.verb,
            group: &self.group,
            resource: part(0),
            subresource: if self.verb == "proxy" { "" } else { part(2) },
            namespace: &self.namespace,
            name: if part(1).is_empty() { &self.selected_name } else { part(1) },
            path: if self.parts.is_empty() { &self.path } else { "" },
            selector: &self.field_selector,
        }
    }
}

/// Go drops a parameter with a semicolon or a broken escape. An aggregated API server would then
/// list everything, so such a query's selector is ignored for authorization.
fn is_unambiguous(query: &str) -> bool {
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|hex| hex.iter().all(u8::is_ascii_hexdigit));
    !query.contains(';') && query.split('%').skip(1).all(is_escape)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_says_what_is_authorized() {
        let user = User::default();
        let read = |method: Method, uri: &str| {
            let info = RequestInfo::new(&method, &uri.parse().expect("a URI")).expect("UTF-8");
            let AuthorizerAttributes { verb, group, resource, subresource, namespace, name, path, .. } =
                info.authorizer_attributes(&user);
            [verb, group, resource, subresource, namespace, name, path].join(" ")
        };
        let things = "/apis/a.io/v1/namespaces/n/things";
        let selected = format!("{things}?fieldSelector=metadata.name%3Dx");
        assert_eq!(read(Method::GET, things), "list a.io things  n  ");
        assert_eq!(read(Method::GET, &format!("{things}?watch=1")), "watch a.io things  n  ");
        assert_eq!(read(Method::GET, "/apis/a.io/v1/watch/things"), "watch a.io things    ");
        assert_eq!(read(Method::GET, &selected), "list a.io things  n x ");
        assert_eq!(read(Method::GET, &format!("{selected},a=;")), "list a.io things  n  ");
        assert_eq!(read(Method::GET, &format!("{selected},a=%zz")), "list a.io things  n  ");
        assert_eq!(read(Method::POST, &selected), "create a.io things  n  ");
        assert_eq!(read(Method::DELETE, &selected), "deletecollection a.io things  n  ");
        assert_eq!(read(Method::PATCH, &format!("{things}/x%2Fstatus")), "patch a.io things status n x ");
        assert_eq!(read(Method::POST, &format!("{things}/x/run/a/b")), "create a.io things run n x ");
        assert_eq!(read(Method::GET, "/apis/a.io/v1"), "get      /apis/a.io/v1");
        assert_eq!(read(Method::GET, "/openapi/v3/apis/a.io/v1"), "get      /openapi/v3/apis/a.io/v1");
    }
}
