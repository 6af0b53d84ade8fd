//! The Secrets with the token and the CAs that a user gives a new cluster. Upstream: `cli/cmds/cluster_create.go`.

use std::collections::BTreeMap;
use std::path::Path;

use skiff_control_plane::files;
use skiff_control_plane::pki::SERVICE_KEY;
use skiff_kube::core::{Secret, SecretReference};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{ByteString, Object, ObjectKey};

use super::{Error, Host};
use crate::api::{ClusterSpec, CredentialSource};
use crate::credentials::SOURCES;
use crate::names;

fn secret<'a>(cluster: &ObjectKey, part: &str, data: impl IntoIterator<Item = (&'a str, Vec<u8>)>) -> Secret {
    let metadata = ObjectMeta {
        name: Some(names::of(&cluster.name, part)),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(names::secret_labels(&cluster.name)),
        ..ObjectMeta::default()
    };
    let data: BTreeMap<_, _> =
        data.into_iter().map(|(key, value)| (key.to_owned(), ByteString(value))).collect();
    Secret { metadata, data: Some(data), ..Secret::default() }
}

/// Creates a Secret. One with other data stays: it may be the token of data that was kept.
pub async fn create_secret(host: &Host, secret: &Secret) -> Result<(), Error> {
    let api = host.api::<Secret>(secret.namespace());
    match api.create(secret).await {
        Err(error) if error.is_already_exists() && api.get(secret.name()).await?.data == secret.data => {
            Ok(())
        }
        created => Ok(created.map(drop)?),
    }
}

/// The Secrets for the CAs in a directory, which it enters in the spec.
pub fn custom_cas(cluster: &ObjectKey, dir: &Path, spec: &mut ClusterSpec) -> Result<Vec<Secret>, Error> {
    let mut secrets = Vec::new();
    for (source, ca) in SOURCES {
        let wanted = match ca {
            Some(ca) => {
                vec![("tls.crt", format!("{}.crt", ca.path())), ("tls.key", format!("{}.key", ca.path()))]
            }
            None => vec![("tls.key", SERVICE_KEY.to_owned())],
        };
        let read = |(key, file): (&'static str, String)| {
            let path = dir.join(file);
            let text = files::read_line(&path)?
                .ok_or_else(|| format!("--custom-certs: {} is missing", path.display()))?;
            Ok((key, format!("{}\n", skiff_apimachinery::text::with_line_feeds(&text)).into_bytes()))
        };
        let data = wanted.into_iter().map(read).collect::<Result<Vec<_>, String>>().map_err(Error::File)?;
        let secret = secret(cluster, &format!("custom-{}", source.to_ascii_lowercase()), data);
        let named = CredentialSource { secret_name: secret.name().to_owned() };
        spec.custom_cas.get_or_insert_default().sources.insert(source.to_owned(), named);
        secrets.push(secret);
    }
    Ok(secrets)
}

/// The Secret for a token, which it enters in the spec.
pub fn token_secret(cluster: &ObjectKey, token: &str, spec: &mut ClusterSpec) -> Secret {
    let secret = secret(cluster, "token", [(names::TOKEN_KEY, token.as_bytes().to_vec())]);
    spec.token_secret_ref = Some(SecretReference { name: secret.metadata.name.clone(), namespace: None });
    secret
}
