//! Signs and retries every request to a bucket. Upstream: `executeMethod` of minio-go.
//!
//! The S3 library could do both, but it sends no `Content-MD5`, decides on a retry by the status alone, and has no
//! reason for a failed HEAD or a redirect. Object Lock needs a checksum with each PUT, and `Content-MD5` is the one
//! that every provider accepts.

use std::time::Duration;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{AUTHORIZATION, RANGE};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt;
use md5::{Digest as _, Md5};
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep};

use super::client::{Why, send, short_body};
use super::refusal::Refusal;

/// The initial retry delay; it doubles on each attempt.
const FIRST_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(5);
/// For how long after its first failure a request is retried, within its timeout.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

pub(super) struct Transport {
    pub(super) http: reqwest::Client,
    pub(super) credentials: AwsCredentialProvider,
    pub(super) region: String,
    pub(super) timeout: Duration,
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

/// Why an attempt failed.
enum Failure {
    Refused(Refusal),
    Network(Why),
    Unsigned(Why),
}

impl Failure {
    fn is_transient(&self) -> bool {
        match self {
            Failure::Refused(refusal) => refusal.is_transient(),
            Failure::Network(why) => !why.0.contains("invalid peer certificate"),
            Failure::Unsigned(_) => false,
        }
    }
}

/// An error of the kind that the S3 library does not retry again.
fn permanent(error: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, error)
}

/// Gives a PUT its `Content-MD5`, and returns the SHA-256 of its body.
async fn add_checksum(request: &mut HttpRequest) -> Result<Vec<u8>, HttpError> {
    let (mut body, mut pieces) = (request.body().clone(), Vec::new());
    while let Some(frame) = body.frame().await {
        pieces.extend(frame?.into_data().ok());
    }
    let hash = move || {
        let (mut md5, mut sha256) = (Md5::default(), Sha256::default());
        for piece in &pieces {
            md5.update(piece);
            sha256.update(piece);
        }
        (BASE64_STANDARD.encode(md5.finalize()), sha256.finalize().to_vec())
    };
    let (md5, sha256) = tokio::task::spawn_blocking(hash).await.map_err(permanent)?;
    request.headers_mut().insert("content-md5", HeaderValue::try_from(md5).map_err(permanent)?);
    Ok(sha256)
}

impl Transport {
    async fn attempt(
        &self,
        mut request: HttpRequest,
        sha256: Option<&[u8]>,
    ) -> Result<HttpResponse, Failure> {
        let unsigned = |error: object_store::Error| Failure::Unsigned(Why(error.to_string()));
        let key = self.credentials.get_credential().await.map_err(unsigned)?;
        let token = key.token.as_deref().unwrap_or_default();
        // The signer would panic.
        if [key.key_id.as_str(), token, self.region.as_str()]
            .iter()
            .any(|text| HeaderValue::from_str(text).is_err())
        {
            let why = "the access key, session token or region has a line break or another control character";
            return Err(Failure::Unsigned(Why(why.to_owned())));
        }
        AwsAuthorizer::new(&key, "s3", &self.region).try_authorize(&mut request, sha256).map_err(unsigned)?;
        let authorization = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let signature = authorization.and_then(|text| text.rsplit('=').next()).unwrap_or_default().to_owned();
        let is_post = request.method() == Method::POST;

        let response = send(&self.http, request).await.map_err(|(_, why)| Failure::Network(why))?;
        if response.status().is_success() && !is_post {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = short_body(body).await;
        // The completion of an upload can fail after its status has been sent.
        if head.status.is_success() && !String::from_utf8_lossy(&body).contains("<Error>") {
            return Ok(HttpResponse::from_parts(head, body.into()));
        }
        Err(Failure::Refused(Refusal::new(&head, &body, &[token, &key.secret_key, &key.key_id, &signature])))
    }

    /// The response to a HEAD has no body, so its reason takes a GET.
    async fn explain(&self, mut request: HttpRequest, refusal: Refusal) -> Refusal {
        if request.method() != Method::HEAD || refusal.status == StatusCode::NOT_FOUND {
            return refusal;
        }
        *request.method_mut() = Method::GET;
        request.headers_mut().insert(RANGE, HeaderValue::from_static("bytes=0-0"));
        match self.attempt(request, None).await {
            Err(Failure::Refused(explained)) if explained.status == refusal.status => explained,
            _ => refusal,
        }
    }
}

#[async_trait]
impl HttpService for Transport {
    /// Any status but a success is an error with a [`Refusal`].
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // It ends before the caller's timeout, which would hide the reason.
        let (started, mut limit, mut delay) = (Instant::now(), self.timeout - self.timeout / 10, FIRST_DELAY);
        let is_put = request.method() == Method::PUT;
        let sha256 = if is_put { Some(add_checksum(&mut request).await?) } else { None };
        loop {
            let failure = match self.attempt(request.clone(), sha256.as_deref()).await {
                Ok(response) => return Ok(response),
                Err(failure) => failure,
            };
            limit = limit.min(started.elapsed() + RETRY_PERIOD);
            if !failure.is_transient() || started.elapsed() + delay >= limit {
                return Err(match failure {
                    Failure::Refused(refusal) => permanent(self.explain(request, refusal).await),
                    Failure::Network(why) | Failure::Unsigned(why) => permanent(why),
                });
            }
            sleep(delay).await;
            delay = (delay * 2).min(MAX_DELAY);
        }
    }
}
