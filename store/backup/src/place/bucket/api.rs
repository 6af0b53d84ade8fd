//! Listings that the S3 library lacks (incomplete uploads), or fails on when a foreign object has
//! an unusual name.

use std::time::Duration;

use futures::StreamExt;
use object_store::client::{HttpClient, HttpRequest, HttpRequestBody};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;

use super::client::with_causes;
use super::listing::{Object, Objects, Page, Query, Upload, Uploads};
use crate::{Error, Result};

/// How often a page is requested whose body breaks off.
const MAX_ATTEMPTS: usize = 10;
/// Size limit of a listing page: 1000 keys of 1024 bytes, plus markup.
const PAGE: usize = 8 << 20;
const MAX_PAGES: usize = 10_000;
/// What SigV4 encodes in a query. A space as `+` is a plus to some services.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Lists a bucket.
pub(super) struct Api {
    pub(super) http: HttpClient,
    /// URL of the bucket.
    pub(super) url: String,
    pub(super) timeout: Duration,
}

impl Api {
    /// The objects whose keys start with a prefix, and have no slash after it.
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
        let body = tokio::time::timeout(self.timeout, self.page(query)).await;
        let body = body.map_err(|_| self.failed(format_args!("no response within {:?}", self.timeout)))??;
        quick_xml::de::from_reader(&body[..])
            .map_err(|error| self.failed(format_args!("invalid object listing: {error}")))
    }

    async fn page(&self, query: &[(&str, &str)]) -> Result<Vec<u8>> {
        let pairs: Vec<_> = query
            .iter()
            .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, RESERVED)))
            .collect();
        let url = reqwest::Url::parse(&format!("{}/?{}", self.url, pairs.join("&")));
        let url = url.map_err(|error| self.failed(error))?;
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = url.as_str().parse::<http::Uri>().map_err(|error| self.failed(error))?;
        let mut attempts = 0;
        'request: loop {
            attempts += 1;
            let response =
                self.http.execute(request.clone()).await.map_err(|error| self.failed(with_causes(&error)))?;
            let (mut pieces, mut body) = (response.into_body().bytes_stream(), Vec::new());
            while let Some(piece) = pieces.next().await {
                match piece {
                    Ok(piece) if body.len() + piece.len() <= PAGE => body.extend_from_slice(&piece),
                    Ok(_) => return Err(self.failed("the object listing is too large")),
                    Err(_) if attempts < MAX_ATTEMPTS => continue 'request,
                    Err(error) => return Err(self.failed(error)),
                }
            }
            return Ok(body);
        }
    }

    fn failed(&self, why: impl std::fmt::Display) -> Error {
        Error::place(&self.url, why)
    }
}
