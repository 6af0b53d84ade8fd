//! The server's own node. It joins this server's supervisor as an agent does, and its failures never stop the
//! server.
//!
//! K3s: the agent that `pkg/cli/server` starts.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use skiff_agent::balancer::{Affinity, Balancer, BalancerOptions};
use skiff_agent::join::{Identity, JoinOptions, Node, node_password};
use skiff_agent::layout::PASSWORD_FILE;
use skiff_agent::{ServerAddress, follow_servers_as};
use skiff_apiserver::ApiServer;
use skiff_control_plane::crash_loop::CrashLoop;
use skiff_control_plane::etcd::rejoin;
use skiff_control_plane::files;
use skiff_control_plane::node_roles::NodeRoles;
use skiff_control_plane::pki::Ca;
use skiff_control_plane::supervisor::{Role, Supervisor};
use skiff_controllers::LocalHeartbeats;
use skiff_files::try_blocking;
use skiff_node::connection::{self, FOLLOW_INTERVAL};
use skiff_node::{Fault, Joined, ManagedRuntime, Options, keep_running};
use skiff_token::Token;
use tokio::sync::watch;

use super::agent_dir;
use super::config::Config;
use super::identity::ServerIdentity;
use skiff_net::serve::Stop;

/// How often the server's token and CAs are compared with those that the node joined by.
const ROTATION_INTERVAL: Duration = Duration::from_secs(5);
/// The time for a stopped kubelet's tasks to close its ports.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Settings of the server's own node.
struct ServerNode {
    options: Arc<Options>,
    cluster: skiff_agent::NodeSettings,
    node: Node,
    supervisor: Arc<Supervisor>,
    /// Where the supervisor is reached from this host.
    local: SocketAddr,
    /// Where others reach it, as the list of servers has it.
    advertised: String,
    role: Role,
    has_store: bool,
    runtime: ManagedRuntime,
    local_heartbeat: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// Runs the node until the server stops; `None` with `--disable-agent`.
pub(super) fn run(
    config: &Config,
    identity: &ServerIdentity,
    supervisor: Arc<Supervisor>,
    api: Option<Arc<ApiServer>>,
    heartbeats: LocalHeartbeats,
    mut stop: Stop,
) -> Option<impl Future<Output = ()> + use<>> {
    let options = config.agent.clone()?;
    let (api, name) = (api.as_ref().map(Arc::downgrade).unwrap_or_default(), identity.node.clone());
    let crash_loop = CrashLoop::record_start(&config.layout);
    let node = Arc::new(ServerNode {
        node: own_node(identity, &options),
        local_heartbeat: Arc::new(move || {
            api.upgrade().is_some_and(|api| api.is_only_server()) && heartbeats.send(&name)
        }),
        options,
        cluster: config.cluster.clone(),
        supervisor,
        local: config.local_address(),
        advertised: identity.supervisor.clone(),
        role: config.role,
        has_store: config.datastore.is_none() && config.role != Role::ControlPlane,
        runtime: ManagedRuntime::default(),
    });
    Some(async move {
        tokio::select! {
            () = stop.wait() => {}
            never = crash_loop.run(keep_running(|| Box::pin(node.clone().attempt()))) => match never {},
        }
        if node.has_store && rejoin::is_removed(&node.supervisor.layout) {
            node.runtime.stop_pods().await;
        }
        node.runtime.stop().await;
    })
}

pub(super) fn own_node(identity: &ServerIdentity, options: &Options) -> Node {
    Node {
        name: identity.node.clone(),
        addresses: identity.addresses.clone(),
        password_file: options.node_dir.join(PASSWORD_FILE),
    }
}

/// What a join depends on. The token holds the hash of the server CA.
#[derive(PartialEq)]
struct Credentials {
    token: Token,
    server_ca: Vec<u8>,
    client_ca: Vec<u8>,
}

impl ServerNode {
    async fn attempt(self: Arc<Self>) -> Result<Infallible, Fault> {
        skiff_node::check(&self.options, &self.node, &self.cluster.cluster).await?;
        let (dir, layout) = (self.options.dir.clone(), self.supervisor.layout.clone());
        let _lock = try_blocking(move || agent_dir::claim(&dir, &layout)).await.map_err(Fault::Temporary)?;
        let seed: ServerAddress = self.local.to_string().parse().map_err(Fault::temporary)?;
        let balancer = connection::balancer(0, BalancerOptions::new(seed.clone())).await;
        let balancer = balancer.map_err(Fault::Temporary)?;
        balancer.set_affinity(Affinity::Seed(self.node.name.clone()));
        let credentials = self.credentials().await.map_err(Fault::Temporary)?;
        let identity = self.join(&balancer, credentials.token.clone()).await.map_err(Fault::Temporary)?;
        tracing::info!(node = self.node.name, balancer = %balancer.local_addr(), "the node has joined");

        let joined = Joined::new(
            self.options.clone(),
            self.node.clone(),
            identity.clone(),
            &balancer,
            self.runtime.clone(),
        );
        let _ = joined.local_heartbeat.set(self.local_heartbeat.clone());
        joined.policy().configure(&self.cluster);
        let _tunnels =
            connection::tunnels(&identity, &balancer, self.node.addresses.clone(), joined.policy());
        // This server's advertised address may not be reachable from here.
        let route = |server: ServerAddress| match server.to_string() == self.advertised {
            true => seed.clone(),
            false => server,
        };
        let roles = NodeRoles {
            control_plane: self.role != Role::Store,
            etcd: self.has_store,
            url: joined.url(),
            tls: identity.tls(),
            pki: self.supervisor.pki.clone(),
        };
        let labels = roles.reconcile(joined.node_object());
        let (_cluster, settings) = watch::channel(Some(self.cluster.clone()));
        let pods = async {
            if self.role == Role::Store {
                // The kubelet needs another server: this one has no API. The balancer outlives this.
                let _ = balancer.servers().wait_for(|servers| !servers.contains(&seed)).await;
            }
            loop {
                tokio::select! {
                    never = joined.clone().run(settings.clone()) => break never,
                    () = self.supervisor.wait_for_spared_deletion(&self.node.name, joined.node_object()) => {}
                }
                tracing::warn!(
                    "the Node was deleted, but this server stays in the cluster; registering it again"
                );
                tokio::time::sleep(RESTART_DELAY).await;
            }
        };
        tokio::select! {
            never = pods => Ok(never),
            never = self.sync_certificates(&identity, credentials) => Ok(never),
            () = labels => Err(Fault::temporary("the Node watch ended")),
            () = follow_servers_as(identity.clone(), balancer.handle(), FOLLOW_INTERVAL, route) => {
                Err(Fault::temporary("the server list watch ended"))
            }
        }
    }

    /// Always with the token: the saved state may predate a rotation, a reset or a restore.
    async fn join(&self, balancer: &Balancer, token: Token) -> Result<Arc<Identity>, String> {
        let file = self.node.password_file.clone();
        let password = try_blocking(move || node_password(&file).map_err(|e| e.to_string())).await?;
        self.supervisor.reserve_node_name(&self.node.name, password).await.map_err(|e| e.to_string())?;
        let server = connection::join_address(balancer)?;
        let options = JoinOptions::new(server, token, self.node.clone(), self.options.dir.clone());
        Identity::join_afresh(options).await.map_err(|error| error.to_string())
    }

    async fn credentials(&self) -> Result<Credentials, String> {
        let supervisor = self.supervisor.clone();
        try_blocking(move || {
            let path = supervisor.layout.agent_token();
            let token = files::read_line(&path)?.unwrap_or_default().parse();
            Ok(Credentials {
                token: token.map_err(|e| format!("{}: {e}", path.display()))?,
                server_ca: supervisor.pki.bundle(Ca::Server)?,
                client_ca: supervisor.pki.bundle(Ca::Client)?,
            })
        })
        .await
    }

    /// Renews the node's certificates, and joins again as soon as the token or a CA was rotated.
    async fn sync_certificates(&self, identity: &Arc<Identity>, mut joined_with: Credentials) -> Infallible {
        loop {
            let rotated = async {
                loop {
                    tokio::time::sleep(ROTATION_INTERVAL).await;
                    match self.credentials().await {
                        Ok(current) if current != joined_with => return current,
                        _ => {}
                    }
                }
            };
            let current = tokio::select! {
                current = rotated => current,
                () = identity.clone().keep_renewed() => continue,
            };
            match identity.rejoin(current.token.clone()).await {
                Ok(()) => joined_with = current,
                Err(error) => {
                    tracing::warn!(%error, "failed to rejoin after a token or CA rotation; retrying")
                }
            }
        }
    }
}
