//! `leader_election_master_status`. Upstream: `component-base/metrics/prometheus/clientgo/leaderelection`.

use std::sync::LazyLock;

use prometheus::IntGaugeVec;

static LEADS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    skiff_metrics::gauges(
        "leader_election_master_status",
        "1 if this process holds the Lease, else 0.",
        &["name"],
    )
});

/// Sets the gauge of each Lease that this process is a candidate for. Call it before a scrape.
pub fn update_metrics() {
    for election in skiff_health::elections().iter().filter(|election| election.kind == "Lease") {
        LEADS.with_label_values(&[&election.name]).set(i64::from(election.is_leader));
    }
}
