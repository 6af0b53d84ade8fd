//! What the kubelet runs with. Upstream: `KubeletConfiguration`.

mod fields;
mod file;
mod flags;
mod threshold;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_cgroups::Driver;
use skiff_kube::ResourceList;
use skiff_kube::core::Taint;
use skiff_tracing::TracingConfiguration;

pub use file::{ConfigFiles, FileError, FileSetting};
pub use flags::{ConfigError, FlagEffect};
pub use threshold::{Signal, Threshold};

/// K3s has no limit; this is more than one for each pod of a full node.
const PARALLEL_IMAGE_PULLS: usize = 128;

/// What the kubelet runs with. Fields have the meaning of upstream's flags of the same name.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The name of the Node.
    pub node_name: String,
    /// Its InternalIP addresses; the first is every pod's `hostIP`.
    pub node_ips: Vec<IpAddr>,
    /// Its ExternalIP addresses.
    pub external_ips: Vec<IpAddr>,
    /// Its InternalDNS names.
    pub internal_dns: Vec<String>,
    /// Its ExternalDNS names.
    pub external_dns: Vec<String>,
    /// Labels that it is given at every start.
    pub labels: BTreeMap<String, String>,
    /// Taints that it is registered with.
    pub taints: Vec<Taint>,
    /// Its `spec.providerID`.
    pub provider_id: Option<String>,
    /// Whether the Node gets what K3s's cloud controller gives it.
    pub embedded_cloud_provider: bool,
    /// `cloud-provider=external`.
    pub(crate) external_cloud_provider: bool,
    /// `node-ip`: what an external cloud provider is to choose, in place of `node_ips`.
    pub(crate) provided_node_ips: Option<Vec<IpAddr>>,
    /// The command and its flags, without secrets, for the annotation `k3s.io/node-args`.
    pub node_args: Vec<String>,
    /// Where the HTTPS routes listen.
    pub address: IpAddr,
    /// Their port.
    pub port: u16,
    /// Where `/healthz` is served without TLS, unless the port is 0.
    pub healthz: SocketAddr,

    /// The name servers of pods.
    pub cluster_dns: Vec<IpAddr>,
    /// The cluster's DNS domain.
    pub cluster_domain: String,
    /// The node's resolver configuration; `None` finds one that pods can use.
    pub resolv_conf: Option<PathBuf>,

    /// A file or directory of static pods.
    pub static_pod_path: Option<PathBuf>,
    /// Holds the pods' volumes.
    pub root_dir: PathBuf,
    /// Holds the containers' logs.
    pub pod_logs_dir: PathBuf,
    /// Holds links to them, for collectors.
    pub container_logs_dir: PathBuf,
    /// Bytes at which a log is rotated.
    pub container_log_max_size: u64,
    /// Files of a container's log.
    pub container_log_max_files: usize,
    /// How often logs are checked.
    pub container_log_monitor_interval: Duration,

    /// The cgroup driver, where the runtime does not name its own.
    pub cgroup_driver: Option<Driver>,
    /// The cgroup above `kubepods`.
    pub cgroup_root: String,
    /// Whether CPU limits are enforced.
    pub cpu_cfs_quota: bool,
    /// The most pods.
    pub max_pods: u32,
    /// 0 for no limit.
    pub(crate) pods_per_core: u32,
    pub(crate) fail_swap_on: bool,
    /// `LimitedSwap`, as opposed to `NoSwap`.
    pub(crate) limited_swap: bool,
    pub(crate) single_process_oom_kill: bool,
    /// The longest CrashLoopBackOff.
    pub(crate) max_container_restart_period: Duration,
    /// The most processes of a pod.
    pub pod_max_pids: Option<i64>,
    /// What is kept from pods for the system.
    pub system_reserved: ResourceList,
    /// What is kept from pods for Skiff and the runtime.
    pub kube_reserved: ResourceList,

    /// Sysctls that pods may set beside the safe ones; a pattern may end in `*`.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Whether containers without a seccomp profile get the runtime's.
    pub seccomp_default: bool,

    /// Percent of the image filesystem from which images are collected.
    pub image_gc_high_threshold: u8,
    /// Percent down to which they are.
    pub image_gc_low_threshold: u8,
    /// How long an image is kept at least.
    pub minimum_image_ttl: Duration,
    /// Images that are pulled at once.
    pub max_parallel_image_pulls: usize,
    /// `maxParallelImagePulls`, which a later `serialize-image-pulls=false` keeps.
    parallel_pulls_given: Option<usize>,
    /// How long an unused image is kept at most.
    pub image_maximum_gc_age: Option<Duration>,
    /// The CredentialProviderConfig.
    pub image_credential_provider_config: Option<PathBuf>,
    /// Holds the programs that it names.
    pub image_credential_provider_bin_dir: Option<PathBuf>,

    /// Pods are evicted at once below these.
    pub eviction_hard: BTreeMap<Signal, Threshold>,
    /// Pods are evicted after a grace period below these.
    pub eviction_soft: BTreeMap<Signal, Threshold>,
    /// Those grace periods.
    pub eviction_soft_grace_period: BTreeMap<Signal, Duration>,
    /// The most seconds that a pod gets to stop after a soft threshold.
    pub eviction_max_pod_grace_period: i64,
    /// How long a pressure condition outlasts its cause.
    pub eviction_pressure_transition_period: Duration,
    /// How far above a threshold eviction ends.
    pub(crate) eviction_minimum_reclaim: BTreeMap<Signal, Threshold>,

    /// How long a shutdown of the host is delayed for pods.
    pub(crate) shutdown_grace_period: Duration,
    /// The last part of that, for critical pods.
    pub(crate) shutdown_grace_period_critical_pods: Duration,
    /// In place of those two: by the lowest priority of each group of pods.
    pub(crate) shutdown_grace_period_by_pod_priority: BTreeMap<i32, Duration>,

    /// How often the lease is renewed and the runtime is checked.
    pub node_status_update_frequency: Duration,
    /// How often a status that has not changed is written.
    pub(crate) node_status_report_frequency: Duration,
    /// How many images it lists; -1 for all.
    pub(crate) node_status_max_images: i32,

    /// Off at a sampling rate of 0.
    pub(crate) tracing: TracingConfiguration,
}

impl Config {
    /// K3s's defaults, for a node with a name and addresses.
    pub fn new(node_name: String, node_ips: Vec<IpAddr>) -> Config {
        let of_disks = |percent| {
            [Signal::NodeFsAvailable, Signal::ImageFsAvailable]
                .map(|signal| (signal, Threshold::Percent(percent)))
        };
        let loopback: IpAddr = match node_ips.first() {
            Some(IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
            _ => Ipv4Addr::LOCALHOST.into(),
        };
        Config {
            node_name,
            node_ips,
            external_ips: Vec::new(),
            internal_dns: Vec::new(),
            external_dns: Vec::new(),
            labels: BTreeMap::new(),
            taints: Vec::new(),
            provider_id: None,
            embedded_cloud_provider: false,
            external_cloud_provider: false,
            provided_node_ips: None,
            node_args: Vec::new(),
            address: Ipv4Addr::UNSPECIFIED.into(),
            port: 10250,
            healthz: SocketAddr::new(loopback, 10248),
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            resolv_conf: None,
            static_pod_path: None,
            root_dir: "/var/lib/kubelet".into(),
            pod_logs_dir: "/var/log/pods".into(),
            container_logs_dir: "/var/log/containers".into(),
            container_log_max_size: 10 << 20,
            container_log_max_files: 5,
            container_log_monitor_interval: Duration::from_secs(10),
            cgroup_driver: None,
            cgroup_root: "/".to_owned(),
            cpu_cfs_quota: true,
            max_pods: 110,
            pods_per_core: 0,
            fail_swap_on: false,
            limited_swap: false,
            single_process_oom_kill: false,
            max_container_restart_period: Duration::from_secs(300),
            pod_max_pids: None,
            system_reserved: ResourceList::new(),
            kube_reserved: ResourceList::new(),
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            image_gc_high_threshold: 85,
            image_gc_low_threshold: 80,
            minimum_image_ttl: Duration::from_secs(120),
            max_parallel_image_pulls: PARALLEL_IMAGE_PULLS,
            parallel_pulls_given: None,
            image_maximum_gc_age: None,
            image_credential_provider_config: None,
            image_credential_provider_bin_dir: None,
            eviction_hard: of_disks(5.0).into(),
            eviction_soft: BTreeMap::new(),
            eviction_soft_grace_period: BTreeMap::new(),
            eviction_max_pod_grace_period: 0,
            eviction_pressure_transition_period: Duration::from_secs(300),
            eviction_minimum_reclaim: of_disks(10.0).into(),
            shutdown_grace_period: Duration::ZERO,
            shutdown_grace_period_critical_pods: Duration::ZERO,
            shutdown_grace_period_by_pod_priority: BTreeMap::new(),
            node_status_update_frequency: Duration::from_secs(10),
            node_status_report_frequency: Duration::from_secs(300),
            node_status_max_images: 50,
            tracing: TracingConfiguration::default(),
        }
    }

    /// Checks what only several flags together can get wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.image_gc_low_threshold >= self.image_gc_high_threshold {
            return Err(ConfigError::ImageGcThresholds);
        }
        let wrong = |field: &str, value: Duration, expected| {
            Err(ConfigError::Value { flag: field.to_owned(), value: format!("{value:?}"), expected })
        };
        if let Some(age) = self.image_maximum_gc_age.filter(|age| *age <= self.minimum_image_ttl) {
            return wrong("imageMaximumGCAge", age, "longer than imageMinimumGCAge");
        }
        let (total, critical) = (self.shutdown_grace_period, self.shutdown_grace_period_critical_pods);
        if critical > total {
            return wrong("shutdownGracePeriodCriticalPods", critical, "within shutdownGracePeriod");
        }
        if !total.is_zero() && !self.shutdown_grace_period_by_pod_priority.is_empty() {
            return wrong("shutdownGracePeriod", total, "allowed beside shutdownGracePeriodByPodPriority");
        }
        match self.eviction_soft.keys().find(|signal| !self.eviction_soft_grace_period.contains_key(signal)) {
            Some(signal) => Err(ConfigError::NoGracePeriod(*signal)),
            None => Ok(()),
        }
    }

    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.root_dir.join("pods").join(uid)
    }

    /// Whether pods are terminated, and not merely stopped, before the host shuts down.
    pub fn has_graceful_shutdown(&self) -> bool {
        !self.shutdown_grace_period.is_zero() || !self.shutdown_grace_period_by_pod_priority.is_empty()
    }

    /// The answer of `/configz`.
    pub(crate) fn configz(&self) -> Value {
        let seconds = |duration: Duration| format!("{}s", duration.as_secs_f64());
        let thresholds = threshold::by_name;
        let soft_periods: BTreeMap<_, _> = self
            .eviction_soft_grace_period
            .iter()
            .map(|(signal, period)| (signal.name(), seconds(*period)))
            .collect();
        let groups = self.shutdown_grace_period_by_pod_priority.iter();
        let groups = groups.map(|(priority, period)| json!({"priority": priority, "shutdownGracePeriodSeconds": period.as_secs()}));
        // In two parts, for the macro's recursion limit.
        let mut fields = json!({
            "address": self.address,
            "port": self.port,
            "authentication": {"anonymous": {"enabled": false}, "webhook": {"enabled": true}},
            "authorization": {"mode": "Webhook"},
            "clusterDNS": self.cluster_dns,
            "clusterDomain": self.cluster_domain,
            "resolvConf": self.resolv_conf.as_ref().map(|path| path.to_string_lossy()),
            "staticPodPath": self.static_pod_path.as_ref().map(|path| path.to_string_lossy()),
            "podLogsDir": self.pod_logs_dir.to_string_lossy(),
            "containerLogMaxSize": self.container_log_max_size.to_string(),
            "containerLogMaxFiles": self.container_log_max_files,
            "cgroupRoot": self.cgroup_root,
            "cgroupsPerQOS": true,
            "cpuCFSQuota": self.cpu_cfs_quota,
            "maxPods": self.max_pods,
            "podPidsLimit": self.pod_max_pids.unwrap_or(-1),
            "systemReserved": self.system_reserved,
            "kubeReserved": self.kube_reserved,
            "allowedUnsafeSysctls": self.allowed_unsafe_sysctls,
            "seccompDefault": self.seccomp_default,
            "cgroupDriver": if self.cgroup_driver == Some(Driver::Systemd) { "systemd" } else { "cgroupfs" },
            "podsPerCore": self.pods_per_core,
            "healthzBindAddress": self.healthz.ip(),
            "healthzPort": self.healthz.port(),
            "providerID": self.provider_id,
            "registerWithTaints": self.taints,
        });
        let more = json!({
            "failSwapOn": self.fail_swap_on,
            "memorySwap": if self.limited_swap { json!({"swapBehavior": "LimitedSwap"}) } else { json!({}) },
            "singleProcessOOMKill": self.single_process_oom_kill,
            "crashLoopBackOff": {"maxContainerRestartPeriod": seconds(self.max_container_restart_period)},
            "containerLogMonitorInterval": seconds(self.container_log_monitor_interval),
            "imageGCHighThresholdPercent": self.image_gc_high_threshold,
            "imageGCLowThresholdPercent": self.image_gc_low_threshold,
            "imageMinimumGCAge": seconds(self.minimum_image_ttl),
            "maxParallelImagePulls": self.max_parallel_image_pulls,
            "serializeImagePulls": self.max_parallel_image_pulls == 1,
            "imageMaximumGCAge": seconds(self.image_maximum_gc_age.unwrap_or_default()),
            "evictionHard": thresholds(&self.eviction_hard),
            "evictionSoft": thresholds(&self.eviction_soft),
            "evictionSoftGracePeriod": soft_periods,
            "evictionMaxPodGracePeriod": self.eviction_max_pod_grace_period,
            "evictionMinimumReclaim": thresholds(&self.eviction_minimum_reclaim),
            "evictionPressureTransitionPeriod": seconds(self.eviction_pressure_transition_period),
            "nodeStatusUpdateFrequency": seconds(self.node_status_update_frequency),
            "nodeStatusReportFrequency": seconds(self.node_status_report_frequency),
            "nodeStatusMaxImages": self.node_status_max_images,
            "shutdownGracePeriod": seconds(self.shutdown_grace_period),
            "shutdownGracePeriodCriticalPods": seconds(self.shutdown_grace_period_critical_pods),
            "shutdownGracePeriodByPodPriority": groups.collect::<Value>(),
        });
        file::merge(&mut fields, more);
        if let rate @ 1.. = self.tracing.sampling_rate_per_million() {
            fields["tracing"] = json!({"endpoint": self.tracing.endpoint(), "samplingRatePerMillion": rate});
        }
        json!({"kubeletconfig": fields})
    }
}
