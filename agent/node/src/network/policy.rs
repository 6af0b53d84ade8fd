//! Runs the network policy controller as the kubelet's hook, or removes its rules where it is disabled.

use std::convert::Infallible;
use std::error::Error;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use skiff_health::{Area, Check};
use skiff_kube::Backoff;
use skiff_kube::core::Pod;
use skiff_kubelet::{Kubelet, NetworkHook};
use skiff_network_policy::{Config, Controller, Start};

use super::Context;

/// The bridge of the built-in pod network.
const BRIDGE: &str = "cni0";
const REMOVAL_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

/// `None` with `--disable-network-policy`.
pub(super) struct Policy(Option<Arc<Controller>>);

fn checkpoint(context: &Context) -> PathBuf {
    context.options.dir.join("network-policy.json")
}

impl Policy {
    pub(super) fn new(context: &Context) -> Policy {
        Policy(context.cluster.network_policy.then(|| {
            let mut config = Config::new(context.node_reference(), checkpoint(context));
            config.local_dns.clone_from(&context.local_dns);
            config.bridge = context.pod_network.as_ref().map(|_| BRIDGE);
            let recorder = context.recorder.for_component("network-policy-controller");
            Controller::new(config, context.controller_client.clone(), recorder)
        }))
    }

    /// Makes a kubelet that does not run yet wait for the rules of each pod.
    pub(super) fn attach(&self, kubelet: &Arc<Kubelet>) {
        if let Some(controller) = &self.0 {
            kubelet.set_network_hook(Arc::new(Hook(controller.clone())));
        }
    }

    pub(super) async fn run(&self, context: &Context) -> Infallible {
        if let Some(controller) = &self.0 {
            return controller.clone().run().await;
        }
        let (mut backoff, check) = (REMOVAL_RETRY, Check::new(Area::Node));
        while let Err(error) = skiff_network_policy::remove(&checkpoint(context)).await {
            tracing::warn!(%error, "cannot remove the rules of NetworkPolicies, which are disabled; retrying");
            check.fail(format!("cannot remove the rules of NetworkPolicies, which are disabled: {error}"));
            tokio::time::sleep(backoff.delay()).await;
        }
        drop(check);
        std::future::pending().await
    }
}

struct Hook(Arc<Controller>);

#[async_trait]
impl NetworkHook for Hook {
    fn assigned(&self, pod: &Pod, addresses: &[IpAddr]) {
        self.0.assigned(pod, addresses);
    }

    fn restored(&self) {
        self.0.restored();
    }

    fn released(&self, uid: &str) {
        self.0.released(uid);
    }

    async fn admit(
        &self,
        pod: &Pod,
        start: skiff_kubelet::Start,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let start = match start {
            skiff_kubelet::Start::Pod => Start::Pod,
            skiff_kubelet::Start::Sandbox => Start::Sandbox,
            skiff_kubelet::Start::Container => Start::Container,
        };
        self.0.admit(pod, start).await
    }
}
