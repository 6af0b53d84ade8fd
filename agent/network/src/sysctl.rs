//! The kernel modules and `net.` sysctls that pods need. K3s: `pkg/agent/syssetup`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use ipnet::IpNet;
use skiff_nftables::command;
use tracing::{debug, info, warn};

use crate::{Config, blocking, interface};

const ROOT: &str = "/proc/sys/net";
/// How often the values are checked; `sysctl --system` and a reload of ufw can reset them.
const RESYNC: Duration = Duration::from_secs(10);
/// Those of nftables load on demand.
const MODULES: [&str; 3] = ["overlay", "nf_conntrack", "br_netfilter"];

/// Loads the modules and turns on forwarding for the families of the cluster CIDRs, whichever CNI plugin is used.
/// `bridge_filter` passes bridged packets through netfilter, which the service proxy needs.
pub async fn prepare_host(config: &Config, bridge_filter: bool) {
    load_modules().await;
    let config = config.clone();
    let failures = blocking(move || {
        let interface = interface::of_node(&config).ok().and_then(|found| found.name);
        write(Path::new(ROOT), &config.cluster_cidrs, interface.as_deref(), bridge_filter)
    });
    failures.await.iter().for_each(|failure| warn!("{failure}"));
}

/// The same for the built-in pod network.
pub(crate) async fn apply(pod_cidrs: &[IpNet], interface: Option<String>) {
    load_modules().await;
    let pod_cidrs = pod_cidrs.to_owned();
    let failures = blocking(move || write(Path::new(ROOT), &pod_cidrs, interface.as_deref(), true));
    failures.await.iter().for_each(|failure| warn!("{failure}"));
}

/// Restores what [`apply`] has set, until dropped.
pub(crate) async fn resync(pod_cidrs: Vec<IpNet>, interface: Option<String>) {
    loop {
        tokio::time::sleep(RESYNC).await;
        let (pod_cidrs, interface) = (pod_cidrs.clone(), interface.clone());
        blocking(move || write(Path::new(ROOT), &pod_cidrs, interface.as_deref(), true)).await;
    }
}

async fn load_modules() {
    for module in MODULES {
        let modprobe =
            move || command::find("modprobe").filter(|_| !Path::new("/sys/module").join(module).exists());
        if let Some(modprobe) = blocking(modprobe).await
            && let Err(error) = command::run(&modprobe, &[module], "").await
        {
            // It may be built in. If not, what needs it fails by name.
            debug!(%error, module, "cannot load a kernel module");
        }
    }
}

/// Gives a message for each value that cannot be set.
fn write(root: &Path, cidrs: &[IpNet], interface: Option<&str>, bridge_filter: bool) -> Vec<String> {
    let is =
        |name: &str, value: &str| fs::read_to_string(root.join(name)).is_ok_and(|old| old.trim() == value);
    let mut failures = Vec::new();
    let mut set = |name: &str, value: &str| {
        // Where /proc/sys is read-only, a value that is right already is no fault.
        if !is(name, value) {
            let setting = format!("sysctl net.{} to {value}", name.replace('/', "."));
            match fs::write(root.join(name), value) {
                Ok(()) => info!("set {setting}"),
                Err(error) => failures.push(format!("cannot set {setting}: {error}")),
            }
        }
    };
    for cidr in cidrs {
        let ipv4 = cidr.addr().is_ipv4();
        if bridge_filter {
            set(if ipv4 { "bridge/bridge-nf-call-iptables" } else { "bridge/bridge-nf-call-ip6tables" }, "1");
        }
        if ipv4 {
            set("ipv4/ip_forward", "1");
            set("ipv4/conf/default/forwarding", "1");
            continue;
        }
        // At 1, a host that forwards ignores router advertisements, and so loses its default route.
        if let Some(accept_ra) = interface.map(|name| format!("ipv6/conf/{name}/accept_ra"))
            && is(&accept_ra, "1")
        {
            set(&accept_ra, "2");
        }
        set("ipv6/conf/all/forwarding", "1");
        set("ipv6/conf/default/forwarding", "1");
        // Pods then inherit IPv6 settings as they do IPv4's. Only the host's first network namespace has it.
        if is("core/devconf_inherit_init_net", "0") {
            set("core/devconf_inherit_init_net", "1");
        }
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_families_in_use_forward_and_router_advertisements_stay_accepted() {
        let root = tempfile::tempdir().unwrap();
        let names = ["ipv4/ip_forward", "ipv6/conf/all/forwarding", "ipv6/conf/eth0/accept_ra"];
        for (name, value) in names.iter().zip(["0\n", "0\n", "1\n"]) {
            fs::create_dir_all(root.path().join(name).parent().unwrap()).unwrap();
            fs::write(root.path().join(name), value).unwrap();
        }
        let values =
            || names.map(|name| fs::read_to_string(root.path().join(name)).unwrap().trim().to_owned());
        write(root.path(), &["10.42.0.0/24".parse().unwrap()], Some("eth0"), true);
        assert_eq!(values(), ["1", "0", "1"]);
        write(root.path(), &["fd42::/64".parse().unwrap()], Some("eth0"), true);
        assert_eq!(values(), ["1", "1", "2"]);
    }
}
