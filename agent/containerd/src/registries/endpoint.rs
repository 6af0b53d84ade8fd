//! The URL of a mirror.

use std::fmt;

use super::{DOCKER_HUB, DOCKER_HUB_HOST};

/// The path of the registry API.
const API_ROOT: &str = "/v2";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Endpoint {
    scheme: &'static str,
    /// With its port.
    pub(super) host: String,
    /// The root of the API.
    path: String,
}

impl Endpoint {
    /// Without a scheme it is https, but http on loopback. A user and a query are dropped, as containerd drops them.
    pub(super) fn parse(text: &str) -> Option<Endpoint> {
        let text = text.trim().split(['?', '#']).next()?;
        let (scheme, rest) = text.split_once("://").unwrap_or(("", text));
        let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, path) = (host.rsplit('@').next()?.to_lowercase(), path.trim_end_matches('/'));
        let host = if host == DOCKER_HUB { DOCKER_HUB_HOST.to_owned() } else { host };
        let scheme = match scheme.to_lowercase().as_str() {
            "" if is_loopback(&host) && !host.ends_with(":443") => "http",
            "" | "https" => "https",
            "http" => "http",
            _ => return None,
        };
        let path = if path.is_empty() { API_ROOT } else { path };
        (is_host(&host) && is_path(path)).then(|| Endpoint { scheme, host, path: path.to_owned() })
    }

    /// The same, with a prefix before the name of every repository.
    pub(super) fn with_prefix(mut self, prefix: Option<&str>) -> Endpoint {
        if let Some(prefix) = prefix {
            self.path = format!("{}/{prefix}", self.path);
        }
        self
    }

    /// Whether containerd must be kept from appending /v2.
    pub(super) fn overrides_path(&self) -> bool {
        !self.path.ends_with(API_ROOT)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme, self.host, self.path)
    }
}

/// A name or an address, with an optional port.
pub(super) fn is_host(text: &str) -> bool {
    let name = match text.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => text,
    };
    match name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => {
            name.len() <= 240
                && name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        }
    }
}

pub(super) fn is_path(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-~%+:".contains(c))
}

pub(super) fn is_loopback(host: &str) -> bool {
    let mut ports = ["localhost", "127.0.0.1", "[::1]"].iter().filter_map(|name| host.strip_prefix(name));
    ports.any(|port| port.is_empty() || port.starts_with(':'))
}
