//! `--etcd-s3-config-secret`: the S3 configuration from a Secret, which is read at each use so that it can be
//! rotated. K3s: `pkg/etcd/s3/config_secret.go`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use skiff_apimachinery::duration;
use skiff_backup::place::{Backend, BucketConfig};
use skiff_kube::core::{ConfigMap, Secret};
use skiff_kube::{Api, Client};
use tokio::sync::watch;

use super::S3;

const NAMESPACE: &str = "kube-system";
/// How long reading a Secret may take, including the wait for the API server to start.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Why a Secret yields no bucket. No variant holds a credential.
#[derive(Debug, thiserror::Error)]
enum SecretError {
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
    #[error("this server's API server did not answer within {} s", READ_TIMEOUT.as_secs())]
    Timeout,
    #[error("unknown key {0:?}")]
    UnknownKey(String),
    #[error("the value of {key} is not {expected}")]
    InvalidValue { key: String, expected: &'static str },
    #[error("the key etcd-s3-bucket is missing or empty")]
    NoBucket,
    #[error("etcd-s3-endpoint-ca-name: {0}")]
    CaConfigMap(skiff_kube::Error),
    #[error(transparent)]
    Bucket(#[from] skiff_backup::Error),
}

/// The contents of a Secret.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SecretConfig {
    pub(super) s3: S3,
    /// Its `etcd-s3-retention`.
    pub(super) retention: Option<usize>,
    /// The ConfigMap with further CA bundles.
    ca_name: String,
    /// The keys that do not start with `etcd-s3`.
    ignored: Vec<String>,
}

impl SecretConfig {
    fn parse(secret: Secret) -> Result<SecretConfig, SecretError> {
        let mut config = SecretConfig::default();
        for (name, value) in secret.data.into_iter().flatten() {
            let key = name.to_ascii_lowercase().replace('_', "-");
            if !key.starts_with("etcd-s3") {
                config.ignored.push(name);
                continue;
            }
            let invalid = |expected| SecretError::InvalidValue { key: name.clone(), expected };
            let text = std::str::from_utf8(&value.0).map_err(|_| invalid("UTF-8"))?;
            let text = text.trim_start_matches('\u{feff}').trim().to_owned();
            let boolean = || match text.to_ascii_lowercase().as_str() {
                "1" | "t" | "true" => Ok(true),
                "0" | "f" | "false" => Ok(false),
                _ => Err(invalid("true or false")),
            };
            let s3 = &mut config.s3;
            match key.as_str() {
                "etcd-s3-access-key" => s3.access_key = text,
                "etcd-s3-secret-key" => s3.secret_key = text,
                "etcd-s3-session-token" => s3.session_token = text,
                "etcd-s3-bucket" => s3.bucket = text,
                "etcd-s3-bucket-lookup-type" => s3.bucket_lookup = text,
                "etcd-s3-endpoint" => s3.endpoint = text,
                "etcd-s3-endpoint-ca" => add_ca(s3, text.as_bytes()),
                "etcd-s3-endpoint-ca-name" => config.ca_name = text,
                "etcd-s3-folder" => s3.folder = text,
                "etcd-s3-proxy" => s3.proxy = text,
                "etcd-s3-region" => s3.region = text,
                "etcd-s3-insecure" | "etcd-s3-skip-ssl-verify" | "etcd-s3-timeout" | "etcd-s3-retention"
                    if text.is_empty() => {}
                "etcd-s3-insecure" => s3.insecure = boolean()?,
                "etcd-s3-skip-ssl-verify" => s3.skip_ssl_verify = boolean()?,
                "etcd-s3-timeout" => {
                    let nanos = duration::parse(&text).ok().and_then(|nanos| nanos.try_into().ok());
                    s3.timeout = Duration::from_nanos(nanos.ok_or_else(|| invalid("a duration such as 5m"))?);
                }
                "etcd-s3-retention" => {
                    config.retention = Some(text.parse().map_err(|_| invalid("a number of snapshots"))?);
                }
                // After a misspelt endpoint, the snapshots would go to Amazon.
                _ => return Err(SecretError::UnknownKey(name)),
            }
        }
        let (s3, defaults) = (&mut config.s3, BucketConfig::default());
        for (field, default) in [(&mut s3.endpoint, defaults.endpoint), (&mut s3.region, defaults.region)] {
            if field.is_empty() {
                *field = default;
            }
        }
        if config.s3.bucket.is_empty() { Err(SecretError::NoBucket) } else { Ok(config) }
    }

    async fn read(client: &Arc<dyn Client>, name: &str) -> Result<SecretConfig, SecretError> {
        let mut config = SecretConfig::parse(Api::namespaced(client, NAMESPACE).get(name).await?)?;
        if !config.ca_name.is_empty() {
            let bundles = Api::<ConfigMap>::namespaced(client, NAMESPACE).get(&config.ca_name).await;
            let ConfigMap { data, binary_data, .. } = bundles.map_err(SecretError::CaConfigMap)?;
            data.iter().flatten().for_each(|(_, pem)| add_ca(&mut config.s3, pem.as_bytes()));
            binary_data.iter().flatten().for_each(|(_, pem)| add_ca(&mut config.s3, &pem.0));
        }
        Ok(config)
    }
}

/// Adds a CA bundle in base64, so that it is never taken for the path of a file.
fn add_ca(s3: &mut S3, pem: &[u8]) {
    if !pem.is_empty() {
        STANDARD.encode_string(pem, &mut s3.endpoint_ca);
        s3.endpoint_ca.push(' ');
    }
}

/// A Secret's configuration, and its bucket.
type Opened = (SecretConfig, Arc<dyn Backend>);

/// Opens the buckets that Secrets describe.
#[derive(Default)]
pub(super) struct ConfigSecrets {
    /// Set once the API server runs.
    client: watch::Sender<Option<Arc<dyn Client>>>,
    /// Kept for its connections and cached metadata, until the Secret changes.
    last: Mutex<Option<Opened>>,
}

impl ConfigSecrets {
    pub(super) fn set_client(&self, client: Arc<dyn Client>) {
        self.client.send_replace(Some(client));
    }

    /// # Errors
    /// A message that names the Secret and the cause.
    pub(super) async fn open(&self, name: &str) -> Result<Opened, String> {
        let opened = tokio::time::timeout(READ_TIMEOUT, self.try_open(name)).await;
        let opened = opened.unwrap_or(Err(SecretError::Timeout));
        opened.map_err(|error| format!("S3 config Secret {NAMESPACE}/{name}: {error}"))
    }

    async fn try_open(&self, name: &str) -> Result<Opened, SecretError> {
        let mut clients = self.client.subscribe();
        let client = clients.wait_for(Option::is_some).await.ok().and_then(|client| client.clone());
        let config = SecretConfig::read(&client.ok_or(SecretError::Timeout)?, name).await?;
        if let Some(last) = self.last.lock().as_ref().filter(|(last, _)| *last == config) {
            return Ok(last.clone());
        }
        if !config.ignored.is_empty() {
            let keys = config.ignored.join(",");
            tracing::warn!(secret = name, keys, "ignoring unknown keys of the S3 config Secret");
        }
        let bucket: Arc<dyn Backend> = Arc::new(config.s3.open()?);
        Ok(self.last.lock().insert((config, bucket)).clone())
    }
}

#[cfg(test)]
mod tests {
    use skiff_kube::ByteString;

    use super::*;

    fn parse(data: &[(&str, &str)]) -> Result<SecretConfig, SecretError> {
        let data = data.iter().map(|(key, value)| ((*key).to_owned(), ByteString((*value).into())));
        SecretConfig::parse(Secret { data: Some(data.collect()), ..Secret::default() })
    }

    #[test]
    fn values_are_trimmed_and_defaults_are_those_of_the_flags() {
        let config = parse(&[
            ("etcd-s3-bucket", "\u{feff}b\r\n"),
            ("ETCD_S3_INSECURE", "True\n"),
            ("etcd-s3-skip-ssl-verify", ""),
            ("etcd-s3-endpoint-ca", "/etc/ca"),
            ("etcd-s3-timeout", "1m30s"),
            ("etcd-s3-retention", "0"),
            ("comment", "x"),
        ])
        .unwrap();
        let expected = S3 {
            bucket: "b".to_owned(),
            insecure: true,
            endpoint: "s3.amazonaws.com".to_owned(),
            endpoint_ca: "L2V0Yy9jYQ== ".to_owned(),
            region: "us-east-1".to_owned(),
            timeout: Duration::from_secs(90),
            ..S3::default()
        };
        assert_eq!((config.s3, config.retention), (expected, Some(0)));
        assert_eq!(config.ignored, ["comment"]);
    }

    #[test]
    fn an_error_names_the_key_and_never_its_value() {
        for key in ["etcd-s3-endpont", "etcd-s3-insecure", "etcd-s3-timeout", "etcd-s3-retention"] {
            let error = parse(&[("etcd-s3-bucket", "b"), (key, "hunter2")]).unwrap_err().to_string();
            assert!(error.contains(key) && !error.contains("hunter2"), "{error}");
        }
        assert!(parse(&[("etcd-s3-bucket", "b"), ("etcd-s3-timeout", "-1s")]).is_err());
        assert!(matches!(parse(&[("bucket", "b")]), Err(SecretError::NoBucket)));
    }
}
