//! Signs approved CertificateSigningRequests, with the subject and SANs as requested. Upstream:
//! `pkg/controller/certificates/authority`.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyUsagePurpose, SanType, SigningKey,
    SubjectPublicKeyInfo,
};
use rustls::pki_types::CertificateSigningRequestDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{
    FromDer, GeneralName, ParsedExtension, X509Certificate, X509CertificationRequest,
};

use super::keys::{self, BITS, SEQUENCE, element};
use super::{Ca, CertificateAuthority, Pki};

impl Pki {
    /// Signs a PEM CSR with its subject and SANs for these usages (by Kubernetes' names). The lifetime is
    /// capped at that of this server's certificates.
    ///
    /// # Errors
    /// The CSR is malformed or not signed by its own key, or its key or a usage is unsupported.
    pub fn certify(
        &self,
        ca: Ca,
        request: &[u8],
        usages: &[String],
        lifetime: Option<Duration>,
        now: SystemTime,
    ) -> Result<String, String> {
        let lifetime = lifetime.unwrap_or(self.lifetime).min(self.lifetime);
        let _writing = self.writing.lock();
        self.authority(ca)?.certify(request, usages, lifetime, now)
    }
}

impl CertificateAuthority {
    fn certify(
        &self,
        request: &[u8],
        usages: &[String],
        lifetime: Duration,
        now: SystemTime,
    ) -> Result<String, String> {
        let failed = |error: rcgen::Error| format!("failed to sign the CSR: {error}");
        let der = CertificateSigningRequestDer::from_pem_slice(request)
            .map_err(|error| format!("the CSR is not valid PEM: {error}"))?;
        let (_, request) = X509CertificationRequest::from_der(&der)
            .map_err(|error| format!("failed to parse the CSR: {error}"))?;
        request.verify_signature().map_err(|_| "the CSR is not signed by its own key".to_owned())?;
        let info = &request.certification_request_info;
        let mut params = CertificateParams::new(Vec::new()).map_err(failed)?;
        params.subject_alt_names = names(&request)?;
        (params.not_before, params.not_after) = self.term(now, lifetime);
        add_usages(&mut params, usages)?;
        params.use_authority_key_identifier_extension = true;
        let key = SubjectPublicKeyInfo::from_der(info.subject_pki.raw)
            .map_err(|_| "unsupported key type: expected RSA, P-256, P-384 or Ed25519".to_owned())?;
        let issuer = Issuer::from_ca_cert_der(&self.der, &self.key).map_err(failed)?;
        let certificate = params.signed_by(&key, &issuer).map_err(failed)?;
        let certificate = self.rename(certificate.der(), info.subject.as_raw())?;
        // Peers have a lone CA already. Intermediate and cross-signed certificates lead them to theirs.
        let is_lone = keys::certificates(self.chain.as_bytes()).len() == 1;
        Ok(keys::pem("CERTIFICATE", &certificate) + if is_lone { "" } else { self.chain.as_str() })
    }

    /// Re-signs the certificate with this raw subject: a user may be in several groups, and rcgen supports
    /// only one attribute of each type.
    fn rename(&self, certificate: &[u8], subject: &[u8]) -> Result<Vec<u8>, String> {
        let unread =
            |error: &dyn std::fmt::Display| format!("failed to parse the issued certificate: {error}");
        let (_, parsed) = X509Certificate::from_der(certificate).map_err(|error| unread(&error))?;
        let signed = parsed.tbs_certificate.as_ref();
        // Both are parts of `certificate`.
        let place = |part: &[u8]| part.as_ptr().addr() - certificate.as_ptr().addr();
        let before = parsed.subject().as_raw();
        let (begin, end) = (place(before), place(before) + before.len());
        let first = place(signed) + header_len(signed);
        let behind = place(signed) + signed.len();
        let body = [&certificate[first..begin], subject, &certificate[end..behind]].concat();
        let body = element(SEQUENCE, &body);
        let signature = self.key.sign(&body).map_err(|error| unread(&error))?;
        let old = element(BITS, &[&[0], parsed.signature_value.data.as_ref()].concat());
        let algorithm = &certificate[behind..certificate.len() - old.len()];
        Ok(element(
            SEQUENCE,
            &[&body, algorithm, &element(BITS, &[&[0], signature.as_slice()].concat())].concat(),
        ))
    }
}

/// The length of a DER element's header.
fn header_len(element: &[u8]) -> usize {
    match element.get(1) {
        Some(length) if length & 0x80 != 0 => 2 + usize::from(length & 0x7f),
        _ => 2,
    }
}

/// The SANs of a CSR.
fn names(request: &X509CertificationRequest<'_>) -> Result<Vec<SanType>, String> {
    let mut all = Vec::new();
    for extension in request.requested_extensions().into_iter().flatten() {
        let ParsedExtension::SubjectAlternativeName(names) = extension else { continue };
        for name in &names.general_names {
            let text = |text: &str| {
                text.try_into().map_err(|_| format!("invalid subject alternative name {text:?}"))
            };
            all.push(match name {
                GeneralName::DNSName(name) => SanType::DnsName(text(name)?),
                GeneralName::RFC822Name(name) => SanType::Rfc822Name(text(name)?),
                GeneralName::URI(name) => SanType::URI(text(name)?),
                GeneralName::IPAddress(bytes) => SanType::IpAddress(address(bytes)?),
                other => return Err(format!("unsupported subject alternative name type: {other}")),
            });
        }
    }
    Ok(all)
}

fn address(bytes: &[u8]) -> Result<IpAddr, String> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    four.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .map_err(|_| "malformed IP address in the CSR".to_owned())
}

/// Usages by Kubernetes' names.
fn add_usages(params: &mut CertificateParams, usages: &[String]) -> Result<(), String> {
    use ExtendedKeyUsagePurpose as Purpose;
    use KeyUsagePurpose as Usage;
    for usage in usages {
        let usage = match usage.as_str() {
            "signing" | "digital signature" => Ok(Usage::DigitalSignature),
            "content commitment" => Ok(Usage::ContentCommitment),
            "key encipherment" => Ok(Usage::KeyEncipherment),
            "key agreement" => Ok(Usage::KeyAgreement),
            "data encipherment" => Ok(Usage::DataEncipherment),
            "encipher only" => Ok(Usage::EncipherOnly),
            "decipher only" => Ok(Usage::DecipherOnly),
            "any" => Err(Purpose::Any),
            "server auth" => Err(Purpose::ServerAuth),
            "client auth" => Err(Purpose::ClientAuth),
            "code signing" => Err(Purpose::CodeSigning),
            "email protection" | "s/mime" => Err(Purpose::EmailProtection),
            "timestamping" => Err(Purpose::TimeStamping),
            "ocsp signing" => Err(Purpose::OcspSigning),
            // Certificate signing is reserved for CAs.
            other => return Err(format!("unsupported key usage {other:?}")),
        };
        match usage {
            Ok(usage) => params.key_usages.push(usage),
            Err(purpose) => params.extended_key_usages.push(purpose),
        }
    }
    Ok(())
}
