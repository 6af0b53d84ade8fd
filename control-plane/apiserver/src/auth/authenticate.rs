//! Finds out who asks.

use std::sync::Arc;

use axum::http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use percent_encoding::percent_decode_str;
use skiff_streaming::websocket;

use super::bootstrap::{self, BootstrapToken};
use super::tokens::{Bound, Shown};
use super::{Authorizer, Question, Tokens, User};
use crate::engine::{Engine, Target};
use crate::error::{Error, Result};
use crate::object;
use crate::resource::Registry;

/// The most groups or notes that somebody may take on.
const MAX_TAKEN: usize = 100;
const EXTRA: &str = "impersonate-extra-";
/// What load balancers ask without showing who they are. As with K3s, nothing else is anybody's.
const HEALTH: [&str; 3] = ["/healthz", "/livez", "/readyz"];

/// Who a client is by the certificate that it showed, and that the port has verified. Whoever
/// serves the API puts it among the extensions of a request.
#[derive(Debug, Clone)]
pub struct Certified {
    /// The common name; where it is empty, nobody is let in.
    pub name: String,
    /// The organizations.
    pub groups: Vec<String>,
}

/// Finds out who asks.
pub struct Authenticator {
    tokens: Arc<Tokens>,
    registry: Arc<Registry>,
}

impl Authenticator {
    /// Believes these tokens, and certificates that the port has checked.
    #[must_use]
    pub fn new(tokens: Arc<Tokens>, registry: Arc<Registry>) -> Authenticator {
        Authenticator { tokens, registry }
    }

    /// Who sends a request.
    ///
    /// # Errors
    /// 401: he shows nothing, or something that does not count. The store's.
    pub async fn identify(
        &self,
        engine: &Engine,
        path: &str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Result<User> {
        if let Some(header) = headers.get(AUTHORIZATION) {
            let token = header.to_str().ok().and_then(|text| text.split_once(' '));
            let token =
                token.filter(|(kind, _)| kind.eq_ignore_ascii_case("bearer")).map(|(_, token)| token.trim());
            let user = self.by_token(engine, token.ok_or_else(Error::unauthorized)?, &[]).await?;
            return user.ok_or_else(Error::unauthorized);
        }
        let mut offered = websocket::tokens(headers, &SEC_WEBSOCKET_PROTOCOL);
        let encoded = offered.find_map(|protocol| protocol.strip_prefix(websocket::BEARER_PREFIX));
        if let Some(encoded) = encoded.filter(|_| websocket::is_websocket(headers)) {
            let token = URL_SAFE_NO_PAD.decode(encoded).ok().and_then(|token| String::from_utf8(token).ok());
            let user = self.by_token(engine, &token.ok_or_else(Error::unauthorized)?, &[]).await?;
            return user.ok_or_else(Error::unauthorized);
        }
        match extensions.get::<Certified>() {
            None if HEALTH.contains(&path) => Ok(User::anonymous()),
            None => Err(Error::unauthorized()),
            Some(Certified { name, .. }) if name.is_empty() => Err(Error::unauthorized()),
            Some(Certified { name, groups }) => Ok(User::known(name, groups.clone())),
        }
    }

    /// Whose token it is; nobody's where it does not count for these audiences.
    ///
    /// # Errors
    /// The store's.
    pub async fn by_token(&self, engine: &Engine, token: &str, audiences: &[String]) -> Result<Option<User>> {
        if let Some((id, secret)) = bootstrap::halves(token) {
            // They are for this server alone.
            return if audiences.is_empty() {
                self.by_bootstrap_token(engine, id, secret).await
            } else {
                Ok(None)
            };
        }
        let Some(shown) = self.tokens.check(token, audiences) else { return Ok(None) };
        Ok(self.is_there(engine, &shown).await?.then_some(shown.user))
    }

    async fn by_bootstrap_token(&self, engine: &Engine, id: &str, secret: &str) -> Result<Option<User>> {
        let secrets = self.registry.get("", "v1", "secrets").ok_or_else(Error::unknown_resource)?;
        let target = Target::new(secrets, bootstrap::NAMESPACE, &bootstrap::secret_of(id));
        match engine.get(&target, true).await {
            Ok(found) if found.is_deleting() => Ok(None),
            Ok(found) => {
                let token = BootstrapToken::read(&found.value()?);
                Ok(token.and_then(|token| token.user(secret, object::now())))
            }
            Err(error) if error.code() == 404 => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether the account is still the one that the token was made for, and what it is bound to.
    async fn is_there(&self, engine: &Engine, shown: &Shown) -> Result<bool> {
        let bound = [
            ("serviceaccounts", Some(&shown.account)),
            ("pods", shown.pod.as_ref()),
            ("secrets", shown.secret.as_ref()),
        ];
        for (plural, bound) in bound {
            let Some(Bound { name, uid }) = bound else { continue };
            let resource = self.registry.get("", "v1", plural).ok_or_else(Error::unknown_resource)?;
            let target = Target {
                resource: resource.clone(),
                namespace: shown.namespace.clone(),
                name: name.clone(),
                part: None,
            };
            match engine.get(&target, true).await {
                Ok(found) if object::text(&found.value()?, "metadata.uid") == uid => {}
                Ok(_) => return Ok(false),
                Err(error) if error.code() == 404 => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

/// What a header says. A name that cannot be read is refused: passed over, it would leave the
/// request with the rights of whoever sent it.
fn values(headers: &HeaderMap, name: &str) -> Result<Vec<String>> {
    let text = |value: &HeaderValue| String::from_utf8(value.as_bytes().to_vec());
    let values = headers.get_all(name).iter().take(MAX_TAKEN).map(text);
    values.collect::<Result<_, _>>().map_err(|_| Error::bad_request(format!("the header {name} is no UTF-8")))
}

/// Who somebody wants to be for a request, if he says so and may.
///
/// # Errors
/// 400: he does not say who. 403: he may not.
pub(crate) async fn impersonated(user: User, headers: &HeaderMap, authorizer: &Authorizer) -> Result<User> {
    let one = |name| values(headers, name).map(|all| all.into_iter().next().unwrap_or_default());
    let (name, uid) = (one("impersonate-user")?, one("impersonate-uid")?);
    let groups = values(headers, "impersonate-group")?;
    let notes: Vec<&HeaderName> =
        headers.keys().filter(|name| name.as_str().starts_with(EXTRA)).take(MAX_TAKEN).collect();
    if name.is_empty() {
        if uid.is_empty() && groups.is_empty() && notes.is_empty() {
            return Ok(user);
        }
        return Err(Error::bad_request("requested impersonation of groups, a uid or extras without a user"));
    }
    let mut taken = User { name: name.clone(), uid: uid.clone(), groups, ..User::default() };
    for header in notes {
        let key = percent_decode_str(&header.as_str()[EXTRA.len()..]).decode_utf8_lossy().into_owned();
        taken.extra.insert(key, values(headers, header.as_str())?);
    }
    let account = name.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'));
    let mut wanted: Vec<(&str, &str, &str, &str)> = match account {
        Some((namespace, name)) => vec![("", "serviceaccounts", namespace, name)],
        None => vec![("", "users", "", name.as_str())],
    };
    wanted.extend(taken.groups.iter().map(|group| ("", "groups", "", group.as_str())));
    if !uid.is_empty() {
        wanted.push(("authentication.k8s.io", "uids", "", uid.as_str()));
    }
    for (key, values) in &taken.extra {
        wanted.extend(
            values.iter().map(|value| ("authentication.k8s.io", key.as_str(), "extra", value.as_str())),
        );
    }
    for (group, resource, namespace, name) in wanted {
        // An extra's key is a subresource: `userextras/scopes`.
        let (resource, subresource, namespace) =
            if namespace == "extra" { ("userextras", resource, "") } else { (resource, "", namespace) };
        let question = Question {
            user: &user,
            verb: "impersonate",
            group,
            resource,
            subresource,
            namespace,
            name,
            path: "",
            selector: "",
        };
        if !authorizer.allows(&question).await? {
            let message = format!(
                "{resource} {name:?} is forbidden: User {:?} cannot impersonate resource {resource:?} in API group \
                 {group:?} at the cluster scope",
                user.name
            );
            return Err(Error::new(403, "Forbidden", message));
        }
    }
    if let Some((namespace, _)) = account
        && taken.groups.is_empty()
    {
        taken.groups =
            vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    }
    Ok(if taken.name == "system:anonymous" {
        taken
    } else {
        User { uid: taken.uid, extra: taken.extra, ..User::known(&taken.name, taken.groups) }
    })
}
