//! The TLS settings of one port.

use std::path::{Path, PathBuf};

use rustls::{CipherSuite, SupportedProtocolVersion};

use super::self_signed;

/// Suites that Go supports and rustls does not. They are ignored in a list that also names a supported one.
const UNSUPPORTED_SUITES: [&str; 16] = [
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// A certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyFiles {
    /// The certificate chain, PEM.
    pub cert: PathBuf,
    /// The private key, PEM.
    pub key: PathBuf,
}

/// The TLS settings of the client port, or of the traffic between peers.
#[derive(Debug, Clone)]
pub struct TlsOptions {
    /// The server certificate.
    pub server: Option<KeyFiles>,
    /// The client certificate; defaults to the server certificate.
    pub client: Option<KeyFiles>,
    /// The CA bundle that verifies the peer.
    pub ca: Option<PathBuf>,
    /// A client may connect without a certificate.
    pub ca_optional: bool,
    /// The certificate revocation list (CRL).
    pub crl: Option<PathBuf>,
    /// Allowed common names of the peer; empty for any.
    pub allowed_names: Vec<String>,
    /// Allowed host names of the peer; empty for any.
    pub allowed_hosts: Vec<String>,
    /// A client's address must match the SANs of its certificate.
    pub check_address: bool,
    /// Generate a self-signed certificate.
    pub auto: bool,
    /// Years a self-signed certificate is valid.
    pub auto_years: u32,
    /// TLS versions.
    pub versions: Vec<&'static SupportedProtocolVersion>,
    /// Suites for TLS 1.2; empty for all.
    pub suites: Vec<CipherSuite>,
}

impl TlsOptions {
    /// Parses Go's names of cipher suites. `flag` names their source in errors.
    pub fn suites_named(names: &[String], flag: &str) -> Result<Vec<CipherSuite>, String> {
        suites(names, flag)
    }

    /// Nothing configured.
    pub fn none() -> TlsOptions {
        TlsOptions {
            server: None,
            client: None,
            ca: None,
            ca_optional: false,
            crl: None,
            allowed_names: Vec::new(),
            allowed_hosts: Vec::new(),
            check_address: false,
            auto: false,
            auto_years: 1,
            versions: vec![&rustls::version::TLS12, &rustls::version::TLS13],
            suites: Vec::new(),
        }
    }

    /// Whether TLS is configured.
    pub fn enabled(&self) -> bool {
        self.auto || self.server.is_some()
    }

    /// Generates the self-signed certificate, if `auto` is set and `dir` has none.
    ///
    /// # Errors
    /// The message names the file.
    pub fn prepare(&mut self, dir: &Path, hosts: &[String]) -> Result<(), String> {
        if self.auto && self.server.is_none() {
            self.server = Some(self_signed::ensure(dir, hosts, self.auto_years)?);
        }
        Ok(())
    }
}

fn suites(names: &[String], flag: &str) -> Result<Vec<CipherSuite>, String> {
    let supported = rustls::crypto::ring::default_provider().cipher_suites;
    let mut suites = Vec::new();
    for name in names {
        // Go knows the ChaCha suites by a shorter name too.
        let full = if name.ends_with("_CHACHA20_POLY1305") { format!("{name}_SHA256") } else { name.clone() };
        // rustls prefixes TLS 1.3 suites with `TLS13_`, Go with `TLS_`.
        let is_named = |suite: &CipherSuite| {
            suite.as_str().is_some_and(|known| known == full || known.replacen("TLS13_", "TLS_", 1) == full)
        };
        match supported.iter().map(|suite| suite.suite()).find(is_named) {
            Some(suite) => suites.push(suite),
            None if UNSUPPORTED_SUITES.contains(&full.as_str()) => {}
            None => return Err(format!("unexpected TLS cipher suite {name:?} ({flag})")),
        }
    }
    if suites.is_empty() && !names.is_empty() {
        return Err(format!(
            "{flag}: none of the cipher suites is supported; use ECDHE suites with AES-GCM or ChaCha20"
        ));
    }
    Ok(suites)
}
