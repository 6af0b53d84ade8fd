//! Which requests each built-in signer accepts.
//!
//! Upstream: `ValidateKubeletClientCSR` and `ValidateKubeletServingCSR` in `pkg/apis/certificates`.

use skiff_kube::api::certificates::v1::CertificateSigningRequestSpec;
use skiff_kubeapis::certificates::{
    CertificateRequest, KUBE_APISERVER_CLIENT, KUBE_APISERVER_CLIENT_KUBELET, KUBELET_SERVING,
    LEGACY_UNKNOWN, ParseError,
};

/// Usages that every signer allows.
const KEY_USAGES: [&str; 2] = ["digital signature", "key encipherment"];

/// Why a signer refuses a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Invalid {
    #[error(transparent)]
    Request(#[from] ParseError),
    #[error("the signer is not built in")]
    UnknownSigner,
    #[error("usages must include {0:?}, and may only add {others}", others = KEY_USAGES.join(", "))]
    Usages(&'static str),
    #[error("subject common name must begin with \"system:node:\"")]
    CommonName,
    #[error("subject organization must be \"system:nodes\"")]
    Organization,
    #[error("email and URI subjectAltNames are not allowed")]
    OtherSans,
    #[error("DNS and IP subjectAltNames are not allowed")]
    HostSans,
    #[error("a DNS or IP subjectAltName is required")]
    NoHostSan,
}

/// Parses a CSR's request, and checks it against the rules of its signer.
pub(super) fn validate(spec: &CertificateSigningRequestSpec) -> Result<CertificateRequest, Invalid> {
    let request = CertificateRequest::parse(&spec.request.0)?;
    check(&spec.signer_name, &request, spec.usages.as_deref().unwrap_or_default())?;
    Ok(request)
}

fn check(signer_name: &str, request: &CertificateRequest, usages: &[String]) -> Result<(), Invalid> {
    let required = match signer_name {
        KUBE_APISERVER_CLIENT | KUBE_APISERVER_CLIENT_KUBELET => "client auth",
        KUBELET_SERVING => "server auth",
        LEGACY_UNKNOWN => return Ok(()),
        _ => return Err(Invalid::UnknownSigner),
    };
    let is_allowed = |usage: &String| usage == required || KEY_USAGES.contains(&usage.as_str());
    if !usages.iter().all(is_allowed) || !usages.iter().any(|usage| usage == required) {
        Err(Invalid::Usages(required))
    } else if signer_name == KUBE_APISERVER_CLIENT {
        Ok(())
    } else if request.common_name.strip_prefix("system:node:").is_none_or(str::is_empty) {
        Err(Invalid::CommonName)
    } else if request.organizations != ["system:nodes"] {
        Err(Invalid::Organization)
    } else if request.other_sans > 0 {
        Err(Invalid::OtherSans)
    } else if signer_name == KUBE_APISERVER_CLIENT_KUBELET && request.host_sans > 0 {
        Err(Invalid::HostSans)
    } else if signer_name == KUBELET_SERVING && request.host_sans == 0 {
        Err(Invalid::NoHostSan)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_signer_has_its_rules() {
        let subject = |name: &str, groups: &[&str]| CertificateRequest {
            common_name: name.to_owned(),
            organizations: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..CertificateRequest::default()
        };
        let (node, user) = (subject("system:node:a", &["system:nodes"]), subject("jane", &["a", "b"]));
        let serving = CertificateRequest { host_sans: 1, ..node.clone() };
        let check = |signer, request: &CertificateRequest, usages: &[&str]| {
            check(signer, request, &usages.iter().map(|usage| (*usage).to_owned()).collect::<Vec<_>>())
        };
        let (client, kubelet) = (KUBE_APISERVER_CLIENT, KUBE_APISERVER_CLIENT_KUBELET);
        assert_eq!(check(client, &user, &["client auth"]), Ok(()));
        assert_eq!(
            check(client, &user, &["client auth", "server auth"]),
            Err(Invalid::Usages("client auth"))
        );
        assert_eq!(check(client, &user, &["digital signature"]), Err(Invalid::Usages("client auth")));
        assert_eq!(check(kubelet, &node, &["client auth", "digital signature"]), Ok(()));
        assert_eq!(check(kubelet, &user, &["client auth"]), Err(Invalid::CommonName));
        assert_eq!(check(kubelet, &serving, &["client auth"]), Err(Invalid::HostSans));
        assert_eq!(check(KUBELET_SERVING, &serving, &["server auth"]), Ok(()));
        assert_eq!(check(KUBELET_SERVING, &node, &["server auth"]), Err(Invalid::NoHostSan));
        assert_eq!(check("example.com/mine", &user, &[]), Err(Invalid::UnknownSigner));
    }
}
