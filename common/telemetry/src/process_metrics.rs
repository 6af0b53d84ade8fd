//! The `process_*` metrics, from prometheus's process collector, and etcd's `os_fd_*` metrics.
//! `etcdctl check datascale` and dashboards read them.
//!
//! The library rounds `process_cpu_seconds_total` down to whole seconds, so a mostly idle server
//! would show a rate of zero. That one value is replaced by an exact one.
//!
//! Upstream: client_golang's process collector, and etcd's `server/etcdserver/metrics.go`.

use prometheus::core::{Collector, Desc};
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge};

const CPU_SECONDS: &str = "process_cpu_seconds_total";

struct ProcessMetrics {
    library: ProcessCollector,
    cpu_seconds: Counter,
    fd_used: Gauge,
    fd_limit: Gauge,
}

/// Registers the metrics in the default registry, in place of the plain process collector that it
/// starts with.
///
/// # Errors
/// They are already registered.
pub fn export() -> prometheus::Result<()> {
    prometheus::unregister(Box::new(ProcessCollector::for_self()))?;
    prometheus::register(Box::new(ProcessMetrics {
        library: ProcessCollector::for_self(),
        cpu_seconds: Counter::new(CPU_SECONDS, "Total user and system CPU time spent in seconds.")?,
        fd_used: Gauge::new("os_fd_used", "The number of used file descriptors.")?,
        fd_limit: Gauge::new("os_fd_limit", "The file descriptor limit.")?,
    }))
}

impl Collector for ProcessMetrics {
    fn desc(&self) -> Vec<&Desc> {
        [self.library.desc(), self.fd_used.desc(), self.fd_limit.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.library.collect();
        for (name, copy) in [("process_open_fds", &self.fd_used), ("process_max_fds", &self.fd_limit)] {
            let family = families.iter().find(|family| family.name() == name);
            if let Some(metric) = family.and_then(|family| family.get_metric().first()) {
                copy.set(metric.get_gauge().get_value());
            }
        }
        if let Some(seconds) = std::fs::read_to_string("/proc/self/stat").ok().and_then(|s| cpu_seconds(&s)) {
            self.cpu_seconds.inc_by((seconds - self.cpu_seconds.get()).max(0.0));
        }
        families.retain(|family| family.name() != CPU_SECONDS);
        families
            .extend([self.cpu_seconds.collect(), self.fd_used.collect(), self.fd_limit.collect()].concat());
        families
    }
}

/// `utime` plus `stime`, fields 14 and 15 of proc_pid_stat(5). Field 2, the name, may contain anything.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut next = || fields.next()?.parse::<f64>().ok();
    Some((next()? + next()?) / rustix::param::clock_ticks_per_second() as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_exported_once() {
        export().unwrap();
        let families = prometheus::gather();
        let metric = |name: &str| {
            let family = families.iter().find(|family| family.name() == name).expect(name);
            assert_eq!(family.get_metric().len(), 1, "{name}");
            &family.get_metric()[0]
        };
        let gauge = |name: &str| metric(name).get_gauge().get_value();
        metric(CPU_SECONDS);
        assert!(gauge("process_resident_memory_bytes") > 100_000.0);
        assert!(gauge("process_virtual_memory_bytes") >= gauge("process_resident_memory_bytes"));
        assert!(gauge("process_open_fds") > 0.0 && gauge("process_max_fds") >= gauge("process_open_fds"));
        assert!(gauge("process_start_time_seconds") > 1.0e9);
        assert_eq!(gauge("os_fd_used"), gauge("process_open_fds"));
        assert_eq!(gauge("os_fd_limit"), gauge("process_max_fds"));
    }

    #[test]
    fn cpu_time_keeps_fractions_and_ignores_parentheses_in_the_name() {
        let stat = "1 (a) b (c)) S 0 0 0 0 0 0 0 0 0 0 101 200 0 0 20 0 4 0 500 4096 3 0";
        assert_eq!(cpu_seconds(stat), Some(301.0 / rustix::param::clock_ticks_per_second() as f64));
        assert_eq!(cpu_seconds("nonsense"), None);
    }
}
