//! K3s's environment variables and global flags. K3s: the `EnvVars` of `pkg/cli/cmds`, and `root.go` there.
//!
//! A `K3S_*` variable that K3s reads is honoured with K3s's precedence, below the config file. Every other one is
//! named in a warning, never with its value.

use std::path::Path;

use crate::flag::{Flag, Table};

/// The prefix of K3s's variables.
pub const PREFIX: &str = "K3S_";
/// K3s's config file.
const CONFIG_FILE: &str = "/etc/rancher/k3s/config.yaml";

/// The variables that K3s reads, without the prefix, and their flags.
pub const VARIABLES: &[(&str, &str)] = &[
    ("AGENT_TOKEN", "agent-token"),
    ("AGENT_TOKEN_FILE", "agent-token-file"),
    ("APISERVER_BIND_ADDRESS", "apiserver-bind-address"),
    ("APISERVER_PORT", "apiserver-port"),
    ("CLUSTER_INIT", "cluster-init"),
    ("CLUSTER_RESET", "cluster-reset"),
    ("CONFIG_FILE", "config"),
    ("DATASTORE_CAFILE", "datastore-cafile"),
    ("DATASTORE_CERTFILE", "datastore-certfile"),
    ("DATASTORE_ENDPOINT", "datastore-endpoint"),
    ("DATASTORE_KEYFILE", "datastore-keyfile"),
    ("DATA_DIR", "data-dir"),
    ("DEBUG", "debug"),
    ("KINE_TLS", "kine-tls"),
    ("KUBECONFIG_GROUP", "write-kubeconfig-group"),
    ("KUBECONFIG_MODE", "write-kubeconfig-mode"),
    ("KUBECONFIG_OUTPUT", "write-kubeconfig"),
    ("LB_SERVER_PORT", "lb-server-port"),
    ("NODE_NAME", "node-name"),
    ("RESOLV_CONF", "resolv-conf"),
    ("SELINUX", "selinux"),
    ("SUPERVISOR_PORT", "supervisor-port"),
    ("SYSTEM_DEFAULT_REGISTRY", "system-default-registry"),
    ("TOKEN", "token"),
    ("TOKEN_FILE", "token-file"),
    ("URL", "server"),
    ("VPN_AUTH", "vpn-auth"),
    ("VPN_AUTH_FILE", "vpn-auth-file"),
];

/// The flag that a `K3S_*` variable sets in this command.
///
/// # Errors
/// The warning for a variable that sets none.
pub(crate) fn flag_of(table: &Table, variable: &str) -> Result<&'static Flag, String> {
    let rest = variable.strip_prefix(PREFIX).unwrap_or(variable);
    if let Some(flag) =
        VARIABLES.iter().find(|(name, _)| *name == rest).and_then(|(_, flag)| table.find(flag))
    {
        return Ok(flag);
    }
    let hint = match table.find(&rest.to_ascii_lowercase().replace('_', "-")) {
        Some(flag) => format!("; use {} or --{}", table.env_name(flag.name), flag.name),
        None => String::new(),
    };
    Err(format!("{variable} has no effect on {}{hint}", table.command))
}

/// A warning for a host that has K3s's config file, and no `own` one.
pub(crate) fn unread_config(own: &Path) -> Option<String> {
    (!own.exists() && Path::new(CONFIG_FILE).exists())
        .then(|| format!("{CONFIG_FILE} is not read: copy it to {}, or pass it with --config", own.display()))
}

/// The flags that K3s also takes before the command, as in `k3s --debug server`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct GlobalFlags {
    /// How many arguments they are.
    pub count: usize,
    /// `--data-dir=DIR`.
    pub data_dir: Option<String>,
    /// The others.
    pub switches: Vec<String>,
}

impl GlobalFlags {
    /// Those at the start of the arguments.
    pub fn of(arguments: &[String]) -> GlobalFlags {
        let mut flags = GlobalFlags::default();
        while let Some(argument) = arguments.get(flags.count).filter(|argument| argument.starts_with('-')) {
            let body = argument.trim_start_matches('-');
            let (name, inline) = body.split_once('=').map_or((body, None), |(name, text)| (name, Some(text)));
            match (name, inline.or(arguments.get(flags.count + 1).map(String::as_str))) {
                ("debug" | "prefer-bundled-bin", _) => flags.switches.push(argument.clone()),
                ("data-dir" | "d", Some(dir)) => {
                    flags.data_dir = Some(format!("--data-dir={dir}"));
                    flags.count += usize::from(inline.is_none());
                }
                _ => break,
            }
            flags.count += 1;
        }
        flags
    }

    /// A command's arguments with these flags: after its subcommand, and before its own flags, which win.
    pub fn added_to(self, arguments: impl Iterator<Item = String>) -> Vec<String> {
        let mut all: Vec<String> = arguments.collect();
        let first_flag = all.iter().position(|argument| argument.starts_with('-')).unwrap_or(all.len());
        all.splice(first_flag..first_flag, self.data_dir.into_iter().chain(self.switches));
        all
    }
}
