//! Opens the ports of the controller manager and the scheduler. K3s: `pkg/daemons/control/server.go`.

use std::net::SocketAddr;
use std::sync::Arc;

use skiff_apiserver::ApiServer;
use skiff_control_plane::pki::{Ca, Pki};
use skiff_controllers::Component;
use skiff_kube::zpages::ZPages;
use skiff_net::endpoint::{Endpoint, Scheme};
use skiff_net::serve::{Listener, Port, Stop, bind, serve};
use skiff_net::tls::{KeyFiles, ServerTls, TlsOptions};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::api;
use super::config::Config;

/// Of each port; more wait in the backlog.
const MAX_CONNECTIONS: usize = 64;

/// They have the connection settings of `supervisor`. A port that cannot be opened is logged: the cluster works without it.
pub(super) fn start(
    config: &Config,
    pki: &Pki,
    server: &Arc<ApiServer>,
    supervisor: &Port,
    stop: &Stop,
    tasks: &mut JoinSet<()>,
) {
    for serving in
        config.controller_manager.ports.iter().filter(|port| config.components.contains(&port.component))
    {
        let prefixes: &'static [&'static str] = match serving.component {
            Component::Controllers => &["leader_election_", "workqueue_"],
            Component::Scheduler => &["leader_election_", "scheduler_"],
        };
        let name = serving.component.name();
        let zpages = ZPages::new(name, skiff_kubelet::VERSION, serving.flags.clone());
        let router = api::with_identity(server.component_router(prefixes, zpages));
        let tls = TlsOptions {
            server: Some(KeyFiles {
                cert: pki.file("serving-kube-apiserver", "crt"),
                key: pki.file("serving-kube-apiserver", "key"),
            }),
            ca: Some(pki.file(Ca::Client.path(), "crt")),
            ca_optional: true,
            versions: serving.tls.versions(),
            suites: serving.tls.suites.clone(),
            ..TlsOptions::none()
        };
        let (tls, listener) = match ServerTls::new(&tls).and_then(|tls| Ok((tls, listen(serving.address)?))) {
            Ok(opened) => opened,
            Err(error) => {
                tracing::warn!(%error, "{name} serves no metrics; see bind-address, secure-port and tls-* of --{name}-arg");
                continue;
            }
        };
        let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let port = Port { name, router, tls, slots, ..supervisor.clone() };
        tasks.spawn(serve(listener, port, stop.clone()));
    }
}

/// As in Go, an unspecified address stands for both IP families, where the host has both.
fn listen(address: SocketAddr) -> Result<Listener, String> {
    let on = |host: String| bind(&Endpoint { scheme: Scheme::Https, host, port: address.port() }, false);
    match address.ip().is_unspecified() {
        true => on(String::new()).or_else(|_| on(address.ip().to_string())),
        false => on(address.ip().to_string()),
    }
}
