//! The S3 configuration of flags and requests. K3s: `EtcdS3` of `pkg/daemons/config`.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use skiff_backup::Result;
use skiff_backup::place::{Bucket, BucketConfig};

/// The default request timeout.
const TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// No bucket can have this name, so a server that does not know it refuses the request.
const DISABLED: &str = "(disabled)";

/// Followed by the name of a Secret. It is no valid bucket name either.
const CONFIG_SECRET: &str = "(secret) ";

/// An S3 bucket's configuration; unset strings are empty.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct S3 {
    /// Host, and port if it is not the usual one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub endpoint: String,
    /// The endpoint's CA bundle; see [`BucketConfig::endpoint_ca`].
    #[serde(rename = "endpointCA", skip_serializing_if = "String::is_empty")]
    pub endpoint_ca: String,
    /// Skip TLS certificate verification.
    #[serde(rename = "skipSSLVerify")]
    pub skip_ssl_verify: bool,
    /// Without TLS.
    pub insecure: bool,
    /// The access key ID.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub access_key: String,
    /// The secret access key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub secret_key: String,
    /// The session token of temporary credentials.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub session_token: String,
    /// The bucket's name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub bucket: String,
    /// `dns`, `path` or `auto`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub bucket_lookup: String,
    /// Its region.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// The key prefix.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub folder: String,
    /// URL of a proxy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub proxy: String,
    /// The request timeout. It is not serialized: each server uses its own.
    #[serde(skip)]
    pub timeout: Duration,
    /// Scheduled snapshots to keep; 0 for all.
    pub retention: usize,
}

impl std::fmt::Debug for S3 {
    /// Omits the credentials, since this may be logged.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let place = (&self.endpoint, &self.bucket, &self.folder);
        f.debug_tuple("S3").field(&place).finish_non_exhaustive()
    }
}

impl S3 {
    /// In a request: use no bucket, not even the server's own.
    #[must_use]
    pub fn disabled() -> S3 {
        S3 { bucket: DISABLED.to_owned(), ..S3::default() }
    }

    pub(super) fn is_disabled(&self) -> bool {
        self.bucket == DISABLED
    }

    /// Use the configuration in this Secret of kube-system, which a running server reads.
    #[must_use]
    pub fn from_config_secret(name: &str) -> S3 {
        S3 { bucket: format!("{CONFIG_SECRET}{name}"), ..S3::default() }
    }

    /// The name that was given to [`S3::from_config_secret`].
    #[must_use]
    pub fn config_secret(&self) -> Option<&str> {
        self.bucket.strip_prefix(CONFIG_SECRET)
    }

    /// Creates the bucket's client, without sending a request.
    ///
    /// # Errors
    /// [`skiff_backup::Error::Refused`] if the configuration is invalid.
    pub fn open(&self) -> Result<Bucket> {
        Bucket::new(BucketConfig {
            endpoint: self.endpoint.clone(),
            endpoint_ca: self.endpoint_ca.clone(),
            skip_ssl_verify: self.skip_ssl_verify,
            access_key: self.access_key.clone(),
            secret_key: self.secret_key.clone(),
            session_token: self.session_token.clone(),
            bucket: self.bucket.clone(),
            bucket_lookup: self.bucket_lookup.parse()?,
            region: self.region.clone(),
            folder: self.folder.clone(),
            proxy: self.proxy.clone(),
            insecure: self.insecure,
            timeout: if self.timeout.is_zero() { TIMEOUT } else { self.timeout },
        })
    }

    /// Fills unset fields from the server's configuration.
    #[must_use]
    pub(super) fn over(mut self, own: Option<&S3>) -> S3 {
        let is_inline = |s3: &S3| s3.config_secret().is_none();
        let Some(own) = own.filter(|own| is_inline(own) && is_inline(&self)) else { return self };
        // Never send the server's credentials to a different endpoint.
        let same = self.endpoint.is_empty() || self.endpoint == own.endpoint;
        let fill = |text: &mut String, own: &String| {
            if text.is_empty() {
                text.clone_from(own);
            }
        };
        if same && self.access_key.is_empty() && self.secret_key.is_empty() {
            self.access_key.clone_from(&own.access_key);
            self.secret_key.clone_from(&own.secret_key);
            self.session_token.clone_from(&own.session_token);
        }
        fill(&mut self.endpoint, &own.endpoint);
        fill(&mut self.endpoint_ca, &own.endpoint_ca);
        fill(&mut self.bucket, &own.bucket);
        fill(&mut self.bucket_lookup, &own.bucket_lookup);
        fill(&mut self.region, &own.region);
        fill(&mut self.folder, &own.folder);
        fill(&mut self.proxy, &own.proxy);
        self.timeout = own.timeout;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_k3s_sends_is_understood_and_completed() {
        let text = r#"{"bucket":"b","folder":"f","skipSSLVerify":true,"retention":3,"timeout":"5m0s","x":1}"#;
        let asked: S3 = serde_json::from_str(text).unwrap();
        let own = S3 {
            endpoint: "minio:9000".to_owned(),
            access_key: "hunter2".to_owned(),
            secret_key: "hunter2".to_owned(),
            folder: "own".to_owned(),
            ..S3::default()
        };
        let both = asked.clone().over(Some(&own));
        assert_eq!(
            (both.endpoint.as_str(), both.bucket.as_str(), both.folder.as_str()),
            ("minio:9000", "b", "f")
        );
        assert_eq!((both.secret_key.as_str(), both.retention), ("hunter2", 3));
        assert!(!format!("{both:?}").contains("hunter2"));
        let elsewhere = S3 { endpoint: "else:1".to_owned(), ..asked }.over(Some(&own));
        assert_eq!(elsewhere.secret_key, "", "the server's keys go nowhere else");
    }
}
