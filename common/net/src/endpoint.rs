//! Listen and advertise URLs. Upstream: etcd's `client/pkg/types/urls.go`.

use std::fmt;
use std::net::IpAddr;

/// The scheme of a URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scheme {
    /// TCP.
    Http,
    /// TCP with TLS.
    Https,
    /// A Unix socket.
    Unix,
    /// A Unix socket with TLS.
    Unixs,
}

impl Scheme {
    /// Whether the scheme uses TLS.
    pub fn tls(self) -> bool {
        matches!(self, Scheme::Https | Scheme::Unixs)
    }

    fn text(self) -> &'static str {
        match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
            Scheme::Unix => "unix",
            Scheme::Unixs => "unixs",
        }
    }
}

/// A URL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The scheme.
    pub scheme: Scheme,
    /// Name or address without brackets; for a Unix socket its path.
    pub host: String,
    /// Port; 0 for a Unix socket.
    pub port: u16,
}

impl Endpoint {
    /// Parses a URL.
    pub fn parse(text: &str) -> Result<Endpoint, String> {
        let text = text.trim();
        let (scheme, rest) =
            text.split_once("://").ok_or_else(|| format!("URL {text:?} has no scheme such as http://"))?;
        let scheme = match scheme {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(format!("URL scheme must be http, https, unix, or unixs: {text}")),
        };
        if matches!(scheme, Scheme::Unix | Scheme::Unixs) {
            if rest.is_empty() {
                return Err(format!("URL {text} has no socket path"));
            }
            return Ok(Endpoint { scheme, host: rest.to_owned(), port: 0 });
        }
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#']) {
            return Err(format!("URL must not contain a path: {text}"));
        }
        let malformed = || format!("URL address does not have the form \"host:port\": {text}");
        let (host, port) = rest.rsplit_once(':').ok_or_else(malformed)?;
        let port = port.parse().map_err(|_| malformed())?;
        let host = match host.strip_prefix('[') {
            Some(inner) => inner.strip_suffix(']').ok_or_else(malformed)?,
            None if host.contains(':') => return Err(malformed()),
            None => host,
        };
        if host.contains(['@', ' ']) {
            return Err(malformed());
        }
        Ok(Endpoint { scheme, host: host.to_owned(), port })
    }

    /// The server name that a TLS client expects.
    pub fn tls_name(&self) -> String {
        match self.scheme {
            Scheme::Unix | Scheme::Unixs => "localhost".to_owned(),
            Scheme::Http | Scheme::Https => self.host.clone(),
        }
    }

    /// Whether both URLs name the same socket, with or without TLS.
    pub fn same_socket(&self, other: &Endpoint) -> bool {
        let is_unix = |url: &Endpoint| matches!(url.scheme, Scheme::Unix | Scheme::Unixs);
        (is_unix(self), &self.host, self.port) == (is_unix(other), &other.host, other.port)
    }

    /// The address, if the host is one.
    pub fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Whether a listener can bind to it: an IP address, `localhost`, an empty host or a Unix socket. Other
    /// host names are refused, since their address may change.
    pub fn bindable(&self) -> bool {
        matches!(self.scheme, Scheme::Unix | Scheme::Unixs)
            || self.host.is_empty()
            || self.host == "localhost"
            || self.ip().is_some()
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.scheme.text();
        match self.scheme {
            Scheme::Unix | Scheme::Unixs => write!(f, "{scheme}://{}", self.host),
            _ if self.host.contains(':') => write!(f, "{scheme}://[{}]:{}", self.host, self.port),
            _ => write!(f, "{scheme}://{}:{}", self.host, self.port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_urls_round_trip() {
        for text in [
            "http://localhost:2379",
            "https://10.0.0.1:2379",
            "http://[::1]:2379",
            "unix://sock:0",
            "http://:2379",
        ] {
            let endpoint = Endpoint::parse(text).unwrap();
            assert_eq!(endpoint.to_string(), text);
            assert!(endpoint.bindable());
        }
        assert_eq!(Endpoint::parse(" http://a:1/ ").unwrap().to_string(), "http://a:1");
        assert!(!Endpoint::parse("http://example.com:1").unwrap().bindable());
    }

    #[test]
    fn invalid_urls_are_rejected() {
        for text in [
            "",
            "localhost:2379",
            "ftp://a:1",
            "http://a",
            "http://a:1/x",
            "http://a:b",
            "http://::1:2",
            "http://[::1:2",
            "http://a:99999",
            "unix://",
            "http://u@h:1",
        ] {
            assert!(Endpoint::parse(text).is_err(), "{text}");
        }
    }
}
