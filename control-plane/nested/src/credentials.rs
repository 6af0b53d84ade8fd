//! An inner cluster's CAs, which the controller keeps in the Secret `k3k-NAME-ca`, and kubeconfigs signed by them.
//!
//! Upstream: `pkg/controller/certs` and `pkg/controller/kubeconfig`, which fetch the CAs from a running server.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use skiff_control_plane::pki::{Ca, CertificateAuthority, DAY, PemKeyPair, SERVICE_KEY};
use skiff_kube::core::Secret;
use skiff_kube::{Api, ByteString, Client, Object};

use crate::api::{Cluster, CustomCas};
use crate::endpoint::Endpoint;
use crate::{Error, names};

/// The names of `customCAs.sources`, each with its CA; the last is the key of service account tokens.
pub const SOURCES: [(&str, Option<Ca>); 6] = [
    ("serverCA", Some(Ca::Server)),
    ("clientCA", Some(Ca::Client)),
    ("requestHeaderCA", Some(Ca::RequestHeader)),
    ("etcdServerCA", Some(Ca::EtcdServer)),
    ("etcdPeerCA", Some(Ca::EtcdPeer)),
    ("serviceAccountToken", None),
];

/// Whom a kubeconfig is for.
#[derive(Clone, Debug)]
pub struct User {
    /// The common name.
    pub name: String,
    /// The organizations; two at most.
    pub groups: Vec<String>,
    /// How long the certificate is valid.
    pub lifetime: Duration,
}

impl Default for User {
    /// The administrator, for a year.
    fn default() -> User {
        User {
            name: "system:admin".to_owned(),
            groups: vec!["system:masters".to_owned()],
            lifetime: DAY * 365,
        }
    }
}

/// The key that a file of `server/tls` has in the Secret.
pub(crate) fn secret_key(file: &str) -> String {
    file.replace('/', "-")
}

fn key_of(ca: Ca, ending: &str) -> String {
    secret_key(&format!("{}.{ending}", ca.path()))
}

pub(crate) fn value_of<'a>(secret: &'a Secret, key: &str) -> Result<&'a [u8], Error> {
    let value = secret.data.as_ref().and_then(|data| data.get(key));
    value
        .map(|value| &value.0[..])
        .ok_or_else(|| Error::NoKey { secret: secret.name().into(), key: key.into() })
}

pub(crate) async fn required(secrets: &Api<Secret>, name: &str) -> Result<Secret, Error> {
    secrets.get_optional(name).await?.ok_or_else(|| Error::NoSecret(name.to_owned()))
}

/// The data of a new Secret: the custom CAs, and a server and a client CA where there are none. A server generates
/// the others.
pub(crate) async fn generate(
    secrets: &Api<Secret>,
    custom: Option<&CustomCas>,
) -> Result<BTreeMap<String, ByteString>, Error> {
    let sources = custom.filter(|custom| custom.enabled != Some(false)).map(|custom| &custom.sources);
    let mut data = BTreeMap::new();
    for (source, ca) in SOURCES {
        let given = match sources.and_then(|sources| sources.get(source)) {
            Some(source) => Some(required(secrets, &source.secret_name).await?),
            None => None,
        };
        let (ca, certificate, key) = match (ca, given) {
            (None, Some(given)) => {
                data.insert(SERVICE_KEY.to_owned(), ByteString(value_of(&given, "tls.key")?.to_vec()));
                continue;
            }
            (Some(ca), Some(given)) => {
                let (certificate, key) = (value_of(&given, "tls.crt")?, value_of(&given, "tls.key")?);
                CertificateAuthority::from_pem(ca, certificate, key)
                    .map_err(|why| Error::Pki(format!("spec.customCAs.sources.{source}: {why}")))?;
                (ca, certificate.to_vec(), key.to_vec())
            }
            (Some(ca @ (Ca::Server | Ca::Client)), None) => {
                let PemKeyPair { certificate, key } = ca.generate().map_err(Error::Pki)?;
                (ca, certificate.into_bytes(), key.into_bytes())
            }
            (_, None) => continue,
        };
        data.extend([(key_of(ca, "crt"), ByteString(certificate)), (key_of(ca, "key"), ByteString(key))]);
    }
    Ok(data)
}

/// The two CAs that clients and kubelets need.
pub struct Authorities {
    pub(crate) server: CertificateAuthority,
    pub(crate) server_pem: Vec<u8>,
    client: CertificateAuthority,
    pub(crate) client_pem: Vec<u8>,
}

impl Authorities {
    /// Reads a cluster's from the host.
    ///
    /// # Errors
    /// The Secret is missing, forbidden or damaged.
    pub async fn get(host: &Arc<dyn Client>, cluster: &Cluster) -> Result<Authorities, Error> {
        let secrets = Api::namespaced(host, cluster.namespace());
        Authorities::of(&required(&secrets, &names::of(cluster.name(), "ca")).await?)
    }

    pub(crate) fn of(secret: &Secret) -> Result<Authorities, Error> {
        Authorities::load(|key| value_of(secret, key).map(<[u8]>::to_vec))
    }

    /// Reads them where the Secret is mounted.
    pub(crate) fn read(dir: &Path) -> Result<Authorities, Error> {
        Authorities::load(|key| std::fs::read(dir.join(key)).map_err(Error::file(dir.join(key))))
    }

    fn load(read: impl Fn(&str) -> Result<Vec<u8>, Error>) -> Result<Authorities, Error> {
        let load = |ca| {
            let pem = read(&key_of(ca, "crt"))?;
            let loaded = CertificateAuthority::from_pem(ca, &pem, &read(&key_of(ca, "key"))?);
            Ok::<_, Error>((loaded.map_err(Error::Pki)?, pem))
        };
        let ((server, server_pem), (client, client_pem)) = (load(Ca::Server)?, load(Ca::Client)?);
        Ok(Authorities { server, server_pem, client, client_pem })
    }

    pub(crate) fn identity(&self, user: &User) -> Result<PemKeyPair, Error> {
        self.client.issue_client(&user.name, &user.groups, user.lifetime).map_err(Error::Pki)
    }

    /// A kubeconfig with a new certificate.
    ///
    /// # Errors
    /// The certificate cannot be issued.
    pub fn kubeconfig(&self, endpoint: &Endpoint, user: &User) -> Result<String, Error> {
        let PemKeyPair { certificate, key } = self.identity(user)?;
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let server_name =
            endpoint.tls_server_name.as_ref().map(|name| format!("    tls-server-name: {}\n", quoted(name)));
        Ok(format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: default\n\
             clusters:\n- name: default\n  cluster:\n    server: {}\n{}    certificate-authority-data: {}\n\
             contexts:\n- name: default\n  context:\n    cluster: default\n    user: default\n\
             users:\n- name: default\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\n",
            quoted(&endpoint.url()),
            server_name.unwrap_or_default(),
            STANDARD.encode(&self.server_pem),
            STANDARD.encode(certificate),
            STANDARD.encode(key),
        ))
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::{FromDer, X509Certificate};

    use super::*;
    use crate::rest::certificates;

    fn authorities() -> Authorities {
        let pair = Ca::Client.generate().unwrap();
        let file =
            |key: &str| if key.ends_with(".crt") { pair.certificate.clone() } else { pair.key.clone() };
        Authorities::load(|key| Ok(file(key).into_bytes())).unwrap()
    }

    #[test]
    fn a_user_has_up_to_two_groups() {
        let user = |groups: &[&str]| User {
            name: "ada".to_owned(),
            groups: groups.iter().map(ToString::to_string).collect(),
            lifetime: DAY,
        };
        let pair = authorities().identity(&user(&["dev", "ops"])).unwrap();
        let chain = certificates(pair.certificate.as_bytes()).unwrap();
        let (_, certificate) = X509Certificate::from_der(&chain[0]).unwrap();
        assert_eq!(certificate.subject().to_string(), "CN=ada, O=dev, O=ops");
        let refused = authorities().identity(&user(&["a", "b", "c"])).err().unwrap();
        assert!(refused.to_string().contains("at most two"), "{refused}");
    }
}
