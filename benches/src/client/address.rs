//! Where a server listens.

use std::fmt;
use std::str::FromStr;

use http::uri::Authority;

/// Port of etcd's clients.
const DEFAULT_PORT: u16 = 2379;

/// `http://host:port`, `https://host:port`, or `host:port`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Encrypted.
    pub(crate) tls: bool,
    pub(crate) authority: Authority,
}

impl Address {
    /// A port of this machine, without TLS.
    pub(crate) fn local(port: u16) -> Self {
        let authority = format!("127.0.0.1:{port}").parse();
        Address { tls: false, authority: authority.unwrap_or_else(|_| Authority::from_static("127.0.0.1")) }
    }

    /// Host and port, as sockets are connected to.
    pub(crate) fn socket(&self) -> (&str, u16) {
        (self.host(), self.authority.port_u16().unwrap_or(DEFAULT_PORT))
    }

    /// The host; an IPv6 address without its brackets.
    pub(crate) fn host(&self) -> &str {
        self.authority.host().trim_start_matches('[').trim_end_matches(']')
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme(), self.authority)
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let tls = match scheme {
            "http" => false,
            "https" => true,
            _ => {
                return Err(format!(
                    "invalid endpoint {text:?}: expected http://host:port or https://host:port"
                ));
            }
        };
        let authority: Authority = rest
            .trim_end_matches('/')
            .parse()
            .map_err(|_| format!("invalid endpoint {text:?}: expected host:port, such as 127.0.0.1:2379"))?;
        if authority.as_str().contains('@') {
            return Err("an endpoint must not contain credentials: use --user".to_owned());
        }
        Ok(Address { tls, authority })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_etcdctl_takes_them() {
        let read = |text: &str| text.parse::<Address>();
        assert_eq!(read("127.0.0.1:2379").unwrap().to_string(), "http://127.0.0.1:2379");
        assert_eq!(read("https://etcd.example/").unwrap().socket(), ("etcd.example", 2379));
        assert_eq!(read("http://[::1]:79").unwrap().socket(), ("::1", 79));
        for wrong in ["", "ftp://a:1", "http://u:secret@a:1", "http://a b", "http://a/b"] {
            let problem = read(wrong).unwrap_err();
            assert!(!problem.contains("secret"), "{problem}");
        }
    }
}
