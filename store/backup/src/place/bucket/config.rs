//! S3 settings, as in K3s.

use std::fmt;
use std::time::Duration;

use crate::{Error, Result};

/// Amazon's endpoint; each region's adds the region name.
const AMAZON: &str = "s3.amazonaws.com";

/// S3 connection settings. An empty string means unset.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketConfig {
    /// Host of the service, and its port if it is not the usual one.
    pub endpoint: String,
    /// CAs for the endpoint instead of the system's: space-separated files or base64 PEM; or PEM.
    pub endpoint_ca: String,
    /// Skip TLS verification.
    pub skip_ssl_verify: bool,
    /// Our credentials, with [`BucketConfig::secret_key`]; if both are unset, those of the
    /// environment, the shared credentials file or the machine's IAM role.
    pub access_key: String,
    /// The secret of the access key.
    pub secret_key: String,
    /// For temporary credentials.
    pub session_token: String,
    /// Name of the bucket.
    pub bucket: String,
    /// The bucket addressing style.
    pub bucket_lookup: Lookup,
    /// The bucket's region.
    pub region: String,
    /// Folder in the bucket.
    pub folder: String,
    /// Proxy URL; `none` disables it, overriding the environment.
    pub proxy: String,
    /// Speak HTTP without TLS.
    pub insecure: bool,
    /// Timeout of one request, including retries. An upload takes one request per
    /// [`Bucket::PART`](super::Bucket::PART) bytes.
    pub timeout: Duration,
}

/// Bucket addressing style.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lookup {
    /// Virtual-hosted style for services known to support it.
    #[default]
    Auto,
    /// In the host.
    Dns,
    /// In the path.
    Path,
}

impl std::str::FromStr for Lookup {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        match text.to_ascii_lowercase().as_str() {
            "" | "auto" => Ok(Self::Auto),
            "dns" => Ok(Self::Dns),
            "path" => Ok(Self::Path),
            _ => Err(Error::Refused(format!(
                "invalid bucket lookup type {text:?}: expected auto, dns or path"
            ))),
        }
    }
}

impl Default for BucketConfig {
    /// K3s's defaults.
    fn default() -> Self {
        Self {
            endpoint: AMAZON.to_owned(),
            endpoint_ca: String::new(),
            skip_ssl_verify: false,
            access_key: String::new(),
            secret_key: String::new(),
            session_token: String::new(),
            bucket: String::new(),
            bucket_lookup: Lookup::default(),
            region: "us-east-1".to_owned(),
            folder: String::new(),
            proxy: String::new(),
            insecure: false,
            timeout: Duration::from_secs(5 * 60),
        }
    }
}

impl fmt::Debug for BucketConfig {
    /// Without secrets; a proxy's URL may hold one.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketConfig")
            .field("endpoint", &self.endpoint)
            .field("bucket", &self.bucket)
            .field("region", &self.region)
            .field("folder", &self.folder)
            .finish_non_exhaustive()
    }
}

/// The URLs of a bucket.
pub(super) struct Urls {
    /// Of the bucket.
    pub(super) bucket: String,
    /// The base URL; the bucket name is appended as a path, unless it is in the host.
    pub(super) endpoint: String,
    pub(super) in_host: bool,
}

pub(super) fn invalid(error: impl fmt::Display) -> Error {
    Error::Refused(format!("invalid S3 configuration: {error}"))
}

/// The domain of the partition that an Amazon region is in.
pub(super) fn amazon_domain(region: &str) -> &'static str {
    let partitions = [("cn-", "amazonaws.com.cn"), ("us-iso-", "c2s.ic.gov"), ("us-isob-", "sc2s.sgov.gov")];
    partitions
        .into_iter()
        .find(|(prefix, _)| region.starts_with(prefix))
        .map_or("amazonaws.com", |(_, domain)| domain)
}

/// Only the dual-stack name has IPv6 addresses. Upstream: `getS3Endpoint` of minio-go.
fn amazon_endpoint(region: &str) -> String {
    let service = if region.starts_with("us-iso") { "s3" } else { "s3.dualstack" };
    format!("{service}.{region}.{}", amazon_domain(region))
}

impl BucketConfig {
    pub(super) fn urls(&self) -> Result<Urls> {
        let refused = |what: String| Err(Error::Refused(what));
        if self.bucket.is_empty() {
            return refused("no bucket name was given".to_owned());
        }
        let named = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
        if !self.bucket.chars().all(named) {
            return refused(format!("invalid bucket name {:?}", self.bucket));
        }
        let endpoint = match self.endpoint.as_str() {
            "" | AMAZON if !self.region.is_empty() => amazon_endpoint(&self.region),
            "" => AMAZON.to_owned(),
            endpoint => endpoint.trim_end_matches('/').to_owned(),
        };
        if !endpoint.chars().all(|c| c.is_ascii_alphanumeric() || "._-:[]".contains(c)) {
            return refused("invalid S3 endpoint: expected host or host:port, not a URL".to_owned());
        }
        let scheme = if self.insecure { "http" } else { "https" };
        let in_host = match self.bucket_lookup {
            Lookup::Dns => true,
            Lookup::Path => false,
            // The service's wildcard certificate does not cover a name with dots.
            Lookup::Auto if self.bucket.contains('.') && !self.insecure => false,
            Lookup::Auto => ["amazonaws.com", "amazonaws.com.cn", "aliyuncs.com", "storage.googleapis.com"]
                .iter()
                .any(|service| endpoint.ends_with(service)),
        };
        Ok(if in_host {
            let bucket = format!("{scheme}://{}.{endpoint}", self.bucket);
            Urls { endpoint: bucket.clone(), bucket, in_host }
        } else {
            let endpoint = format!("{scheme}://{endpoint}");
            Urls { bucket: format!("{endpoint}/{}", self.bucket), endpoint, in_host }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_endpoint_follows_the_region() {
        for (endpoint, region, expected) in [
            (AMAZON, "eu-west-1", "https://b.s3.dualstack.eu-west-1.amazonaws.com"),
            (AMAZON, "cn-north-1", "https://b.s3.dualstack.cn-north-1.amazonaws.com.cn"),
            ("s3.eu-west-1.amazonaws.com", "eu-west-1", "https://b.s3.eu-west-1.amazonaws.com"),
        ] {
            let [endpoint, region, bucket] = [endpoint, region, "b"].map(str::to_owned);
            let config = BucketConfig { endpoint, region, bucket, ..BucketConfig::default() };
            assert_eq!(config.urls().unwrap().bucket, expected);
        }
    }
}
