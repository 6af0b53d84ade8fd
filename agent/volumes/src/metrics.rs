//! The metrics of volumes. Upstream: `pkg/kubelet/volumemanager/metrics` and `pkg/volume/util/metrics.go`.

use std::sync::LazyLock;
use std::time::Instant;

use prometheus::{HistogramVec, IntGauge, IntGaugeVec};
use skiff_metrics::{gauges, histograms};

const DESIRED: &str = "desired_state_of_world";
const ACTUAL: &str = "actual_state_of_world";

static VOLUMES: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Volumes that pods need, and those that are set up.";
    gauges("volume_manager_total_volumes", help, &["plugin_name", "state"])
});
static DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let buckets = [0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0];
    let labels = ["volume_plugin", "operation_name", "status"];
    histograms(
        "storage_operation_duration_seconds",
        "Seconds of an attempt to set up a volume.",
        &buckets,
        &labels,
    )
});

/// Counts one volume of a pod, from the first attempt to set it up until this is dropped.
#[derive(Default)]
pub struct VolumeMetrics {
    /// The plugin and the start of the current attempt.
    attempt: Option<(String, Instant)>,
    /// The gauges that count it.
    gauges: Vec<IntGauge>,
}

impl VolumeMetrics {
    /// Starts an attempt. `plugin` is upstream's name without `kubernetes.io/`.
    pub fn start(&mut self, plugin: &str) {
        let plugin = format!("kubernetes.io/{plugin}");
        self.release();
        self.count(&plugin, DESIRED);
        self.attempt = Some((plugin, Instant::now()));
    }

    /// Ends the current attempt, if there is one.
    pub fn finish(&mut self, succeeded: bool) {
        let Some((plugin, began)) = self.attempt.take() else { return };
        let labels = [plugin.as_str(), "volume_mount", if succeeded { "success" } else { "fail-unknown" }];
        DURATION.with_label_values(&labels).observe(began.elapsed().as_secs_f64());
        if succeeded {
            self.count(&plugin, ACTUAL);
        }
    }

    fn count(&mut self, plugin: &str, state: &str) {
        let gauge = VOLUMES.with_label_values(&[plugin, state]);
        gauge.inc();
        self.gauges.push(gauge);
    }

    fn release(&mut self) {
        self.gauges.drain(..).for_each(|gauge| gauge.dec());
    }
}

impl Drop for VolumeMetrics {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_counts_once_across_retries_and_not_after_its_drop() {
        let counts =
            || [DESIRED, ACTUAL].map(|state| VOLUMES.with_label_values(&["kubernetes.io/a", state]).get());
        let mut volume = VolumeMetrics::default();
        for (succeeded, expected) in [(false, [1, 0]), (false, [1, 0]), (true, [1, 1])] {
            volume.start("a");
            volume.finish(succeeded);
            assert_eq!(counts(), expected);
        }
        drop(volume);
        assert_eq!(counts(), [0, 0]);
    }
}
