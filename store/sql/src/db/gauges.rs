//! Metrics of the pool, by the names that the collector of Go's `database/sql` gives
//! them: dashboards made for kine ask for these.

use std::sync::LazyLock;

use prometheus::{Counter, IntCounter, IntGauge, Opts};

use crate::metrics::registered;

/// Those of all pools of the process.
pub(super) struct Gauges {
    pub(super) max_open: IntGauge,
    pub(super) open: IntGauge,
    pub(super) in_use: IntGauge,
    pub(super) idle: IntGauge,
    pub(super) waits: IntCounter,
    pub(super) wait_seconds: Counter,
    pub(super) closed_as_surplus: IntCounter,
    pub(super) closed_after_idling: IntCounter,
    pub(super) closed_at_their_age: IntCounter,
}

/// All of them, registered on first use.
pub(super) static GAUGES: LazyLock<Gauges> = LazyLock::new(|| Gauges {
    max_open: gauge("max_open_connections", "Maximum number of open connections to the database"),
    open: gauge("open_connections", "Connections to the database, in use or idle"),
    in_use: gauge("in_use_connections", "Connections in use"),
    idle: gauge("idle_connections", "Idle connections"),
    waits: counter("wait_count_total", "Total number of waits for a connection"),
    wait_seconds: registered(
        Counter::with_opts(opts("wait_duration_seconds_total", "Time spent waiting for a connection"))
            .expect("a valid metric"),
    ),
    closed_as_surplus: counter(
        "max_idle_closed_total",
        "Connections closed due to the idle connection limit",
    ),
    closed_after_idling: counter("max_idle_time_closed_total", "Connections closed due to the idle timeout"),
    closed_at_their_age: counter(
        "max_lifetime_closed_total",
        "Connections closed due to the maximum lifetime",
    ),
});

fn opts(name: &str, help: &str) -> Opts {
    Opts::new(format!("go_sql_{name}"), help).const_label("db_name", "kine")
}

fn gauge(name: &str, help: &str) -> IntGauge {
    registered(IntGauge::with_opts(opts(name, help)).expect("a valid metric"))
}

fn counter(name: &str, help: &str) -> IntCounter {
    registered(IntCounter::with_opts(opts(name, help)).expect("a valid metric"))
}

/// Counts in a gauge for as long as it lives.
pub(super) struct Counted {
    gauge: &'static IntGauge,
    count: i64,
}

impl Counted {
    /// Adds `count`.
    pub(super) fn new(gauge: &'static IntGauge, count: usize) -> Self {
        let count = count as i64;
        gauge.add(count);
        Self { gauge, count }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.gauge.sub(self.count);
    }
}
