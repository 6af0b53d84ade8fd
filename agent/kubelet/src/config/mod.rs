//! What the kubelet runs with. Upstream: `KubeletConfiguration`.

mod flags;
mod threshold;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_cgroups::Driver;
use skiff_kube::ResourceList;
use skiff_kube::core::Taint;

pub use flags::{ConfigError, FlagEffect};
pub use threshold::{Signal, Threshold};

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
    /// Where the HTTPS routes listen.
    pub address: IpAddr,
    /// Their port.
    pub port: u16,

    /// The name servers of pods.
    pub cluster_dns: Vec<IpAddr>,
    /// The cluster's DNS domain.
    pub cluster_domain: String,
    /// The node's resolver configuration; `None` finds one that pods can use.
    pub resolv_conf: Option<PathBuf>,

    /// A file or folder of static pods.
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

    /// How often the lease is renewed and the runtime is checked.
    pub node_status_update_frequency: Duration,
}

impl Config {
    /// Upstream's defaults, for a node with a name and addresses.
    pub fn new(node_name: String, node_ips: Vec<IpAddr>) -> Config {
        Config {
            node_name,
            node_ips,
            external_ips: Vec::new(),
            internal_dns: Vec::new(),
            external_dns: Vec::new(),
            labels: BTreeMap::new(),
            taints: Vec::new(),
            provider_id: None,
            address: Ipv4Addr::UNSPECIFIED.into(),
            port: 10250,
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
            pod_max_pids: None,
            system_reserved: ResourceList::new(),
            kube_reserved: ResourceList::new(),
            allowed_unsafe_sysctls: Vec::new(),
            seccomp_default: false,
            image_gc_high_threshold: 85,
            image_gc_low_threshold: 80,
            minimum_image_ttl: Duration::from_secs(120),
            max_parallel_image_pulls: 4,
            eviction_hard: BTreeMap::from([
                (Signal::MemoryAvailable, Threshold::Amount(100 << 20)),
                (Signal::NodeFsAvailable, Threshold::Percent(10.0)),
                (Signal::NodeFsInodesFree, Threshold::Percent(5.0)),
                (Signal::ImageFsAvailable, Threshold::Percent(15.0)),
                (Signal::ImageFsInodesFree, Threshold::Percent(5.0)),
            ]),
            eviction_soft: BTreeMap::new(),
            eviction_soft_grace_period: BTreeMap::new(),
            eviction_max_pod_grace_period: 0,
            eviction_pressure_transition_period: Duration::from_secs(300),
            node_status_update_frequency: Duration::from_secs(10),
        }
    }

    /// Checks what only several flags together can get wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        if self.image_gc_low_threshold >= self.image_gc_high_threshold {
            return Err(ConfigError::ImageGcThresholds);
        }
        match self.eviction_soft.keys().find(|signal| !self.eviction_soft_grace_period.contains_key(signal)) {
            Some(signal) => Err(ConfigError::NoGracePeriod(*signal)),
            None => Ok(()),
        }
    }

    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.root_dir.join("pods").join(uid)
    }

    /// The answer of `/configz`.
    pub(crate) fn configz(&self) -> Value {
        let seconds = |duration: Duration| format!("{}s", duration.as_secs_f64());
        let thresholds = |all: &BTreeMap<Signal, Threshold>| -> BTreeMap<_, _> {
            all.iter().map(|(signal, threshold)| (signal.name(), threshold.to_string())).collect()
        };
        json!({"kubeletconfig": {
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
            "imageGCHighThresholdPercent": self.image_gc_high_threshold,
            "imageGCLowThresholdPercent": self.image_gc_low_threshold,
            "imageMinimumGCAge": seconds(self.minimum_image_ttl),
            "maxParallelImagePulls": self.max_parallel_image_pulls,
            "evictionHard": thresholds(&self.eviction_hard),
            "evictionSoft": thresholds(&self.eviction_soft),
            "evictionPressureTransitionPeriod": seconds(self.eviction_pressure_transition_period),
            "nodeStatusUpdateFrequency": seconds(self.node_status_update_frequency),
        }})
    }
}
