//! Upstream's flags, as `--kubelet-arg` passes them. Upstream: `cmd/kubelet/app/options`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use skiff_cgroups::Driver;
use skiff_kube::core::Taint;
use skiff_kube::jiff::SignedDuration;
use skiff_kube::{Quantity, ResourceList, quantity};

use super::{Config, PARALLEL_IMAGE_PULLS, Signal, Threshold};
use crate::names::{is_label_key, is_label_value};
use crate::sysctl;

/// The longest period that a flag may name.
const MAX_PERIOD: Duration = Duration::from_secs(366 * 24 * 3600);

/// Feature gates that set-ups name, and that are always on.
const ENABLED_GATES: [&str; 9] = [
    "GracefulNodeShutdown",
    "GracefulNodeShutdownBasedOnPodPriority",
    "ImageMaximumGCAge",
    "ImageVolume",
    "InPlacePodVerticalScaling",
    "KubeletCrashLoopBackOffMax",
    "NodeSwap",
    "SidecarContainers",
    "UserNamespacesSupport",
];

/// What came of a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FlagEffect {
    /// It is honoured.
    Applied,
    /// The flag of this name is not.
    Ignored(String),
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// A flag has a wrong value.
    #[error("{flag}: {value:?} is not {expected}")]
    Value {
        /// Its name.
        flag: String,
        /// What was given.
        value: String,
        /// What it takes.
        expected: &'static str,
    },
    /// A label is malformed.
    #[error("{0:?} is not a valid label: give key=value")]
    Label(String),
    /// NodeRestriction would refuse a label.
    #[error("a node may not give itself the label {0}; set it with kubectl label node")]
    RestrictedLabel(String),
    /// A taint is malformed.
    #[error("{0:?} is not a valid taint: give key=value:NoSchedule, :PreferNoSchedule or :NoExecute")]
    Taint(String),
    /// Image garbage collection would never end.
    #[error("image-gc-low-threshold must be less than image-gc-high-threshold")]
    ImageGcThresholds,
    /// A soft threshold lacks its grace period.
    #[error("eviction-soft-grace-period must name {}", .0.name())]
    NoGracePeriod(Signal),
}

/// A flag's value.
struct Given<'a> {
    flag: &'a str,
    value: &'a str,
}

impl Given<'_> {
    fn read<T>(
        &self,
        expected: &'static str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, ConfigError> {
        let wrong =
            || ConfigError::Value { flag: self.flag.to_owned(), value: self.value.to_owned(), expected };
        read(self.value).ok_or_else(wrong)
    }

    fn number<T: FromStr>(&self, expected: &'static str, fits: fn(&T) -> bool) -> Result<T, ConfigError> {
        self.read(expected, |text| text.parse().ok().filter(fits))
    }

    fn bool(&self) -> Result<bool, ConfigError> {
        self.read("true or false", |text| match text.to_ascii_lowercase().as_str() {
            "" | "1" | "t" | "true" => Some(true),
            "0" | "f" | "false" => Some(false),
            _ => None,
        })
    }

    fn percent(&self) -> Result<u8, ConfigError> {
        self.number("a number from 0 to 100", |percent| *percent <= 100)
    }

    fn duration(&self) -> Result<Duration, ConfigError> {
        self.read("a duration such as 1m30s", duration)
    }

    fn interval(&self) -> Result<Duration, ConfigError> {
        self.read("a duration of at least 1s", |text| duration(text).filter(|period| period.as_secs() >= 1))
    }

    fn folder(&self) -> Result<PathBuf, ConfigError> {
        self.read("an absolute path", |text| text.starts_with('/').then(|| text.into()))
    }

    fn path(&self) -> Option<PathBuf> {
        (!self.value.is_empty()).then(|| self.value.into())
    }

    fn items(&self) -> impl Iterator<Item = &str> {
        self.value.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    fn list<T, C: FromIterator<T>>(
        &self,
        expected: &'static str,
        item: fn(&str) -> Option<T>,
    ) -> Result<C, ConfigError> {
        self.read(expected, |_| self.items().map(item).collect())
    }

    fn reserved(&self) -> Result<ResourceList, ConfigError> {
        self.list("a list such as cpu=200m,memory=500Mi", |item| {
            let (name, amount) = item.split_once('=')?;
            let known = matches!(name, "cpu" | "memory" | "ephemeral-storage" | "pid");
            let amount = Quantity(amount.to_owned());
            (known && quantity::is_valid(&amount) && quantity::nanos(&amount) >= 0)
                .then(|| (name.to_owned(), amount))
        })
    }

    /// As upstream, `containerfs` has the thresholds of the filesystem that it is on, whatever is given.
    fn by_signal<T>(
        &self,
        expected: &'static str,
        sign: char,
        parse: fn(&str) -> Option<T>,
    ) -> Result<BTreeMap<Signal, T>, ConfigError> {
        let entries = self.items().filter(|item| !item.starts_with("containerfs.")).map(|item| {
            let (signal, value) = item.split_once(sign)?;
            Some((Signal::parse(signal.trim())?, parse(value.trim())?))
        });
        self.read(expected, |_| entries.collect())
    }

    fn thresholds(&self) -> Result<BTreeMap<Signal, Threshold>, ConfigError> {
        self.by_signal("a list such as memory.available<100Mi,nodefs.available<10%", '<', Threshold::parse)
    }

    fn enables_known_gates(&self) -> bool {
        self.items().all(|item| item.strip_suffix("=true").is_some_and(|gate| ENABLED_GATES.contains(&gate)))
    }
}

fn duration(text: &str) -> Option<Duration> {
    let duration = if text == "0" { SignedDuration::ZERO } else { text.parse().ok()? };
    duration.try_into().ok().filter(|duration| *duration <= MAX_PERIOD)
}

impl Config {
    /// Takes one of upstream's flags: `name=value`, with or without dashes before it.
    pub fn set_flag(&mut self, argument: &str) -> Result<FlagEffect, ConfigError> {
        let argument = argument.trim().trim_start_matches('-');
        let (flag, value) = argument.split_once('=').unwrap_or((argument, ""));
        let given = Given { flag, value };
        match flag {
            "address" => self.address = given.read("an IP address", |text| text.parse().ok())?,
            "port" => self.port = given.number("a port", |port| *port > 0)?,
            "node-labels" => given.items().try_for_each(|label| self.add_label(label))?,
            "register-with-taints" => given.items().try_for_each(|taint| self.add_taint(taint))?,
            "provider-id" => self.provider_id = (!value.is_empty()).then(|| value.to_owned()),
            "cloud-provider" if matches!(value, "" | "external") => {
                self.external_cloud_provider = !value.is_empty()
            }
            "node-ip" => {
                self.provided_node_ips = Some(given.list("a list of IP addresses", |item| item.parse().ok())?)
            }
            "healthz-bind-address" => {
                self.healthz.set_ip(given.read("an IP address", |text| text.parse().ok())?)
            }
            "healthz-port" => self.healthz.set_port(given.number("a port, or 0", |_| true)?),
            "cluster-dns" => {
                self.cluster_dns = given.list("a list of IP addresses", |item| item.parse().ok())?
            }
            "cluster-domain" => value.clone_into(&mut self.cluster_domain),
            "resolv-conf" => self.resolv_conf = Some(given.path().unwrap_or("/dev/null".into())),
            "pod-manifest-path" => self.static_pod_path = given.path(),
            "root-dir" => self.root_dir = given.folder()?,
            "pod-logs-dir" => self.pod_logs_dir = given.folder()?,
            "container-log-max-size" => {
                self.container_log_max_size = given.read("a size such as 10Mi", |text| {
                    u64::try_from(quantity::value(&Quantity(text.to_owned()))).ok().filter(|size| *size > 0)
                })?;
            }
            "container-log-max-files" => {
                self.container_log_max_files = given.number("2 or more", |n| *n >= 2)?
            }
            "container-log-monitor-interval" => self.container_log_monitor_interval = given.interval()?,
            "cgroup-driver" => {
                self.cgroup_driver = Some(given.read("cgroupfs or systemd", |text| match text {
                    "cgroupfs" => Some(Driver::Cgroupfs),
                    "systemd" => Some(Driver::Systemd),
                    _ => None,
                })?);
            }
            "cgroup-root" => self.cgroup_root = format!("/{}", value.trim_start_matches('/')),
            "cpu-cfs-quota" => self.cpu_cfs_quota = given.bool()?,
            "max-pods" => {
                self.max_pods = given.number("a number from 1 to 10000", |n| (1..=10_000).contains(n))?
            }
            "pods-per-core" => self.pods_per_core = given.number("a number", |_| true)?,
            "fail-swap-on" => self.fail_swap_on = given.bool()?,
            "tracing-endpoint" => given.read("HOST:PORT, dns:///HOST:PORT or unix:///PATH", |text| {
                self.tracing.set_endpoint(text).ok()
            })?,
            "tracing-sampling-rate-per-million" => given.read("a number from 0 to 1000000", |text| {
                self.tracing.set_sampling_rate_per_million(text.parse().ok()?).ok()
            })?,
            "swap-behavior" => {
                self.limited_swap = given.read("NoSwap or LimitedSwap", |text| match text {
                    "NoSwap" => Some(false),
                    "LimitedSwap" => Some(true),
                    _ => None,
                })?;
            }
            "single-process-oom-kill" => self.single_process_oom_kill = given.bool()?,
            "max-container-restart-period" => {
                self.max_container_restart_period = given.read("a duration from 1s to 5m", |text| {
                    duration(text).filter(|period| (1..=300).contains(&period.as_secs()))
                })?;
            }
            "pod-max-pids" => {
                self.pod_max_pids = Some(given.number("a number", |_| true)?).filter(|n| *n > 0)
            }
            "system-reserved" => self.system_reserved = given.reserved()?,
            "kube-reserved" => self.kube_reserved = given.reserved()?,
            "allowed-unsafe-sysctls" => {
                self.allowed_unsafe_sysctls = given.list("a list of namespaced sysctls", |pattern| {
                    sysctl::is_namespaced(pattern).then(|| pattern.to_owned())
                })?;
            }
            "seccomp-default" => self.seccomp_default = given.bool()?,
            "image-gc-high-threshold" => self.image_gc_high_threshold = given.percent()?,
            "image-gc-low-threshold" => self.image_gc_low_threshold = given.percent()?,
            "minimum-image-ttl-duration" => self.minimum_image_ttl = given.duration()?,
            "image-maximum-gc-age" => {
                self.image_maximum_gc_age = Some(given.duration()?).filter(|age| !age.is_zero())
            }
            "serialize-image-pulls" => {
                self.max_parallel_image_pulls = match (given.bool()?, self.parallel_pulls_given) {
                    (true, _) => 1,
                    (false, given) => given.unwrap_or(PARALLEL_IMAGE_PULLS),
                }
            }
            "max-parallel-image-pulls" => {
                self.max_parallel_image_pulls =
                    given.number("a number from 1 to 10000", |n| (1..=10_000).contains(n))?;
                self.parallel_pulls_given = Some(self.max_parallel_image_pulls);
            }
            "image-credential-provider-config" => self.image_credential_provider_config = given.path(),
            "image-credential-provider-bin-dir" => self.image_credential_provider_bin_dir = given.path(),
            "eviction-hard" => self.eviction_hard = given.thresholds()?,
            "eviction-soft" => self.eviction_soft = given.thresholds()?,
            "eviction-soft-grace-period" => {
                self.eviction_soft_grace_period =
                    given.by_signal("a list such as memory.available=1m", '=', duration)?;
            }
            "eviction-minimum-reclaim" => {
                self.eviction_minimum_reclaim =
                    given.by_signal("a list such as nodefs.available=1Gi", '=', Threshold::parse)?
            }
            "eviction-max-pod-grace-period" => {
                self.eviction_max_pod_grace_period = given.number("a number", |_| true)?
            }
            "eviction-pressure-transition-period" => {
                self.eviction_pressure_transition_period = given.duration()?
            }
            "node-status-update-frequency" => self.node_status_update_frequency = given.interval()?,
            "node-status-report-frequency" => self.node_status_report_frequency = given.interval()?,
            "node-status-max-images" => {
                self.node_status_max_images = given.number("-1 or more", |n| *n >= -1)?
            }
            "shutdown-grace-period" => self.shutdown_grace_period = given.duration()?,
            "shutdown-grace-period-critical-pods" => {
                self.shutdown_grace_period_critical_pods = given.duration()?
            }
            "shutdown-grace-period-by-pod-priority" => {
                self.shutdown_grace_period_by_pod_priority =
                    given.list("a list such as 0=30s,1000=10s", |item| {
                        let (priority, period) = item.split_once('=')?;
                        Some((priority.parse::<i32>().ok()?, duration(period)?))
                    })?;
            }
            // These ask for what is always so.
            "feature-gates" if given.enables_known_gates() => {}
            "cgroups-per-qos" | "register-node" if given.bool() == Ok(true) => {}
            "cpu-manager-policy" | "topology-manager-policy" if value == "none" => {}
            "enforce-node-allocatable" if value == "pods" => {}
            "anonymous-auth" if !given.bool()? => {}
            "read-only-port" if value == "0" => {}
            "authorization-mode" if value == "Webhook" => {}
            _ => return Ok(FlagEffect::Ignored(flag.to_owned())),
        }
        Ok(FlagEffect::Applied)
    }

    /// Adds a label: `key=value`.
    pub fn add_label(&mut self, label: &str) -> Result<(), ConfigError> {
        let (key, value) = label.trim().split_once('=').unwrap_or((label.trim(), ""));
        if !is_label_key(key) || !is_label_value(value) {
            return Err(ConfigError::Label(label.to_owned()));
        }
        if is_restricted(key) {
            return Err(ConfigError::RestrictedLabel(key.to_owned()));
        }
        self.labels.insert(key.to_owned(), value.to_owned());
        Ok(())
    }

    /// Adds a taint: `key=value:effect` or `key:effect`.
    pub fn add_taint(&mut self, taint: &str) -> Result<(), ConfigError> {
        let wrong = || ConfigError::Taint(taint.to_owned());
        let (pair, effect) = taint.trim().rsplit_once(':').ok_or_else(wrong)?;
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        let known = matches!(effect, "NoSchedule" | "PreferNoSchedule" | "NoExecute");
        if !known || !is_label_key(key) || !is_label_value(value) {
            return Err(wrong());
        }
        self.taints.retain(|taint| taint.key != key || taint.effect != effect);
        let value = (!value.is_empty()).then(|| value.to_owned());
        self.taints.push(Taint { key: key.to_owned(), value, effect: effect.to_owned(), time_added: None });
        Ok(())
    }
}

/// Whether a label is Kubernetes' own and not one of those that kubelets set.
fn is_restricted(key: &str) -> bool {
    let Some((prefix, name)) = key.split_once('/') else { return false };
    let within =
        |domain: &str| prefix.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let allowed = match prefix {
        "kubernetes.io" => matches!(name, "hostname" | "os" | "arch"),
        "beta.kubernetes.io" => matches!(name, "os" | "arch" | "instance-type"),
        "topology.kubernetes.io" | "failure-domain.beta.kubernetes.io" => matches!(name, "zone" | "region"),
        _ => within("kubelet.kubernetes.io") || within("node.kubernetes.io"),
    };
    (within("kubernetes.io") || within("k8s.io")) && !allowed
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        Config::new("n".to_owned(), Vec::new())
    }

    #[test]
    fn flags_are_read_as_upstream_spells_them() {
        let mut config = config();
        for flag in [
            "--max-pods=200",
            "eviction-hard=memory.available<1Gi, nodefs.available<2.5%",
            "minimum-image-ttl-duration=1m30s",
            "node-labels=a=b,topology.kubernetes.io/zone=z",
            "register-with-taints=k=v:NoExecute",
            "seccomp-default",
        ] {
            assert_eq!(config.set_flag(flag), Ok(FlagEffect::Applied), "{flag}");
        }
        assert_eq!(
            (config.max_pods, config.minimum_image_ttl.as_secs(), config.seccomp_default),
            (200, 90, true)
        );
        let limits: Vec<_> = config.eviction_hard.values().map(|threshold| threshold.of(1000)).collect();
        assert_eq!(limits, [1 << 30, 25]);
        assert_eq!((config.labels.len(), config.taints[0].value.as_deref()), (2, Some("v")));
    }

    #[test]
    fn what_is_not_honoured_or_wrong_is_named() {
        for flag in ["cpu-manager-policy", "anonymous-auth"] {
            assert_eq!(config().set_flag(&format!("{flag}=true")), Ok(FlagEffect::Ignored(flag.to_owned())));
        }
        for (flag, named) in [
            ("max-pods=many", "max-pods"),
            ("eviction-hard=memory<1Gi", "eviction-hard"),
            ("allowed-unsafe-sysctls=vm.swappiness", "vm.swappiness"),
            ("node-labels=node-role.kubernetes.io/worker=", "node-role.kubernetes.io/worker"),
            ("register-with-taints=k=v", "k=v"),
            ("node-status-update-frequency=0", "at least 1s"),
        ] {
            let error = config().set_flag(flag).unwrap_err().to_string();
            assert!(error.contains(named), "{flag}: {error}");
        }
    }
}
