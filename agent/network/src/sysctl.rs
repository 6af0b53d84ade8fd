//! The `net.` sysctls that pods need. K3s: `pkg/agent/syssetup`.

use std::fs;
use std::path::Path;

use ipnet::IpNet;
use skiff_nftables::command;
use tracing::warn;

use crate::blocking;

const ROOT: &str = "/proc/sys/net";

/// Turns on forwarding for the families of the pod CIDRs, and netfilter for bridged packets.
pub(crate) async fn apply(pod_cidrs: &[IpNet], interface: Option<String>) {
    let modprobe = || if Path::new(ROOT).join("bridge").exists() { None } else { command::find("modprobe") };
    if let Some(modprobe) = blocking(modprobe).await
        && let Err(error) = command::run(&modprobe, &["br_netfilter"], "").await
    {
        warn!(%error, "cannot load br_netfilter");
    }
    let pod_cidrs = pod_cidrs.to_owned();
    blocking(move || write(Path::new(ROOT), &pod_cidrs, interface.as_deref())).await;
}

fn write(root: &Path, pod_cidrs: &[IpNet], interface: Option<&str>) {
    let is =
        |name: &str, value: &str| fs::read_to_string(root.join(name)).is_ok_and(|old| old.trim() == value);
    let set = |name: &str, value: &str| {
        // Where /proc/sys is read-only, a value that is right already is no fault.
        if !is(name, value)
            && let Err(error) = fs::write(root.join(name), value)
        {
            warn!(%error, "cannot set sysctl net.{} to {value}", name.replace('/', "."));
        }
    };
    for cidr in pod_cidrs {
        if cidr.addr().is_ipv4() {
            set("ipv4/ip_forward", "1");
            set("bridge/bridge-nf-call-iptables", "1");
            continue;
        }
        // At 1, a host that forwards ignores router advertisements, and so loses its default route.
        if let Some(accept_ra) = interface.map(|name| format!("ipv6/conf/{name}/accept_ra"))
            && is(&accept_ra, "1")
        {
            set(&accept_ra, "2");
        }
        set("ipv6/conf/all/forwarding", "1");
        set("bridge/bridge-nf-call-ip6tables", "1");
    }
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
        write(root.path(), &["10.42.0.0/24".parse().unwrap()], Some("eth0"));
        assert_eq!(values(), ["1", "0", "1"]);
        write(root.path(), &["fd42::/64".parse().unwrap()], Some("eth0"));
        assert_eq!(values(), ["1", "1", "2"]);
    }
}
