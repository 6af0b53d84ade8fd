//! The settings that apply to all HPAs.
//!
//! Upstream: `HPAControllerConfiguration`, set by the flags `--horizontal-pod-autoscaler-*`.

use std::time::Duration;

/// The settings of the HPA controller; the defaults are upstream's.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct HpaConfig {
    /// The interval between reconciles of an HPA.
    pub sync_period: Duration,
    /// The stabilization window of a scale-down, unless `spec.behavior` sets one. At most an hour counts.
    pub downscale_stabilization: Duration,
    /// How far the ratio of usage to target may be from 1 without scaling, unless `spec.behavior` sets it.
    pub tolerance: f64,
    /// How long after a pod's start its CPU samples count only if it was ready throughout them.
    pub cpu_initialization_period: Duration,
    /// A pod that became unready within this time of its start counts as never having been ready.
    pub initial_readiness_delay: Duration,
}

impl Default for HpaConfig {
    fn default() -> HpaConfig {
        HpaConfig {
            sync_period: Duration::from_secs(15),
            downscale_stabilization: Duration::from_secs(300),
            tolerance: 0.1,
            cpu_initialization_period: Duration::from_secs(300),
            initial_readiness_delay: Duration::from_secs(30),
        }
    }
}
