//! The node's part of the cluster network. Each part is a task, and shares a [`Context`] with the others.
//!
//! K3s: `pkg/agent/run.go`, and the packaged CoreDNS and Klipper.

mod cluster;
mod context;
mod dns;
mod overlay;
mod policy;
mod proxy;
mod servicelb;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;
use skiff_agent::NodeSettings;
use skiff_kube::Client;
use skiff_kube::core::Node;
use skiff_kubelet::Kubelet;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::context::Context;
pub use self::dns::{ManagedDns, serve_saved_dns};
use self::policy::Policy;
use crate::options::Config;
use crate::{Fault, Joined};

/// The running parts. Dropping it stops them and removes nothing, so pods keep their network.
pub(super) struct Network {
    context: Arc<Context>,
    policy: Arc<Policy>,
    parts: JoinSet<Infallible>,
}

impl Network {
    /// Starts the parts that need neither the runtime nor the kubelet.
    pub(super) fn start(
        joined: &Joined,
        config: &mut Config,
        settings: &NodeSettings,
        kubelet_client: Arc<dyn Client>,
    ) -> Result<Network, Fault> {
        let context = Arc::new(Context::new(joined, config, settings, kubelet_client)?);
        let policy = Arc::new(Policy::new(&context));
        let mut network = Network { context, policy: policy.clone(), parts: JoinSet::new() };
        network.spawn(|context| async move { dns::run(&context).await });
        network.spawn(|context| async move { proxy::run(&context).await });
        network.spawn(|context| async move { servicelb::run(&context).await });
        network.spawn(|context| async move { policy.run(&context).await });
        Ok(network)
    }

    /// Makes pods wait for their NetworkPolicies, and starts the pod network. The future ends if a part panics.
    pub(super) fn attach(
        mut self,
        kubelet: &Arc<Kubelet>,
        cni_bin_dir: PathBuf,
    ) -> impl Future<Output = Fault> + use<> {
        self.policy.attach(kubelet);
        self.spawn(|context| async move { overlay::run(&context, &cni_bin_dir).await });
        async move {
            self.parts.join_next().await;
            Fault::temporary("the node's network panicked; please report this with the log lines above")
        }
    }

    fn spawn<F>(&mut self, part: impl FnOnce(Arc<Context>) -> F)
    where
        F: Future<Output = Infallible> + Send + 'static,
    {
        self.parts.spawn(part(self.context.clone()));
    }
}

/// A Node's podCIDRs.
pub(super) fn pod_cidrs(node: &Node) -> Vec<IpNet> {
    let Some(spec) = &node.spec else { return Vec::new() };
    let cidrs = spec.pod_cidrs.as_deref().unwrap_or(spec.pod_cidr.as_slice());
    cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect()
}

/// Waits for the next value; forever if the sender is gone.
pub(super) async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    if receiver.changed().await.is_err() {
        std::future::pending().await
    }
}
