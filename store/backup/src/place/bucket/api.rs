//! Listings that the S3 library lacks (incomplete uploads), or fails on when a foreign object has
//! an unusual name.

use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::StreamExt;
use object_store::aws::{AmazonS3, AwsAuthorizer};
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::listing::{Object, Objects, Page, Query, Upload, Uploads};
use crate::{Error, Result};

/// The initial retry delay; it doubles on each attempt.
const FIRST_WAIT: Duration = Duration::from_millis(100);
const LONGEST_WAIT: Duration = Duration::from_secs(15);
/// Size limit of a listing page: 1000 keys of 1024 bytes, plus markup.
const PAGE: usize = 8 << 20;
const MAX_PAGES: usize = 10_000;
/// What SigV4 encodes in a query. A space as `+` is a plus to some services.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Lists a bucket.
pub(super) struct Api {
    pub(super) http: HttpClient,
    pub(super) s3: AmazonS3,
    /// URL of the bucket.
    pub(super) url: String,
    pub(super) region: String,
    pub(super) timeout: Duration,
}

/// Why a request failed, and whether it is retryable.
struct Failed {
    why: String,
    passing: bool,
}

impl Api {
    /// The objects directly under a prefix, which ends with a slash or is empty.
    pub(super) async fn objects(&self, prefix: &str) -> Result<Vec<Object>> {
        self.list::<Objects>(&[("list-type", "2"), ("prefix", prefix), ("delimiter", "/")]).await
    }

    /// Uploads under a prefix that were neither completed nor aborted.
    pub(super) async fn uploads(&self, prefix: &str) -> Result<Vec<Upload>> {
        self.list::<Uploads>(&[("uploads", ""), ("prefix", prefix)]).await
    }

    /// The items of all pages. Keys are requested URL-encoded: XML cannot represent every character.
    async fn list<P: Page>(&self, query: &[(&str, &str)]) -> Result<Vec<P::Item>> {
        let (mut found, mut from) = (Vec::new(), Query::new());
        for _ in 0..MAX_PAGES {
            let mut query = [query, &[("encoding-type", "url")]].concat();
            query.extend(from.iter().map(|(name, value)| (*name, value.as_str())));
            let (items, next) = self.ask::<P>(&query).await?.open();
            found.extend(items);
            match next {
                None => return Ok(found),
                Some(next) if next == from => {
                    return Err(Error::place(&self.url, "the object listing returned the same page again"));
                }
                Some(next) => from = next,
            }
        }
        Err(Error::place(&self.url, format_args!("the object listing exceeds {MAX_PAGES} pages")))
    }

    async fn ask<T: DeserializeOwned>(&self, query: &[(&str, &str)]) -> Result<T> {
        let failed = |why: String| Error::place(&self.url, why);
        let deadline = Instant::now() + self.timeout;
        let mut wait = FIRST_WAIT;
        loop {
            let late = || Failed { why: format!("no response within {:?}", self.timeout), passing: false };
            let asked = tokio::time::timeout_at(deadline, self.ask_once(query)).await;
            match asked.unwrap_or_else(|_| Err(late())) {
                Ok(body) => {
                    return quick_xml::de::from_reader(body.reader())
                        .map_err(|error| failed(format!("invalid object listing: {error}")));
                }
                Err(Failed { why, passing }) if !passing || Instant::now() + wait >= deadline => {
                    return Err(failed(why));
                }
                Err(_) => tokio::time::sleep(wait).await,
            }
            wait = (wait * 2).min(LONGEST_WAIT);
        }
    }

    async fn ask_once(&self, query: &[(&str, &str)]) -> Result<Bytes, Failed> {
        let lasting = |why: String| Failed { why, passing: false };
        let pairs =
            query.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, RESERVED)));
        let url = reqwest::Url::parse(&format!("{}/?{}", self.url, pairs.collect::<Vec<_>>().join("&")));
        let url = url.map_err(|error| lasting(error.to_string()))?;
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() =
            url.as_str().parse().map_err(|error: http::uri::InvalidUri| lasting(error.to_string()))?;
        let credential =
            self.s3.credentials().get_credential().await.map_err(|error| lasting(error.to_string()))?;
        let signed = AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None);
        signed.map_err(|error| lasting(error.to_string()))?;
        let passing = |why: String| Failed { why, passing: true };
        let response = self.http.execute(request).await.map_err(|error| passing(error.to_string()))?;
        let status = response.status();
        let mut pieces = response.into_body().bytes_stream();
        let mut body = Vec::new();
        while let Some(piece) = pieces.next().await {
            body.extend_from_slice(&piece.map_err(|error| passing(error.to_string()))?);
            if body.len() > PAGE {
                return Err(lasting("the object listing is too large".to_owned()));
            }
        }
        if status.is_success() {
            return Ok(body.into());
        }
        let why = format!("{status}: {}", String::from_utf8_lossy(&body));
        Err(Failed {
            why,
            passing: status.is_server_error() || status == http::StatusCode::TOO_MANY_REQUESTS,
        })
    }
}
