//! `--node-autonomy` on a server: runs its node from the checkpoint while it waits for its datastore.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use skiff_agent::NodeSettings;
use skiff_agent::autonomy::SERVER_TIMEOUT;
use skiff_agent::balancer::BalancerOptions;
use skiff_agent::join::{Identity, JoinOptions, Node};
use skiff_control_plane::etcd::rejoin;
use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;
use skiff_files::try_blocking;
use skiff_node::connection;
use skiff_node::{Fault, Joined, ManagedRuntime, Options, keep_running};
use skiff_token::Token;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::agent_dir;
use super::config::Config;
use super::identity::ServerIdentity;
use super::node::own_node;

/// The node of a server that is not ready yet.
#[derive(Default)]
pub(super) struct EarlyNode {
    task: JoinSet<Infallible>,
    runtime: ManagedRuntime,
}

#[derive(Clone)]
struct Attempt {
    options: Arc<Options>,
    cluster: NodeSettings,
    node: Node,
    layout: Layout,
    local: SocketAddr,
    token: Token,
    runtime: ManagedRuntime,
}

impl EarlyNode {
    /// It does nothing without the flag, at a first start, or if it is stopped soon.
    pub(super) fn start(config: &Config, identity: &ServerIdentity) -> EarlyNode {
        let mut early = EarlyNode::default();
        if let Some(options) = config.agent.clone().filter(|options| options.is_autonomous)
            && !rejoin::is_removed(&config.layout)
            && let Ok(Some(token)) = files::read_line(&config.layout.agent_token())
            && let Ok(token) = token.parse()
        {
            let (node, cluster) = (own_node(identity, &options), config.cluster.clone());
            let attempt = Attempt {
                options,
                cluster,
                node,
                layout: config.layout.clone(),
                local: config.local_address(),
                token,
                runtime: early.runtime.clone(),
            };
            early.task.spawn(async move {
                tokio::time::sleep(SERVER_TIMEOUT).await;
                keep_running(|| Box::pin(attempt.clone().run())).await
            });
        }
        early
    }

    /// Its containers keep running.
    pub(super) async fn stop(&mut self) {
        self.task.shutdown().await;
        self.runtime.stop().await;
    }
}

impl Attempt {
    async fn run(self) -> Result<Infallible, Fault> {
        let (dir, layout) = (self.options.dir.clone(), self.layout.clone());
        let _lock = try_blocking(move || agent_dir::claim(&dir, &layout)).await.map_err(Fault::Temporary)?;
        let seed = self.local.to_string().parse().map_err(Fault::temporary)?;
        let balancer = connection::balancer(0, BalancerOptions::new(seed)).await.map_err(Fault::Temporary)?;
        let server = connection::join_address(&balancer).map_err(Fault::Temporary)?;
        let options = JoinOptions::new(server, self.token, self.node.clone(), self.options.dir.clone());
        let identity = Identity::resume(options).map_err(Fault::temporary)?;
        let identity =
            identity.ok_or_else(|| Fault::temporary("it has never joined, and the server is not ready"))?;
        let (_cluster, settings) = watch::channel(Some(self.cluster));
        Ok(Joined::new(self.options, self.node, identity, &balancer, self.runtime).run(settings).await)
    }
}
