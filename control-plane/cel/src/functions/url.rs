//! URLs, parsed like Go's `url.ParseRequestURI`. Upstream: `k8s.io/apiserver/pkg/cel/library` (`URLs`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Function, method, plain, text};
use crate::fault::Fault;
use crate::value::{Key, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    plain("url", 1, |values, budget| {
        let text = text(values, 0)?;
        budget.pay_bytes(text.len())?;
        let url =
            Url::parse(text).ok_or_else(|| Fault::new("URL parse error during conversion from string"))?;
        Ok(Value::Url(Arc::new(url)))
    }),
    plain("isURL", 1, |values, budget| {
        let text = text(values, 0)?;
        budget.pay_bytes(text.len())?;
        Ok(Value::Bool(Url::parse(text).is_some()))
    }),
    method("getScheme", 0, |values, _| part(values, |url| url.scheme.clone())),
    method("getHost", 0, |values, _| part(values, |url| url.host.clone())),
    method("getHostname", 0, |values, _| part(values, |url| url.host_and_port().0.to_owned())),
    method("getPort", 0, |values, _| part(values, |url| url.host_and_port().1.to_owned())),
    method("getEscapedPath", 0, |values, _| part(values, |url| url.path.clone())),
    method("getQuery", 0, |values, budget| {
        let Value::Url(url) = &values[0] else { return Err(Fault::no_overload()) };
        budget.pay(30 + url.query.len() + 10 * url.query.matches('&').count())?;
        Ok(Value::Map(Arc::new(url.pairs())))
    }),
];

/// An address of a page or a service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    text: String,
    scheme: String,
    /// With the port, if there is one.
    host: String,
    path: String,
    query: String,
}

/// Resolves `%41`; and `+`, in queries.
fn decoded(text: &str, is_query: bool) -> Option<String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        rest = after;
        match first {
            b'%' => {
                let digits = std::str::from_utf8(after.get(..2)?).ok()?;
                bytes.push(u8::from_str_radix(digits, 16).ok()?);
                rest = &after[2..];
            }
            b'+' if is_query => bytes.push(b' '),
            other => bytes.push(*other),
        }
    }
    String::from_utf8(bytes).ok()
}

impl Url {
    fn parse(text: &str) -> Option<Url> {
        if text.is_empty() || text.contains(|c: char| c.is_ascii_control() || c == ' ') {
            return None;
        }
        let (before, query) = text.split_once('?').unwrap_or((text, ""));
        let (scheme, rest) = match before.starts_with('/') {
            true => ("", before),
            false => before.split_once(':')?,
        };
        let is_scheme = |text: &str| {
            text.starts_with(|c: char| c.is_ascii_alphabetic())
                && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        };
        if !scheme.is_empty() && !is_scheme(scheme) || scheme.is_empty() && !before.starts_with('/') {
            return None;
        }
        let (host, path) = match rest.strip_prefix("//").filter(|_| !scheme.is_empty()) {
            Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
            None if rest.starts_with('/') => ("", rest),
            None => return None,
        };
        let host = host.rsplit_once('@').map_or(host, |(_, host)| host);
        decoded(path, false)?;
        let url = Url {
            text: text.to_owned(),
            scheme: scheme.to_ascii_lowercase(),
            host: host.to_owned(),
            path: path.to_owned(),
            query: query.to_owned(),
        };
        let port = url.host_and_port().1;
        port.chars().all(|c| c.is_ascii_digit()).then_some(url)
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    fn host_and_port(&self) -> (&str, &str) {
        if let Some(rest) = self.host.strip_prefix('[') {
            let (host, after) = rest.split_once(']').unwrap_or((rest, ""));
            return (host, after.strip_prefix(':').unwrap_or(after));
        }
        self.host.rsplit_once(':').unwrap_or((&self.host, ""))
    }

    fn pairs<'a>(&self) -> BTreeMap<Key<'a>, Value<'a>> {
        let mut pairs: BTreeMap<String, Vec<Value<'a>>> = BTreeMap::new();
        for pair in self.query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let (Some(name), Some(value)) = (decoded(name, true), decoded(value, true)) {
                pairs.entry(name).or_default().push(Value::Text(value.into()));
            }
        }
        pairs.into_iter().map(|(name, values)| (Key::Text(name.into()), Value::list(values))).collect()
    }
}

fn part<'a>(values: &[Value<'a>], part: fn(&Url) -> String) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Url(url) => Ok(Value::Text(part(url).into())),
        _ => Err(Fault::no_overload()),
    }
}
