//! The work behind `skiff status`. K3s has no counterpart.
//!
//! The command asks every server itself, with this host's client certificate, so it needs neither a quorum nor
//! the local server. `host` reads the data directory, `probe` asks the servers, `objects` reads nodes and
//! add-ons, and `assess` makes the `report` of it all. Faults that only a running process knows come from
//! [`skiff_health`]: a server's with its status, and a node's through its tunnels.

mod assess;
pub mod certificate;
mod host;
mod objects;
mod probe;
mod report;
mod text;

use std::time::{Duration, SystemTime};

use assess::Observed;
pub use assess::Policy;
pub use host::Host;
pub use report::{Area, Health, Report};
pub use text::page;

/// Asks the servers, and assesses their responses. `timeout` is that of each request.
pub async fn check(host: Host, policy: &Policy, timeout: Duration) -> Report {
    let connector = probe::Connector { tls: host.tls.clone(), timeout };
    let servers = probe::servers(&host.local, &connector).await;
    let api = servers.iter().find(|server| server.serves_api()).map(|server| connector.to(&server.url));
    let tunnels = probe::tunnels(&servers, &connector).await;
    let (nodes, addons) = match (&api, host.local.is_agent) {
        (None, _) => (None, None),
        (Some(api), true) => (Some(objects::own_node(api, &host.local.name).await), None),
        (Some(api), false) => {
            let (nodes, addons) = tokio::join!(objects::nodes(api), objects::addons(api));
            (Some(nodes), Some(addons))
        }
    };
    let observed = Observed { local: host.local, servers, tunnels, nodes, addons };
    assess::report(&observed, policy, SystemTime::now())
}
