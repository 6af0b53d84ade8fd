//! Opens the datastore, serves it, and shuts down on a signal.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use skiff_kine_api::{ApiConfig, Direct};
use skiff_sql::endpoint::Endpoint as Datastore;
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::{Cluster, Store};
use skiff_telemetry::profiling;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::config::Config;
use super::{SqlDatastore, compaction, upstream};
use crate::config::{CacheSizes, Endpoint};
use crate::etcd::adapters;
use crate::process;
use skiff_net::serve::{Access, ConnectionOptions, Listener, Port, Stop, bind, bind_private, serve};
use skiff_net::tls::ServerTls;

/// Timeout for in-flight requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for closing the store.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Resources opened before the database, so that a port in use or a bad certificate is reported
/// first.
struct Opened {
    client: Listener,
    metrics: Option<(Endpoint, Listener)>,
    tls: Option<Arc<ServerTls>>,
}

/// Serves until a signal or a fatal error.
pub(super) async fn run(config: Config) -> Result<(), String> {
    let mut signals =
        process::Signals::new().map_err(|e| format!("failed to install signal handlers: {e}"))?;
    let replica = config.replica_dir.as_ref();
    let _lock = replica.map(|dir| process::lock_dir("replica directory", dir)).transpose()?;
    let opened = Opened {
        client: bind_private(&config.listen)?,
        metrics: match &config.metrics {
            Some(url) => Some((url.clone(), bind(url, false)?)),
            None => None,
        },
        tls: ServerTls::new(&config.tls)?,
    };
    tracing::info!(
        datastore = %config.datastore,
        etcd_version = skiff_kine_api::ETCD_VERSION,
        skiff_version = skiff_kubelet::VERSION,
        "starting"
    );
    let (stop_clients, stop) = Stop::new();
    let served = tokio::select! {
        served = open(&config, &stop) => served?,
        name = signals.next() => {
            tracing::info!(signal = name, "received signal while opening the database; exiting");
            return Ok(());
        }
    };
    let mut clients = spawn(&config, opened, &served, &stop);
    tracing::info!(url = %config.listen, "ready to serve client requests");
    process::notify("READY=1");
    let name = signals.next().await;
    tracing::info!(signal = name, "received signal; shutting down");
    process::notify("STOPPING=1");
    let ending = async {
        stop_clients.send_replace(true);
        if tokio::time::timeout(DRAIN_TIMEOUT, process::join_all(&mut clients)).await.is_err() {
            tracing::warn!("timed out draining requests; cancelling the rest");
            clients.shutdown().await;
        }
        if let Some(store) = &served.store
            && tokio::time::timeout(CLOSE_TIMEOUT, store.stop()).await.is_err()
        {
            tracing::warn!("timed out closing the store");
        }
        tracing::info!("stopped");
    };
    tokio::select! {
        () = ending => {}
        name = signals.next() => tracing::warn!(signal = name, "received a second signal; exiting immediately"),
    }
    Ok(())
}

/// What the ports serve.
struct Served {
    client: Router,
    direct: Option<Direct>,
    metrics: Router,
    /// The store, where it is in this process.
    store: Option<Arc<SqlStore>>,
}

/// Builds the routers: for a store in an SQL database, or for an external etcd.
async fn open(config: &Config, stop: &Stop) -> Result<Served, String> {
    if let Datastore::Etcd(etcd) = &config.datastore {
        let client = upstream::router(etcd, stop)?;
        return Ok(Served { metrics: upstream::metrics(&client), client, direct: None, store: None });
    }
    let sql = open_store(config).await?;
    let (cluster, store): (Arc<dyn Cluster>, Arc<dyn Store>) = (sql.clone(), sql.clone());
    let api = ApiConfig { progress_interval: config.progress_interval, ..ApiConfig::default() };
    let (client, direct) =
        skiff_kine_api::served(store.clone(), cluster.clone(), api.clone(), stop.receiver());
    Ok(Served {
        client,
        direct: Some(direct),
        metrics: skiff_kine_api::metrics_router(store, cluster, api),
        store: Some(sql),
    })
}

/// Waits for the database, and opens the store in it.
async fn open_store(config: &Config) -> Result<Arc<SqlStore>, String> {
    let mut sql = SqlConfig {
        replica_dir: config.replica_dir.clone(),
        migrate_schema: config.migrate_schema,
        compaction_batch: config.compaction_batch,
        ..SqlConfig::default()
    };
    // As kine reports it: there are no peers, but clients expect an address.
    sql.member.client_ur_ls = vec![config.listen.to_string()];
    sql.member.peer_ur_ls = sql.member.client_ur_ls.clone();
    let datastore = SqlDatastore {
        endpoint: &config.datastore,
        pool: &config.pool,
        config: sql,
        caches: CacheSizes::default(),
        stop_on_lost_commits: config.stop_on_lost_commits,
        refuse_k3s: false,
    };
    datastore.open().await
}

/// Starts the listeners and background tasks.
fn spawn(config: &Config, opened: Opened, served: &Served, stop: &Stop) -> JoinSet<()> {
    let slots = Arc::new(Semaphore::new(process::connection_slots()));
    let options = ConnectionOptions::for_kine();
    let mut tasks = JoinSet::new();
    let (whole, mut metrics) = (served.client.clone(), served.metrics.clone());
    if config.profiling {
        metrics = metrics.merge(profiling::routes());
    }
    let ports =
        std::iter::once(("client", whole, served.direct.clone(), config.listen.clone(), opened.client))
            .chain(opened.metrics.map(|(url, listener)| ("metrics", metrics, None, url, listener)));
    for (name, router, direct, url, listener) in ports {
        let tls = opened.tls.clone().filter(|_| url.scheme.tls());
        let router = Access::new(&[], tls.is_some()).guard(router);
        let port = Port {
            name,
            router,
            direct: direct.map(adapters::fast_path),
            tls,
            identify: adapters::identify,
            options: options.clone(),
            slots: slots.clone(),
        };
        tracing::info!(%url, "serving {name} traffic");
        tasks.spawn(serve(listener, port, stop.clone()));
    }
    if let (Some(plan), Some(store)) = (config.compaction, &served.store) {
        tasks.spawn(compaction::run(store.clone(), plan, stop.clone()));
    }
    tasks
}
