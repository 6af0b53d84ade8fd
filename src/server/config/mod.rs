//! What `skiff server` runs with: the settings, typed and checked.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_agent::ClusterSettings;
use skiff_control_plane::files;
use skiff_control_plane::join::ServerUrl;
use skiff_control_plane::join::critical;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{DAY, MAX_LIFETIME, MIN_LIFETIME};
use skiff_control_plane::snapshots::{Settings as Snapshots, TimeZone};
use skiff_control_plane::supervisor::Role;
use skiff_controllers::{Component, PodNetworks};
use skiff_sql::db::PoolOptions;
use skiff_sql::endpoint::{Endpoint as Datastore, Environment, TlsFiles};
use skiff_token::{Bootstrap, Credentials, Password, Token};

use super::apiserver_args::ApiServerArgs;
use super::reset::Reset;
use super::{address, snapshots};
use crate::agent::node;
use crate::cli::Settings;
use crate::component_args::{ArgError, CONTROLLER_MANAGER, SCHEDULER};
use crate::config::Endpoint;
use crate::kine::{self, upstream};
use crate::logging::LogOptions;

/// Flags whose values must be the same on every server, and whose order in lists
/// does not count.
const CRITICAL: &[&str] = &[
    "service-node-port-range",
    "cluster-domain",
    "flannel-backend",
    "flannel-ipv6-masq",
    "flannel-external-ip",
    "egress-selector-mode",
    "disable-cloud-controller",
    "disable-kube-proxy",
    "disable-network-policy",
    "disable-helm-controller",
    "embedded-registry",
];
const CRITICAL_LISTS: &[&str] = &["cluster-cidr", "service-cidr", "cluster-dns", "disable"];

/// A server needs some seconds from when it is added until its store runs.
const MIN_LEARNER_TIMEOUT: Duration = Duration::from_secs(5);

/// What can be left out.
const PACKAGED: [&str; 6] =
    ["coredns", "servicelb", "traefik", "local-storage", "metrics-server", "runtimes"];

/// Everything `skiff server` runs with.
pub(super) struct Config {
    /// Where its files are.
    pub(super) layout: Layout,
    /// The node's name.
    pub(super) node: String,
    /// Append this machine's id to it.
    pub(super) with_node_id: bool,
    /// The node's addresses; empty to find out.
    pub(super) node_ips: Vec<IpAddr>,
    /// Its addresses outside of its network.
    pub(super) external_ips: Vec<IpAddr>,
    /// The settings of its node; none with `--disable-agent`.
    pub(super) agent: Option<Arc<node::Options>>,
    /// What its node needs to know of the cluster.
    pub(super) cluster: ClusterSettings,
    /// The supervisor's port.
    pub(super) listen: Endpoint,
    /// Its number.
    pub(super) listen_port: u16,
    /// Where it is reached, if not at the node's address.
    pub(super) advertise: Option<IpAddr>,
    /// The port it is reached at.
    pub(super) advertise_port: u16,
    /// More names in its certificate.
    pub(super) names: Vec<String>,
    /// The servers' token.
    pub(super) token: Option<Token>,
    /// The agents' secret.
    pub(super) agent_token: Option<String>,
    /// Encrypt Kubernetes' secrets in a datastore that is new.
    pub(super) encrypts_secrets: bool,
    /// How long certificates are made for.
    pub(super) certificate_lifetime: Duration,
    /// The server to join.
    pub(super) server: Option<ServerUrl>,
    /// A datastore instead of a store of its own.
    pub(super) datastore: Option<Datastore>,
    /// The connections to a database.
    pub(super) pool: PoolOptions,
    /// What this server is there for.
    pub(super) role: Role,
    /// What must be the same on every server.
    pub(super) settings: critical::Settings,
    /// What it does for the cluster, where it is an API server.
    pub(super) components: Vec<Component>,
    /// The packaged components that are not wanted.
    pub(super) disabled: Vec<String>,
    /// The networks of pods.
    pub(super) pod_networks: PodNetworks,
    /// The networks of services.
    pub(super) service_cidr: String,
    /// Their ports on nodes.
    pub(super) node_ports: String,
    /// The cluster's domain.
    pub(super) cluster_domain: String,
    /// Where an administrator finds his kubeconfig, beside the data folder; and its mode.
    pub(super) kubeconfig: Option<(PathBuf, u32)>,
    /// Flags for the store.
    pub(super) etcd_args: Vec<String>,
    /// A store that joins and gets nothing new for this long is removed.
    pub(super) learner_timeout: Duration,
    /// How it looks after snapshots.
    pub(super) snapshots: Snapshots,
    /// The time zone of their schedule.
    pub(super) snapshot_zone: TimeZone,
    /// Serve the store's metrics to others.
    pub(super) expose_metrics: bool,
    /// Serve the supervisor's.
    pub(super) metrics: bool,
    /// Make a cluster of this server alone, and end.
    pub(super) reset: Option<Reset>,
    /// Logs.
    pub(super) log: LogOptions,
    /// `--kube-apiserver-arg`.
    pub(super) apiserver: ApiServerArgs,
    /// The controller manager's flag of that name; 0 keeps all pods.
    pub(super) terminated_pod_gc_threshold: Option<usize>,
    /// What to tell once there is a logger.
    pub(super) warnings: Vec<String>,
}

/// The parts of the control plane that were not left out.
fn components(settings: &Settings) -> Vec<Component> {
    let all =
        [("disable-controller-manager", Component::Controllers), ("disable-scheduler", Component::Scheduler)];
    all.into_iter().filter(|(flag, _)| !settings.bool(flag)).map(|(_, component)| component).collect()
}

/// Judges the arguments of the scheduler and the controller manager; answers `terminated-pod-gc-threshold`.
fn controller_args(settings: &Settings, warnings: &mut Vec<String>) -> Result<Option<usize>, ArgError> {
    SCHEDULER.args(settings).iter().try_for_each(|arg| SCHEDULER.ignore(arg, warnings))?;
    let mut threshold = None;
    for arg in CONTROLLER_MANAGER.args(settings) {
        match arg.name.as_str() {
            "terminated-pod-gc-threshold" => threshold = Some(arg.number::<i32>()?.try_into().unwrap_or(0)),
            _ => CONTROLLER_MANAGER.ignore(&arg, warnings)?,
        }
    }
    Ok(threshold)
}

/// What nodes get the addresses of their pods from, never those of services.
fn pod_networks(settings: &Settings) -> Result<PodNetworks, String> {
    let networks = PodNetworks::new(&settings.list("cluster-cidr"));
    let networks = networks.map_err(|problem| format!("--cluster-cidr: {problem}"))?;
    let networks = networks.without(&settings.list("service-cidr"));
    networks.map_err(|problem| format!("--service-cidr: {problem}"))
}

impl Config {
    /// Types and checks the settings.
    ///
    /// # Errors
    /// A sentence for the user, naming the flag.
    pub(super) fn from_settings(settings: &Settings) -> Result<Config, String> {
        contradictions(settings)?;
        let data_dir = PathBuf::from(settings.text("data-dir"));
        let data_dir = std::path::absolute(&data_dir).map_err(|e| format!("--data-dir: {e}"))?;
        let layout = Layout::new(&data_dir);
        let server = match settings.text("server") {
            "" => None,
            text => Some(ServerUrl::parse(text).map_err(|problem| format!("--server: {problem}"))?),
        };
        let token = token(settings)?;
        if server.is_some() && token.is_none() && !layout.token().exists() {
            return Err(
                "--server needs --token or --token-file: the token is in server/token on that server"
                    .to_owned(),
            );
        }
        let agent_token = secret(settings, "agent-token")?.map(|token| password_of(&token));
        let mut warnings = settings.warnings.clone();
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
        let terminated_pod_gc_threshold =
            controller_args(settings, &mut warnings).map_err(|error| error.to_string())?;
        if (datastore.is_some() || settings.bool("disable-etcd")) && !settings.strings("etcd-arg").is_empty()
        {
            warnings
                .push("--etcd-arg has no effect: this server does not run the embedded datastore".to_owned());
        }
        if let mode @ ("cluster" | "disabled") = settings.text("egress-selector-mode") {
            warnings.push(format!(
                "--egress-selector-mode={mode} has no effect: kubelets and pods are reached through the agent tunnels"
            ));
        }
        let agent = (!settings.bool("disable-agent"))
            .then(|| Arc::new(node::Options::from_settings(settings, &data_dir, &mut warnings)));
        Ok(Config {
            agent,
            cluster: cluster_settings(settings),
            node: address::node_name(settings.text("node-name"))?,
            with_node_id: settings.bool("with-node-id"),
            node_ips: addresses(settings, "node-ip")?,
            external_ips: addresses(settings, "node-external-ip")?,
            listen: listen(settings, port)?,
            listen_port: port,
            advertise: addresses(settings, "advertise-address")?.first().copied(),
            advertise_port: match settings.int("advertise-port") {
                0 => port,
                _ => self::port(settings, "advertise-port")?,
            },
            names: settings.list("tls-san"),
            settings: critical(settings, agent_token.as_deref())?,
            encrypts_secrets: settings.bool("secrets-encryption"),
            certificate_lifetime: certificate_lifetime(settings)?,
            datastore,
            pool: kine::pool(settings)?,
            role: match (settings.bool("disable-etcd"), settings.bool("disable-apiserver")) {
                (true, _) => Role::ControlPlane,
                (false, true) => Role::Store,
                (false, false) => Role::All,
            },
            components: components(settings),
            disabled: settings.list("disable"),
            pod_networks: pod_networks(settings)?,
            service_cidr: settings.text("service-cidr").to_owned(),
            node_ports: settings.text("service-node-port-range").to_owned(),
            cluster_domain: settings.text("cluster-domain").to_owned(),
            kubeconfig: kubeconfig(settings)?,
            etcd_args: settings.strings("etcd-arg"),
            learner_timeout: learner_timeout(settings)?,
            snapshots,
            snapshot_zone,
            expose_metrics: settings.bool("etcd-expose-metrics"),
            metrics: settings.bool("supervisor-metrics"),
            reset: Reset::from_settings(settings)?,
            log: LogOptions::for_server(
                settings.bool("debug") || settings.int("v") >= 4,
                settings.text("log"),
                settings.bool("alsologtostderr"),
            ),
            apiserver,
            terminated_pod_gc_threshold,
            warnings,
            layout,
            token,
            agent_token,
            server,
        })
    }
}

/// Settings that cannot be together, as with K3s.
fn kubeconfig(settings: &Settings) -> Result<Option<(PathBuf, u32)>, String> {
    let mode = settings.text("write-kubeconfig-mode");
    let parsed = u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o777);
    let parsed = parsed.ok_or_else(|| {
        format!("--write-kubeconfig-mode: invalid mode {mode:?}; expected an octal mode such as 644")
    })?;
    Ok(Some(settings.text("write-kubeconfig"))
        .filter(|path| !path.is_empty())
        .map(|path| (path.into(), parsed)))
}

fn contradictions(settings: &Settings) -> Result<(), String> {
    let endpoint = !settings.text("datastore-endpoint").is_empty();
    if endpoint && (settings.bool("disable-apiserver") || settings.bool("disable-etcd")) {
        return Err(
            "--disable-apiserver and --disable-etcd cannot be used with --datastore-endpoint".to_owned()
        );
    }
    if settings.bool("disable-etcd") && settings.text("server").is_empty() {
        return Err(
            "--disable-etcd needs --server: a server of the cluster that runs the datastore".to_owned()
        );
    }
    if settings.bool("disable-etcd") && settings.bool("disable-apiserver") {
        return Err("--disable-etcd and --disable-apiserver leave a server nothing to do".to_owned());
    }
    if endpoint && !settings.text("server").is_empty() {
        return Err("--server cannot be used with --datastore-endpoint: servers discover each other through the datastore"
            .to_owned());
    }
    if endpoint && settings.bool("cluster-init") {
        return Err("--cluster-init cannot be used with --datastore-endpoint: the external datastore defines the cluster"
            .to_owned());
    }
    Ok(())
}

/// A secret from its flag or from its file.
pub(crate) fn secret(settings: &Settings, flag: &str) -> Result<Option<Token>, String> {
    let file_flag = format!("{flag}-file");
    let (inline, file) = (settings.text(flag), settings.text(&file_flag));
    let text = match (inline, file) {
        ("", "") => return Ok(None),
        (_, "") => inline.to_owned(),
        ("", path) => files::read_line(Path::new(path))
            .map_err(|e| format!("--{file_flag}: {e}"))?
            .ok_or_else(|| format!("--{file_flag}: {path} not found"))?,
        _ => return Err(format!("set either --{flag} or --{file_flag}, not both")),
    };
    text.parse().map(Some).map_err(|problem| format!("--{flag}: {problem}"))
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

/// The secret in a token.
pub(super) fn password_of(token: &Token) -> String {
    match &token.credentials {
        Credentials::Password(Password { password, .. }) => password.clone(),
        Credentials::Bootstrap(Bootstrap { id, secret }) => format!("{id}.{secret}"),
    }
}

/// How long certificates are to be made for.
pub(crate) fn certificate_lifetime(settings: &Settings) -> Result<Duration, String> {
    let lifetime = settings.duration("certificate-lifetime");
    match (MIN_LIFETIME..=MAX_LIFETIME).contains(&lifetime) {
        true => Ok(lifetime),
        false => Err(format!(
            "--certificate-lifetime must be between {} s and {} days",
            MIN_LIFETIME.as_secs(),
            MAX_LIFETIME.as_secs() / DAY.as_secs()
        )),
    }
}

pub(crate) fn addresses(settings: &Settings, flag: &str) -> Result<Vec<IpAddr>, String> {
    let parse = |text: &String| text.parse().map_err(|_| format!("--{flag}: invalid IP address {text:?}"));
    settings.list(flag).iter().map(parse).collect()
}

pub(crate) fn port(settings: &Settings, flag: &str) -> Result<u16, String> {
    u16::try_from(settings.int(flag))
        .ok()
        .filter(|port| *port > 0)
        .ok_or_else(|| format!("--{flag} is not a valid port"))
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
    let shown = std::net::SocketAddr::new(address, port);
    Endpoint::parse(&format!("https://{shown}")).map_err(|problem| format!("--bind-address: {problem}"))
}

fn critical(settings: &Settings, agent_token: Option<&str>) -> Result<critical::Settings, String> {
    let disabled = settings.list("disable");
    if let Some(unknown) = disabled.iter().find(|name| !PACKAGED.contains(&name.as_str())) {
        return Err(format!(
            "--disable: unknown component {unknown:?}; expected one of {}",
            PACKAGED.join(", ")
        ));
    }
    let mut critical = critical::Settings::default();
    for flag in CRITICAL {
        critical.set(flag, settings.text(flag));
    }
    for flag in CRITICAL_LISTS {
        critical.set_list(flag, &settings.list(flag));
    }
    critical.set_agent_token(agent_token);
    // For agents; servers do not compare it.
    critical.set("system-default-registry", settings.text("system-default-registry"));
    Ok(critical)
}

fn cluster_settings(settings: &Settings) -> ClusterSettings {
    let text = |flag| settings.text(flag).to_owned();
    ClusterSettings {
        cluster_dns: text("cluster-dns"),
        cluster_domain: text("cluster-domain"),
        cluster_cidr: text("cluster-cidr"),
        flannel_backend: text("flannel-backend"),
        flannel_ipv6_masq: text("flannel-ipv6-masq"),
        system_default_registry: text("system-default-registry"),
    }
}

fn datastore(
    settings: &Settings,
    layout: &Layout,
    warnings: &mut Vec<String>,
) -> Result<Option<Datastore>, String> {
    let path = |flag: &str| Some(settings.text(flag)).filter(|text| !text.is_empty()).map(PathBuf::from);
    let tls = TlsFiles {
        ca_file: path("datastore-cafile"),
        cert_file: path("datastore-certfile"),
        key_file: path("datastore-keyfile"),
        skip_verify: false,
    };
    let text = match settings.text("datastore-endpoint") {
        "" => return Ok(None),
        "sqlite" | "sqlite://" => format!("sqlite://{}", layout.sqlite().display()),
        text => text.to_owned(),
    };
    let named = |problem: String| format!("--datastore-endpoint: {problem}");
    let datastore = Datastore::parse_in(&text, tls, &Environment::of_process(), warnings)
        .map_err(|problem| named(problem.to_string()))?;
    if let Datastore::Etcd(etcd) = &datastore {
        let encrypted = |address: &String| address.starts_with("https") || address.starts_with("unixs");
        if etcd.tls.ca_file.is_none() && etcd.addresses.iter().any(encrypted) {
            return Err(
                "--datastore-endpoint: etcd over TLS requires a CA bundle in --datastore-cafile".to_owned()
            );
        }
        upstream::check(etcd).map_err(named)?;
    }
    Ok(Some(datastore))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Request;
    use crate::cli::server::SERVER;

    fn config(arguments: &[&str]) -> Result<Config, String> {
        let settings = Settings::parse_layers(&SERVER, arguments.iter().map(|a| (*a).to_owned()), []);
        match settings {
            Ok(Request::Run(settings)) => Config::from_settings(&settings),
            Ok(other) => panic!("{other:?}"),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn the_defaults_are_k3ss() {
        let config = config(&["--node-name=N1"]).expect("the defaults");
        assert_eq!(config.listen.to_string(), "https://0.0.0.0:6443");
        assert_eq!((config.node.as_str(), config.advertise_port), ("n1", 6443));
        assert_eq!(config.layout.token(), Path::new("/var/lib/skiff/server/token"));
        assert!(config.datastore.is_none() && config.server.is_none() && config.token.is_none());
    }

    #[test]
    fn what_cannot_be_is_refused_and_secrets_are_not_shown() {
        for (wrong, part) in [
            (vec!["--cluster-reset-restore-path=x"], "needs --cluster-reset"),
            (vec!["--bump-revision=5"], "needs --cluster-reset"),
            (vec!["--cluster-reset", "--to-revision=5"], "--cluster-reset-restore-path"),
            (vec!["--cluster-reset", "--bump-revision=-5"], "must not be negative"),
            (
                vec!["--cluster-reset", "--disable-etcd", "--server=https://a", "--token=x"],
                "cannot be used with --disable-etcd",
            ),
            (vec!["--cluster-reset", "--datastore-endpoint=sqlite"], "--datastore-endpoint"),
            (
                vec![
                    "--cluster-reset",
                    "--cluster-reset-restore-path=x",
                    "--to-revision=5",
                    "--to-time=2026-01-31T03:00:00Z",
                ],
                "either",
            ),
            (vec!["--cluster-reset", "--cluster-reset-restore-path=x", "--to-time=yesterday"], "RFC 3339"),
            (
                vec!["--disable-apiserver", "--datastore-endpoint=postgres://u:hunter2@h/d"],
                "--disable-apiserver",
            ),
            (vec!["--disable-etcd"], "--disable-etcd needs --server"),
            (vec!["--server=https://a", "--datastore-endpoint=postgres://u:hunter2@h/d"], "--server"),
            (vec!["--server=https://a", "--data-dir=/nonexistent"], "--token"),
            (vec!["--server=http://a", "--token=hunter2"], "--server"),
            (vec!["--token=abcdef.0123456789abcdef"], "bootstrap token"),
            (vec!["--token=hunter2 x"], "white space"),
            (vec!["--token=hunter2", "--token-file=x"], "either"),
            (vec!["--token-file=/nonexistent"], "--token-file"),
            (vec!["--node-ip=here"], "--node-ip"),
            (vec!["--bind-address=host"], "--bind-address"),
            (vec!["--certificate-lifetime=59s"], "--certificate-lifetime"),
            (vec!["--https-listen-port=0"], "--https-listen-port"),
            (vec!["--etcd-learner-timeout=1s"], "--etcd-learner-timeout"),
            (vec!["--disable=cordens"], "coredns"),
            (vec!["--cluster-cidr=10.42.0.0/25"], "--cluster-cidr: \"10.42.0.0/25\" has no room for a node"),
            (vec!["--node-name=a_b"], "--node-name"),
            (
                vec!["--disable-etcd", "--datastore-endpoint=http://a:2379", "--server=https://a"],
                "--disable-etcd",
            ),
            (
                vec!["--disable-etcd", "--disable-apiserver", "--server=https://a", "--token=x"],
                "nothing to do",
            ),
            (
                vec!["--datastore-endpoint=http://a:1", "--etcd-snapshot-archive-interval=5s"],
                "only provides full snapshots",
            ),
            (vec!["--etcd-snapshot-schedule-cron=* * *"], "five fields"),
            (vec!["--etcd-snapshot-name=a/b"], "--etcd-snapshot-name"),
            (vec!["--etcd-snapshot-retention=-1"], "--etcd-snapshot-retention"),
            (vec!["--etcd-snapshot-compress", "--etcd-snapshot-compression=none"], "contradict"),
            (vec!["--etcd-snapshot-key-file=/nonexistent"], "/nonexistent"),
            (vec!["--etcd-s3", "--etcd-s3-secret-key=hunter2"], "--etcd-s3-bucket"),
            (vec!["--etcd-s3", "--etcd-s3-bucket=b", "--etcd-s3-secret-key=hunter2"], "access key"),
            (vec!["--etcd-s3-config-secret=s"], "from a Secret is not supported"),
            (vec!["--datastore-endpoint=http://a:port"], "host:port"),
            (vec!["--datastore-endpoint=https://a:2379"], "--datastore-cafile"),
            (vec!["--datastore-endpoint=http://a:2379", "--datastore-keyfile=k"], "certificate file"),
            (vec!["--rootless"], "--rootless is refused"),
        ] {
            let error = config(&wrong).err().unwrap_or_else(|| panic!("{wrong:?} was taken"));
            assert!(error.contains(part), "{wrong:?}: {error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn roles_are_what_is_left() {
        let role = |arguments: &[&str]| config(arguments).expect("good").role;
        assert_eq!(role(&[]), Role::All);
        let rest = ["--disable-apiserver", "--disable-controller-manager", "--disable-scheduler"];
        assert_eq!(role(&rest), Role::Store);
        assert_eq!(role(&["--disable-etcd", "--server=https://a", "--token=x"]), Role::ControlPlane);
    }

    #[test]
    fn every_setting_that_must_be_the_same_is_compared() {
        let of = |arguments: &[&str]| config(arguments).expect("good").settings;
        let plain = of(&[]);
        for flag in CRITICAL.iter().chain(CRITICAL_LISTS) {
            let other = match *flag {
                "flannel-backend" => "host-gw",
                "egress-selector-mode" => "pod",
                "disable" => "traefik",
                "cluster-cidr" | "service-cidr" => "10.99.0.0/16",
                "flannel-ipv6-masq" | "flannel-external-ip" | "embedded-registry" => "true",
                name if name.starts_with("disable-") => "true",
                _ => "other",
            };
            let differences = of(&[&format!("--{flag}={other}")]).differences(&plain);
            assert_eq!(differences.len(), 1, "{flag}");
            assert_eq!(differences[0].flag, *flag);
        }
    }
}
