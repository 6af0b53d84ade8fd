//! Verifies a peer's address against the SANs of its client certificate (`--peer-skip-client-san-verification`
//! disables this). Upstream: `checkCertSAN` in etcd's `client/pkg/transport/listener_tls.go`.
//!
//! The address must be one of the IP SANs, or match a DNS SAN by reverse or forward lookup. A certificate
//! without either kind of SAN is accepted from any address.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;

use super::names::{self, AlternativeNames};

/// Checks a certificate against the remote address of its connection.
///
/// # Errors
/// The reason for the mismatch.
pub(super) async fn check(certificate: &CertificateDer<'_>, remote: Option<IpAddr>) -> Result<(), String> {
    let sans = names::alternative_names(certificate).ok_or("failed to parse the client certificate")?;
    if !sans.addresses && sans.hosts.is_empty() {
        return Ok(());
    }
    let remote = remote
        .ok_or("client certificate has IP or DNS SANs, but the connection has no remote address")?
        .to_canonical();
    if sans.addresses && names::is_for_host(certificate, &remote.to_string()) {
        return Ok(());
    }
    if resolves(&sans, remote).await {
        return Ok(());
    }
    Err(format!(
        "tls: {remote} is not an IP SAN of the client certificate and does not match any of its DNS names {:?} \
         (--peer-skip-client-san-verification disables this check)",
        sans.hosts
    ))
}

async fn resolves(sans: &AlternativeNames, remote: IpAddr) -> bool {
    if sans.hosts.is_empty() {
        return false;
    }
    // If the reverse lookup fails, the forward lookups are still tried.
    let reverse = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&remote)).await;
    if let Ok(Ok(name)) = reverse
        && matches_any(&sans.hosts, name.trim_end_matches('.'))
    {
        return true;
    }
    for host in sans.hosts.iter().filter(|host| !host.starts_with("*.")) {
        if let Ok(mut found) = tokio::net::lookup_host((host.as_str(), 0)).await
            && found.any(|found| found.ip().to_canonical() == remote)
        {
            return true;
        }
    }
    false
}

/// Whether `name` matches one of `hosts`, where `*.` matches any number of labels.
fn matches_any(hosts: &[String], name: &str) -> bool {
    hosts.iter().any(|host| match host.strip_prefix('*') {
        Some(rest) if rest.starts_with('.') => name.ends_with(rest),
        _ => host == name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: &[&str]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let key = rcgen::KeyPair::generate().unwrap();
        rcgen::CertificateParams::new(names).unwrap().self_signed(&key).unwrap().der().clone()
    }

    #[tokio::test]
    async fn a_certificate_must_be_for_the_address_it_comes_from() {
        let cases: [(&[&str], &str, bool); 8] = [
            (&[], "192.0.2.1", true),
            (&["192.0.2.1"], "192.0.2.1", true),
            (&["192.0.2.1"], "192.0.2.2", false),
            (&["2001:db8::1"], "2001:db8::1", true),
            (&["192.0.2.1"], "::ffff:192.0.2.1", true),
            (&["localhost"], "127.0.0.1", true),
            (&["192.0.2.1", "localhost"], "127.0.0.1", true),
            (&["localhost"], "192.0.2.1", false),
        ];
        for (names, remote, fits) in cases {
            let checked = check(&certificate(names), Some(remote.parse().unwrap())).await;
            assert_eq!(checked.is_ok(), fits, "{names:?} from {remote}: {checked:?}");
        }
        assert!(check(&certificate(&["localhost"]), None).await.is_err());
        assert!(check(&certificate(&[]), None).await.is_ok());
    }

    #[test]
    fn a_wildcard_matches_any_number_of_labels() {
        let hosts = ["*.example.com".to_owned(), "other.org".to_owned()];
        assert!(
            matches_any(&hosts, "a.example.com")
                && matches_any(&hosts, "a.b.example.com")
                && matches_any(&hosts, "other.org")
        );
        assert!(
            !matches_any(&hosts, "example.com")
                && !matches_any(&hosts, "a.other.org")
                && !matches_any(&hosts, "xexample.com")
        );
    }
}
