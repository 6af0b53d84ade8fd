//! A projected service account token and its renewal. Upstream: pkg/kubelet/token.

use std::time::Duration;

use rand::RngExt;
use skiff_kube::api::authentication::v1::{BoundObjectReference, TokenRequestSpec};
use skiff_kube::clock::JumpDetector;
use skiff_kube::core::{Pod, ServiceAccountTokenProjection};
use skiff_kube::jiff::Timestamp;
use skiff_kube::{Backoff, Error};
use tokio::time::Instant;

use crate::{RETRY, Sources, with_timeout};

const DEFAULT_EXPIRATION_SECONDS: i64 = 3600;
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// Bounds the rate of requests where tokens seem to expire at once.
const MIN_AGE: Duration = Duration::from_secs(20);
const MAX_JITTER: Duration = Duration::from_secs(10);

/// No `Debug`: it holds a secret.
pub(crate) struct Token {
    /// The last one that was issued. It is kept for when another file of its volume changes.
    pub(crate) value: Option<String>,
    /// Why the last request failed, if it did.
    pub(crate) error: Option<Error>,
    /// When to make the next request.
    pub(crate) due: Instant,
    backoff: Backoff,
    clock: JumpDetector,
}

impl Default for Token {
    fn default() -> Self {
        Self { value: None, error: None, due: Instant::now(), backoff: RETRY, clock: JumpDetector::default() }
    }
}

impl Token {
    pub(crate) async fn renew_if_due(
        &mut self,
        projection: &ServiceAccountTokenProjection,
        pod: &Pod,
        sources: &dyn Sources,
    ) {
        if !self.clock.has_jumped() && Instant::now() < self.due {
            return;
        }
        let delay = match request(projection, pod, sources).await {
            Ok((value, life)) => {
                (self.value, self.error) = (Some(value), None);
                self.backoff.reset();
                let jitter = MAX_JITTER.mul_f64(rand::rng().random_range(0.0..1.0));
                (life - life / 5).clamp(MIN_AGE, MAX_AGE) - jitter
            }
            Err(error) => {
                self.error = Some(error);
                self.backoff.jittered()
            }
        };
        self.due = Instant::now() + delay;
    }
}

/// A new token, bound to the pod, and how long it lives.
async fn request(
    projection: &ServiceAccountTokenProjection,
    pod: &Pod,
    sources: &dyn Sources,
) -> Result<(String, Duration), Error> {
    let requested = projection.expiration_seconds.unwrap_or(DEFAULT_EXPIRATION_SECONDS);
    let spec = TokenRequestSpec {
        audiences: projection.audience.clone().filter(|audience| !audience.is_empty()).map(|one| vec![one]),
        bound_object_ref: Some(BoundObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            name: pod.metadata.name.clone(),
            uid: pod.metadata.uid.clone(),
        }),
        expiration_seconds: Some(requested),
    };
    let status = with_timeout(sources.token(spec)).await?;
    let value = status.token.filter(|token| !token.is_empty());
    let value = value.ok_or_else(|| Error::Decode("the TokenRequest has no token".to_owned()))?;
    // The server may grant less than was asked. An expiry in the past means that our clock is wrong.
    let granted =
        status.expiration_timestamp.map(|expiry| expiry.0.as_second() - Timestamp::now().as_second());
    let life = granted.filter(|granted| *granted > 0).map_or(requested, |granted| granted.min(requested));
    Ok((value, Duration::from_secs(life.max(0).unsigned_abs())))
}
