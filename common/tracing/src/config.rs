//! Where spans go, and how many. Upstream: `k8s.io/component-base/tracing/api/v1`.

use std::path::Path;

use http::uri::Authority;
use serde::Deserialize;
use skiff_apimachinery::{text, yaml};
use tonic::transport::Endpoint;

pub(crate) const MILLION: u32 = 1_000_000;
const MAX_FILE_BYTES: usize = 1 << 20;

/// A configuration that cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// The file cannot be read.
    #[error(transparent)]
    Read(#[from] std::io::Error),
    /// It is not YAML.
    #[error(transparent)]
    Yaml(#[from] yaml::YamlError),
    /// A field is unknown, missing or of the wrong type.
    #[error(transparent)]
    Field(#[from] serde_json::Error),
    /// It is of another kind or version.
    #[error("expected a TracingConfiguration of apiserver.config.k8s.io/v1")]
    Kind,
    /// The endpoint is invalid.
    #[error("endpoint must be HOST:PORT, dns:///HOST:PORT or unix:///PATH")]
    Endpoint,
    /// The sampling rate is out of range.
    #[error("samplingRatePerMillion must be from 0 to 1000000")]
    SamplingRate,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct File {
    api_version: String,
    kind: String,
    endpoint: Option<String>,
    sampling_rate_per_million: Option<i64>,
}

/// A valid collector address and sampling rate.
#[derive(Clone, Debug)]
pub struct TracingConfiguration {
    endpoint: String,
    pub(crate) collector: Box<Endpoint>,
    per_million: u32,
}

impl Default for TracingConfiguration {
    fn default() -> Self {
        let collector = Box::new(Endpoint::from_static("http://localhost:4317"));
        Self { endpoint: "localhost:4317".to_owned(), collector, per_million: 0 }
    }
}

impl TracingConfiguration {
    /// Reads the API server's `tracing-config-file`. It blocks.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&text::read(path, MAX_FILE_BYTES)?)
    }

    fn parse(text: &str) -> Result<Self, ConfigError> {
        let file: File = serde_json::from_value(yaml::parse(text)?.0.into_value())?;
        let version = file.api_version.strip_prefix("apiserver.config.k8s.io/");
        if file.kind != "TracingConfiguration" || !matches!(version, Some("v1" | "v1beta1" | "v1alpha1")) {
            return Err(ConfigError::Kind);
        }
        let mut config = Self::default();
        if let Some(endpoint) = file.endpoint.filter(|endpoint| !endpoint.is_empty()) {
            config.set_endpoint(&endpoint)?;
        }
        config.set_sampling_rate_per_million(file.sampling_rate_per_million.unwrap_or(0))?;
        Ok(config)
    }

    /// The collector, as it was given.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Sets the collector by its gRPC target name.
    pub fn set_endpoint(&mut self, target: &str) -> Result<(), ConfigError> {
        let url = if target.starts_with("unix:/") {
            target.to_owned()
        } else {
            let address = target.strip_prefix("dns:///").unwrap_or(target).parse::<Authority>().ok();
            let address =
                address.filter(|address| !address.host().is_empty() && address.port_u16().is_some());
            format!("http://{}", address.ok_or(ConfigError::Endpoint)?)
        };
        *self.collector = Endpoint::from_shared(url).map_err(|_| ConfigError::Endpoint)?;
        target.clone_into(&mut self.endpoint);
        Ok(())
    }

    /// How many of a million spans without a parent are sampled.
    pub fn sampling_rate_per_million(&self) -> u32 {
        self.per_million
    }

    /// Sets that rate.
    pub fn set_sampling_rate_per_million(&mut self, rate: i64) -> Result<(), ConfigError> {
        let rate = u32::try_from(rate).ok().filter(|rate| *rate <= MILLION);
        self.per_million = rate.ok_or(ConfigError::SamplingRate)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(version: &str, field: &str) -> Result<TracingConfiguration, ConfigError> {
        let text =
            format!("apiVersion: apiserver.config.k8s.io/{version}\nkind: TracingConfiguration\n{field}");
        TracingConfiguration::parse(&text)
    }

    #[test]
    fn each_version_and_form_of_endpoint_is_read() {
        for (version, field, url, rate) in [
            ("v1", "samplingRatePerMillion: 1000000", "http://localhost:4317/", MILLION),
            ("v1beta1", "endpoint: '[::1]:1'", "http://[::1]:1/", 0),
            ("v1alpha1", "endpoint: dns:///collector.test:2", "http://collector.test:2/", 0),
        ] {
            let config = parse(version, field).unwrap();
            assert_eq!((config.collector.uri().to_string(), config.per_million), (url.to_owned(), rate));
        }
        assert_eq!(parse("v1", "endpoint: unix:///otel.sock").unwrap().endpoint(), "unix:///otel.sock");
    }

    #[test]
    fn errors_name_their_cause() {
        for (version, field, named) in [
            ("v2", "", "expected a TracingConfiguration"),
            ("v1", "samplingRate: 1", "unknown field `samplingRate`"),
            ("v1", "samplingRatePerMillion: -1", "from 0 to 1000000"),
            ("v1", "samplingRatePerMillion: 1000001", "from 0 to 1000000"),
            ("v1", "endpoint: https://collector.test:4317", "HOST:PORT"),
            ("v1", "endpoint: collector.test", "HOST:PORT"),
        ] {
            let error = parse(version, field).unwrap_err().to_string();
            assert!(error.contains(named), "{field}: {error}");
        }
    }
}
