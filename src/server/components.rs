//! Starts what a server runs on an open datastore: the supervisor, the API server, the controllers and the
//! background tasks.

use std::sync::Arc;

use skiff_apiserver::ApiServer;
use skiff_control_plane::bootstrap::{BootstrapConfig, BootstrapData, cron_jobs_follow_host_zone};
use skiff_control_plane::etcd::etcdctl;
use skiff_control_plane::etcd::member::{self, EtcdMember};
use skiff_control_plane::identity::Guard;
use skiff_control_plane::join::attempt;
use skiff_control_plane::maintenance::{self, ApiServerKeys};
use skiff_control_plane::pki::{Ca, Pki};
use skiff_control_plane::records::Records;
use skiff_control_plane::replacement::{self, Probe};
use skiff_control_plane::snapshots::SnapshotManager;
use skiff_control_plane::supervisor::{KnownServers, Supervisor, write_files};
use skiff_control_plane::token::{self, SharedSecrets, password_of};
use skiff_control_plane::{fallback_address, kubeconfig, startup};
use skiff_controllers::{Component, LocalHeartbeats, Manager};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::config::Config;
use super::datastore::Data;
use super::identity::ServerIdentity;
use super::lifecycle::Ended;
use super::{addons, api, describe};
use crate::process;
use skiff_net::serve::{Access, ConnectionOptions, Listener, Port, Stop, serve};
use skiff_net::tls::{KeyFiles, ServerTls, TlsOptions};

/// Bootstraps from the open datastore, then starts all components and reports readiness.
pub(super) async fn start(
    config: &Config,
    identity: &ServerIdentity,
    pki: &Arc<Pki>,
    (data, guard): (&Data, &Arc<Guard>),
    listener: Listener,
    stop: &Stop,
    ports: &mut JoinSet<()>,
) -> Result<(Arc<Supervisor>, Option<Arc<ApiServer>>, LocalHeartbeats), Ended> {
    let records = Records::new(data.store());
    let bootstrapped = bootstrap(config, identity, pki, data, guard, &records).await?;
    let node = data.node();
    let secrets = Arc::new(SharedSecrets::new(records.clone(), bootstrapped.key, bootstrapped.secrets));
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
    supervisor.set_guard(guard.clone());
    let _ = supervisor.description.set(describe::server(config, &identity.node));
    if let Data::Sql(store) = data {
        let _ = supervisor.lost_commits.set(store.lost_commits());
    }
    let encryption = supervisor.secrets.current().encryption.clone();
    let api = api::start(config, &identity.supervisor, pki, data.store(), &encryption, stop)?;
    if let Some(api) = &api {
        let _ = supervisor.encrypt_again.set(api::encrypt_again(api));
        api.set_endpoint_readiness(supervisor.serving());
        api.terminate_watches_while(supervisor.datastore_lost());
    }
    super::egress::connect(&api, supervisor.tunnels.clone(), pki);
    let router = match &api {
        Some(api) => supervisor.router_with(api::router(api)),
        None => supervisor.router(),
    };
    let port = supervisor_port(config, pki, router)?;
    let instance = match data.cluster() {
        Some(_) => member::name(&config.layout, &identity.node)?,
        None => identity.node.clone(),
    };
    let own = EtcdMember { name: instance.clone(), address: identity.etcd_address };
    let id = node.as_ref().map_or(0, |node| node.id());
    startup::register(&records, &identity.node, &instance, id, &identity.supervisor, config.role).await;
    skiff_control_plane::reset::settings::record(&records, &config.layout, &identity.node, &config.recorded)
        .await;
    let snapshots = SnapshotManager::with_layout(
        data.store(),
        records,
        supervisor.secrets.clone(),
        &identity.node,
        config.snapshots.clone(),
        Some(&config.layout),
    )?;
    let _ = supervisor.snapshots.set(snapshots.clone());
    let history = skiff_history::History::install(&supervisor, data.store(), snapshots.clone(), api.as_ref());
    ports.spawn(history.run(stop.receiver()));
    ports.spawn(maintenance::run_snapshots(snapshots, config.snapshot_zone, stop.clone()));
    if let Some(api) = &api {
        super::component_ports::start(config, pki, api, &port, stop, ports);
    }
    let port_stop = maintenance::stop_after_nodes(supervisor.tunnels.clone(), stop.clone(), ports);
    ports.spawn(supervisor.clone().monitor_readiness(stop.clone()));
    if let Some(listener) = super::vip::listener(config).map_err(|error| error.to_string())? {
        ports.spawn(serve(listener, port.clone(), port_stop.clone()));
    }
    ports.spawn(serve(listener, port, port_stop));
    let key_files = config.apiserver.service_keys.clone();
    let keys = api.clone().map(|api| Arc::new(api::KeyUpdater(api, key_files)) as Arc<dyn ApiServerKeys>);
    ports.spawn(maintenance::sync_secrets(supervisor.clone(), keys, identity.node.clone(), stop.clone()));
    ports.spawn(maintenance::renew_certificates(supervisor.clone(), stop.clone()));
    ports.spawn(maintenance::release_node_names(supervisor.clone(), stop.clone()));
    let local_url = format!("https://{}", config.local_address());
    ports.spawn(KnownServers::keep_updated(
        supervisor.clone(),
        identity.node.clone(),
        local_url,
        stop.clone(),
    ));
    match data {
        Data::Embedded(_) => etcdctl::write(&config.layout, pki, &own.client_url())?,
        Data::Remote(remote) => etcdctl::write(&config.layout, pki, &remote.urls().join(","))?,
        Data::Sql(_) | Data::Etcd(_) => {}
    }
    let heartbeats = LocalHeartbeats::default();
    if let Some(api) = api.clone() {
        start_api(config, identity, (pki, &supervisor.records), api.clone(), &heartbeats, stop, ports)
            .await?;
        if let Some(losses) = supervisor.lost_commits.get() {
            ports.spawn(super::lost_commits::record_events(api.clone(), losses.clone(), stop.clone()));
        }
        let context = addons::Context { config, identity, api, supervisor: &supervisor, stop };
        addons::start(&context, ports).await?;
    }
    if let Some(vip) = config.vip.clone() {
        let (node, records) = (identity.node.clone(), supervisor.records.clone());
        ports.spawn(skiff_control_plane::vip::run(vip, node, records, supervisor.serving(), stop.clone()));
    }
    // Whoever hears that the server is ready must find `/readyz` so.
    if let Some(api) = &api {
        api.wait_for_api_services().await;
    }
    let join = describe::join_advice(config.datastore.as_ref(), &identity.supervisor);
    tracing::info!(
        url = %config.listen,
        address = identity.supervisor,
        token = %config.layout.token().display(),
        "ready: other servers join with {join}"
    );
    process::notify("READY=1");
    Ok((supervisor, api, heartbeats))
}

/// Reconciles the files on disk with the bootstrap data, if the datastore holds this server's cluster and epoch.
async fn bootstrap(
    config: &Config,
    identity: &ServerIdentity,
    pki: &Arc<Pki>,
    data: &Data,
    guard: &Guard,
    records: &Records,
) -> Result<BootstrapData, Ended> {
    let saved = token::saved(&config.layout)?;
    let bootstrap_config = BootstrapConfig {
        passwords: config.token.iter().chain(&saved).map(password_of).collect(),
        agent: config.agent_token.clone(),
        encrypted: config.encrypts_secrets,
    };
    let advice = describe::outage_advice(config.datastore.as_ref());
    let checking = guard.check(records, advice);
    match data.node().filter(|member| !guard.covers(member.cluster())) {
        Some(member) => {
            let probe = Probe {
                member: &member,
                node: &identity.node,
                port: config.advertise_port,
                server: config.server.as_ref(),
                records,
                pki,
            };
            replacement::unless_replaced(async { Ok(checking.await) }, &probe).await??;
        }
        None => guard.unless_superseded(records, checking).await?,
    }
    let committing = async {
        let bootstrapped = startup::bootstrap_advising(records, pki, &bootstrap_config, advice).await?;
        guard.commit(records, advice).await.map(|()| bootstrapped)
    };
    // The quorum may end here, when the other members find a later epoch.
    let bootstrapped = tokio::select! {
        bootstrapped = committing => bootstrapped?,
        error = guard.superseded(records) => return Err(error.into()),
    };
    if let Some(member) = data.node() {
        startup::record_cluster_id(&config.layout, records, member.cluster()).await?;
    }
    if identity.is_fallback {
        if data.node().is_none() && config.advertise.is_none() && identity.address.is_loopback() {
            fallback_address::check_loopback(records, &identity.node).await.map_err(Ended::Offline)?;
        }
        tracing::warn!(
            "this host has no default route, so the server uses {}; for other hosts to join, set --node-ip to an \
             address they can reach",
            identity.address
        );
    }
    attempt::mark_joined(&config.layout);
    startup::warn_replaced(&bootstrapped.replaced);
    for warning in &bootstrapped.warnings {
        tracing::warn!("{warning}");
    }
    startup::ensure_certificates(pki).await?;
    write_files(&config.layout, pki, &bootstrapped.secrets)?;
    Ok(bootstrapped)
}

/// The HTTPS port that the supervisor and the API server share.
fn supervisor_port(config: &Config, pki: &Pki, router: axum::Router) -> Result<Port, String> {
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
    Ok(Port {
        name: "supervisor",
        router: skiff_apiserver::http::with_body_drain(Access::new(&[], true).guard(router)),
        direct: None,
        tls: ServerTls::with_front_proxies(
            &tls,
            &config.apiserver.sni,
            Some(pki.file(Ca::RequestHeader.path(), "crt")),
        )?,
        identify: |client, extensions| {
            extensions.insert(skiff_control_plane::supervisor::ClientCertificate(client.certificate.clone()));
        },
        // What a stream's window lets a client send is buffered outside the memory budgets.
        options: ConnectionOptions { stream_window: 256 << 10, ..ConnectionOptions::for_supervisor() },
        slots: Arc::new(Semaphore::new(process::connection_slots())),
    })
}

/// Starts the API server's own tasks, the controller manager and the scheduler.
async fn start_api(
    config: &Config,
    identity: &ServerIdentity,
    (pki, records): (&Arc<Pki>, &Records),
    api: Arc<ApiServer>,
    heartbeats: &LocalHeartbeats,
    stop: &Stop,
    ports: &mut JoinSet<()>,
) -> Result<(), String> {
    if let Some(reloader) = config.apiserver.reloader(api.clone(), stop.clone()) {
        ports.spawn(reloader);
    }
    if let Some(tracing) = &config.apiserver.tracing {
        ports.spawn(api.start_tracing(tracing, &identity.node));
    }
    let audited = api.clone();
    ports.spawn(async move { audited.run_audit_webhook().await });
    api.prepare().await;
    let (running, mut stopping) = (api.clone(), stop.clone());
    ports.spawn(async move {
        tokio::select! {
            () = stopping.wait() => running.withdraw().await,
            () = running.run() => {}
        }
    });
    // Controllers and add-ons would take a custom resource that is not served yet for one that is gone.
    api.wait_for_crds().await;
    ports.spawn(api.clone().publish_identity(identity.node.clone()));
    let advice = describe::outage_advice(config.datastore.as_ref());
    let follows_host_zone = cron_jobs_follow_host_zone(records, advice).await?;
    for component in &config.components {
        let manager = Manager::new(api.clone(), *component, &identity.node);
        let manager = manager.map_err(|error| error.to_string())?;
        let manager = manager.with_signer(Arc::new(api::CsrSigner(pki.clone())));
        let manager = manager.with_hpa_config(config.controller_manager.hpa);
        let manager = manager.with_rate_limit(config.controller_manager.rate_limit);
        let manager = manager.with_host_time_zone(follows_host_zone);
        let args = &config.controller_manager;
        let manager = manager.with_controllers(args.controllers.clone());
        let manager = manager.with_node_lifecycle_config(args.node_lifecycle);
        let manager = manager.with_local_heartbeats(heartbeats.clone());
        let manager = manager.with_force_detach_on_timeout(!args.disable_force_detach_on_timeout);
        let manager = manager.with_scheduler_config(args.scheduler.clone());
        let election = args.leader_election(*component);
        api.set_component_lease(component.name(), election.leader_elect.then(|| election.lease.clone()));
        let manager = manager.with_leader_election(election).map_err(|error| error.to_string())?;
        let mut manager = manager.with_networks(config.pod_networks.clone());
        if let Some(threshold) = config.controller_manager.terminated_pod_gc_threshold {
            manager = manager.with_terminated_pod_gc_threshold(threshold);
        }
        let stopping = stop.receiver();
        ports.spawn(async move { manager.run(stopping).await });
    }
    if config.components.contains(&Component::Controllers) {
        let (api, mut stopping) = (api.clone(), stop.clone());
        ports.spawn(async move {
            tokio::select! {
                () = stopping.wait() => {}
                () = api.run_service_cidr_controller() => {}
            }
        });
    }
    let copy = config.kubeconfig.as_ref().map(|(path, _)| path.as_path());
    skiff_containerd::link_k3s_server_paths(config.layout.server(), copy);
    kubeconfig::write_with(&config.kubeconfig_options(), config.kubeconfig_copy, pki)
}
