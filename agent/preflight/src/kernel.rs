//! Checks of the kernel config.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use super::finding::{Finding, Need, State};
use super::host::{self, Host};

/// The kernel options and their values, such as `y` or `m`; `None` if the config was not found.
pub(super) type Config = Option<BTreeMap<String, String>>;

/// The maximum size of a decompressed config.
const MAX_DECOMPRESSED: u64 = 16 << 20;

/// Alternative options, without `CONFIG_`, and their purpose.
type Requirement = (&'static str, &'static str);

const CONTAINERS: &str = "required for container isolation";
const LIMITS: &str = "required for pod CPU and memory limits and accounting";
const SERVICES: &str = "required for Service routing";
const NFTABLES: &str = "required for Services, network policy and cluster DNS";
const IPV6: &str = "IPv6 and dual-stack clusters";
const PORTMAP: &str = "host ports through iptables";

/// Options that every node needs.
const NECESSARY: &[Requirement] = &[
    ("NAMESPACES", CONTAINERS),
    ("NET_NS", CONTAINERS),
    ("PID_NS", CONTAINERS),
    ("IPC_NS", CONTAINERS),
    ("UTS_NS", CONTAINERS),
    ("POSIX_MQUEUE", CONTAINERS),
    ("KEYS", CONTAINERS),
    ("SECCOMP", "required for filtering container system calls"),
    ("OVERLAY_FS", "required for image layers"),
    ("CGROUPS", LIMITS),
    ("CGROUP_PIDS", LIMITS),
    ("CGROUP_CPUACCT", LIMITS),
    ("CGROUP_DEVICE", LIMITS),
    ("CGROUP_FREEZER", LIMITS),
    ("CGROUP_SCHED", LIMITS),
    ("CPUSETS", LIMITS),
    ("MEMCG", LIMITS),
    ("VETH", "required for pod network interfaces"),
    ("BRIDGE", "required for the node's pod bridge"),
    ("BRIDGE_NETFILTER", "required for pods to reach Services backed by the same node"),
    ("NF_CONNTRACK", SERVICES),
    ("NF_NAT", SERVICES),
    ("NF_CT_NETLINK", "required for clearing the conntrack entries of UDP Services"),
    ("NF_TABLES", NFTABLES),
    ("NF_TABLES_IPV4", NFTABLES),
    ("NF_TABLES_INET", NFTABLES),
    ("NFT_CT", NFTABLES),
    ("NFT_NAT", SERVICES),
    ("NFT_NUMGEN", SERVICES),
    ("NFT_REJECT", SERVICES),
    ("NFT_FIB_IPV4", SERVICES),
    ("NFT_MASQ", "required for masquerading outbound pod traffic"),
];

/// Options that only some features need.
const OPTIONAL: &[Requirement] = &[
    ("VXLAN", "cross-node pod traffic, unless another flannel backend is used"),
    ("WIREGUARD", "the wireguard-native backend"),
    ("CFS_BANDWIDTH", "CPU limits"),
    ("FAIR_GROUP_SCHED", "CPU shares"),
    ("CGROUP_BPF", "device access control with cgroup v2"),
    ("BLK_CGROUP", "pod I/O accounting"),
    ("BLK_DEV_THROTTLING", "pod I/O limits"),
    ("CGROUP_HUGETLB", "huge page limits"),
    ("CGROUP_PERF", "per-pod profiling"),
    ("USER_NS", "user namespaces in pods, and rootless mode"),
    ("IPV6", IPV6),
    ("NF_TABLES_IPV6", IPV6),
    ("NFT_FIB_IPV6", IPV6),
    ("ETHTOOL_NETLINK", "turning off the checksum offload of the VXLAN device"),
    ("NET_SCH_TBF", "the bandwidth annotations of pods"),
    ("IP_NF_NAT NFT_COMPAT", PORTMAP),
    ("NETFILTER_XT_MATCH_ADDRTYPE", PORTMAP),
    ("NETFILTER_XT_MATCH_COMMENT", PORTMAP),
    ("NETFILTER_XT_MATCH_MULTIPORT", PORTMAP),
    ("NETFILTER_XT_MARK", PORTMAP),
];

/// The path and contents of the running kernel's config.
pub(super) fn of_host(host: &Host) -> (String, Config) {
    let release = host.kernel();
    let paths = [
        "/proc/config.gz".to_owned(),
        format!("/boot/config-{release}"),
        format!("/lib/modules/{release}/config"),
        format!("/usr/lib/modules/{release}/config"),
        format!("/lib/kernel/config-{release}"),
    ];
    for path in paths {
        if let Ok(config) = read(&host.path(&path)) {
            return (path, config);
        }
    }
    ("not found; pass its path as an argument if you have it".to_owned(), None)
}

/// Reads a config, gzipped or plain.
pub(super) fn read(path: &Path) -> std::io::Result<Config> {
    let bytes = host::read(path)?;
    let mut text = String::new();
    match bytes.starts_with(&[0x1f, 0x8b]) {
        true => {
            flate2::read::GzDecoder::new(bytes.as_slice()).take(MAX_DECOMPRESSED).read_to_string(&mut text)?
        }
        false => bytes.as_slice().read_to_string(&mut text)?,
    };
    let options = text.lines().filter_map(|line| line.strip_prefix("CONFIG_")?.split_once('='));
    let options: BTreeMap<String, String> =
        options.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    match options.is_empty() {
        true => Err(std::io::Error::new(std::io::ErrorKind::InvalidData, "not a kernel config file")),
        false => Ok(Some(options)),
    }
}

/// Checks all necessary and optional options.
pub(super) fn findings(config: &Config) -> Vec<Finding> {
    let of = |need: Need, required: &[Requirement]| -> Vec<Finding> {
        required.iter().map(|required| finding(config, need, required)).collect()
    };
    [of(Need::Necessary, NECESSARY), of(Need::Optional, OPTIONAL)].concat()
}

fn finding(config: &Config, need: Need, (options, purpose): &Requirement) -> Finding {
    let options: Vec<&'static str> = options.split(' ').collect();
    let enabled = |option: &&'static str| match config.as_ref()?.get(*option)?.as_str() {
        "y" => Some((*option, "enabled")),
        "m" => Some((*option, "enabled (as module)")),
        _ => None,
    };
    let (state, name, found) = match options.iter().find_map(enabled) {
        Some((option, found)) => (State::Good, format!("CONFIG_{option}"), found),
        None => {
            let all: Vec<String> = options.iter().map(|option| format!("CONFIG_{option}")).collect();
            match config {
                Some(_) => (State::Missing, all.join(" or "), "missing"),
                None => (State::Unknown, all.join(" or "), "unknown"),
            }
        }
    };
    Finding { need, state, name, found: found.to_owned(), advice: (*purpose).to_owned() }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn config(text: &str) -> Config {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        std::fs::write(&path, text).unwrap();
        read(&path).unwrap()
    }

    fn missing(config: &Config) -> Vec<String> {
        let missing = findings(config).into_iter().filter(|f| f.state == State::Missing);
        missing.map(|finding| finding.name).collect()
    }

    #[test]
    fn every_option_is_checked_and_any_alternative_suffices() {
        let all = NECESSARY.iter().chain(OPTIONAL);
        let last = |options: &str| format!("CONFIG_{}=m\n", options.split(' ').next_back().unwrap());
        let full: String = all.clone().map(|(options, _)| last(options)).collect();
        assert_eq!(missing(&config(&full)), [""; 0]);
        for (options, _) in all {
            let without = config(&full.replace(&last(options), ""));
            let name = format!("CONFIG_{}", options.replace(' ', " or CONFIG_"));
            assert_eq!(missing(&without), [name]);
        }
    }

    #[test]
    fn disabled_options_are_missing() {
        let off = config("# CONFIG_VETH is not set\nCONFIG_BRIDGE=n\nCONFIG_KEYS=y\n");
        let missing = missing(&off);
        assert!(missing.contains(&"CONFIG_VETH".to_owned()) && missing.contains(&"CONFIG_BRIDGE".to_owned()));
        assert!(!missing.contains(&"CONFIG_KEYS".to_owned()));
        assert!(findings(&None).iter().all(|finding| finding.state == State::Unknown));
    }

    #[test]
    fn proc_config_gz_is_preferred() {
        let root = tempfile::tempdir().unwrap();
        let host = Host::at(root.path());
        assert!(of_host(&host).1.is_none());
        std::fs::create_dir_all(root.path().join("proc/sys/kernel")).unwrap();
        std::fs::create_dir(root.path().join("boot")).unwrap();
        std::fs::write(root.path().join("proc/sys/kernel/osrelease"), "6.1.0\n").unwrap();
        std::fs::write(root.path().join("boot/config-6.1.0"), "CONFIG_A=y\n").unwrap();
        assert_eq!(of_host(&host).0, "/boot/config-6.1.0");
        let mut compressed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        compressed.write_all(b"CONFIG_B=m\n").unwrap();
        std::fs::write(root.path().join("proc/config.gz"), compressed.finish().unwrap()).unwrap();
        let (path, config) = of_host(&host);
        assert_eq!((path.as_str(), config.unwrap()["B"].as_str()), ("/proc/config.gz", "m"));
        // A file without options is an error, not an empty config.
        std::fs::write(root.path().join("other"), "hello\n").unwrap();
        assert!(read(&root.path().join("other")).is_err());
    }
}
