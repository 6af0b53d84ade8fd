//! The built-in signer names, and the PKCS #10 request (RFC 2986) in a CertificateSigningRequest (CSR).
//!
//! Upstream: `pkg/apis/certificates`.

use rustls_pki_types::CertificateSigningRequestDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::prelude::{
    AttributeTypeAndValue, FromDer, GeneralName, ParsedExtension, Pem, X509CertificationRequest,
};

/// Signs client certificates for the API server.
pub const KUBE_APISERVER_CLIENT: &str = "kubernetes.io/kube-apiserver-client";
/// Signs the client certificates of kubelets.
pub const KUBE_APISERVER_CLIENT_KUBELET: &str = "kubernetes.io/kube-apiserver-client-kubelet";
/// Signs the serving certificates of kubelets.
pub const KUBELET_SERVING: &str = "kubernetes.io/kubelet-serving";
/// Signs any request, with no guarantee of trust.
pub const LEGACY_UNKNOWN: &str = "kubernetes.io/legacy-unknown";

/// Why `spec.request` is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// It has no PEM block of the right type.
    #[error("PEM block type must be CERTIFICATE REQUEST")]
    Pem,
    /// The block is no PKCS #10 request.
    #[error("failed to parse the certificate request: {0}")]
    Der(String),
    /// Its signature does not match its public key.
    #[error("the certificate request is not signed by its own key")]
    Signature,
}

/// The subject and the subject alternative names (SANs) that a CSR asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateRequest {
    /// The common name, which is the user name.
    pub common_name: String,
    /// The organizations, which are the user's groups.
    pub organizations: Vec<String>,
    /// The number of DNS and IP SANs.
    pub host_sans: usize,
    /// The number of other SANs, such as email addresses and URIs.
    pub other_sans: usize,
}

impl CertificateRequest {
    /// Parses a PEM request and verifies its signature. Upstream: `ParseCSR`.
    pub fn parse(pem: &[u8]) -> Result<CertificateRequest, ParseError> {
        let der = CertificateSigningRequestDer::from_pem_slice(pem).map_err(|_| ParseError::Pem)?;
        let (_, request) =
            X509CertificationRequest::from_der(&der).map_err(|error| ParseError::Der(error.to_string()))?;
        request.verify_signature().map_err(|_| ParseError::Signature)?;
        let subject = &request.certification_request_info.subject;
        let text = |value: &AttributeTypeAndValue<'_>| value.as_str().unwrap_or_default().to_owned();
        let mut parsed = CertificateRequest {
            common_name: subject.iter_common_name().next().map(text).unwrap_or_default(),
            organizations: subject.iter_organization().map(text).collect(),
            ..CertificateRequest::default()
        };
        for extension in request.requested_extensions().into_iter().flatten() {
            let ParsedExtension::SubjectAlternativeName(names) = extension else { continue };
            let is_host =
                |name: &&GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
            let hosts = names.general_names.iter().filter(is_host).count();
            parsed.host_sans += hosts;
            parsed.other_sans += names.general_names.len() - hosts;
        }
        Ok(parsed)
    }
}

/// Whether a CSR's condition with this status is in effect. Old clients set none, which counts as `True`.
pub fn is_in_effect(condition_status: &str) -> bool {
    condition_status != "False"
}

/// Why `status.certificate` is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// It has no PEM block.
    #[error("must contain at least one CERTIFICATE PEM block")]
    Empty,
    /// It has a block of another type, such as a key.
    #[error("only CERTIFICATE PEM blocks are allowed, found {0:?}")]
    BlockType(String),
    /// A block is no X.509 certificate.
    #[error("x509: malformed certificate")]
    Malformed,
}

/// Checks that PEM holds certificates and nothing else.
pub fn check_certificates(pem: &[u8]) -> Result<(), CertificateError> {
    let mut blocks = Pem::iter_from_buffer(pem).map_while(Result::ok).peekable();
    blocks.peek().ok_or(CertificateError::Empty)?;
    blocks.try_for_each(|block| match block.label.as_str() {
        "CERTIFICATE" => block.parse_x509().map(drop).map_err(|_| CertificateError::Malformed),
        _ => Err(CertificateError::BlockType(block.label)),
    })
}
