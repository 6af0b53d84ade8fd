//! The plugin `EventRateLimit`: per-server token buckets for event writes.
//!
//! Upstream: `plugin/pkg/admission/eventratelimit`.

use std::num::NonZeroU32;
use std::time::Instant;

use async_trait::async_trait;
use hashlink::LruCache;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::attributes::aggregate;
use super::config::{ConfigKind, Invalid};
use super::{AdmissionPlugin, Attributes};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;

/// Buckets of a limit that names no `cacheSize`.
const DEFAULT_CACHE_SIZE: usize = 4096;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventRateLimitConfig {
    limits: Vec<Limit>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Limit {
    #[serde(rename = "type")]
    scope: Scope,
    qps: NonZeroU32,
    burst: NonZeroU32,
    #[serde(default)]
    cache_size: usize,
}

/// The scope of a bucket.
#[derive(Clone, Copy, Debug, Deserialize)]
enum Scope {
    Server,
    Namespace,
    User,
    SourceAndObject,
}

impl EventRateLimitConfig {
    /// For a plugin that is enabled without a configuration, as K3s's hardening guide has it.
    pub(super) fn fallback() -> EventRateLimitConfig {
        let (qps, burst) = const { (NonZeroU32::new(100).unwrap(), NonZeroU32::new(1000).unwrap()) };
        EventRateLimitConfig { limits: vec![Limit { scope: Scope::Namespace, qps, burst, cache_size: 0 }] }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.limits.is_empty()
    }
}

impl ConfigKind for EventRateLimitConfig {
    const VERSIONS: &'static [(&'static str, &'static str)] =
        &[("eventratelimit.admission.k8s.io/v1alpha1", "Configuration")];

    fn check(&self) -> Result<(), Invalid> {
        if self.is_empty() { Err(Invalid::new("limits", "must not be empty")) } else { Ok(()) }
    }
}

pub(super) struct EventRateLimit(Vec<Enforcer>);

struct Enforcer {
    limit: Limit,
    /// Keyed by a hash, since the client controls the key's length.
    buckets: Mutex<LruCache<[u8; 32], Bucket>>,
}

#[derive(Clone, Copy)]
struct Bucket {
    tokens: f64,
    filled: Instant,
}

impl EventRateLimit {
    pub(super) fn new(config: &EventRateLimitConfig) -> EventRateLimit {
        EventRateLimit(config.limits.iter().copied().map(Enforcer::new).collect())
    }
}

impl Enforcer {
    fn new(limit: Limit) -> Enforcer {
        let size = if limit.cache_size == 0 { DEFAULT_CACHE_SIZE } else { limit.cache_size };
        Enforcer { limit, buckets: Mutex::new(LruCache::new(size)) }
    }

    fn key(&self, attributes: Attributes<'_>, event: &Value) -> String {
        match self.limit.scope {
            Scope::Server => String::new(),
            Scope::Namespace => attributes.target.namespace.clone(),
            Scope::User => attributes.writer.user.name.clone(),
            Scope::SourceAndObject => {
                let (source, about) = match attributes.target.resource.group.as_str() {
                    "" => (&event["source"], &event["involvedObject"]),
                    _ => (&event["deprecatedSource"], &event["regarding"]),
                };
                let source = ["component", "host"].map(|field| object::text(source, field));
                let about = ["kind", "namespace", "name", "uid", "apiVersion"]
                    .map(|field| object::text(about, field));
                source.concat() + &about.concat()
            }
        }
    }

    /// Takes a token if there is one.
    fn accepts(&self, key: &str, now: Instant) -> bool {
        let (qps, burst) = (f64::from(self.limit.qps.get()), f64::from(self.limit.burst.get()));
        let key: [u8; 32] = Sha256::digest(key).into();
        let mut buckets = self.buckets.lock();
        let before = buckets.get(&key).copied().unwrap_or(Bucket { tokens: burst, filled: now });
        let tokens = burst.min(before.tokens + now.duration_since(before.filled).as_secs_f64() * qps);
        let accepts = tokens >= 1.0;
        let left = if accepts { tokens - 1.0 } else { tokens };
        buckets.insert(key, Bucket { tokens: left, filled: now.max(before.filled) });
        accepts
    }
}

#[async_trait]
impl AdmissionPlugin for EventRateLimit {
    async fn validate(&self, _listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let Some(event) = attributes.written("Event").filter(|_| !attributes.writer.dry_run) else {
            return Ok(());
        };
        let now = Instant::now();
        let reached = self.0.iter().filter_map(|enforcer| {
            let (key, scope) = (enforcer.key(attributes, event), enforcer.limit.scope);
            (!enforcer.accepts(&key, now)).then(|| format!("limit reached on type {scope:?} for key {key}"))
        });
        // No `Retry-After`: clients are to drop the event, not to send it again.
        let refusal = |why| Error::new(429, "TooManyRequests", format!("Too many requests: {why}"));
        aggregate(reached).map_or(Ok(()), |why| Err(refusal(why)))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_bucket_refills_up_to_its_burst_and_the_least_recently_used_is_dropped() {
        let limit = json!({ "type": "Namespace", "qps": 2, "burst": 3, "cacheSize": 2 });
        let (enforcer, start) = (Enforcer::new(serde_json::from_value(limit).unwrap()), Instant::now());
        let accepted = |key: &str, millis: u64| {
            (0..9).filter(|_| enforcer.accepts(key, start + Duration::from_millis(millis))).count()
        };
        assert_eq!(
            [accepted("a", 0), accepted("a", 400), accepted("a", 1100), accepted("a", 60_000)],
            [3, 0, 2, 3]
        );
        assert_eq!(["b", "a", "c", "a", "b"].map(|key| accepted(key, 60_000)), [3, 0, 3, 0, 3]);
    }
}
