//! The `Impersonate-*` headers, by the verb `impersonate` or by constrained impersonation.
//! Upstream: apiserver/pkg/endpoints/filters/impersonation.

use axum::http::{HeaderMap, HeaderValue};
use percent_encoding::percent_decode_str;

use super::{Authorizer, AuthorizerAttributes, User};
use crate::error::{Error, Result};
use crate::resource::Names;

/// The most groups and extra values in one request; each costs an authorization.
const MAX_VALUES: usize = 1000;
const EXTRA_HEADER: &str = "impersonate-extra-";
const AUTHENTICATION: &str = "authentication.k8s.io";
const NODE_NAME_EXTRA: &str = "authentication.kubernetes.io/node-name";

/// The values of a header. One that cannot be read is refused: skipped, it would leave the request with the
/// rights of its sender.
fn values(headers: &HeaderMap, name: &str) -> Result<Vec<String>> {
    let text = |value: &HeaderValue| String::from_utf8(value.as_bytes().to_vec());
    let values = headers.get_all(name).iter().map(text);
    values
        .collect::<Result<_, _>>()
        .map_err(|_| Error::bad_request(format!("the header {name} is not valid UTF-8")))
}

/// The user that the headers name, if any.
fn wanted_user(headers: &HeaderMap) -> Result<Option<User>> {
    let first = |name| values(headers, name).map(|all| all.into_iter().next().unwrap_or_default());
    let mut wanted = User {
        name: first("impersonate-user")?,
        uid: first("impersonate-uid")?,
        groups: values(headers, "impersonate-group")?,
        ..User::default()
    };
    for header in headers.keys() {
        let Some(key) = header.as_str().strip_prefix(EXTRA_HEADER) else { continue };
        let key = percent_decode_str(key).decode_utf8_lossy().into_owned();
        wanted.extra.entry(key).or_default().extend(values(headers, header.as_str())?);
    }
    if wanted.groups.len() + wanted.extra.values().map(Vec::len).sum::<usize>() > MAX_VALUES {
        return Err(Error::bad_request(format!(
            "cannot impersonate more than {MAX_VALUES} groups and extra values"
        )));
    }
    match (wanted.name.is_empty(), has_only_name(&wanted)) {
        (false, _) => Ok(Some(wanted)),
        (true, true) => Ok(None),
        (true, false) => {
            Err(Error::bad_request("requested impersonation of groups, a uid or extras without a user"))
        }
    }
}

fn has_only_name(user: &User) -> bool {
    user.uid.is_empty() && user.groups.is_empty() && user.extra.is_empty()
}

/// The namespace and name in the username of a service account.
fn service_account(username: &str) -> Option<(&str, &str)> {
    let (namespace, name) = username.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    let is_valid = Names::Label.problem(namespace).is_none() && Names::Subdomain.problem(name).is_none();
    is_valid.then_some((namespace, name))
}

/// The node of a service account whose token is bound to one, or to a pod on one.
pub(crate) fn service_account_node(user: &User) -> Option<&str> {
    service_account(&user.name)?;
    let [node] = user.extra.get(NODE_NAME_EXTRA)?.as_slice() else { return None };
    Names::Subdomain.problem(node).is_none().then_some(node.as_str())
}

fn node(username: &str) -> Option<&str> {
    username.strip_prefix("system:node:").filter(|name| Names::Subdomain.problem(name).is_none())
}

/// The modes of constrained impersonation under which `requester` could be `wanted`.
fn modes(requester: &User, wanted: &User) -> &'static [&'static str] {
    let is_associated = |node: &str| service_account_node(requester) == Some(node);
    let is_valid_extra = |(key, values): (&String, &Vec<String>)| {
        let is_prefixed = key
            .split_once('/')
            .is_some_and(|(domain, path)| Names::Subdomain.problem(domain).is_none() && !path.is_empty());
        is_prefixed && *key == key.to_lowercase() && !values.iter().any(String::is_empty)
    };
    match (node(&wanted.name), service_account(&wanted.name)) {
        (None, None)
            if wanted.is_master() || wanted.is_in("") || !wanted.extra.iter().all(is_valid_extra) =>
        {
            &[]
        }
        (None, None) => &["user-info"],
        _ if !has_only_name(wanted) => &[],
        (Some(node), _) if is_associated(node) => &["associated-node", "arbitrary-node"],
        (Some(_), _) => &["arbitrary-node"],
        (None, Some(_)) => &["serviceaccount"],
    }
}

/// Authorizes `requester` to take on every attribute of `wanted`, in a constrained mode or without one.
async fn authorize(
    authorizer: &Authorizer,
    requester: &User,
    wanted: &User,
    mode: Option<&str>,
) -> Result<()> {
    let verb = mode.map_or_else(|| "impersonate".to_owned(), |mode| format!("impersonate:{mode}"));
    let base = AuthorizerAttributes { group: AUTHENTICATION, ..AuthorizerAttributes::of(requester, &verb) };
    let identity = AuthorizerAttributes { group: if mode.is_some() { AUTHENTICATION } else { "" }, ..base };
    let username = match (service_account(&wanted.name), node(&wanted.name), mode) {
        (Some((namespace, name)), ..) => {
            AuthorizerAttributes { resource: "serviceaccounts", namespace, name, ..identity }
        }
        (_, Some(_), Some("associated-node")) => {
            AuthorizerAttributes { resource: "nodes", name: "*", ..identity }
        }
        (_, Some(name), Some(_)) => AuthorizerAttributes { resource: "nodes", name, ..identity },
        _ => AuthorizerAttributes { resource: "users", name: &wanted.name, ..identity },
    };
    authorizer.check(&username).await?;
    if !wanted.uid.is_empty() {
        authorizer.check(&AuthorizerAttributes { resource: "uids", name: &wanted.uid, ..base }).await?;
    }
    for name in &wanted.groups {
        authorizer.check(&AuthorizerAttributes { resource: "groups", name, ..identity }).await?;
    }
    for (subresource, values) in &wanted.extra {
        for name in values {
            authorizer
                .check(&AuthorizerAttributes { resource: "userextras", subresource, name, ..base })
                .await?;
        }
    }
    Ok(())
}

/// The constrained mode that allows both the request and the identity.
async fn constrained_mode(
    authorizer: &Authorizer,
    request: &AuthorizerAttributes<'_>,
    wanted: &User,
) -> Result<Option<&'static str>> {
    for mode in modes(request.user, wanted) {
        let verb = format!("impersonate-on:{mode}:{}", request.verb);
        if authorizer.allows(&AuthorizerAttributes { verb: &verb, ..*request }).await?
            && authorize(authorizer, request.user, wanted, Some(mode)).await.is_ok()
        {
            return Ok(Some(*mode));
        }
    }
    Ok(None)
}

/// The user as whom `request` is served: its sender, or the one that the headers name, with the constrained mode
/// that allows it.
///
/// # Errors
/// 400: the headers name no user, or too many values. 403: the sender may not.
pub(crate) async fn impersonated(
    request: &AuthorizerAttributes<'_>,
    headers: &HeaderMap,
    authorizer: &Authorizer,
) -> Result<(User, Option<&'static str>)> {
    let Some(mut user) = wanted_user(headers)? else { return Ok((request.user.clone(), None)) };
    let mode = constrained_mode(authorizer, request, &user).await?;
    if mode.is_none() {
        authorize(authorizer, request.user, &user, None).await?;
    } else if node(&user.name).is_some() {
        user.groups = vec!["system:nodes".to_owned()];
    }
    if let Some((namespace, _)) = service_account(&user.name).filter(|_| user.groups.is_empty()) {
        user.groups =
            vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    }
    let is_anonymous = user.name == "system:anonymous" || user.is_in("system:unauthenticated");
    let group = if is_anonymous { "system:unauthenticated" } else { "system:authenticated" };
    if !user.is_in(group) {
        user.groups.push(group.to_owned());
    }
    Ok((user, mode))
}
