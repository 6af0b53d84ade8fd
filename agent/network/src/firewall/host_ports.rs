//! Restores the hostPorts of running pods after a flush, by calling portmap again with what the runtime's libcni has
//! cached of the first call. Under K3s they stay closed until the pod is replaced.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_nftables::command::{CommandError, run, run_with_env};
use tracing::{info, warn};

use super::Tools;
use crate::problem::{Problem, Reason};
use crate::{Config, blocking, cni};

const CACHE_DIR: &str = "/var/lib/cni/results";
/// The largest cache entry that is read; it has the pod's annotations.
const MAX_ENTRY: u64 = 8 << 20;
/// The runtime removes a sandbox's rules before its cache entry; this is the time that it gets for that.
const TEARDOWN_DELAY: Duration = Duration::from_secs(1);
/// The filesystem type of a mounted namespace.
const NSFS_MAGIC: rustix::fs::FsWord = 0x6e73_6673;

/// libcni's `cachedInfo`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Cached {
    container_id: String,
    /// The configuration list, in base64.
    config: String,
    if_name: String,
    network_name: String,
    capability_args: Capabilities,
    result: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Capabilities {
    port_mappings: Vec<Value>,
}

/// A running sandbox with hostPorts.
struct Sandbox {
    entry: PathBuf,
    id: String,
    netns: String,
    interface: String,
    /// portmap's stdin.
    request: String,
    uses_nftables: bool,
    /// Whether it has a hostPort in IPv4, and in IPv6.
    families: [bool; 2],
}

impl Sandbox {
    /// Blocks.
    fn read(entry: PathBuf, network: &str) -> Option<Sandbox> {
        fs::metadata(&entry).ok().filter(|file| file.len() <= MAX_ENTRY)?;
        let cached: Cached = serde_json::from_slice(&fs::read(&entry).ok()?).ok()?;
        let Cached { result, capability_args: Capabilities { port_mappings }, .. } = cached;
        let netns =
            result["interfaces"].as_array()?.iter().find_map(|link| link["sandbox"].as_str())?.to_owned();
        // The cache outlives a reboot.
        if cached.network_name != network || rustix::fs::statfs(&netns).ok()?.f_type != NSFS_MAGIC {
            return None;
        }
        let ips = result["ips"].as_array()?;
        let families = [false, true].map(|ipv6| {
            let is_of_family = |text: &str| text.contains(':') == ipv6;
            // containerd capitalizes the keys.
            let mut host_ips =
                port_mappings.iter().map(|port| port["HostIP"].as_str().or(port["hostIP"].as_str()));
            ips.iter().any(|ip| ip["address"].as_str().is_some_and(is_of_family))
                && host_ips.any(|ip| ip.is_none_or(|ip| ip.is_empty() || is_of_family(ip)))
        });
        let list: Value = serde_json::from_slice(&BASE64_STANDARD.decode(cached.config).ok()?).ok()?;
        let mut request =
            list["plugins"].as_array()?.iter().find(|plugin| plugin["type"] == "portmap")?.clone();
        let is_mapped = families.contains(&true) && request["capabilities"]["portMappings"] == true;
        (request["name"], request["cniVersion"]) = (network.into(), list["cniVersion"].clone());
        (request["runtimeConfig"], request["prevResult"]) = (json!({"portMappings": port_mappings}), result);
        is_mapped.then(|| Sandbox {
            entry,
            id: cached.container_id,
            netns,
            interface: cached.if_name,
            uses_nftables: request["backend"] == "nftables",
            request: request.to_string(),
            families,
        })
    }

    async fn is_running(&self) -> bool {
        tokio::fs::try_exists(&self.entry).await.unwrap_or(true)
    }
}

/// portmap's rules of one family, by backend. Each has its sandbox's ID in a comment.
struct Listing {
    /// `None` where they cannot be listed.
    iptables: Option<String>,
    nftables: String,
}

impl Listing {
    async fn read(tools: &Tools, ipv4: bool) -> Listing {
        let mut listing = Listing { iptables: None, nftables: String::new() };
        if let Some(iptables) = tools.iptables(ipv4) {
            let is_entry =
                |rule: &str| rule.starts_with("-A PREROUTING") && rule.ends_with("-j CNI-HOSTPORT-DNAT");
            let reachable = |rules: String| if rules.lines().any(is_entry) { rules } else { String::new() };
            listing.iptables = iptables.run("nat", &["-S"]).await.ok().map(reachable);
        }
        if let Some(nft) = &tools.nft {
            let args = ["list", "table", if ipv4 { "ip" } else { "ip6" }, "cni_hostport"];
            listing.nftables = run(nft, &args, "").await.unwrap_or_default();
        }
        listing
    }

    fn lacks(&self, sandbox: &Sandbox) -> bool {
        !self.nftables.contains(&sandbox.id)
            && (sandbox.uses_nftables
                || self.iptables.as_ref().is_some_and(|rules| !rules.contains(&sandbox.id)))
    }
}

pub(super) struct HostPorts {
    conf_dir: PathBuf,
    bin_dir: PathBuf,
    /// Those that the last pass restored. The runtime may have been removing one meanwhile.
    restored: Vec<Sandbox>,
}

impl HostPorts {
    pub(super) fn new(config: &Config) -> HostPorts {
        HostPorts {
            conf_dir: config.cni_conf_dir.clone(),
            bin_dir: config.cni_bin_dir.clone(),
            restored: Vec::new(),
        }
    }

    pub(super) async fn reconcile(&mut self, tools: &Tools) -> Option<Problem> {
        for sandbox in std::mem::take(&mut self.restored) {
            if !sandbox.is_running().await
                && let Err(error) = self.portmap("DEL", &sandbox, tools).await
            {
                warn!(%error, sandbox = sandbox.id, "cannot remove the hostPorts of a stopped pod");
            }
        }
        let conf_dir = self.conf_dir.clone();
        let mut missing = blocking(move || sandboxes(&conf_dir)).await.filter(|all| !all.is_empty())?;
        let listings = [Listing::read(tools, true).await, Listing::read(tools, false).await];
        missing.retain(|sandbox| {
            listings.iter().zip(sandbox.families).any(|(rules, has)| has && rules.lacks(sandbox))
        });
        if !missing.is_empty() {
            tokio::time::sleep(TEARDOWN_DELAY).await;
        }
        let mut problem = None;
        for sandbox in missing {
            if !sandbox.is_running().await {
                continue;
            }
            // What is left would be there twice.
            let _ = self.portmap("DEL", &sandbox, tools).await;
            match self.portmap("ADD", &sandbox, tools).await {
                Ok(()) => info!(sandbox = sandbox.id, "restored the hostPorts of a pod"),
                Err(error) => {
                    let message =
                        format!("The rules of hostPorts were flushed, and cannot be restored: {error}");
                    problem = Some(Problem::new(Reason::HostPortsFailed, message));
                }
            }
            self.restored.push(sandbox);
        }
        problem
    }

    async fn portmap(&self, verb: &str, sandbox: &Sandbox, tools: &Tools) -> Result<(), CommandError> {
        let programs = tools.nft.iter().chain(tools.iptables.iter().map(|iptables| &iptables.program));
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let dirs =
            std::env::split_paths(&inherited).chain(programs.filter_map(|tool| Some(tool.parent()?.into())));
        let path = std::env::join_paths(dirs).unwrap_or_default();
        let env: [(&str, &OsStr); 6] = [
            ("CNI_COMMAND", verb.as_ref()),
            ("CNI_CONTAINERID", sandbox.id.as_ref()),
            ("CNI_NETNS", sandbox.netns.as_ref()),
            ("CNI_IFNAME", sandbox.interface.as_ref()),
            ("CNI_PATH", self.bin_dir.as_ref()),
            ("PATH", &path),
        ];
        run_with_env(&self.bin_dir.join("portmap"), &[], &env, &sandbox.request).await.map(drop)
    }
}

/// Those of our network. Blocks.
fn sandboxes(conf_dir: &Path) -> Option<Vec<Sandbox>> {
    let network = cni::configured_network(conf_dir)?;
    let entries = fs::read_dir(CACHE_DIR).ok()?.flatten();
    let ours = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(&network));
    Some(ours.filter_map(|entry| Sandbox::read(entry.path(), &network)).collect())
}
