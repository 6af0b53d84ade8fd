//! `--kube-controller-manager-arg` and `--kube-scheduler-arg`: the flags of those components that Skiff honours.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use skiff_controllers::{Component, HpaConfig, NodeLifecycleConfig, SchedulerConfig};
use skiff_kube::controller::RateLimit;
use skiff_kube::controller::names::{ControllerName, EnabledControllers};
use skiff_kube::leaderelection::LeaderElectionConfig;

use super::secure_serving::SecureServing;
use super::tables::{CONTROLLER_MANAGER, SCHEDULER};
use super::{Arg, ArgError, leader_election, values_with_default};
use crate::cli::{Settings, value};

/// The longest of the HPA's periods, as for those in an HPA's `spec.behavior`.
const MAX_SECONDS: u64 = 3600;

/// The controllers' settings.
#[derive(Debug, Default)]
pub(crate) struct ControllerManagerArgs {
    pub(crate) controllers: EnabledControllers,
    /// 0 keeps all pods.
    pub(crate) terminated_pod_gc_threshold: Option<usize>,
    pub(crate) hpa: HpaConfig,
    pub(crate) node_lifecycle: NodeLifecycleConfig,
    pub(crate) disable_force_detach_on_timeout: bool,
    /// Of the controller manager and of the scheduler.
    elections: Vec<(Component, LeaderElectionConfig)>,
    pub(crate) ports: Vec<SecureServing>,
    pub(crate) rate_limit: RateLimit,
    pub(crate) scheduler: Arc<SchedulerConfig>,
    /// For the only IP family.
    pub(crate) node_cidr_mask_size: Option<u8>,
    pub(crate) node_cidr_mask_size_ipv4: Option<u8>,
    pub(crate) node_cidr_mask_size_ipv6: Option<u8>,
}

impl ControllerManagerArgs {
    pub(crate) fn read(settings: &Settings, warnings: &mut Vec<String>) -> Result<Self, ArgError> {
        let mut args = ControllerManagerArgs::default();
        let (mut own, mut schedulers) = (CONTROLLER_MANAGER.args(settings), SCHEDULER.args(settings));
        args.ports.extend(SecureServing::take(Component::Controllers, &mut own, warnings));
        args.ports.extend(SecureServing::take(Component::Scheduler, &mut schedulers, warnings));
        args.controllers = enabled_controllers(&own, warnings)?;
        let lifetime = value::duration(settings.text("certificate-lifetime")).unwrap_or(Duration::MAX);
        let controllers = leader_election::read(Component::Controllers, &own, warnings, |arg, warnings| {
            match arg.name.as_str() {
                "controllers" | "enable-garbage-collector" => Ok(()),
                // A shorter one is refused.
                "cluster-signing-duration" if arg.duration().is_ok_and(|wanted| wanted >= lifetime) => {
                    warnings.push(format!(
                        "--{} {} has no effect: use --certificate-lifetime",
                        arg.flag, arg.name
                    ));
                    Ok(())
                }
                _ => args.set(arg, warnings),
            }
        })?;
        let scheduler =
            leader_election::read(Component::Scheduler, &schedulers, warnings, |arg, warnings| {
                if arg.name != "config" || arg.value.is_empty() || settings.bool("disable-scheduler") {
                    return SCHEDULER.ignore(arg, warnings);
                }
                args.scheduler = Arc::new(scheduler_config(arg, warnings));
                Ok(())
            })?;
        args.elections = vec![(Component::Controllers, controllers), (Component::Scheduler, scheduler)];
        Ok(args)
    }

    pub(crate) fn leader_election(&self, component: Component) -> LeaderElectionConfig {
        let found = self.elections.iter().find(|(known, _)| *known == component);
        found.map_or_else(|| LeaderElectionConfig::new(component.name()), |(_, config)| config.clone())
    }

    fn set(&mut self, arg: &Arg, warnings: &mut Vec<String>) -> Result<(), ArgError> {
        let (hpa, period) = (&mut self.hpa, || duration(arg, 0..=MAX_SECONDS));
        let nodes = &mut self.node_lifecycle;
        match arg.name.as_str() {
            "node-monitor-period" => nodes.monitor_period = arg.duration()?,
            "node-monitor-grace-period" => nodes.monitor_grace_period = arg.duration()?,
            "node-startup-grace-period" => nodes.startup_grace_period = arg.duration()?,
            "node-eviction-rate" => nodes.eviction_rate = non_negative(arg)?,
            "secondary-node-eviction-rate" => nodes.secondary_eviction_rate = non_negative(arg)?,
            "unhealthy-zone-threshold" => nodes.unhealthy_zone_threshold = non_negative(arg)?,
            "large-cluster-size-threshold" => {
                nodes.large_cluster_size_threshold = arg.number::<i32>()?.try_into().unwrap_or(0);
            }
            "disable-force-detach-on-timeout" => self.disable_force_detach_on_timeout = arg.bool()?,
            "terminated-pod-gc-threshold" => {
                self.terminated_pod_gc_threshold = Some(arg.number::<i32>()?.try_into().unwrap_or(0));
            }
            "node-cidr-mask-size" => self.node_cidr_mask_size = mask_size(arg)?,
            "node-cidr-mask-size-ipv4" => self.node_cidr_mask_size_ipv4 = mask_size(arg)?,
            "node-cidr-mask-size-ipv6" => self.node_cidr_mask_size_ipv6 = mask_size(arg)?,
            // As in client-go, 0 is the default and a negative rate is no limit.
            "kube-api-qps" => {
                let qps = Some(arg.number::<f64>()?).filter(|qps| !qps.is_nan());
                let qps = qps.ok_or_else(|| arg.invalid("must be a number"))?;
                self.rate_limit.qps = NonZeroU32::new(if qps < 0.0 { u32::MAX } else { qps.ceil() as u32 });
            }
            "kube-api-burst" => {
                self.rate_limit.burst = arg.number::<i32>()?.try_into().ok().filter(|burst| *burst > 0);
            }
            "horizontal-pod-autoscaler-sync-period" => hpa.sync_period = duration(arg, 1..=MAX_SECONDS)?,
            "horizontal-pod-autoscaler-downscale-stabilization" => hpa.downscale_stabilization = period()?,
            "horizontal-pod-autoscaler-cpu-initialization-period" => {
                hpa.cpu_initialization_period = period()?
            }
            "horizontal-pod-autoscaler-initial-readiness-delay" => hpa.initial_readiness_delay = period()?,
            "horizontal-pod-autoscaler-tolerance" => hpa.tolerance = non_negative(arg)?,
            _ => CONTROLLER_MANAGER.ignore(arg, warnings)?,
        }
        Ok(())
    }
}

fn enabled_controllers(args: &[Arg], warnings: &mut Vec<String>) -> Result<EnabledControllers, ArgError> {
    let last = |name: &str| args.iter().rfind(|arg| arg.name == name);
    let items = value::list(&values_with_default(args, "controllers", "*,tokencleaner").join(","));
    let is_unknown = |item: &&String| *item != "*" && !ControllerName::is_known(item.trim_start_matches('-'));
    if let Some(arg) = last("controllers") {
        for item in items.iter().filter(is_unknown) {
            let problem = format!("{item:?} is not a known controller");
            // K3s stops at any. Beside `*`, it changes nothing, and releases of Skiff have started with it.
            if item.starts_with('-') || !items.iter().any(|item| item == "*") {
                return Err(arg.invalid(problem));
            }
            warnings.push(format!("--{} controllers: {problem}", arg.flag));
        }
    }
    let mut enabled = EnabledControllers::from_list(&items);
    if last("enable-garbage-collector").map(Arg::bool).transpose()? == Some(false) {
        enabled.disable(ControllerName::GarbageCollector);
    }
    Ok(enabled)
}

/// K3s stops at a bad file. Releases of Skiff did not read it, and their command lines must still start.
fn scheduler_config(arg: &Arg, warnings: &mut Vec<String>) -> SchedulerConfig {
    let mut warn = |problem: &str| warnings.push(format!("--{} config={}: {problem}", arg.flag, arg.value));
    let (config, ignored) = SchedulerConfig::read(arg.value.as_ref()).unwrap_or_else(|error| {
        warn(&format!("{error}; the scheduler's defaults apply"));
        Default::default()
    });
    for field in ignored {
        warn(&format!("{field} has no effect"));
    }
    if !config.has_default_profile() {
        warn("no profile is named default-scheduler, so pods without a schedulerName stay pending");
    }
    config
}

fn non_negative(arg: &Arg) -> Result<f64, ArgError> {
    let number = Some(arg.number::<f64>()?).filter(|number| number.is_finite() && *number >= 0.0);
    number.ok_or_else(|| arg.invalid("must be a number of at least 0"))
}

/// 0 is the default.
fn mask_size(arg: &Arg) -> Result<Option<u8>, ArgError> {
    Ok(Some(arg.number()?).filter(|size| *size > 0))
}

fn duration(arg: &Arg, seconds: RangeInclusive<u64>) -> Result<Duration, ArgError> {
    let duration = arg.duration()?;
    let (min, max) = (Duration::from_secs(*seconds.start()), Duration::from_secs(*seconds.end()));
    match (min..=max).contains(&duration) {
        true => Ok(duration),
        false => Err(arg.invalid(format!("must be between {}s and {}s", seconds.start(), seconds.end()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hpa(flags: &[&str]) -> Result<HpaConfig, String> {
        let (mut args, mut warnings) = (ControllerManagerArgs::default(), Vec::new());
        for flag in flags {
            let arg = Arg::parse("kube-controller-manager-arg", &format!("horizontal-pod-autoscaler-{flag}"));
            args.set(&arg, &mut warnings).map_err(|error| error.to_string())?;
        }
        assert_eq!(warnings, [""; 0]);
        Ok(args.hpa)
    }

    #[test]
    fn a_bad_scheduler_config_is_warned_of_and_the_defaults_apply() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("scheduler.yaml");
        let arg = Arg::parse("kube-scheduler-arg", &format!("config={}", path.display()));
        let head = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n\
                    profiles: [{schedulerName: own}]\n";
        for (rest, problem, is_default) in [
            (None, "cannot read the file", true),
            (Some("{"), "defaults apply", true),
            (Some("percentageOfNodesToScore: 101"), "percentageOfNodesToScore: must be", true),
            (Some(""), "no profile is named default-scheduler", false),
        ] {
            if let Some(rest) = rest {
                std::fs::write(&path, format!("{head}{rest}")).unwrap();
            }
            let mut warnings = Vec::new();
            assert_eq!(scheduler_config(&arg, &mut warnings).has_default_profile(), is_default);
            assert_eq!(warnings.len(), 1);
            assert!(warnings[0].contains("scheduler.yaml") && warnings[0].contains(problem), "{warnings:?}");
        }
    }

    #[test]
    fn the_first_mention_of_a_controller_decides_and_the_star_enables_the_rest() {
        use ControllerName::{GarbageCollector, Job, PodGc};
        for (flag, expected, warned) in [
            ("controllers=*,tokencleaner,-service,-route-controller,-svm", Some([true; 3]), 0),
            ("controllers=podgc,job-controller", Some([false, true, true]), 0),
            (
                "controllers=*,-job,job-controller,pod-garbage-collector-controller,-podgc",
                Some([true, false, true]),
                0,
            ),
            ("controllers+=-podgc", Some([true, true, false]), 0),
            ("enable-garbage-collector=false", Some([false, true, true]), 0),
            ("controllers=*,jobs", Some([true; 3]), 1),
            ("controllers=*,-jobs", None, 0),
            ("controllers=jobs", None, 0),
        ] {
            let mut warnings = Vec::new();
            let enabled =
                enabled_controllers(&[Arg::parse("kube-controller-manager-arg", flag)], &mut warnings);
            let runs =
                enabled.ok().map(|enabled| [GarbageCollector, Job, PodGc].map(|name| enabled.contains(name)));
            assert_eq!((runs, warnings.len()), (expected, warned), "{flag}");
        }
    }

    #[test]
    fn the_failover_flags_are_read() {
        let mut args = ControllerManagerArgs::default();
        let mut set =
            |flag: &str| args.set(&Arg::parse("kube-controller-manager-arg", flag), &mut Vec::new());
        let flags = "node-monitor-period=2s node-monitor-grace-period=16s node-startup-grace-period=2m \
                     node-eviction-rate=1 secondary-node-eviction-rate=0 unhealthy-zone-threshold=0.9 \
                     large-cluster-size-threshold=7 disable-force-detach-on-timeout";
        flags.split(' ').try_for_each(&mut set).unwrap();
        for wrong in
            ["node-monitor-grace-period=16", "node-eviction-rate=NaN", "unhealthy-zone-threshold=55%"]
        {
            assert!(set(wrong).is_err(), "{wrong}");
        }
        let read = args.node_lifecycle;
        let periods = [read.monitor_period, read.monitor_grace_period, read.startup_grace_period];
        assert_eq!(periods.map(|period| period.as_secs()), [2, 16, 120]);
        assert_eq!(
            [read.eviction_rate, read.secondary_eviction_rate, read.unhealthy_zone_threshold],
            [1.0, 0.0, 0.9]
        );
        assert_eq!((read.large_cluster_size_threshold, args.disable_force_detach_on_timeout), (7, true));
    }

    #[test]
    fn the_rate_limit_is_read_as_client_go_reads_it() {
        let limit = |flag: &str| {
            let mut args = ControllerManagerArgs::default();
            args.set(&Arg::parse("kube-controller-manager-arg", flag), &mut Vec::new()).ok()?;
            Some((args.rate_limit.qps.map(NonZeroU32::get), args.rate_limit.burst))
        };
        assert_eq!(limit("kube-api-qps=200"), Some((Some(200), None)));
        assert_eq!(limit("kube-api-qps=0.5"), Some((Some(1), None)));
        assert_eq!(limit("kube-api-qps=0"), Some((None, None)));
        assert_eq!(limit("kube-api-qps=-1"), Some((Some(u32::MAX), None)));
        assert_eq!(limit("kube-api-burst=300"), Some((None, Some(300))));
        assert_eq!(limit("kube-api-qps=NaN"), None);
    }

    #[test]
    fn the_flags_of_the_hpa_are_read_within_limits() {
        let flags = [
            "sync-period=2s",
            "downscale-stabilization=1m",
            "cpu-initialization-period=0s",
            "initial-readiness-delay=1h",
            "tolerance=0.25",
        ];
        let read = hpa(&flags).unwrap();
        let periods = [
            read.sync_period,
            read.downscale_stabilization,
            read.cpu_initialization_period,
            read.initial_readiness_delay,
        ];
        assert_eq!((periods.map(|period| period.as_secs()), read.tolerance), ([2, 60, 0, 3600], 0.25));
        for (flag, problem) in [
            ("sync-period=0s", "sync-period: must be between 1s and 3600s"),
            ("downscale-stabilization=2h", "downscale-stabilization: must be between"),
            ("tolerance=-1", "tolerance: must be a number of at least 0"),
            ("tolerance=NaN", "tolerance: must be a number of at least 0"),
            ("initial-readiness-delay=soon", "initial-readiness-delay: "),
        ] {
            let error = hpa(&[flag]).unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }
}
