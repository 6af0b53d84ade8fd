//! The CNI configuration list, for plugins 1.1 and newer. K3s: `10-flannel.conflist`.

use std::net::IpAddr;
use std::path::Path;
use std::{fs, io};

use ipnet::IpNet;
use serde_json::{Value, json};
use skiff_nftables::command;
use tracing::{info, warn};

use crate::firewall::Tools;
use crate::{Config, Error, blocking, interface, read_json};

/// The network's name; portmap's rules carry it, by which the killall script knows them.
const NETWORK: &str = "skiff";
pub(crate) const BRIDGE: &str = "cni0";
const FILE: &str = "10-skiff.conflist";

/// How portmap implements host ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PortmapBackend {
    Iptables,
    Nftables,
}

/// The optional plugins that work on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plugins {
    portmap: Option<PortmapBackend>,
    bandwidth: bool,
}

impl Plugins {
    pub(crate) async fn detect(bin_dir: &Path, tools: &Tools) -> Plugins {
        let dir = bin_dir.to_owned();
        let [portmap, bandwidth] =
            blocking(move || ["portmap", "bandwidth"].map(|n| dir.join(n).is_file())).await;
        let portmap = if !portmap {
            warn!("hostPort has no effect: the CNI plugin portmap is not in {}", bin_dir.display());
            None
        } else if tools.iptables.is_some() {
            Some(PortmapBackend::Iptables)
        } else if tools.nft.is_some() && has_nftables_backend(&bin_dir.join("portmap")).await {
            Some(PortmapBackend::Nftables)
        } else {
            warn!("hostPort has no effect: install iptables, or nftables and CNI plugins 1.6 or newer");
            None
        };
        Plugins { portmap, bandwidth }
    }
}

/// Distributions build the plugins without their version; the backend came together with CNI 1.1.
async fn has_nftables_backend(portmap: &Path) -> bool {
    command::run(portmap, &[], "").await.is_ok_and(|about| {
        about.lines().any(|line| line.contains("versions supported") && line.contains(" 1.1.0"))
    })
}

pub(crate) fn validate(pod_cidrs: &[IpNet]) -> Result<(), Error> {
    match pod_cidrs.iter().find(|cidr| cidr.max_prefix_len() - cidr.prefix_len() < 2) {
        Some(cidr) => Err(Error::PodCidrTooSmall(*cidr)),
        None if pod_cidrs.is_empty() => Err(Error::NoPodCidr),
        None => Ok(()),
    }
}

fn bridge(config: &Config, mtu: u32) -> Value {
    let ranges: Vec<Value> =
        config.pod_cidrs.iter().map(|cidr| json!([{ "subnet": cidr.trunc().to_string() }])).collect();
    // As Flannel's plugin: the cluster stays reachable when a VPN or Multus replaces a pod's default route.
    let covering = config.cluster_cidrs.iter().map(IpNet::trunc).filter(|cidr| {
        config
            .pod_cidrs
            .iter()
            .any(|own| cidr.contains(own) && (1..own.prefix_len()).contains(&cidr.prefix_len()))
    });
    let routes: Vec<Value> = covering.map(|cidr| json!({ "dst": cidr.to_string() })).collect();
    json!({
        "type": "bridge",
        "bridge": BRIDGE,
        "isDefaultGateway": true,
        // Replaces the address of an earlier pod CIDR on the bridge.
        "forceAddress": true,
        "hairpinMode": true,
        "ipMasq": false,
        "mtu": mtu,
        "ipam": {
            "type": "host-local",
            "ranges": ranges,
            "routes": routes,
            "dataDir": config.ipam_dir.to_string_lossy(),
        },
    })
}

fn conflist(config: &Config, mtu: u32, optional: Plugins) -> Value {
    let mut plugins = vec![bridge(config, mtu)];
    if let Some(backend) = optional.portmap {
        let mut portmap = json!({ "type": "portmap", "capabilities": { "portMappings": true } });
        if backend == PortmapBackend::Nftables {
            portmap["backend"] = "nftables".into();
        }
        plugins.push(portmap);
    }
    if optional.bandwidth {
        plugins.push(json!({ "type": "bandwidth", "capabilities": { "bandwidth": true } }));
    }
    json!({ "cniVersion": "1.0.0", "name": NETWORK, "plugins": plugins })
}

/// The user's list. Flannel's plugin, which only delegates to `bridge`, is replaced by that.
fn custom(mut list: Value, bridge: &Value) -> Result<Value, &'static str> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
    };
    if !list["name"].as_str().is_some_and(is_name) {
        return Err("\"name\" must be a CNI network name");
    }
    let plugins = list["plugins"].as_array_mut().filter(|plugins| !plugins.is_empty());
    for plugin in plugins.ok_or("\"plugins\" must be a list of at least one plugin")? {
        if plugin["type"].as_str().ok_or("each plugin needs a \"type\"")? != "flannel" {
            continue;
        }
        let mut replacement = bridge.clone();
        for (key, value) in plugin["delegate"].as_object().into_iter().flatten() {
            replacement[key] = value.clone();
        }
        for (key, value) in plugin["ipam"].as_object().into_iter().flatten() {
            replacement["ipam"]
                .as_object_mut()
                .ok_or("\"ipam\" must be an object")?
                .insert(key.clone(), value.clone());
        }
        if let Some(capabilities) = plugin.get("capabilities") {
            replacement["capabilities"] = capabilities.clone();
        }
        *plugin = replacement;
    }
    Ok(list)
}

/// The podCIDRs in the list that an earlier run has written; none if there is no such list. Blocks.
pub fn configured_pod_cidrs(conf_dir: &Path) -> Vec<IpNet> {
    let list = read_json(&conf_dir.join(FILE)).unwrap_or_default();
    let ranges = list["plugins"][0]["ipam"]["ranges"].as_array().into_iter().flatten();
    ranges.filter_map(|range| range[0]["subnet"].as_str()?.parse().ok()).collect()
}

/// The name of the network in that list. Blocks.
pub(crate) fn configured_network(conf_dir: &Path) -> Option<String> {
    Some(read_json(&conf_dir.join(FILE)).ok()?["name"].as_str()?.to_owned())
}

/// Removes the list, upon which the runtime reports its network not ready. Blocks.
pub(crate) fn remove(conf_dir: &Path) {
    if let Err(error) = fs::remove_file(conf_dir.join(FILE))
        && error.kind() != io::ErrorKind::NotFound
    {
        warn!(%error, "cannot remove {}", conf_dir.join(FILE).display());
    }
}

/// Writes the list, if that is a change. Blocks.
pub(crate) fn write(config: &Config, mtu: u32, plugins: Plugins) -> Result<(), Error> {
    let list = match &config.cni_conf {
        None => conflist(config, mtu, plugins),
        Some(path) => {
            let invalid = |cause: String| Error::CniConf { path: path.clone(), cause };
            let list = read_json(path).map_err(|error| invalid(error.to_string()))?;
            custom(list, &bridge(config, mtu)).map_err(|cause| invalid(cause.to_owned()))?
        }
    };
    if list["plugins"][0]["bridge"] == BRIDGE {
        let records = config.ipam_dir.join(list["name"].as_str().unwrap_or(NETWORK));
        release_leaked_addresses(&records, || interface::exists(BRIDGE));
    }
    let path = config.cni_conf_dir.join(FILE);
    crate::replace_file(&path, &format!("{list:#}\n")).map_err(|source| Error::Write { path, source })
}

/// Where /run survives a reboot, so do host-local's records. Without the bridge no pod has an address.
fn release_leaked_addresses(dir: &Path, bridge_exists: impl FnOnce() -> bool) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    let is_address = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().parse::<IpAddr>().is_ok();
    // Listed first: the plugin creates the bridge before it takes an address.
    let records: Vec<_> = entries.flatten().filter(is_address).collect();
    if !records.is_empty() && !bridge_exists() {
        let released = records.iter().filter(|record| fs::remove_file(record.path()).is_ok()).count();
        info!(released, "released pod addresses from before the reboot");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidrs(texts: &[&str]) -> Vec<IpNet> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_dual_stack_node_gets_a_range_for_each_family_and_the_plugins_that_work() {
        let config = Config::new("/conf".into(), "/bin".into(), cidrs(&["fd42::/64", "10.42.1.9/24"]));
        let list =
            conflist(&config, 1400, Plugins { portmap: Some(PortmapBackend::Nftables), bandwidth: true });
        let plugins = &list["plugins"];
        assert_eq!(
            plugins[0]["ipam"]["ranges"],
            json!([[{"subnet": "fd42::/64"}], [{"subnet": "10.42.1.0/24"}]])
        );
        assert_eq!(plugins[0]["mtu"], 1400);
        assert_eq!((&plugins[1]["backend"], &plugins[2]["type"]), (&json!("nftables"), &json!("bandwidth")));
        let bare = conflist(&config, 1400, Plugins { portmap: None, bandwidth: false });
        assert_eq!(bare["plugins"].as_array().unwrap().len(), 1);
    }

    #[test]
    fn a_custom_list_is_checked_and_its_flannel_plugin_becomes_the_bridge() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(dir.path().join("net.d"), "/bin".into(), cidrs(&["10.42.1.0/24"]));
        config.ipam_dir = dir.path().join("networks");
        config.cni_conf = Some(dir.path().join("custom"));
        let write_from = |text: &str| {
            fs::write(dir.path().join("custom"), text).unwrap();
            write(&config, 1450, Plugins { portmap: None, bandwidth: false }).map_err(|e| e.to_string())
        };
        let plugins = json!([{"type": "flannel", "delegate": {"hairpinMode": false}}, {"type": "tuning"}]);
        write_from(&format!("\u{feff}{}\r\n", json!({"name": "cbr0", "plugins": plugins}))).unwrap();
        for (text, cause) in [
            ("{", "EOF"),
            ("[]", "\"name\""),
            (r#"{"name": "../x", "plugins": [{"type": "a"}]}"#, "\"name\""),
            (r#"{"name": "x", "type": "bridge"}"#, "\"plugins\""),
            (r#"{"name": "x", "plugins": [3]}"#, "\"type\""),
            (&" ".repeat(70_000), "64 KiB"),
        ] {
            let error = write_from(text).unwrap_err();
            assert!(error.starts_with("--flannel-cni-conf") && error.contains(cause), "{error}");
        }
        let written = &read_json(&config.cni_conf_dir.join(FILE)).unwrap()["plugins"];
        assert_eq!((&written[0]["type"], &written[0]["mtu"]), (&json!("bridge"), &json!(1450)));
        assert_eq!((&written[0]["hairpinMode"], &written[1]), (&json!(false), &plugins[1]));
    }

    #[test]
    fn pod_cidrs_need_room() {
        assert!(matches!(validate(&[]), Err(Error::NoPodCidr)));
        assert!(matches!(validate(&cidrs(&["10.0.0.0/31"])), Err(Error::PodCidrTooSmall(_))));
        assert!(validate(&cidrs(&["10.0.0.0/30", "fd00::/126"])).is_ok());
    }

    #[test]
    fn addresses_are_released_only_without_the_bridge() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["10.42.0.2", "fd42::2", "last_reserved_ip.0", "lock"] {
            fs::write(dir.path().join(name), "id").unwrap();
        }
        release_leaked_addresses(dir.path(), || true);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4);
        release_leaked_addresses(dir.path(), || false);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
        assert!(dir.path().join("lock").exists());
    }
}
