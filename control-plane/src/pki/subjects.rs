//! The CAs and the subjects of their certificates. The names are frozen: Kubernetes RBAC and K3s's tools
//! depend on them.

use std::net::IpAddr;

use rcgen::{DistinguishedName, DnType, DnValue};
use x509_parser::asn1_rs::Tag;
use x509_parser::prelude::X509Certificate;

use super::{Names, NodeCertificate};

/// A CA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ca {
    /// Signs serving certificates.
    Server,
    /// Signs client certificates.
    Client,
    /// Signs the front proxy's certificate for aggregated API servers.
    RequestHeader,
    /// Signs etcd's serving and client certificates.
    EtcdServer,
    /// Signs etcd's peer certificates.
    EtcdPeer,
}

impl Ca {
    /// All of them.
    pub const ALL: [Ca; 5] = [Ca::Server, Ca::Client, Ca::RequestHeader, Ca::EtcdServer, Ca::EtcdPeer];

    /// The path of its files under `server/tls`, without the extension.
    #[must_use]
    pub fn path(self) -> &'static str {
        match self {
            Ca::Server => "server-ca",
            Ca::Client => "client-ca",
            Ca::RequestHeader => "request-header-ca",
            Ca::EtcdServer => "etcd/server-ca",
            Ca::EtcdPeer => "etcd/peer-ca",
        }
    }

    /// The common name prefix of a generated CA.
    #[must_use]
    pub fn title(self) -> &'static str {
        match self {
            Ca::Server => "skiff-server-ca",
            Ca::Client => "skiff-client-ca",
            Ca::RequestHeader => "skiff-request-header-ca",
            Ca::EtcdServer => "etcd-server-ca",
            Ca::EtcdPeer => "etcd-peer-ca",
        }
    }
}

/// The extended key usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Use {
    /// Server authentication.
    Server,
    /// Client authentication.
    Client,
    /// Both.
    Both,
}

/// Which SANs a certificate has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sans {
    None,
    Own,
    OwnAndPublic,
}

/// One of the server's own leaf certificates.
#[derive(Debug)]
pub struct Leaf {
    /// The path of its files under `server/tls`, without the extension.
    pub path: &'static str,
    /// What `certificate rotate --service` calls it.
    pub service: &'static str,
    /// Its issuer.
    pub ca: Ca,
    common_name: &'static str,
    organization: Option<&'static str>,
    usage: Use,
    sans: Sans,
}

/// The contents of a certificate to issue.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) common_name: String,
    pub(super) organization: Option<String>,
    pub(super) usage: Use,
    pub(super) names: Vec<String>,
}

const fn client(
    service: &'static str,
    path: &'static str,
    common_name: &'static str,
    organization: Option<&'static str>,
) -> Leaf {
    Leaf { path, service, ca: Ca::Client, common_name, organization, usage: Use::Client, sans: Sans::None }
}

const MASTERS: Option<&str> = Some("system:masters");

/// The server's own certificates.
pub const LEAVES: &[Leaf] = &[
    client("admin", "client-admin", "system:admin", MASTERS),
    client("supervisor", "client-supervisor", "system:skiff-supervisor", MASTERS),
    client("controller-manager", "client-controller", "system:kube-controller-manager", None),
    client("scheduler", "client-scheduler", "system:kube-scheduler", None),
    client("api-server", "client-kube-apiserver", "system:apiserver", MASTERS),
    client("kube-proxy", "client-kube-proxy", "system:kube-proxy", None),
    client("skiff-controller", "client-skiff-controller", "system:skiff-controller", None),
    client("cloud-controller", "client-skiff-cloud-controller", "skiff-cloud-controller-manager", None),
    Leaf { ca: Ca::RequestHeader, ..client("auth-proxy", "client-auth-proxy", "system:auth-proxy", None) },
    Leaf {
        ca: Ca::Server,
        usage: Use::Server,
        sans: Sans::OwnAndPublic,
        ..client("api-server", "serving-kube-apiserver", "kube-apiserver", None)
    },
    Leaf { ca: Ca::EtcdServer, ..client("etcd", "etcd/client", "etcd-client", None) },
    Leaf {
        ca: Ca::EtcdServer,
        usage: Use::Both,
        sans: Sans::Own,
        ..client("etcd", "etcd/server-client", "etcd-server", None)
    },
    Leaf {
        ca: Ca::EtcdPeer,
        usage: Use::Both,
        sans: Sans::Own,
        ..client("etcd", "etcd/peer-server-client", "etcd-peer", None)
    },
];

impl Leaf {
    pub(super) fn names(&self, names: &Names) -> Vec<String> {
        let mut wanted: Vec<String> = match self.sans {
            Sans::None => Vec::new(),
            Sans::Own => names.own.clone(),
            Sans::OwnAndPublic => names.own.iter().chain(&names.public).cloned().collect(),
        };
        wanted.sort();
        wanted.dedup();
        wanted
    }

    pub(super) fn request(&self, names: &[String]) -> Request {
        Request {
            common_name: self.common_name.to_owned(),
            organization: self.organization.map(str::to_owned),
            usage: self.usage,
            names: names.to_vec(),
        }
    }
}

/// The issuer and contents of a node's certificate.
pub(super) fn for_node(kind: NodeCertificate, node: &str, addresses: &[IpAddr]) -> (Ca, Request) {
    let request = |common_name: &str, organization: Option<&str>| Request {
        common_name: common_name.to_owned(),
        organization: organization.map(str::to_owned),
        usage: Use::Client,
        names: Vec::new(),
    };
    match kind {
        NodeCertificate::ServingKubelet => {
            let own = ["127.0.0.1".to_owned(), "localhost".to_owned(), node.to_owned()];
            let names = own.into_iter().chain(addresses.iter().map(ToString::to_string)).collect();
            (Ca::Server, Request { usage: Use::Server, names, ..request(node, None) })
        }
        NodeCertificate::ClientKubelet => {
            (Ca::Client, request(&format!("system:node:{node}"), Some("system:nodes")))
        }
        NodeCertificate::ClientKubeProxy => (Ca::Client, request("system:kube-proxy", None)),
        NodeCertificate::ClientController => (Ca::Client, request("system:skiff-controller", None)),
    }
}

/// Copies a certificate's subject.
pub(super) fn of(certificate: &X509Certificate<'_>) -> Result<DistinguishedName, String> {
    let unknown = || format!("the subject {} has unsupported attributes", certificate.subject());
    let mut name = DistinguishedName::new();
    for attribute in certificate.subject().iter_attributes() {
        let kind: Vec<u64> = attribute.attr_type().iter().ok_or_else(unknown)?.collect();
        let text = attribute.as_str().map_err(|_| unknown())?;
        let value = match attribute.attr_value().header.tag() {
            Tag::PrintableString => DnValue::PrintableString(text.try_into().map_err(|_| unknown())?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().map_err(|_| unknown())?),
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            _ => return Err(unknown()),
        };
        name.push(DnType::from_oid(&kind), value);
    }
    Ok(name)
}
