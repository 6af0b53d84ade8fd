//! The validated configuration of `skiff agent`.

use std::net::IpAddr;
use std::sync::Arc;

use skiff_agent::ServerAddress;
use skiff_control_plane::join::ServerUrl;
use skiff_control_plane::node_address;
use skiff_token::Token;

use super::node_options;
use crate::cli::Settings;
use crate::server::config::{addresses, port, secret};
use skiff_telemetry::logging::LogOptions;

/// Everything `skiff agent` runs with.
pub(super) struct Config {
    /// The server to join, as a URL and as an address.
    pub(super) url: ServerUrl,
    pub(super) server: ServerAddress,
    /// The join token.
    pub(super) token: Token,
    /// The node's name.
    pub(super) node: String,
    /// Append this machine's ID to it.
    pub(super) with_node_id: bool,
    /// The node IPs; empty to detect one.
    pub(super) node_ips: Vec<IpAddr>,
    /// The interface whose addresses are the node IPs, unless those are given.
    pub(super) flannel_iface: Option<String>,
    /// The balancer's port.
    pub(super) balancer_port: u16,
    /// The node's directories, and how it runs pods.
    pub(super) options: Arc<skiff_node::Options>,
    /// Logs.
    pub(super) log: LogOptions,
    /// Warnings to log once there is a logger.
    pub(super) warnings: Vec<String>,
}

impl Config {
    /// Parses and validates the settings.
    ///
    /// # Errors
    /// A flag is invalid; the message names it.
    pub(super) fn from_settings(settings: &Settings) -> Result<Config, String> {
        let url = settings.text("server");
        if url.is_empty() {
            return Err("--server is missing: the URL of a server, such as https://server:6443".to_owned());
        }
        let token = secret(settings, "token")?.ok_or(
            "--token or --token-file is missing: the token is in server/token or server/agent-token on a server",
        )?;
        let data_dir =
            std::path::absolute(settings.text("data-dir")).map_err(|e| format!("--data-dir: {e}"))?;
        let mut warnings = settings.warnings.clone();
        Ok(Config {
            url: ServerUrl::parse(url).map_err(|problem| format!("--server: {problem}"))?,
            server: ServerAddress::from_url(url).map_err(|problem| format!("--server: {problem}"))?,
            token,
            node: node_address::node_name(settings.text("node-name"))?,
            with_node_id: settings.bool("with-node-id"),
            node_ips: addresses(settings, "node-ip")?,
            flannel_iface: Some(settings.text("flannel-iface").to_owned()).filter(|name| !name.is_empty()),
            balancer_port: port(settings, "lb-server-port")?,
            options: Arc::new(node_options(settings, &data_dir, &mut warnings)),
            log: LogOptions::for_server(
                settings.bool("debug") || settings.int("v") >= 4,
                settings.text("log"),
                settings.bool("alsologtostderr"),
            ),
            warnings,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::cli::Request;
    use crate::cli::agent::AGENT;

    fn config(arguments: &[&str]) -> Result<Config, String> {
        let arguments = arguments.iter().map(|a| (*a).to_owned());
        match Settings::parse_layers(&AGENT, arguments, []) {
            Ok(Request::Run(settings)) => Config::from_settings(&settings),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn a_server_and_a_token_are_enough() {
        let config = config(&["--server=https://a", "--token=x", "--node-name=N1"]).expect("good");
        assert_eq!((config.server.to_string().as_str(), config.balancer_port), ("a:6443", 6444));
        assert_eq!(config.options.dir, Path::new("/var/lib/skiff/agent"));
        assert_eq!(config.options.node_dir, Path::new("/etc/skiff/node"));
        let config =
            super::tests::config(&["--server=https://a", "--token=x", "--data-dir=/d"]).expect("good");
        assert_eq!(config.options.node_dir, Path::new("/d/node"));
    }

    #[test]
    fn what_cannot_be_is_refused_and_secrets_are_not_shown() {
        for (wrong, part) in [
            (vec!["--token=hunter2"], "--server"),
            (vec!["--server=https://a"], "--token"),
            (vec!["--server=http://a", "--token=hunter2"], "--server"),
            (vec!["--server=https://a", "--token=hunter2 x"], "white space"),
            (vec!["--server=https://a", "--token=hunter2", "--token-file=x"], "either"),
            (vec!["--server=https://a", "--token=hunter2", "--node-ip=here"], "--node-ip"),
            (vec!["--server=https://a", "--token=hunter2", "--lb-server-port=0"], "--lb-server-port"),
            (vec!["--server=https://a", "--token=hunter2", "--node-name=a_b"], "--node-name"),
        ] {
            let error = config(&wrong).err().unwrap_or_else(|| panic!("{wrong:?} was taken"));
            assert!(error.contains(part), "{wrong:?}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
