//! `tls-min-version` and `tls-cipher-suites`, which the API server and the kubelet both take.
//!
//! Upstream: `k8s.io/component-base/cli/flag/ciphersuites_flag.go`.

use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, SupportedProtocolVersion};

use super::{Arg, ArgError};
use crate::cli::value;
use skiff_net::tls::TlsOptions;

/// A port's TLS settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct TlsArgs {
    only_tls13: bool,
    /// The suites of TLS 1.2; empty for all.
    pub(crate) suites: Vec<CipherSuite>,
}

impl TlsArgs {
    /// Takes an argument; returns whether it is one of these.
    ///
    /// # Errors
    /// It names a version or a suite that is unknown, or no suite that is offered.
    pub(crate) fn take(&mut self, arg: &Arg) -> Result<bool, ArgError> {
        match (arg.name.as_str(), arg.value.as_str()) {
            ("tls-min-version", "VersionTLS13") => self.only_tls13 = true,
            // Nothing below TLS 1.2 is ever negotiated.
            ("tls-min-version", "" | "VersionTLS10" | "VersionTLS11" | "VersionTLS12") => {
                self.only_tls13 = false
            }
            ("tls-min-version", _) => return Err(arg.invalid("expected VersionTLS12 or VersionTLS13")),
            ("tls-cipher-suites", names) => {
                let suites = TlsOptions::suites_named(&value::list(names), "tls-cipher-suites");
                self.suites.extend(suites.map_err(|problem| arg.invalid(problem))?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(crate) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        // Without a suite of its own, TLS 1.2 has nothing to offer.
        let is_tls12 = |suite: &CipherSuite| suite.as_str().is_some_and(|name| !name.starts_with("TLS13_"));
        let tls12 = !self.only_tls13 && (self.suites.is_empty() || self.suites.iter().any(is_tls12));
        if tls12 { vec![&TLS12, &TLS13] } else { vec![&TLS13] }
    }
}
