//! The role at `AWS_CONTAINER_CREDENTIALS_FULL_URI`, which the S3 library supports only with a token file.
//! Upstream: `getEcsTaskCredentials` of minio-go.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use chrono::{DateTime, TimeDelta, Utc};
use http::header::AUTHORIZATION;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use object_store::client::{HttpRequest, HttpRequestBody};
use serde::Deserialize;
use tokio::sync::Mutex;

use super::client::{Why, send, short_body};

/// How long before their expiration credentials are renewed.
const RENEW_BEFORE: TimeDelta = TimeDelta::minutes(5);

/// Quotes neither the URL nor the response: both may hold secrets.
#[derive(Debug, thiserror::Error)]
enum ContainerError {
    #[error("expected an https URL, or one with a loopback or link-local address")]
    Url,
    #[error("AWS_CONTAINER_AUTHORIZATION_TOKEN has a control character")]
    Token,
    #[error(transparent)]
    Network(Why),
    #[error("the response is {0}")]
    Status(http::StatusCode),
    #[error("the response has no valid credentials")]
    Response,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Issued {
    access_key_id: String,
    secret_access_key: String,
    token: Option<String>,
    expiration: Option<DateTime<Utc>>,
}

pub(super) struct Container {
    http: reqwest::Client,
    url: String,
    authorization: Option<String>,
    /// With their expiration.
    cached: Mutex<Option<(DateTime<Utc>, Arc<AwsCredential>)>>,
}

impl std::fmt::Debug for Container {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Container").finish_non_exhaustive()
    }
}

/// Whether credentials from there cross no network in clear text.
fn is_private(url: &http::Uri) -> bool {
    let host = url.host().unwrap_or_default();
    let is_local = match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
        Ok(IpAddr::V6(address)) => address.is_loopback(),
        Err(_) => host == "localhost",
    };
    url.scheme_str() == Some("https") || url.scheme_str() == Some("http") && is_local
}

impl Container {
    pub(super) fn new(http: reqwest::Client, url: String, authorization: Option<String>) -> Container {
        Container { http, url, authorization, cached: Mutex::default() }
    }

    async fn fetch(&self) -> Result<Issued, ContainerError> {
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        let url = reqwest::Url::parse(&self.url).ok().and_then(|url| url.as_str().parse::<http::Uri>().ok());
        *request.uri_mut() = url.filter(is_private).ok_or(ContainerError::Url)?;
        if let Some(token) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, token.parse().map_err(|_| ContainerError::Token)?);
        }
        let response = send(&self.http, request).await.map_err(|(_, why)| ContainerError::Network(why))?;
        if !response.status().is_success() {
            return Err(ContainerError::Status(response.status()));
        }
        serde_json::from_slice(&short_body(response.into_body()).await).map_err(|_| ContainerError::Response)
    }
}

#[async_trait]
impl CredentialProvider for Container {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut cached = self.cached.lock().await;
        if let Some((_, key)) = cached.as_ref().filter(|(until, _)| Utc::now() + RENEW_BEFORE < *until) {
            return Ok(key.clone());
        }
        let issued = self.fetch().await.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: format!("AWS_CONTAINER_CREDENTIALS_FULL_URI: {error}").into(),
        })?;
        let token = issued.token.filter(|token| !token.is_empty());
        let key = Arc::new(AwsCredential {
            key_id: issued.access_key_id,
            secret_key: issued.secret_access_key,
            token,
        });
        *cached = issued.expiration.map(|until| (until, key.clone()));
        Ok(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clear_text_stays_on_the_machine() {
        let urls = ["http://[::1]:1/a", "https://role.invalid", "http://role.invalid"];
        assert_eq!(urls.map(|url| is_private(&url.parse().unwrap())), [true, true, false]);
    }
}
