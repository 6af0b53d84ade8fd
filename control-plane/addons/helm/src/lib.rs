//! The Helm controller: installs, upgrades and uninstalls the release of each `HelmChart`, with the real helm in
//! a Job.
//!
//! A Job is one attempt, and runs nothing but `helm`. What K3s leaves to a script in the image is decided here:
//! the controller reads the release's history, repairs what an interrupted helm left, chooses the command, and
//! retries.
//!
//! Upstream: `k3s-io/helm-controller`, and the `entry` script of `k3s-io/klipper-helm`.

mod attempt;
mod command;
mod config;
mod controller;
mod crd;
mod job;
mod manifest;
mod names;
pub mod pin;
mod progress;
mod protection;
mod release;
pub mod rendered;
mod source;
mod status;
#[cfg(test)]
mod tests;
mod types;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use skiff_kube::events::Recorder;
use skiff_kube::leaderelection::LeaderElector;
use skiff_kube::{Backoff, Error, Lister, Loopback, LoopbackServer, Resource};
use tokio::sync::watch;

use crate::controller::ChartController;
use crate::types::{HelmChart, HelmChartConfig};

/// The field manager, the source of events, and the value of the managed-by annotation.
const NAME: &str = "helm-controller";
const LEASE: &str = "skiff-helm-controller";
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));
/// How long [`crds_served`] waits for a kind.
const CRD_TIMEOUT: Duration = Duration::from_secs(10);

/// What the controller takes from its server.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The image of a Job whose chart names none.
    pub job_image: String,
    /// What the API server listens on, for `bootstrap` charts.
    pub listen: SocketAddr,
    /// The proxy variables that helm downloads with, by name and value.
    pub proxy: Vec<(String, String)>,
}

impl Options {
    /// With the proxy variables of this process.
    pub fn new(job_image: String, listen: SocketAddr) -> Options {
        let names = ["ALL_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
        let value = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let proxy = names
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), value(name).or_else(|| value(&name.to_lowercase()))?)));
        Options { job_image, listen, proxy: proxy.collect() }
    }
}

/// Installs the CRDs, and takes part in the leader election until `stop`; `identity` differs on each server.
/// The election begins with the first HelmChart, since renewing a Lease costs a write every two seconds.
pub fn run(
    server: Arc<impl LoopbackServer>,
    identity: &str,
    options: Options,
    stop: watch::Receiver<bool>,
) -> BoxFuture<'static, ()> {
    lead(server.loopback(skiff_addons::USER, NAME), identity.to_owned(), options, stop).boxed()
}

/// Waits for a limited time for the CRDs that [`run`] installs.
pub fn crds_served(server: Arc<impl LoopbackServer>) -> BoxFuture<'static, ()> {
    let client = server.loopback(skiff_addons::USER, NAME);
    async move {
        for kind in [HelmChart::KIND, HelmChartConfig::KIND] {
            client.wait_for_kind(HelmChart::API_VERSION, kind, CRD_TIMEOUT).await;
        }
    }
    .boxed()
}

async fn lead(
    client: Arc<dyn Loopback>,
    identity: String,
    options: Options,
    mut stop: watch::Receiver<bool>,
) {
    let prepare = async || {
        crd::install(&client).await?;
        first_chart(&client).await?;
        let controller = Arc::new(ChartController::new(&client, options.clone())?);
        Ok::<_, Error>((controller, LeaderElector::new(&client, LEASE, &identity)?))
    };
    let mut backoff = RETRY;
    let (controller, elector) = loop {
        tokio::select! {
            prepared = prepare() => match prepared {
                Ok(prepared) => break prepared,
                Err(error) => tracing::warn!(controller = NAME, %error, "failed to watch HelmCharts; retrying"),
            },
            _ = stop.wait_for(|stop| *stop) => return,
        }
        tokio::select! {
            () = tokio::time::sleep(backoff.jittered()) => {}
            _ = stop.wait_for(|stop| *stop) => return,
        }
    };
    let work = || {
        let recorder = Recorder::start(client.clone(), NAME, "");
        skiff_kube::controller::run(controller.clone(), client.clone(), recorder)
    };
    skiff_addons::leader::run(&elector, stop, work).await;
}

async fn first_chart(client: &Arc<dyn Loopback>) -> Result<(), Error> {
    let charts = Lister::<HelmChart>::new(client)?;
    let (existing, revision) = charts.snapshot().await?;
    if existing.is_empty() {
        let mut events = charts.events_after(revision);
        while events.next().await.ok_or(Error::NotSynced)??.is_empty() {}
    }
    Ok(())
}
