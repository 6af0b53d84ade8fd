//! Why a probe got no answer, in the words of Go's `net` and `net/http`: users and alerts search events for them.

use std::io::{self, ErrorKind};

use reqwest::Url;
use rustls::InvalidMessage;
use skiff_tls::https;

pub(super) const NOT_TLS: &str = "http: server gave HTTP response to HTTPS client";
pub(super) const LATE_HEADERS: &str =
    "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
pub(super) const LATE_BODY: &str =
    "context deadline exceeded (Client.Timeout or context cancellation while reading body)";

/// `connection refused`, for `Connection refused (os error 111)`.
fn errno(error: &io::Error) -> String {
    let text = error.to_string().to_lowercase();
    match error.kind() {
        // The C libraries word these differently.
        ErrorKind::HostUnreachable => "no route to host",
        ErrorKind::NetworkUnreachable => "network is unreachable",
        _ => text.split(" (os error").next().unwrap_or_default(),
    }
    .to_owned()
}

/// `reason` is what `getaddrinfo` has said.
fn lookup(authority: &str, reason: &str) -> String {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    let reason = reason.rsplit(": ").next().unwrap_or_default();
    let is_unknown = ["not known", "No address", "does not resolve"].iter().any(|part| reason.contains(part));
    format!("dial tcp: lookup {host}: {}", if is_unknown { "no such host" } else { reason })
}

/// Of a connection to `host:port` that could not be made.
pub(super) fn dial(authority: &str, error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(_) => format!("dial tcp {authority}: connect: {}", errno(error)),
        None => lookup(authority, &error.to_string()),
    }
}

/// Whether the server answered the handshake with something other than TLS.
pub(super) fn is_not_tls(error: &reqwest::Error) -> bool {
    matches!(
        https::root_cause(error).downcast_ref::<rustls::Error>(),
        Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType))
    )
}

/// Of a request to `url`, or of reading its body.
pub(super) fn request(url: &Url, error: &reqwest::Error) -> String {
    let authority =
        format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
    let cause = https::root_cause(error);
    let text = cause.to_string();
    if error.is_dns() {
        return lookup(&authority, &text);
    }
    if let Some(system) = cause.downcast_ref::<io::Error>().filter(|cause| cause.raw_os_error().is_some()) {
        return match system.kind() {
            ErrorKind::BrokenPipe => format!("write tcp {authority}: write: {}", errno(system)),
            // For reqwest the TLS handshake is a part of connecting.
            kind if error.is_connect() && kind != ErrorKind::ConnectionReset => dial(&authority, system),
            _ => format!("read tcp {authority}: read: {}", errno(system)),
        };
    }
    // hyper and rustls tell these apart by their messages alone.
    match text.as_str() {
        "connection closed before message completed" | "tls handshake eof" => "EOF".to_owned(),
        "end of file before message length reached" => "unexpected EOF".to_owned(),
        _ if text.starts_with("peer closed connection without") => "EOF".to_owned(),
        _ if text.starts_with("invalid HTTP") => {
            format!("net/http: HTTP/1.x transport connection broken: malformed HTTP response: {text}")
        }
        _ => text.replace("received fatal alert:", "remote error: tls:"),
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_failed_connection_reads_as_in_go() {
        let unknown = io::Error::other("failed to lookup address information: Name or service not known");
        for (error, expected) in [
            (io::Error::from(Errno::CONNREFUSED), "dial tcp db:80: connect: connection refused"),
            (io::Error::from(Errno::HOSTUNREACH), "dial tcp db:80: connect: no route to host"),
            (unknown, "dial tcp: lookup db: no such host"),
        ] {
            assert_eq!(dial("db:80", &error), expected);
        }
    }
}
