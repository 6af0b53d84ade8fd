//! What is measured, and what is to be reached.

/// Which way a figure is to go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Better {
    /// The higher, the better.
    Higher,
    /// The lower, the better.
    Lower,
}

/// A figure of a row.
#[derive(Debug, Clone, Copy)]
pub struct Measure {
    /// What it is.
    pub name: &'static str,
    /// What it is told in.
    pub unit: &'static str,
    /// Which way it is to go.
    pub better: Better,
    /// What must be reached, and what we would like to: our figure in parts of the other's.
    pub targets: Option<(f64, f64)>,
    /// The targets are values of our own figure instead.
    pub absolute: bool,
}

/// A workload or an event.
#[derive(Debug, Clone, Copy)]
pub struct Row {
    /// What goes on.
    pub name: &'static str,
    /// What is measured meanwhile.
    pub measures: &'static [Measure],
}

const fn more(name: &'static str, unit: &'static str, must: f64, stretch: f64) -> Measure {
    Measure { name, unit, better: Better::Higher, targets: Some((must, stretch)), absolute: false }
}

const fn less(name: &'static str, unit: &'static str, must: f64, stretch: f64) -> Measure {
    Measure { name, unit, better: Better::Lower, targets: Some((must, stretch)), absolute: false }
}

const fn cost(name: &'static str, unit: &'static str) -> Measure {
    Measure { name, unit, better: Better::Lower, targets: None, absolute: false }
}

pub(super) const THROUGHPUT: &str = "throughput";
pub(super) const P50: &str = "p50";
pub(super) const P99: &str = "p99";
pub(super) const CPU: &str = "server CPU per request";
pub(super) const WRITTEN: &str = "bytes written per write";
pub(super) const SYNCS: &str = "fsyncs per write";
pub(super) const TIME: &str = "time";
pub(super) const MEMORY: &str = "memory";

const CPU_COST: Measure = cost(CPU, "us");
const WRITTEN_COST: Measure = cost(WRITTEN, "bytes");
const SYNCS_COST: Measure = cost(SYNCS, "");

pub(super) static PUT_1: Row = Row {
    name: "put, 1 client",
    measures: &[
        more(THROUGHPUT, "/s", 1.3, 2.0),
        less(P50, "us", 0.75, 0.5),
        CPU_COST,
        WRITTEN_COST,
        SYNCS_COST,
    ],
};
pub(super) static PUT_100: Row = Row {
    name: "put, 100 clients",
    measures: &[
        more(THROUGHPUT, "/s", 1.8, 2.5),
        less(P99, "us", 0.5, 0.35),
        CPU_COST,
        WRITTEN_COST,
        SYNCS_COST,
    ],
};
pub(super) static PUT_1000: Row = Row {
    name: "put, 1,000 clients",
    measures: &[
        more(THROUGHPUT, "/s", 2.0, 2.5),
        less(P99, "us", 0.4, 0.3),
        CPU_COST,
        WRITTEN_COST,
        SYNCS_COST,
    ],
};
const TRANSACTIONS: &[Measure] =
    &[more(THROUGHPUT, "/s", 1.8, 2.3), less(P99, "us", 0.5, 0.5), CPU_COST, WRITTEN_COST];
pub(super) static CREATE: Row = Row { name: "Kubernetes create, 100 clients", measures: TRANSACTIONS };
pub(super) static UPDATE: Row = Row { name: "Kubernetes update, 100 clients", measures: TRANSACTIONS };
pub(super) static GET_1: Row =
    Row { name: "linearizable get, 1 client", measures: &[more(THROUGHPUT, "/s", 1.2, 1.5), CPU_COST] };
pub(super) static GET_100: Row =
    Row { name: "linearizable get, 100 clients", measures: &[more(THROUGHPUT, "/s", 2.0, 3.0), CPU_COST] };
pub(super) static GET_SERIALIZABLE: Row =
    Row { name: "serializable get, 100 clients", measures: &[more(THROUGHPUT, "/s", 2.5, 3.5), CPU_COST] };
pub(super) static RANGE: Row = Row {
    name: "range of exactly 10,000 keys",
    measures: &[less(TIME, "ms", 0.35, 0.2), less(MEMORY, "MiB", 0.3, 0.1)],
};
const PAGES: &[Measure] = &[less(TIME, "ms", 0.05, 0.02)];
pub(super) static PAGE_500: Row = Row { name: "page of 500 among many keys", measures: PAGES };
pub(super) static PAGE_10000: Row = Row { name: "page of 10,000 among many keys", measures: PAGES };
pub(super) static WATCH: Row = Row {
    name: "watch, many watchers",
    measures: &[more(THROUGHPUT, "events/s", 3.0, 5.0), less(P99, "us", 0.4, 0.2), CPU_COST],
};
pub(super) static STEADY: Row = Row {
    name: "Kubernetes load, half of the other's maximum",
    measures: &[less(P99, "us", 0.5, 0.35), CPU_COST],
};
pub(super) static HELD: Row =
    Row { name: "memory with many keys", measures: &[less(MEMORY, "MiB", 0.4, 0.3)] };
pub(super) static RESTART: Row =
    Row { name: "restart with many keys", measures: &[less(TIME, "ms", 0.3, 0.15)] };
pub(super) static SAVE: Row = Row { name: "snapshot save, etcd's form", measures: &[cost(TIME, "ms")] };
pub(super) static RESTORE: Row = Row { name: "snapshot restore, etcd's form", measures: &[cost(TIME, "ms")] };
/// Each in the form that is its own.
pub(super) static SAVE_NATIVE: Row =
    Row { name: "snapshot save, native", measures: &[less(TIME, "ms", 0.7, 0.5)] };
pub(super) static RESTORE_NATIVE: Row =
    Row { name: "snapshot restore, native", measures: &[less(TIME, "ms", 0.5, 0.2)] };
pub(super) static KILLED: Row = Row { name: "leader killed", measures: &[less(TIME, "ms", 0.7, 0.5)] };
pub(super) static STOPPED: Row = Row {
    name: "leader stopped gracefully",
    measures: &[Measure { absolute: true, ..less(TIME, "ms", 100.0, 50.0) }],
};

/// All rows, as reports show them.
pub static ROWS: [&Row; 21] = [
    &PUT_1,
    &PUT_100,
    &PUT_1000,
    &CREATE,
    &UPDATE,
    &GET_1,
    &GET_100,
    &GET_SERIALIZABLE,
    &RANGE,
    &PAGE_500,
    &PAGE_10000,
    &WATCH,
    &STEADY,
    &HELD,
    &RESTART,
    &SAVE,
    &RESTORE,
    &SAVE_NATIVE,
    &RESTORE_NATIVE,
    &KILLED,
    &STOPPED,
];
