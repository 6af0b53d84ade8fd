//! From the first lock to the last byte of a server.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use skiff_control_plane::bootstrap::{BootstrapConfig, BootstrapData, BootstrapError, reconcile};
use skiff_control_plane::cluster_history;
use skiff_control_plane::files;
use skiff_control_plane::join::{check_same_cluster, learners};
use skiff_control_plane::layout::Layout;
use skiff_control_plane::pki::{Ca, Names, Pki};
use skiff_control_plane::records::Records;
use skiff_control_plane::snapshots::SnapshotManager;
use skiff_control_plane::supervisor::{MemberRequest, Role, Supervisor, announce, write_files};
use skiff_control_plane::token::SharedSecrets;
use skiff_controllers::{AddOns, Manager};
use skiff_raft::Node;
use skiff_store::Store;
use skiff_token::Token;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::config::{Config, password_of};
use super::datastore::Data;
use super::member::{self, Place};
use super::succession::{self, Asking, Ended};
use super::{address, api, borrowed, etcdctl, joining, node, offline, reset, upkeep};
use crate::etcd::Running;
use crate::process;
use crate::serve::{Access, ConnectionOptions, Listener, Port, Stop, bind, serve};
use crate::tls::{KeyFiles, ServerTls, TlsOptions};

/// Requests under way have this long to end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts to reach the datastore at the start.
const ESTABLISH_PAUSE: Duration = Duration::from_millis(100);
/// While it is not reached, one attempt in so many is logged.
const ESTABLISH_LOGGED: u32 = 100;

/// Who this server is.
pub(super) struct Identity {
    pub(super) node: String,
    pub(super) address: IpAddr,
    /// The address was picked for want of a default route.
    pub(super) is_fallback: bool,
    /// Where its supervisor is reached: host and port.
    pub(super) supervisor: String,
}

/// Runs a server until a signal, or until it cannot go on.
pub(super) async fn run(mut config: Config) -> Result<(), String> {
    if let Some(wanted) = &config.reset {
        return reset::run(&config, wanted).await;
    }
    if config.role != Role::Store {
        // Before a cluster is founded or joined, which would then lack this server.
        config.apiserver.load()?;
    }
    loop {
        match run_once(&config).await {
            Err(Ended::Replaced(successor)) => succession::leave(&mut config, successor).await?,
            Err(Ended::Offline(needed)) => {
                if !offline::wait_for(needed, &mut config).await? {
                    return Ok(());
                }
            }
            // Without a server to join it would found a cluster of its own.
            Err(Ended::Failed(problem))
                if config.server.is_some()
                    && was_removed(&problem)
                    && joining::begin_anew(&config.layout) => {}
            Err(Ended::Failed(problem)) => return Err(with_remedy(problem)),
            Ok(()) => return Ok(()),
        }
    }
}

async fn run_once(config: &Config) -> Result<(), Ended> {
    let mut signals =
        process::Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let _lock = process::lock_dir("server directory", config.layout.server())?;
    reset::before_start(&config.layout)?;
    let listener = bind(&config.listen, false)?;
    let identity = identity(config)?;
    if identity.is_fallback && config.server.is_some() && !config.layout.has_member() {
        return Err(Ended::Offline(offline::Needed::TowardsServer));
    }
    let pki = Pki::new(config.layout.tls(), names(config, &identity));
    let pki = Arc::new(pki.with_lifetime(config.certificate_lifetime));
    tracing::info!(
        node = identity.node,
        address = %identity.address,
        folder = %config.layout.server().display(),
        skiff_version = env!("CARGO_PKG_VERSION"),
        "starting a server"
    );
    let mut data = tokio::select! {
        opened = open(config, &identity, &pki) => opened?,
        name = signals.next() => {
            tracing::info!(signal = name, "stopped before the datastore was opened");
            return Ok(());
        }
    };
    let (stop_ports, stop) = Stop::new();
    let mut ports = JoinSet::new();
    let mut background = JoinSet::new();
    let placed = offline::check_members(&identity, &data).await;
    if let Some(node) = data.node().filter(|_| placed.is_ok()) {
        background.spawn(follow_address(node.clone(), member::peer_url(identity.address)));
        background.spawn(learners::run(node, config.learner_timeout));
    }
    let ended = {
        let work = async {
            placed.map_err(Ended::Offline)?;
            serve_cluster(config, &identity, &pki, &data, listener, &stop, &mut ports).await?;
            tokio::select! {
                never = upkeep::kubeconfig(config, &pki) => match never {},
                () = offline::better_address(config, &identity) => Err(Ended::Offline(offline::Needed::Any)),
            }
        };
        tokio::select! {
            ended = work => ended,
            ended = data.ended() => ended.map_err(Ended::Failed),
            name = signals.next() => {
                tracing::info!(signal = name, "received signal; shutting down");
                process::notify("STOPPING=1");
                Ok(())
            }
        }
    };
    let ending = async {
        stop_ports.send_replace(true);
        if tokio::time::timeout(DRAIN_TIMEOUT, process::all(&mut ports)).await.is_err() {
            tracing::warn!("timed out draining requests; closing the remaining connections");
            ports.shutdown().await;
        }
        background.shutdown().await;
        data.stop().await;
    };
    tokio::select! {
        () = ending => {}
        name = signals.next() => {
            tracing::warn!(signal = name, "received a second signal; stopping immediately");
            // Whoever wants it to end does not want it to join anew.
            if matches!(ended, Err(Ended::Replaced(_) | Ended::Offline(_))) {
                return Ok(());
            }
        }
    }
    ended
}

fn was_removed(problem: &str) -> bool {
    problem.contains("removed from the cluster")
}

fn with_remedy(problem: String) -> String {
    match was_removed(&problem) {
        true => removed(&problem),
        false => problem,
    }
}

/// What to do with a server whose store was removed.
fn removed(problem: &str) -> String {
    format!(
        "{problem}; to join again as a new member, delete server/db/etcd in the data directory and start with \
         --server and --token"
    )
}

pub(super) fn identity(config: &Config) -> Result<Identity, String> {
    let node = match config.with_node_id {
        true => address::with_node_id(&config.node, &config.layout)?,
        false => config.node.clone(),
    };
    let found =
        config.node_ips.first().copied().or_else(|| address::own_address(config.server.as_ref()).ok());
    let address = found.unwrap_or_else(offline::fallback_address);
    let reached = config.advertise.unwrap_or(address);
    let supervisor = std::net::SocketAddr::new(reached, config.advertise_port).to_string();
    Ok(Identity { node, address, is_fallback: found.is_none(), supervisor })
}

/// The names and addresses in this server's certificates.
fn names(config: &Config, identity: &Identity) -> Names {
    let mut own =
        vec!["127.0.0.1".to_owned(), "::1".to_owned(), "localhost".to_owned(), identity.node.clone()];
    own.push(identity.address.to_string());
    own.extend(config.node_ips.iter().chain(&config.external_ips).map(ToString::to_string));
    let mut public: Vec<String> =
        ["kubernetes", "kubernetes.default", "kubernetes.default.svc"].map(str::to_owned).into();
    public.push(format!("kubernetes.default.svc.{}", config.cluster_domain));
    public.extend(api::service_address(config).map(|address| address.to_string()));
    public.extend(config.advertise.iter().map(ToString::to_string));
    public.extend(config.names.iter().cloned());
    Names { own, public }
}

/// Opens the datastore, with the certificates that it needs: own ones, or those of
/// the cluster that is joined.
async fn open(config: &Config, identity: &Identity, pki: &Arc<Pki>) -> Result<Data, Ended> {
    if let Some(datastore) = &config.datastore {
        return Ok(Data::elsewhere(datastore, &config.pool).await?);
    }
    super::k3s::check_state_db(&config.layout, config.server.is_none() && !config.layout.has_member())
        .await?;
    if config.role == Role::ControlPlane {
        return Ok(Data::Borrowed(borrowed::join(config, &identity.node, &identity.supervisor, pki).await?));
    }
    let has_member = config.layout.has_member();
    let place = Place { name: member::name(&config.layout, &identity.node)?, address: identity.address };
    let mut members = joining::unfinished(&config.layout)?;
    let joins = match (&config.server, join_token(config)?) {
        (Some(server), Some(token)) => Some((server, token)),
        _ => None,
    };
    match joins {
        Some((server, token)) if has_member && pki.has_cas() => {
            check_same_cluster(server, &token, &pki.bundle(Ca::Server)?).await?;
            succession::check(&config.layout, server, pki).await?;
            tracing::info!("--server has no effect: this server is already an etcd member");
        }
        Some((server, token)) if has_member => joining::restore(server, &token, pki).await?,
        Some((server, token)) => {
            let member = MemberRequest {
                node: identity.node.clone(),
                instance: place.name.clone(),
                peer_urls: vec![place.peer_url()],
                address: identity.supervisor.clone(),
            };
            let joined = joining::run(config, server, &token, member).await?;
            let replaced = joined.bundle.write(pki)?;
            warn_replaced(&replaced);
            joining::begin(&config.layout, &joined.members)?;
            members = Some(joined.members);
        }
        None if has_member && !pki.has_cas() => tracing::warn!(
            "CA files are missing although the datastore exists: a single server recovers them from the datastore; \
             with several servers, pass --server and --token to fetch them from another"
        ),
        None if !has_member => borrowed::check_none(&config.layout)?,
        None => {}
    }
    make_certificates(pki).await?;
    let settings = member::settings(
        &config.layout,
        pki,
        &place,
        members.as_deref(),
        config.expose_metrics,
        &config.etcd_args,
    )?;
    if !config.etcd_args.is_empty() {
        settings.warnings.iter().for_each(|warning| tracing::warn!("--etcd-arg: {warning}"));
    }
    let running = Running::start(settings).await?;
    running.node().allow_early_reconfiguration();
    Ok(Data::Own(Box::new(running)))
}

/// The token to join with: as given, or as kept.
pub(super) fn join_token(config: &Config) -> Result<Option<Token>, String> {
    if let Some(token) = &config.token {
        return Ok(Some(token.clone()));
    }
    kept_token(config)
}

pub(super) fn kept_token(config: &Config) -> Result<Option<Token>, String> {
    let path = config.layout.token();
    let Some(text) = files::read_line(&path)? else { return Ok(None) };
    text.parse().map(Some).map_err(|e| format!("{}: {e}", path.display()))
}

pub(super) async fn make_certificates(pki: &Arc<Pki>) -> Result<(), String> {
    let pki = pki.clone();
    let made = tokio::task::spawn_blocking(move || {
        pki.ensure_cas()?;
        pki.ensure_leaves(SystemTime::now())
    });
    let made = made.await.map_err(|e| e.to_string())??;
    if !made.is_empty() {
        tracing::info!(made = made.join(","), "generated certificates");
    }
    Ok(())
}

pub(super) fn warn_replaced(replaced: &[String]) {
    if !replaced.is_empty() {
        tracing::warn!(
            files = replaced.join(","),
            "these files did not match the cluster's and were moved aside to server/tls/replaced-*"
        );
    }
}

/// From an open datastore to a server that takes part: what servers share is
/// brought together, then the port is served.
async fn serve_cluster(
    config: &Config,
    identity: &Identity,
    pki: &Arc<Pki>,
    data: &Data,
    listener: Listener,
    stop: &Stop,
    ports: &mut JoinSet<()>,
) -> Result<(), Ended> {
    let store: Arc<dyn Store> = data.store();
    let records = Records::new(store);
    let established = established(config, pki, &records);
    let established = match data.node() {
        Some(node) => {
            let asking = Asking {
                member: &node,
                node: &identity.node,
                port: config.advertise_port,
                server: config.server.as_ref(),
                records: &records,
                pki,
            };
            let established = succession::unless_replaced(established, &asking).await?;
            note_lineage(&config.layout, &records, node.cluster()).await?;
            established
        }
        None => established.await?,
    };
    offline::check_servers(config, identity, data).await.map_err(Ended::Offline)?;
    joining::took_part(&config.layout);
    warn_replaced(&established.replaced);
    for warning in &established.warnings {
        tracing::warn!("{warning}");
    }
    make_certificates(pki).await?;
    write_files(&config.layout, pki, &established.secrets)?;
    let node = data.node();
    let secrets = Arc::new(SharedSecrets::new(records.clone(), established.key, established.secrets));
    let supervisor = Supervisor::new(
        config.layout.clone(),
        pki.clone(),
        records.clone(),
        secrets,
        data.cluster(),
        config.settings.clone(),
        env!("CARGO_PKG_VERSION"),
        config.metrics,
    );
    let encryption = supervisor.secrets.current().encryption.clone();
    let api = api::start(config, &identity.supervisor, pki, data.store(), &encryption, stop)?;
    if let Some(api) = &api {
        let _ = supervisor.encrypt_again.set(api::encrypt_again(api));
    }
    super::egress::connect(&api, supervisor.tunnels.clone(), pki);
    let router = match &api {
        Some(api) => supervisor.router_with(api::router(api)),
        None => supervisor.router(),
    };
    let tls = TlsOptions {
        server: Some(KeyFiles {
            cert: pki.file("serving-kube-apiserver", "crt"),
            key: pki.file("serving-kube-apiserver", "key"),
        }),
        ca: Some(pki.file(Ca::Client.path(), "crt")),
        ca_optional: true,
        versions: config.apiserver.tls.versions(),
        suites: config.apiserver.tls.suites.clone(),
        ..TlsOptions::none()
    };
    let port = Port {
        name: "supervisor",
        router: Access::new(&[], true).guard(router),
        direct: None,
        tls: ServerTls::new(&tls)?,
        identify: |client, extensions| {
            extensions.insert(skiff_control_plane::supervisor::ClientCertificate(client.certificate.clone()));
        },
        options: ConnectionOptions::for_supervisor(),
        slots: Arc::new(Semaphore::new(process::connection_slots())),
    };
    let instance = match data.cluster() {
        Some(_) => member::name(&config.layout, &identity.node)?,
        None => identity.node.clone(),
    };
    let place = Place { name: instance.clone(), address: identity.address };
    let id = node.as_ref().map_or(0, |node| node.id());
    // Whoever keeps the data may just be away again.
    while let Err(error) =
        announce(&records, &identity.node, &instance, id, &identity.supervisor, config.role).await
    {
        tracing::warn!(%error, "failed to register this server in the datastore; retrying");
        tokio::time::sleep(ESTABLISH_PAUSE).await;
    }
    let snapshots = SnapshotManager::new(
        data.store(),
        records,
        supervisor.secrets.clone(),
        &identity.node,
        config.snapshots.clone(),
    )?;
    let _ = supervisor.snapshots.set(snapshots.clone());
    ports.spawn(upkeep::snapshots(snapshots, config.snapshot_zone, stop.clone()));
    let port_stop = upkeep::after_nodes(supervisor.tunnels.clone(), stop.clone(), ports);
    ports.spawn(serve(listener, port, port_stop));
    ports.spawn(upkeep::shared(supervisor.clone(), api.clone(), identity.node.clone(), stop.clone()));
    ports.spawn(upkeep::renewal(supervisor.clone(), stop.clone()));
    ports.spawn(upkeep::node_names(supervisor.clone(), stop.clone()));
    match data {
        Data::Own(_) => etcdctl::write(&config.layout, pki, &place.client_url())?,
        Data::Borrowed(borrowed) => etcdctl::write(&config.layout, pki, &borrowed.urls().join(","))?,
        Data::Sql(_) | Data::Etcd(_) => {}
    }
    if let Some(api) = api {
        if let Some(reloader) = config.apiserver.reloader(api.clone(), stop.clone()) {
            ports.spawn(reloader);
        }
        api.prepare().await;
        for component in &config.components {
            let manager = Manager::new(api.clone(), *component, &identity.node);
            let manager = manager.map_err(|error| error.to_string())?;
            let manager = manager.with_signer(Arc::new(api::Certifier(pki.clone())));
            let mut manager = manager.with_networks(config.pod_networks.clone());
            if let Some(threshold) = config.terminated_pod_gc_threshold {
                manager = manager.with_terminated_pod_gc_threshold(threshold);
            }
            let stopping = stop.receiver();
            ports.spawn(async move { manager.run(stopping).await });
        }
        files::make_dir(&config.layout.manifests())?;
        let manifests = AddOns::new(api.clone(), config.layout.manifests(), config.disabled.clone());
        ports.spawn(manifests.run(stop.receiver()));
        let (running, mut stopping) = (api, stop.clone());
        ports.spawn(async move {
            tokio::select! {
                () = stopping.wait() => {}
                () = running.run() => {}
            }
        });
        api::write_kubeconfig(config, pki)?;
    }
    let join = match config.datastore {
        Some(_) => "the same --datastore-endpoint".to_owned(),
        None => format!("--server https://{}", identity.supervisor),
    };
    tracing::info!(
        url = %config.listen,
        address = identity.supervisor,
        token = %config.layout.token().display(),
        "ready: other servers join with {join} and this token"
    );
    process::notify("READY=1");
    if let Some(node) = node::run(config, identity, supervisor, stop.clone()) {
        ports.spawn(node);
    }
    Ok(())
}

/// Sees to it that the data names its cluster, and those that this one replaced.
async fn note_lineage(layout: &Layout, records: &Records, own: u64) -> Result<(), String> {
    let path = layout.replaced();
    let before = files::read_line(&path)?.unwrap_or_default();
    let before: Vec<u64> = before.split(',').filter_map(|id| id.parse().ok()).collect();
    while let Err(error) = cluster_history::record(records, own, &before).await {
        tracing::warn!(%error, "failed to record the cluster ID; retrying");
        tokio::time::sleep(ESTABLISH_PAUSE).await;
    }
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("failed to delete {}: {e}", path.display()))
        }
        _ => Ok(()),
    }
}

/// Tells the others where this server's store is, if it has moved since. Without that it
/// would not hear from them, and wait for its datastore for ever.
async fn follow_address(node: Arc<Node>, url: String) {
    if let Ok(Some(before)) = node.move_to(vec![url.clone()]).await {
        tracing::warn!(
            before = before.join(","),
            now = url,
            "this server's address changed; updated its peer URL"
        );
    }
}

/// Brings together what servers share, as soon as the datastore answers.
async fn established(config: &Config, pki: &Pki, records: &Records) -> Result<BootstrapData, String> {
    let kept = kept_token(config)?;
    let given = BootstrapConfig {
        passwords: config.token.iter().chain(&kept).map(password_of).collect(),
        agent: config.agent_token.clone(),
        encrypted: config.encrypts_secrets,
    };
    let mut attempts = 0_u32;
    loop {
        match reconcile(records, pki, &given).await {
            Ok(established) => return Ok(established),
            Err(BootstrapError::Refused(problem)) => return Err(problem),
            Err(BootstrapError::Later(problem))
                if attempts.is_multiple_of(ESTABLISH_LOGGED) && attempts > 0 =>
            {
                tracing::warn!(problem, "waiting for the datastore: a quorum of etcd members must be up");
            }
            Err(BootstrapError::Later(problem)) => tracing::debug!(problem, "waiting for the datastore"),
        }
        attempts = attempts.saturating_add(1);
        tokio::time::sleep(ESTABLISH_PAUSE).await;
    }
}
