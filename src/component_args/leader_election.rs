//! The flags `leader-elect*` of the controller manager and the scheduler.
//!
//! Upstream: `BindLeaderElectionFlags` in `k8s.io/component-base/config/options`.

use std::time::Duration;

use skiff_apimachinery::validation;
use skiff_controllers::Component;
use skiff_kube::leaderelection::{InvalidTiming, LeaderElectionConfig};

use super::{Arg, ArgError};

/// Upstream's default. It applies once the renew deadline is set, which was chosen to fit it.
const UPSTREAM_LEASE_DURATION: Duration = Duration::from_secs(15);

/// Reads them, and passes every other argument to `other`.
pub(super) fn read(
    component: Component,
    args: &[Arg],
    warnings: &mut Vec<String>,
    mut other: impl FnMut(&Arg, &mut Vec<String>) -> Result<(), ArgError>,
) -> Result<LeaderElectionConfig, ArgError> {
    let (mut config, mut lease_duration) = (LeaderElectionConfig::new(component.name()), None);
    let Some(flag) = args.last().map(|arg| arg.flag) else { return Ok(config) };
    for arg in args {
        let name = |problems: Vec<String>| match problems.first() {
            Some(problem) => Err(arg.invalid(problem)),
            None => Ok(arg.value.clone()),
        };
        match arg.name.as_str() {
            "leader-elect" => config.leader_elect = arg.bool()?,
            "leader-elect-lease-duration" => lease_duration = Some(arg.duration()?),
            "leader-elect-renew-deadline" => {
                config.renew_deadline = arg.duration()?;
                config.lease_duration = UPSTREAM_LEASE_DURATION;
            }
            "leader-elect-retry-period" => config.retry_period = arg.duration()?,
            "leader-elect-resource-name" => {
                config.lease.name = name(validation::dns1123_subdomain(&arg.value))?
            }
            "leader-elect-resource-namespace" => {
                config.lease.namespace = name(validation::dns1123_label(&arg.value))?
            }
            "leader-elect-resource-lock" if arg.value == "leases" => {}
            _ => other(arg, warnings)?,
        }
    }
    config.lease_duration = lease_duration.unwrap_or(config.lease_duration);
    config.validate().map_err(|problem| {
        let name = match problem {
            InvalidTiming::LeaseDuration => "leader-elect-lease-duration",
            InvalidTiming::RenewDeadline => "leader-elect-renew-deadline",
            _ => "leader-elect-retry-period",
        };
        ArgError::Invalid { flag, name: name.to_owned(), problem: problem.to_string() }
    })?;
    if !config.leader_elect {
        warnings.push(format!(
            "--{flag} leader-elect=false is safe only while no other server runs {}",
            component.name()
        ));
    }
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &str) -> Result<LeaderElectionConfig, ArgError> {
        let arg = |flag: &str| Arg::parse("kube-scheduler-arg", &format!("leader-elect{flag}"));
        let args: Vec<Arg> = flags.split(' ').map(arg).collect();
        read(Component::Scheduler, &args, &mut Vec::new(), |arg, _| Err(arg.invalid("unknown")))
    }

    #[test]
    fn what_upstream_accepts_is_read() {
        for (flags, seconds) in [
            ("=true -resource-lock=leases", [12, 10, 2]),
            ("-renew-deadline=14s", [15, 14, 2]),
            ("-lease-duration=1m -renew-deadline=40s -retry-period=5s", [60, 40, 5]),
            ("=false -lease-duration=0", [0, 10, 2]),
        ] {
            let read = config(flags).unwrap();
            assert_eq!(
                [read.lease_duration, read.renew_deadline, read.retry_period].map(|time| time.as_secs()),
                seconds
            );
        }
        assert_eq!(config("-resource-name=a -resource-namespace=b").unwrap().lease.to_string(), "b/a");
    }

    #[test]
    fn settings_that_allow_two_leaders_or_none_are_refused_by_name() {
        for (flags, name) in [
            ("-lease-duration=10s", "lease-duration"),
            ("-lease-duration=2h", "lease-duration"),
            ("-retry-period=9s", "renew-deadline"),
            ("-retry-period=0", "retry-period"),
            ("-resource-name=", "resource-name"),
            ("-resource-namespace=a.b", "resource-namespace"),
        ] {
            let error = config(flags).unwrap_err().to_string();
            assert!(error.starts_with(&format!("--kube-scheduler-arg leader-elect-{name}: ")), "{error}");
        }
    }
}
