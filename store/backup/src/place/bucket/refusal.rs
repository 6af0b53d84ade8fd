//! A provider's error response, without secrets. Upstream: `ErrorResponse` of minio-go.

use std::fmt;

use http::StatusCode;
use http::response::Parts;

/// The most characters that are shown of a code or a message.
const MAX_CHARS: usize = 600;
/// A shorter secret would match ordinary words.
const MIN_SECRET: usize = 7;
/// Codes that are retried whatever their status.
const TRANSIENT: [&str; 8] = [
    "InternalError",
    "OperationAborted",
    "RequestLimitExceeded",
    "RequestThrottled",
    "RequestTimeout",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
];

/// The code and message of an S3 error. The rest of its body repeats the request, session token included.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    pub(super) status: StatusCode,
    code: String,
    message: String,
    /// The bucket's region, if the request was for another.
    region: String,
}

impl Refusal {
    pub(super) fn new(head: &Parts, body: &[u8], secrets: &[&str]) -> Refusal {
        let body = String::from_utf8_lossy(body);
        let element = |name: &str| {
            let (_, from) = body.split_once(&format!("<{name}>"))?;
            Some(from.split_once(&format!("</{name}>"))?.0)
        };
        let header = head.headers.get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let region = element("Region").or(header.filter(|_| head.status.is_redirection()));
        let [code, message, region] = [element("Code"), element("Message"), region]
            .map(|text| sanitize(text.unwrap_or_default(), secrets));
        let region = if head.status.is_redirection() || code == "AuthorizationHeaderMalformed" {
            region
        } else {
            String::new()
        };
        Refusal { status: head.status, code, message, region }
    }

    /// The refusal among the causes of an error.
    pub(super) fn behind<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Refusal> {
        std::iter::successors(Some(error), |cause| cause.source()).find_map(|cause| cause.downcast_ref())
    }

    pub(super) fn is_transient(&self) -> bool {
        // Besides S3's own, those of gateways and of Cloudflare.
        matches!(self.status.as_u16(), 408 | 429 | 499 | 500 | 502..=504 | 520..=524)
            || TRANSIENT.contains(&self.code.as_str())
    }

    fn hint(&self) -> Option<&'static str> {
        Some(match self.code.as_str() {
            "InvalidObjectState" => {
                "the object is archived: restore it at the provider, as with `aws s3api restore-object`, and \
                 repeat the command once it is available"
            }
            "RequestTimeTooSkewed" => "set this machine's clock",
            _ => return None,
        })
    }
}

fn sanitize(xml: &str, secrets: &[&str]) -> String {
    let mut text = quick_xml::escape::unescape(xml).map_or_else(|_| xml.to_owned(), Into::into);
    for secret in secrets.iter().filter(|secret| secret.len() >= MIN_SECRET) {
        text = text.replace(secret, "[redacted]");
    }
    text.trim().chars().take(MAX_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.status)?;
        for part in [&self.code, &self.message].into_iter().filter(|part| !part.is_empty()) {
            write!(f, ": {part}")?;
        }
        if !self.region.is_empty() {
            write!(f, " (set the S3 region to {})", self.region)?;
        }
        self.hint().map_or(Ok(()), |hint| write!(f, " ({hint})"))
    }
}

impl std::error::Error for Refusal {}
