//! The metrics of `authentication-config` and of the issuers' keys. They are built for each scrape, so that the
//! series of an earlier file or a removed issuer do not stay.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/options/authenticationconfig/metrics`, and those of the `oidc` plugin.

use std::time::UNIX_EPOCH;

use prometheus::{GaugeVec, IntCounterVec, Opts, Registry, TextEncoder};
use sha2::{Digest, Sha256};

/// The attempts to load a document.
#[derive(Debug, Clone, Default)]
pub(super) struct History {
    /// Of the document that is in use.
    hash: Option<String>,
    successes: Attempts,
    failures: Attempts,
}

#[derive(Debug, Clone, Copy, Default)]
struct Attempts {
    count: u64,
    last_seconds: f64,
}

impl History {
    /// With the document that was loaded at the start.
    pub(super) fn new(hash: Option<String>) -> History {
        History { hash, ..History::default() }
    }

    pub(super) fn succeed(&mut self, hash: String) {
        self.hash = Some(hash);
        self.successes = Attempts { count: self.successes.count + 1, last_seconds: now() };
    }

    pub(super) fn fail(&mut self) {
        self.failures = Attempts { count: self.failures.count + 1, last_seconds: now() };
    }

    fn outcomes(&self) -> impl Iterator<Item = (&'static str, Attempts)> {
        [("success", self.successes), ("failure", self.failures)].into_iter().filter(|(_, all)| all.count > 0)
    }
}

/// Seconds since 1970, with their fraction.
pub(super) fn now() -> f64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}

pub(super) fn hash(data: impl AsRef<[u8]>) -> String {
    Sha256::digest(data).iter().fold("sha256:".to_owned(), |text, byte| format!("{text}{byte:02x}"))
}

/// In Prometheus's text format.
pub(super) fn render<'a>(
    server_id: &str,
    reloads: &History,
    issuers: impl Iterator<Item = (&'a str, History)>,
) -> prometheus::Result<String> {
    let (registry, id) = (Registry::new(), hash(server_id));
    let options = |name: &str, help: &str| {
        Opts::new(name, help).namespace("apiserver_authentication").const_label("apiserver_id_hash", &id)
    };
    let gauges = |name: &str, help: &str, labels: &[&str]| {
        let gauges = GaugeVec::new(options(name, help), labels)?;
        registry.register(Box::new(gauges.clone())).map(|()| gauges)
    };
    let counts = IntCounterVec::new(
        options("config_controller_automatic_reloads_total", "Changes of the file."),
        &["status"],
    )?;
    registry.register(Box::new(counts.clone()))?;
    let reloaded = gauges(
        "config_controller_automatic_reload_last_timestamp_seconds",
        "When the file was last reloaded.",
        &["status"],
    )?;
    for (status, attempts) in reloads.outcomes() {
        counts.with_label_values(&[status]).inc_by(attempts.count);
        reloaded.with_label_values(&[status]).set(attempts.last_seconds);
    }
    if let Some(hash) = &reloads.hash {
        gauges("config_controller_last_config_info", "The file in use.", &["hash"])?
            .with_label_values(&[hash])
            .set(1.0);
    }
    let fetched = gauges(
        "jwt_authenticator_jwks_fetch_last_timestamp_seconds",
        "When an issuer's keys were last fetched.",
        &["jwt_issuer_hash", "result"],
    )?;
    let keys = gauges(
        "jwt_authenticator_jwks_fetch_last_key_set_info",
        "An issuer's keys in use.",
        &["jwt_issuer_hash", "hash"],
    )?;
    for (url, fetches) in issuers {
        let issuer = hash(url);
        for (result, attempts) in fetches.outcomes() {
            fetched.with_label_values(&[issuer.as_str(), result]).set(attempts.last_seconds);
        }
        if let Some(hash) = &fetches.hash {
            keys.with_label_values(&[&issuer, hash]).set(1.0);
        }
    }
    TextEncoder::new().encode_to_string(&registry.gather())
}
