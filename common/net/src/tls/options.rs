//! The TLS flags of one port.

use std::path::{Path, PathBuf};

use rustls::{CipherSuite, SupportedProtocolVersion};

use super::self_signed;

/// Suites Go knows and rustls does not offer: named in a list they are passed
/// over, as long as one of the list is offered.
const KNOWN_BUT_NOT_OFFERED: [&str; 16] = [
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
    /// What the port shows.
    pub server: Option<KeyFiles>,
    /// What to show when connecting; the above if not given.
    pub client: Option<KeyFiles>,
    /// Authorities the other end must be certified by.
    pub ca: Option<PathBuf>,
    /// The other end may show no certificate at all.
    pub ca_optional: bool,
    /// Revoked certificates.
    pub crl: Option<PathBuf>,
    /// Common names one of which the other end must bear; empty for any.
    pub allowed_names: Vec<String>,
    /// Host names one of which the other end must bear; empty for any.
    pub allowed_hosts: Vec<String>,
    /// Whoever shows a certificate must come from where it says.
    pub check_address: bool,
    /// Make a self-signed certificate.
    pub auto: bool,
    /// Years a self-signed certificate is valid.
    pub auto_years: u32,
    /// TLS versions.
    pub versions: Vec<&'static SupportedProtocolVersion>,
    /// Suites for TLS 1.2; empty for all.
    pub suites: Vec<CipherSuite>,
}

impl TlsOptions {
    /// The cipher suites of Go's names, which `flag` has given.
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

    /// True if the port can speak TLS.
    pub fn enabled(&self) -> bool {
        self.auto || self.server.is_some()
    }

    /// Makes the self-signed certificate if one is asked for and none is there.
    ///
    /// # Errors
    /// A sentence with the path.
    pub fn prepare(&mut self, dir: &Path, hosts: &[String]) -> Result<(), String> {
        if self.auto && self.server.is_none() {
            self.server = Some(self_signed::ensure(dir, hosts, self.auto_years)?);
        }
        Ok(())
    }
}

fn suites(names: &[String], flag: &str) -> Result<Vec<CipherSuite>, String> {
    let offered = rustls::crypto::ring::default_provider().cipher_suites;
    let mut suites = Vec::new();
    for name in names {
        // Go knows the ChaCha suites by a shorter name too.
        let full = if name.ends_with("_CHACHA20_POLY1305") { format!("{name}_SHA256") } else { name.clone() };
        // Those of TLS 1.3 lack a part of the name here.
        let is_named = |suite: &CipherSuite| {
            suite.as_str().is_some_and(|known| known == full || known.replacen("TLS13_", "TLS_", 1) == full)
        };
        match offered.iter().map(|suite| suite.suite()).find(is_named) {
            Some(suite) => suites.push(suite),
            None if KNOWN_BUT_NOT_OFFERED.contains(&full.as_str()) => {}
            None => return Err(format!("unexpected TLS cipher suite {name:?} ({flag})")),
        }
    }
    if suites.is_empty() && !names.is_empty() {
        return Err(format!(
            "{flag}: none of the suites is offered; offered are the ECDHE suites with AES-GCM or ChaCha20"
        ));
    }
    Ok(suites)
}
