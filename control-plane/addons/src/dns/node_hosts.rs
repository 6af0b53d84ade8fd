//! Keeps the nodes' names and addresses in the key `NodeHosts` of CoreDNS's ConfigMap.
//!
//! Upstream: `pkg/node` of K3s.

use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use skiff_kube::controller::{self, Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::{ConfigMap, Node};
use skiff_kube::events::Recorder;
use skiff_kube::{Cached, Error, Lister, LoopbackServer, ObjectKey};
use tokio::sync::watch;

use crate::USER;
use crate::node::PartialNode;

const NAME: &str = "node-hosts";

/// Runs until `stop`. There is no leader election: every server writes the same.
///
/// # Errors
/// The server does not serve Nodes or ConfigMaps.
pub fn run_node_hosts(
    server: Arc<impl LoopbackServer>,
    mut stop: watch::Receiver<bool>,
) -> Result<BoxFuture<'static, ()>, Error> {
    let client = server.loopback(USER, NAME);
    let key = ObjectKey::new("kube-system", "coredns");
    let node_hosts = NodeHosts { nodes: Lister::new(&client)?, config_maps: Lister::new(&client)?, key };
    let running = async move {
        let recorder = Recorder::start(client.clone(), NAME, "");
        tokio::select! {
            () = controller::run(Arc::new(node_hosts), client, recorder) => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
    };
    Ok(running.boxed())
}

struct NodeHosts {
    nodes: Lister<Node>,
    config_maps: Lister<ConfigMap>,
    key: ObjectKey,
}

/// A Node's lines of a hosts file.
fn lines(node: &Cached<Node>) -> String {
    let addresses = PartialNode::of(node).addresses("InternalIP");
    addresses.iter().map(|address| format!("{address} {}\n", node.name())).collect()
}

#[async_trait]
impl Controller for NodeHosts {
    fn name(&self) -> &'static str {
        NAME
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        let key_if = move |concerned: bool| Vec::from_iter(concerned.then(|| self.key.clone()));
        vec![
            self.nodes
                .watch(move |event| key_if(event.old.as_ref().map(lines) != event.new.as_ref().map(lines))),
            self.config_maps.watch(move |event| key_if(event.keys().contains(&self.key))),
        ]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let Some(config_map) = self.config_maps.get_decoded(key)? else { return Ok(None) };
        let hosts: String = self.nodes.all().iter().map(lines).collect();
        let change = |config_map: &mut ConfigMap| {
            config_map.data.get_or_insert_default().insert("NodeHosts".to_owned(), hosts.clone());
            Ok(())
        };
        context.modify(&self.config_maps, &config_map, change).await.map(|_| None)
    }
}
