//! The two forms of a connection string, URL and `keyword=value`, and the parameter `options`.

use super::{Conninfo, Parameter, VARIABLES, is_name};
use crate::endpoint::{EndpointError, hosts, query};

/// Parses what follows `postgres://`.
pub(in crate::endpoint) fn from_url(rest: &str) -> Result<Conninfo, EndpointError> {
    let rest = if rest.is_empty() { "postgres:postgres@localhost" } else { rest };
    let (rest, parameters) = rest.split_once('?').unwrap_or((rest, ""));
    let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    if path.contains('/') {
        return Err(EndpointError::new(
            "the Postgres endpoint has a second / after its host: write a / in the user or password as %2F; \
             the database name must not contain one",
        ));
    }
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let mut conninfo = Conninfo::default();
    let port = authority.strip_prefix(':').filter(|port| port.bytes().all(|b| b.is_ascii_digit()));
    if port.is_none() && !authority.is_empty() {
        conninfo.hosts = hosts::in_url(authority)?;
    }
    let mut pairs = vec![
        ("user".to_owned(), query::decode(user, "the user")?),
        ("password".to_owned(), query::decode(password, "the password")?),
        ("port".to_owned(), port.unwrap_or_default().to_owned()),
        ("dbname".to_owned(), query::decode(path, "the database name")?),
    ];
    pairs.retain(|(_, value)| !value.is_empty());
    for (name, value) in pairs.into_iter().chain(query::pairs(parameters)?) {
        match name.as_str() {
            // As kine names it.
            "dbname" | "database" => conninfo.set(&name, value.to_lowercase())?,
            // JDBC's spelling, which libpq takes in a URL.
            "ssl" if value == "true" => conninfo.set("sslmode", "require".to_owned())?,
            _ => conninfo.set(&name, value)?,
        }
    }
    Ok(conninfo)
}

/// Whether `text` begins with one of libpq's keywords and `=`.
pub(in crate::endpoint) fn is_keywords(text: &str) -> bool {
    text.split_once('=').map(|(name, _)| name.trim()).is_some_and(|name| {
        matches!(name, "dbname" | "database" | "service" | "servicefile" | "options")
            || VARIABLES.iter().any(|(keyword, _)| *keyword == name)
    })
}

/// Parses `host=db user=k3s password='a b'`.
pub(in crate::endpoint) fn from_keywords(text: &str) -> Result<Conninfo, EndpointError> {
    let mut conninfo = Conninfo::default();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, tail) = rest.split_once('=').ok_or_else(|| {
            EndpointError::new(
                "the Postgres connection string has a word without =; quote a value with spaces",
            )
        })?;
        let tail = tail.trim_start();
        let (value, tail) = match tail.strip_prefix('\'') {
            Some(quoted) => match unescape_until(quoted, |c| c == '\'') {
                (value, Some(tail)) => (value, tail),
                (_, None) => {
                    return Err(EndpointError::new("the Postgres connection string lacks a closing quote"));
                }
            },
            None => word(tail),
        };
        conninfo.set(name.trim_end(), value)?;
        rest = tail.trim_start();
    }
    Ok(conninfo)
}

/// The text before the first `end` that no backslash escapes, and what follows that, if there is one.
pub(super) fn unescape_until(text: &str, end: impl Fn(char) -> bool) -> (String, Option<&str>) {
    let mut value = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => value.push(chars.next().unwrap_or('\\')),
            c if end(c) => return (value, Some(chars.as_str())),
            c => value.push(c),
        }
    }
    (value, None)
}

fn word(text: &str) -> (String, &str) {
    let (word, rest) = unescape_until(text, |c| c.is_ascii_whitespace());
    (word, rest.unwrap_or_default().trim_start())
}

/// The settings in `options`: `-c name=value`, `-cname=value` and `--name=value`.
pub(in crate::endpoint) fn split_options(options: &Parameter) -> Result<Vec<Parameter>, EndpointError> {
    let mut settings = Vec::new();
    let mut rest = options.value.trim_start();
    while !rest.is_empty() {
        let flag = rest.strip_prefix("-c").or_else(|| rest.strip_prefix("--"));
        let (setting, tail) = word(flag.unwrap_or_default().trim_start());
        match setting.split_once('=').map(|(name, value)| (name.replace('-', "_"), value.to_owned())) {
            Some((name, value)) if is_name(&name) => {
                settings.push(Parameter { name, value, source: options.source })
            }
            _ => return Err(options.refused("takes only settings: -c name=value or --name=value")),
        }
        rest = tail;
    }
    Ok(settings)
}
