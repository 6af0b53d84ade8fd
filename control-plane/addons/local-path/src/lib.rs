//! The server's part of local-path: provisions, expands and deletes PersistentVolumes.
//!
//! Nodes cannot write PersistentVolumes. The provisioner does, and asks the selected node for the directory through
//! its kubelet (`skiff-local-path`).
//!
//! Upstream: rancher/local-path-provisioner, with `sig-storage-lib-external-provisioner`.

mod claims;
mod config;
mod controller;
mod default_class;
mod error;
mod external;
mod keep;
mod kept;
mod monitor;
mod nodes;
mod objects;
mod pattern;
mod plan;
mod teardown;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use skiff_addons::Packaged;
use skiff_kube::leaderelection::LeaderElector;
use skiff_kube::{Backoff, Error, KubeletClient, LoopbackServer};
use skiff_local_path::api::PROVISIONER;
use tokio::sync::watch;

use crate::controller::Provisioner;
use crate::external::ExternalProvisioner;

/// Its name for `--disable`, and that of its Addon.
pub const COMPONENT: &str = "local-storage";
/// As in K3s. Its role is `system:skiff-local-path`.
const USER: &str = "system:serviceaccount:kube-system:local-path-provisioner-service-account";
const FIELD_MANAGER: &str = "local-path-provisioner";
const LEASE: &str = "skiff-local-path";
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));

/// The packaged manifest, for a value of `--default-local-storage-path`.
pub fn manifest(path: &str) -> Packaged {
    let path = serde_json::Value::from(path).to_string();
    Packaged::new("local-storage.yaml", include_str!("../manifests/local-storage.yaml"), &[("PATH", &path)])
}

/// The provisioner of one server.
pub struct LocalPath {
    provisioner: Arc<Provisioner>,
    elector: LeaderElector,
    external: ExternalProvisioner,
}

impl LocalPath {
    /// For a server; `identity` differs on each.
    ///
    /// # Errors
    /// The server does not serve one of the kinds.
    pub fn new(
        server: Arc<impl LoopbackServer>,
        kubelets: Arc<dyn KubeletClient>,
        identity: &str,
    ) -> Result<LocalPath, Error> {
        let client = server.unprivileged_loopback(USER, FIELD_MANAGER);
        let elector = LeaderElector::new(&client, LEASE, identity)?;
        let external = ExternalProvisioner::new(&client)?;
        Ok(LocalPath { provisioner: Arc::new(Provisioner::new(client, kubelets)?), elector, external })
    }

    /// Keeps the directory of a deleted volume for this long, unless the volume or its class sets a time.
    pub fn set_keep_deleted(&self, time: Duration) {
        *self.provisioner.keep_deleted.lock() = time;
    }

    /// Runs until `stop`. It holds its Lease only while there is work, since renewing costs a write every two
    /// seconds.
    pub fn run(self, stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        async move {
            let provision = async {
                while retry(stop.clone(), || self.provisioner.wait_for_work()).await
                    && retry(stop.clone(), || self.external.wait_until_absent(&self.provisioner)).await
                {
                    let work = || {
                        let provisioner = self.provisioner.clone();
                        async move { provisioner.run_until_idle().await }
                    };
                    skiff_addons::leader::run(&self.elector, stop.clone(), work).await;
                }
            };
            tokio::join!(provision, retry(stop.clone(), || self.provisioner.set_default_class()));
        }
        .boxed()
    }

    /// Reports volumes without a directory and directories without a volume, until `stop`. It includes
    /// [`LocalPath::monitor_kept`].
    pub fn monitor(&self, stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        self.run_monitor(true, stop)
    }

    /// Moves kept directories back whose volumes have returned, and lets the others expire, until `stop`.
    pub fn monitor_kept(&self, stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        self.run_monitor(false, stop)
    }

    fn run_monitor(&self, reports: bool, mut stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        let provisioner = self.provisioner.clone();
        async move {
            tokio::select! {
                _ = stop.wait_for(|stop| *stop) => {}
                () = provisioner.monitor(reports) => {}
            }
        }
        .boxed()
    }

    /// For `--disable local-storage`: removes the finalizers that nobody would remove any more, and ends.
    pub fn run_disabled(self, stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
        async move { _ = retry(stop, || self.provisioner.remove_finalizers()).await }.boxed()
    }
}

/// Tries until it succeeds; false at `stop`.
async fn retry<F>(mut stop: watch::Receiver<bool>, attempt: impl Fn() -> F) -> bool
where
    F: Future<Output = Result<(), Error>>,
{
    let attempts = async {
        let mut backoff = RETRY;
        while let Err(error) = attempt().await {
            log_failure(&error, "");
            tokio::time::sleep(backoff.jittered()).await;
        }
    };
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => false,
        () = attempts => true,
    }
}

/// Losing a race with another writer is normal.
fn log_failure(error: &Error, key: &str) {
    match error.is_not_found() || error.is_conflict() || error.is_already_exists() {
        true => {
            tracing::debug!(controller = FIELD_MANAGER, key, %error, "object changed during sync; retrying")
        }
        false => tracing::warn!(controller = FIELD_MANAGER, key, %error, "sync failed; retrying"),
    }
}
