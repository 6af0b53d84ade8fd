//! The validated configuration of `skiff server`.

mod addons;
mod cluster;
mod datastore;
mod kubeconfig;
mod network;
mod recorded;
mod values;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use skiff_agent::NodeSettings;
use skiff_control_plane::join::ServerUrl;
use skiff_control_plane::join::critical;
use skiff_control_plane::kubeconfig::{CopyOptions, KubeconfigOptions};
use skiff_control_plane::layout::Layout;
use skiff_control_plane::node_address;
use skiff_control_plane::reset::ResetPolicy;
use skiff_control_plane::reset::settings::ServerSettings;
use skiff_control_plane::snapshots::{Settings as Snapshots, TimeZone};
use skiff_control_plane::supervisor::Role;
use skiff_control_plane::token::{self, password_of};
use skiff_controllers::{Component, PodNetworks};
use skiff_network::vip::VirtualAddress;
use skiff_sql::db::PoolOptions;
use skiff_sql::endpoint::Endpoint as Datastore;
use skiff_token::{Credentials, Token};

use self::addons::Addons;
use self::cluster::{cluster_settings, critical, pod_networks, warn_of_components};
use self::datastore::{check_conflicts, datastore};
use self::network::Network;
pub(super) use self::network::family;
pub(crate) use self::values::{addresses, certificate_lifetime, port, secret};
use super::apiserver_args::ApiServerArgs;
use super::reset::{self, Reset};
use super::snapshots;
use crate::agent::node_options;
use crate::cli::Settings;
use crate::component_args::ControllerManagerArgs;
use crate::config::Endpoint;
use crate::kine;
use skiff_telemetry::logging::LogOptions;

/// A server needs some seconds from when it is added until its store runs.
const MIN_LEARNER_TIMEOUT: Duration = Duration::from_secs(5);

/// Everything `skiff server` runs with.
pub(super) struct Config {
    /// Where its files are.
    pub(super) layout: Layout,
    /// The node's name.
    pub(super) node: String,
    /// Append this machine's ID to it.
    pub(super) with_node_id: bool,
    /// The node IPs; empty to detect one.
    pub(super) node_ips: Vec<IpAddr>,
    /// The interface whose addresses are the node IPs, unless those are given.
    pub(super) flannel_iface: Option<String>,
    /// The node's external IPs.
    pub(super) external_ips: Vec<IpAddr>,
    /// The settings of its node; none with `--disable-agent`.
    pub(super) agent: Option<Arc<skiff_node::Options>>,
    /// The cluster settings for its node.
    pub(super) cluster: NodeSettings,
    /// The supervisor's port.
    pub(super) listen: Endpoint,
    /// Its number.
    pub(super) listen_port: u16,
    /// The advertised address, if not the node IP.
    pub(super) advertise: Option<IpAddr>,
    /// That of the etcd member, if not the node IP.
    pub(super) etcd_advertise: Option<IpAddr>,
    /// The advertised port.
    pub(super) advertise_port: u16,
    /// The virtual address that it campaigns for.
    pub(super) vip: Option<VirtualAddress>,
    /// Additional SANs.
    pub(super) names: Vec<String>,
    /// The server token.
    pub(super) token: Option<Token>,
    /// The agents' secret.
    pub(super) agent_token: Option<String>,
    /// Encrypt Kubernetes' secrets in a datastore that is new.
    pub(super) encrypts_secrets: bool,
    /// The certificate lifetime.
    pub(super) certificate_lifetime: Duration,
    /// The server to join.
    pub(super) server: Option<ServerUrl>,
    /// `--server`, also where an external datastore takes its place.
    pub(super) named_server: Option<ServerUrl>,
    /// An external datastore.
    pub(super) datastore: Option<Datastore>,
    /// The epoch that another datastore may replace.
    pub(super) accept_datastore: Option<u64>,
    /// The connections to a database.
    pub(super) pool: PoolOptions,
    /// Stop when the database has lost commits, instead of continuing without them.
    pub(super) stop_on_lost_commits: bool,
    /// The server's role.
    pub(super) role: Role,
    /// The configuration that must match on all servers.
    pub(super) settings: critical::Settings,
    /// The controllers and scheduler to run next to the API server.
    pub(super) components: Vec<Component>,
    /// The disabled packaged components.
    pub(super) disabled: Vec<String>,
    /// The flags of the packaged components.
    pub(super) addons: Addons,
    /// The pod CIDRs.
    pub(super) pod_networks: PodNetworks,
    /// The CIDRs and the NodePort range, parsed, and the egress selector mode.
    pub(super) network: Network,
    /// The cluster's domain.
    pub(super) cluster_domain: String,
    /// The path and mode of an additional admin kubeconfig.
    pub(super) kubeconfig: Option<(PathBuf, u32)>,
    /// Its other settings.
    pub(super) kubeconfig_copy: CopyOptions,
    /// Flags for the store.
    pub(super) etcd_args: Vec<String>,
    /// How long a learner may make no progress before it is removed.
    pub(super) learner_timeout: Duration,
    /// How long a voter must be unreachable before a replacement takes its place.
    pub(super) dead_member_timeout: Option<Duration>,
    /// The snapshot configuration.
    pub(super) snapshots: Snapshots,
    /// The time zone of their schedule.
    pub(super) snapshot_zone: TimeZone,
    /// Serve the store's metrics to others.
    pub(super) expose_metrics: bool,
    /// Serve the supervisor's.
    pub(super) metrics: bool,
    /// Reset the cluster and exit.
    pub(super) reset: Option<Reset>,
    /// What that reset accepts.
    pub(super) reset_policy: ResetPolicy,
    /// The settings that snapshots record.
    pub(super) recorded: ServerSettings,
    /// Logs.
    pub(super) log: LogOptions,
    /// `--kube-apiserver-arg`.
    pub(super) apiserver: ApiServerArgs,
    /// `--kube-controller-manager-arg` and `--kube-scheduler-arg`.
    pub(super) controller_manager: ControllerManagerArgs,
    /// Warnings to log once there is a logger.
    pub(super) warnings: Vec<String>,
}

/// The enabled control plane components.
fn components(settings: &Settings) -> Vec<Component> {
    let all =
        [("disable-controller-manager", Component::Controllers), ("disable-scheduler", Component::Scheduler)];
    all.into_iter().filter(|(flag, _)| !settings.bool(flag)).map(|(_, component)| component).collect()
}

impl Config {
    /// The token to join with: the configured one, or else the saved one.
    pub(super) fn join_token(&self) -> Result<Option<Token>, String> {
        match &self.token {
            Some(token) => Ok(Some(token.clone())),
            None => token::saved(&self.layout),
        }
    }

    /// Where this host reaches the supervisor.
    pub(super) fn local_address(&self) -> SocketAddr {
        let bound = self.listen.ip().filter(|address| !address.is_unspecified());
        SocketAddr::new(bound.unwrap_or(Ipv4Addr::LOCALHOST.into()), self.listen_port)
    }

    pub(super) fn kubeconfig_options(&self) -> KubeconfigOptions<'_> {
        KubeconfigOptions { layout: &self.layout, port: self.listen_port, copy: self.kubeconfig.as_ref() }
    }

    /// Parses and validates the settings.
    ///
    /// # Errors
    /// A flag is invalid; the message names it.
    pub(super) fn from_settings(settings: &Settings) -> Result<Config, String> {
        check_conflicts(settings)?;
        let data_dir = PathBuf::from(settings.text("data-dir"));
        let data_dir = std::path::absolute(&data_dir).map_err(|e| format!("--data-dir: {e}"))?;
        let layout = Layout::new(&data_dir);
        let server = match settings.text("server") {
            "" => None,
            _ if !settings.text("datastore-endpoint").is_empty() => None,
            text => Some(ServerUrl::parse(text).map_err(|problem| format!("--server: {problem}"))?),
        };
        let settings = &recorded::with_restored(settings, &layout)?;
        let settings = &network::with_derived_defaults(settings, &layout, server.as_ref())?;
        let token = token(settings)?;
        if server.is_some() && token.is_none() && !layout.token().exists() {
            return Err(
                "--server needs --token or --token-file: the token is in server/token on that server"
                    .to_owned(),
            );
        }
        let agent_token = secret(settings, "agent-token")?.map(|token| password_of(&token));
        let mut warnings = settings.warnings.clone();
        warnings.extend(snapshots::ignored_config_secret(settings));
        let datastore = datastore(settings, &layout, &mut warnings)?;
        let (snapshots, snapshot_zone) = snapshots::snapshots(settings, &layout)?;
        if matches!(datastore, Some(Datastore::Etcd(_))) && snapshots.archive.is_some() {
            return Err(
                "--etcd-snapshot-archive-interval cannot be used with an external etcd, which only provides full \
                 snapshots"
                    .to_owned(),
            );
        }
        let port = port(settings, "https-listen-port")?;
        let apiserver = ApiServerArgs::read(settings, &mut warnings).map_err(|error| error.to_string())?;
        let controller_manager =
            ControllerManagerArgs::read(settings, &mut warnings).map_err(|error| error.to_string())?;
        warn_of_components(settings, &mut warnings);
        let pod_networks = pod_networks(settings, &controller_manager)?;
        let network = Network::from_settings(settings, &layout, &mut warnings)?;
        let agent = (!settings.bool("disable-agent"))
            .then(|| Arc::new(node_options(settings, &data_dir, &mut warnings)));
        Ok(Config {
            agent,
            addons: Addons::from_settings(settings, &data_dir, &mut warnings)?,
            cluster: cluster_settings(settings),
            node: node_address::node_name(settings.text("node-name"))?,
            with_node_id: settings.bool("with-node-id"),
            node_ips: addresses(settings, "node-ip")?,
            flannel_iface: Some(settings.text("flannel-iface").to_owned()).filter(|name| !name.is_empty()),
            external_ips: addresses(settings, "node-external-ip")?,
            listen: listen(settings, port)?,
            listen_port: port,
            advertise: addresses(settings, "advertise-address")?.first().copied(),
            etcd_advertise: addresses(settings, "etcd-advertise-address")?.first().copied(),
            advertise_port: match settings.int("advertise-port") {
                0 => port,
                _ => self::port(settings, "advertise-port")?,
            },
            vip: super::vip::from_settings(settings, port, &mut warnings).map_err(|e| e.to_string())?,
            names: settings.list("tls-san"),
            settings: network::in_order(critical(settings, agent_token.as_deref()), settings),
            encrypts_secrets: settings.bool("secrets-encryption"),
            certificate_lifetime: certificate_lifetime(settings)?,
            datastore,
            accept_datastore: datastore::accepted_epoch(settings)?,
            pool: kine::pool(settings)?,
            stop_on_lost_commits: settings.bool("datastore-stop-on-lost-commits"),
            role: match (settings.bool("disable-etcd"), settings.bool("disable-apiserver")) {
                (true, _) => Role::ControlPlane,
                (false, true) => Role::Store,
                (false, false) => Role::All,
            },
            components: components(settings),
            disabled: settings.list("disable"),
            pod_networks,
            network,
            cluster_domain: settings.text("cluster-domain").to_owned(),
            kubeconfig: kubeconfig::copy(settings)?,
            kubeconfig_copy: kubeconfig::copy_options(settings, &mut warnings),
            etcd_args: settings.strings("etcd-arg"),
            learner_timeout: learner_timeout(settings)?,
            dead_member_timeout: datastore::dead_member_timeout(settings)?,
            snapshots,
            snapshot_zone,
            expose_metrics: settings.bool("etcd-expose-metrics"),
            metrics: settings.bool("supervisor-metrics"),
            reset: reset::from_settings(settings)?,
            reset_policy: reset_policy(settings)?,
            recorded: recorded::of_server(settings)?,
            log: LogOptions::for_server(
                settings.bool("debug") || settings.int("v") >= 4,
                settings.text("log"),
                settings.bool("alsologtostderr"),
            ),
            apiserver,
            controller_manager,
            warnings,
            layout,
            token,
            agent_token,
            server,
            named_server: ServerUrl::parse(settings.text("server")).ok(),
        })
    }

    /// The supervisor at the virtual address.
    pub(super) fn vip_url(&self) -> Option<ServerUrl> {
        self.vip.as_ref().map(|vip| ServerUrl::new(&vip.ip().to_string(), self.listen_port))
    }
}

fn token(settings: &Settings) -> Result<Option<Token>, String> {
    let token = secret(settings, "token")?;
    match &token {
        Some(Token { credentials: Credentials::Bootstrap(_), .. }) => Err(
            "--token has the format of a bootstrap token, which only agents can join with: use the token in \
             server/token on an existing server, or a different format for a new cluster"
                .to_owned(),
        ),
        _ => Ok(token),
    }
}

fn reset_policy(settings: &Settings) -> Result<ResetPolicy, String> {
    let mut policy = ResetPolicy::default();
    policy.new_id = settings.bool("cluster-reset-new-id");
    policy.accepted_epoch = datastore::accepted_epoch(settings)?;
    policy.settings = recorded::of_server(settings)?;
    Ok(policy)
}

fn learner_timeout(settings: &Settings) -> Result<Duration, String> {
    match settings.duration("etcd-learner-timeout") {
        timeout if timeout >= MIN_LEARNER_TIMEOUT => Ok(timeout),
        _ => Err(format!("--etcd-learner-timeout must be at least {} s", MIN_LEARNER_TIMEOUT.as_secs())),
    }
}

fn listen(settings: &Settings, port: u16) -> Result<Endpoint, String> {
    let text = settings.text("bind-address");
    let address: IpAddr = text.parse().map_err(|_| format!("--bind-address: invalid IP address {text:?}"))?;
    let shown = SocketAddr::new(address, port);
    Endpoint::parse(&format!("https://{shown}")).map_err(|problem| format!("--bind-address: {problem}"))
}

#[cfg(test)]
mod tests;
