//! Certificate expiry monitoring: a metric, and warnings for a certificate that was not renewed or a CA that
//! needs rotation. K3s: `pkg/certmonitor`.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use prometheus::{GaugeVec, Opts};

use super::{Ca, CertificateFile, DAY, Pki};

/// How long before a CA's expiry warnings start, or in the last third of a shorter lifetime.
const CA_WARNING_PERIOD: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// How often a warning is repeated.
const WARNING_INTERVAL: Duration = DAY;

/// Under K3s's name, which dashboards know.
static REMAINING: LazyLock<GaugeVec> = LazyLock::new(|| {
    let options = Opts::new(
        "k3s_certificate_expiration_seconds",
        "Remaining lifetime in seconds of the certificate, labeled by certificate subject and usages.",
    );
    let gauge = GaugeVec::new(options, &["subject", "usages"]).expect("constant metric names are valid");
    if let Err(error) = prometheus::default_registry().register(Box::new(gauge.clone())) {
        tracing::warn!(%error, "failed to register the certificate expiry metric");
    }
    gauge
});

/// A file that needs attention, and the event reason.
type Notice = (String, &'static str);

/// Checks a server's certificates for expiry.
#[derive(Debug, Default)]
pub struct ExpiryMonitor {
    warned: BTreeMap<Notice, SystemTime>,
}

impl ExpiryMonitor {
    /// Updates the metric, and logs the warnings that are new or due again.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn check(&mut self, pki: &Pki, now: SystemTime) -> Result<(), String> {
        let checked = pki.check()?;
        measure(&checked, now);
        let notices = notices(&checked, now);
        self.warned.retain(|notice, at| {
            notices.contains_key(notice) && now.duration_since(*at).unwrap_or_default() < WARNING_INTERVAL
        });
        for ((file, reason), ends) in notices {
            if self.warned.contains_key(&(file.clone(), reason)) {
                continue;
            }
            self.warned.insert((file.clone(), reason), now);
            let days = ends.duration_since(now).unwrap_or_default().as_secs() / DAY.as_secs();
            match reason {
                AUTHORITY => tracing::warn!(
                    reason,
                    certificate = file,
                    days_left = days,
                    "a CA certificate is expiring: rotate it with skiff certificate rotate-ca"
                ),
                _ => tracing::warn!(
                    reason,
                    certificate = file,
                    days_left = days,
                    "a certificate is expiring and was not renewed; see earlier warnings for the cause"
                ),
            }
        }
        Ok(())
    }
}

/// The reasons of K3s's events.
const LEAF: &str = "CertificateExpirationWarning";
const AUTHORITY: &str = "CACertificateExpirationWarning";

fn measure(checked: &[CertificateFile], now: SystemTime) {
    // A CA appears in several files, and a rotated one has a second certificate.
    let mut soonest: BTreeMap<(String, String), f64> = BTreeMap::new();
    for facts in checked.iter().flat_map(|checked| &checked.facts) {
        let left = match facts.not_after.duration_since(now) {
            Ok(left) => left.as_secs_f64(),
            Err(over) => -over.duration().as_secs_f64(),
        };
        let known = soonest.entry((facts.subject.clone(), facts.usage_text())).or_insert(left);
        *known = known.min(left);
    }
    REMAINING.reset();
    for ((subject, usages), left) in soonest {
        REMAINING.with_label_values(&[&subject, &usages]).set(left);
    }
}

fn notices(checked: &[CertificateFile], now: SystemTime) -> BTreeMap<Notice, SystemTime> {
    let mut notices = BTreeMap::new();
    for CertificateFile { file, facts } in checked {
        let Some(own) = facts.first() else { continue };
        let life = own.not_after.duration_since(own.not_before).unwrap_or_default();
        let reason = match Ca::ALL.iter().any(|ca| file.strip_suffix(".crt") == Some(ca.path())) {
            true if own.ends_within(now, CA_WARNING_PERIOD.min(life / 3)) => AUTHORITY,
            false if own.is_due(now) => LEAF,
            _ => continue,
        };
        notices.insert((file.clone(), reason), own.not_after);
    }
    notices
}

#[cfg(test)]
mod tests {
    use super::super::{LEAVES, Names};
    use super::*;

    #[test]
    fn what_ends_is_told_once_a_day_and_measured() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::new(dir.path().join("tls"), Names::default());
        pki.ensure_cas().unwrap();
        let now = SystemTime::now();
        pki.ensure_leaves(now).unwrap();
        let of =
            |at| notices(&pki.check().unwrap(), at).into_keys().map(|(_, reason)| reason).collect::<Vec<_>>();
        assert_eq!(of(now), Vec::<&str>::new());
        assert_eq!(of(now + DAY * 250), vec![LEAF; LEAVES.len()]);
        assert_eq!(of(now + DAY * 3300).iter().filter(|reason| **reason == AUTHORITY).count(), Ca::ALL.len());
        let mut expiry = ExpiryMonitor::default();
        expiry.check(&pki, now + DAY * 250).unwrap();
        let first = expiry.warned.clone();
        assert_eq!(first.len(), LEAVES.len());
        expiry.check(&pki, now + DAY * 250 + DAY / 2).unwrap();
        assert_eq!(expiry.warned, first, "told already");
        expiry.check(&pki, now + DAY * 252).unwrap();
        assert_ne!(expiry.warned, first);
        expiry.check(&pki, now).unwrap();
        assert!(expiry.warned.is_empty());
        let text = prometheus::TextEncoder::new().encode_to_string(&prometheus::gather()).unwrap();
        assert!(text.contains("k3s_certificate_expiration_seconds{subject=\"CN=system:admin"), "{text}");
    }
}
