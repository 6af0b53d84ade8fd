//! Binds a node's client certificates to the machine that they were issued to, so that they can be revoked together.
//! K3s has no counterpart.
//!
//! The binding is the subject's OU, `system:node:NAME:MACHINE`, which Kubernetes' authentication does not read.
//! Its L, `skiff:cluster:ID`, names the cluster, since two may have the same CAs.

use std::time::SystemTime;

use rcgen::DnType;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::{NodeCertificate, Pki, keys, subjects};

const NODE_USER: &str = "system:node:";
const CLUSTER_PREFIX: &str = "skiff:cluster:";

/// The node that a client certificate was issued to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeCredential {
    pub(crate) node: String,
    /// `None` in a certificate of K3s, of an earlier release or of a CertificateSigningRequest.
    pub(crate) machine: Option<String>,
    /// The cluster ID; `None` likewise.
    pub(crate) cluster: Option<String>,
    /// The start of its validity, in Unix seconds.
    pub(crate) not_before: i64,
}

impl NodeCredential {
    /// `None` if the certificate is not a node's.
    pub(crate) fn of(der: &[u8]) -> Option<NodeCredential> {
        // This runs for every request, and most certificates need no parsing.
        if !der.windows(NODE_USER.len()).any(|window| window == NODE_USER.as_bytes()) {
            return None;
        }
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let subject = parsed.subject();
        let user =
            subject.iter_common_name().next().and_then(|name| name.as_str().ok()?.strip_prefix(NODE_USER));
        let binding = subject
            .iter_organizational_unit()
            .find_map(|unit| unit.as_str().ok()?.strip_prefix(NODE_USER)?.split_once(':'));
        // A CertificateSigningRequest chooses its own OU, which must not stand for another node.
        let binding = binding.filter(|(node, _)| user.is_none_or(|user| user == *node));
        let cluster =
            subject.iter_locality().find_map(|place| place.as_str().ok()?.strip_prefix(CLUSTER_PREFIX));
        Some(NodeCredential {
            node: user.or(binding.map(|(node, _)| node))?.to_owned(),
            machine: binding.map(|(_, machine)| machine.to_owned()),
            cluster: cluster.map(str::to_owned),
            not_before: parsed.validity().not_before.timestamp(),
        })
    }
}

impl Pki {
    /// As [`Pki::sign`], for a client certificate that is bound to a machine.
    pub(crate) fn sign_for_machine(
        &self,
        kind: NodeCertificate,
        csr: &[u8],
        node: &str,
        machine: &str,
        cluster: Option<&str>,
        now: SystemTime,
    ) -> Result<String, String> {
        let key = keys::requested(csr)?;
        let (ca, request) = subjects::for_node(kind, node, &[]);
        let binding = format!("{NODE_USER}{node}:{machine}");
        let cluster = cluster.map(|id| format!("{CLUSTER_PREFIX}{id}"));
        let mut attributes = vec![(DnType::OrganizationalUnitName, binding.as_str())];
        attributes.extend(cluster.as_deref().map(|cluster| (DnType::LocalityName, cluster)));
        let _writing = self.writing.lock();
        self.authority(ca)?.issue_with(&request, attributes, &key, now, self.lifetime)
    }
}
