//! The front-proxy identity that this server presents to aggregated API servers.
//!
//! Upstream: `--proxy-client-cert-file` and the `--requestheader-*` flags.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a replaced CA stays published, since the servers do not all change their certificates at once.
/// Upstream publishes it until it expires.
const RETIREMENT: Duration = Duration::from_secs(60);
const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----\n";

/// The client certificate with which this server authenticates to aggregated API servers, and the CAs that they
/// need.
#[derive(Clone, PartialEq, Eq)]
pub struct FrontProxy {
    /// The certificate, as PEM.
    pub certificate: String,
    /// Its key, as PEM.
    pub key: String,
    /// The certificate's common name.
    pub name: String,
    /// The request-header CA bundle (PEM), which signed the certificate.
    pub authorities: String,
    /// The client CA bundle (PEM), so that aggregated API servers accept the same client certificates.
    pub clients: String,
}

/// Omits the key.
impl std::fmt::Debug for FrontProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FrontProxy").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Replaced front proxies, and until when their CAs stay in `extension-apiserver-authentication`.
#[derive(Default)]
pub(crate) struct RetiredCas(Mutex<Vec<(Instant, FrontProxy)>>);

impl RetiredCas {
    pub(crate) fn retire(&self, old: FrontProxy) {
        self.0.lock().push((Instant::now() + RETIREMENT, old));
    }

    /// When [`RetiredCas::added_to`] changes next.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.0.lock().first().map(|(until, _)| *until)
    }

    /// The current CAs, and then the retired ones.
    pub(crate) fn added_to(&self, mut current: FrontProxy) -> FrontProxy {
        let mut retired = self.0.lock();
        retired.retain(|(until, _)| *until > Instant::now());
        for (_, old) in retired.iter() {
            append_missing(&mut current.clients, &old.clients);
            append_missing(&mut current.authorities, &old.authorities);
        }
        current
    }
}

fn append_missing(bundle: &mut String, other: &str) {
    for certificate in other.split_inclusive(END_OF_CERTIFICATE) {
        if !bundle.contains(certificate) {
            *bundle = format!("{}\n{certificate}", bundle.trim_end());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_ca_is_published_until_its_retirement_ends() {
        let proxy = |clients: &[&str]| FrontProxy {
            certificate: String::new(),
            key: String::new(),
            name: String::new(),
            authorities: String::new(),
            clients: clients.iter().flat_map(|name| [*name, END_OF_CERTIFICATE]).collect(),
        };
        let retired = RetiredCas(Mutex::new(vec![(Instant::now(), proxy(&["ended"]))]));
        retired.retire(proxy(&["old", "new"]));
        assert_eq!(retired.added_to(proxy(&["new"])).clients, proxy(&["new", "old"]).clients);
    }
}
