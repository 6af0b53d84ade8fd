//! The fake nodes and their heartbeats. Upstream: kubemark's hollow kubelet, and the kubelet's node lease controller.

use std::time::{Duration, Instant};

use futures::stream::{self, StreamExt, TryStreamExt};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::time::{interval, sleep};

use super::api::{Api, STREAMS};
use super::objects::{LEASES, NODES, Scope};
use super::run::Run;
use super::{Error, Target};

/// How often a node renews its lease.
const HEARTBEAT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
struct NodeList {
    items: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    spec: NodeSpec,
}

#[derive(Deserialize)]
struct NodeSpec {
    #[serde(default)]
    taints: Vec<IgnoredAny>,
}

impl Run<'_> {
    pub(super) async fn create_nodes(&mut self) -> Result<(), Error> {
        let (options, nodes) = (self.options, self.options.size.nodes);
        let scheduled = options.size.pending.saturating_add(options.replicas);
        let pods_each = options.size.pods.saturating_add(scheduled).div_ceil(nodes.max(1));
        if nodes > 0 {
            // From now on, since creating many nodes can take longer than their grace period.
            self.background.spawn(heartbeats(self.target.clone(), self.scope.clone(), nodes));
        }
        let (api, scope) = (&self.api, &self.scope);
        let created = self.each(nodes, |node| async move {
            api.create(LEASES, scope.lease(node)).await?;
            api.create(NODES, scope.node(node, pods_each)).await
        });
        let created = created.await?;
        self.results.note_rate(format!("{nodes} nodes made"), &created, "/s");
        if scheduled > 0 { self.wait_schedulable().await } else { Ok(()) }
    }

    /// Waits until the node lifecycle controller has removed the `not-ready` taint that admission gives a new node.
    async fn wait_schedulable(&self) -> Result<(), Error> {
        let (mut fewest, mut progressed) = (usize::MAX, Instant::now());
        loop {
            let list: NodeList = self.api.read(&self.scope.nodes()).await?;
            let tainted = list.items.iter().filter(|node| node.spec.taints.len() > 1).count();
            if tainted == 0 {
                return Ok(());
            } else if tainted < fewest {
                (fewest, progressed) = (tainted, Instant::now());
            } else if progressed.elapsed() > self.options.timeout {
                let what = format!(
                    "{tainted} nodes keep a taint such as not-ready; is the controller manager running?"
                );
                return Err(Error::Timeout(what, self.options.timeout));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Renews the leases in turn, on a connection of their own, for as long as it is polled.
async fn heartbeats(target: Target, scope: Scope, nodes: usize) {
    let mut ticks = interval(HEARTBEAT.div_f64(nodes as f64).max(Duration::from_micros(1)));
    let mut turns = (0..nodes).cycle();
    loop {
        if let Ok(api) = Api::open(&target, 1, HEARTBEAT).await {
            let (api, scope) = (&api, &scope);
            let renew = |node| async move {
                match api.patch(&scope.lease_path(node), json!({ "spec": scope.lease_spec(node) })).await {
                    // The lease is not there yet, or no longer; or the next renewal will succeed.
                    Ok(_) | Err(Error::Status(..)) => Ok(()),
                    Err(error) => Err(error),
                }
            };
            let due = stream::poll_fn(|context| ticks.poll_tick(context).map(|_| turns.next()));
            let _broken = due.map(Ok).try_for_each_concurrent(STREAMS, renew).await;
        }
        sleep(RECONNECT_DELAY).await;
    }
}
