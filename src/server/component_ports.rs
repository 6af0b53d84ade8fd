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
        let name = serving.component.name();
        let zpages = ZPages::new(
            name,
            skiff_kubelet::VERSION,
            flags(config, serving.component, serving.address, &serving.flags),
        );
        let router = api::with_identity(match serving.component {
            Component::Controllers => server.component_router(&["leader_election_", "workqueue_"], zpages),
            Component::Scheduler => {
                let shown = config.controller_manager.scheduler.configz();
                server.scheduler_router(&["leader_election_", "scheduler_"], zpages, shown)
            }
        });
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

/// What `/flagz` shows: the given flags, and the defaults of the port and the leader election.
fn flags(
    config: &Config,
    component: Component,
    address: SocketAddr,
    given: &[(String, String)],
) -> Vec<(String, String)> {
    let election = config.controller_manager.leader_election(component);
    let effective = [
        ("bind-address", address.ip().to_string()),
        ("secure-port", address.port().to_string()),
        ("leader-elect", election.leader_elect.to_string()),
        ("leader-elect-lease-duration", format!("{:?}", election.lease_duration)),
        ("leader-elect-renew-deadline", format!("{:?}", election.renew_deadline)),
        ("leader-elect-retry-period", format!("{:?}", election.retry_period)),
        ("leader-elect-resource-name", election.lease.name),
        ("leader-elect-resource-namespace", election.lease.namespace),
    ];
    let defaults = effective.into_iter().filter(|(name, _)| given.iter().all(|(other, _)| other != name));
    defaults.map(|(name, value)| (name.to_owned(), value)).chain(given.iter().cloned()).collect()
}

/// As in Go, an unspecified address stands for both IP families, where the host has both.
fn listen(address: SocketAddr) -> Result<Listener, String> {
    let on = |host: String| bind(&Endpoint { scheme: Scheme::Https, host, port: address.port() }, false);
    match address.ip().is_unspecified() {
        true => on(String::new()).or_else(|_| on(address.ip().to_string())),
        false => on(address.ip().to_string()),
    }
}
