//! Serving certificates that are chosen by the name that a client asks for.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/dynamiccertificates`.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::load;
use super::options::KeyFiles;

/// A certificate for some DNS names.
#[derive(Clone)]
pub struct SniCertificate {
    pub(super) files: KeyFiles,
    /// Empty for those in the certificate.
    names: Vec<String>,
}

impl SniCertificate {
    /// From `CERT,KEY` or `CERT,KEY:NAME,*.NAME`.
    #[must_use]
    pub fn parse(text: &str) -> Option<SniCertificate> {
        let (files, names) = text.split_once(':').unwrap_or((text, ""));
        let (cert, key) = files.split_once(',')?;
        let names = names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
        Some(SniCertificate {
            files: KeyFiles { cert: cert.trim().into(), key: key.trim().into() },
            names: names.collect(),
        })
    }

    /// Reads the files.
    ///
    /// # Errors
    /// They cannot be used; the message names one.
    pub fn check(&self) -> Result<(), String> {
        self.load().map(drop)
    }

    fn load(&self) -> Result<(Vec<String>, Arc<SingleCertAndKey>), String> {
        let (mut names, path) = (self.names.clone(), &self.files.cert);
        if names.is_empty() {
            names = load::certificates(path)?.first().and_then(|leaf| dns_names(leaf)).unwrap_or_default();
        }
        if names.is_empty() || names.iter().any(|name| name.parse::<IpAddr>().is_ok()) {
            return Err(load::at(path, "expected DNS names: clients send no IP address by SNI"));
        }
        Ok((names, load::resolver(&self.files, &super::provider(&[]))?))
    }
}

fn dns_names(der: &[u8]) -> Option<Vec<String>> {
    let (_, certificate) = X509Certificate::from_der(der).ok()?;
    let extension = certificate.subject_alternative_name().ok()??;
    let names = extension.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    Some(names.collect())
}

#[derive(Debug)]
pub(super) struct Resolver {
    by_name: HashMap<String, Arc<SingleCertAndKey>>,
    default: Arc<SingleCertAndKey>,
}

impl Resolver {
    /// Of several certificates for one name, the first counts.
    pub(super) fn new(
        default: Arc<SingleCertAndKey>,
        certificates: &[SniCertificate],
    ) -> Result<Resolver, String> {
        let mut by_name = HashMap::new();
        for certificate in certificates.iter().rev() {
            let (names, key) = certificate.load()?;
            by_name.extend(names.iter().map(|name| (name.to_ascii_lowercase(), key.clone())));
        }
        Ok(Resolver { by_name, default })
    }

    fn named(&self, name: &str) -> Option<&Arc<SingleCertAndKey>> {
        self.by_name.get(name).or_else(|| self.by_name.get(&format!("*.{}", name.split_once('.')?.1)))
    }
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let named = hello.server_name().and_then(|name| self.named(name));
        named.unwrap_or(&self.default).resolve(hello)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_for_its_own_names_unless_others_are_given() {
        let dir = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(vec!["*.example.com".to_owned()]).unwrap();
        std::fs::write(dir.path().join("crt"), made.cert.pem()).unwrap();
        std::fs::write(dir.path().join("key"), made.signing_key.serialize_pem()).unwrap();
        let parse = |names: &str| {
            SniCertificate::parse(&format!("{0}/crt,{0}/key{names}", dir.path().display())).unwrap()
        };
        for (names, expected) in [("", [true, false, false]), (":Other", [false, false, true])] {
            let resolver = Resolver::new(parse("").load().unwrap().1, &[parse(names)]).unwrap();
            assert_eq!(
                ["a.example.com", "a.b.example.com", "other"].map(|name| resolver.named(name).is_some()),
                expected
            );
        }
        assert!(parse(":192.0.2.1").check().is_err());
    }
}
