//! Starts containerd, and restarts it when it exits or its configuration changes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use skiff_cri::Cri;
use skiff_health::{Area, Check};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::config_toml::Setup;
use crate::files::blocking;
use crate::images::{ImageFailures, Images};
use crate::process::{self, Process};
use crate::{Config, Error, k3s_paths};
use skiff_fswatch::DirWatch;

/// The first and the longest delay before a restart.
const RESTART_DELAY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
/// After running this long, containerd's next exit counts as its first.
const STABLE_AFTER: Duration = Duration::from_secs(30);

/// A running containerd. Dropping it kills containerd; containers keep running.
#[derive(Debug)]
pub struct Containerd {
    setup: Arc<Setup>,
    cri: Cri,
    images: Arc<Images>,
    stop: oneshot::Sender<()>,
    supervisor: JoinSet<()>,
    watchers: JoinSet<()>,
}

impl Containerd {
    /// Finds the programs, writes the configuration and starts containerd. Returns when CRI
    /// answers and the sandbox image is there. Needs root.
    pub fn start(config: Config) -> Pin<Box<dyn Future<Output = Result<Containerd, Error>> + Send>> {
        // Boxed, or the whole crate would be compiled in the one that awaits it.
        Box::pin(Containerd::launch(config))
    }

    async fn launch(config: Config) -> Result<Containerd, Error> {
        let (setup, lock) = blocking(move || {
            let mut setup = Setup::detect(config)?;
            let lock = process::lock(&setup.config)?;
            setup.programs.use_lasting_cni_dir(&setup.config);
            k3s_paths::link_node_paths(&setup.config, &setup.programs.cni_bin_dir);
            Ok::<_, Error>((Arc::new(setup), lock))
        })
        .await?;
        let registries = write_config(&setup, None).await?.registries;
        process::stop_orphan(&setup.config).await?;

        let cri = Cri::new(&setup.config.socket(), None);
        let process = Process::start(&setup, &cri).await?;
        let images = Arc::new(Images::new(&setup, cri.clone()).await);
        images.ensure_pause().await.map_err(Error::PauseImage)?;

        let (stop, stopped) = oneshot::channel();
        let (reload, reloads) = mpsc::channel(1);
        let (mut supervisor, mut watchers) = (JoinSet::new(), JoinSet::new());
        supervisor.spawn(supervise(setup.clone(), cri.clone(), process, lock, reloads, stopped));
        watchers.spawn(watch_registries(setup.clone(), registries, reload));
        watchers.spawn(setup.redirector.clone().run(cri.clone()));
        images.spawn(&mut watchers);
        Ok(Containerd { setup, cri, images, stop, supervisor, watchers })
    }

    /// A client of its CRI; it outlasts restarts.
    pub fn cri(&self) -> Cri {
        self.cri.clone()
    }

    /// Whether its cgroup driver is systemd. containerd 1.x cannot tell the kubelet itself.
    pub fn systemd_cgroup(&self) -> bool {
        self.setup.host.systemd_cgroup
    }

    /// The directory of the CNI plugins that it calls.
    pub fn cni_bin_dir(&self) -> &Path {
        &self.setup.programs.cni_bin_dir
    }

    /// Where it looks for the CNI configuration.
    pub fn cni_conf_dir(&self) -> PathBuf {
        self.setup.config.cni_conf_dir()
    }

    /// Waits until each archive that was in `agent/images` at the start is imported or has failed.
    /// Pulls of `.txt` lists are not waited for.
    pub async fn images_imported(&self) {
        self.images.first_pass().await;
    }

    /// The files of `agent/images` that have failed, with the cause. It changes only when a file
    /// fails, fails differently, recovers or is removed. Each is logged already.
    pub fn image_failures(&self) -> watch::Receiver<ImageFailures> {
        self.images.failures()
    }

    /// Stops containerd in order. Containers keep running.
    pub async fn stop(mut self) {
        self.watchers.shutdown().await;
        drop(self.stop);
        self.supervisor.join_next().await;
    }
}

async fn supervise(
    setup: Arc<Setup>,
    cri: Cri,
    mut process: Process,
    _lock: File,
    mut reloads: mpsc::Receiver<()>,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut delay = RESTART_DELAY.0;
    loop {
        let started = Instant::now();
        tokio::select! {
            error = process.exited() => warn!(%error, "restarting containerd"),
            Some(()) = reloads.recv() => {
                info!("restarting containerd, since its configuration has changed; containers keep running");
                process.stop().await;
            }
            _ = &mut stopped => return process.stop().await,
        }
        if started.elapsed() >= STABLE_AFTER {
            delay = RESTART_DELAY.0;
        }
        process = tokio::select! {
            process = restart(&setup, &cri, &mut delay) => process,
            _ = &mut stopped => return,
        };
    }
}

async fn restart(setup: &Arc<Setup>, cri: &Cri, delay: &mut Duration) -> Process {
    let check = Check::new(Area::Node);
    check.fail("containerd is restarting");
    loop {
        sleep(*delay).await;
        *delay = (*delay * 2).min(RESTART_DELAY.1);
        match Process::start(setup, cri).await {
            Ok(process) => return process,
            Err(error) => {
                warn!(%error, retry_in = ?*delay, "containerd did not start");
                check.fail(format!("containerd does not start: {error}"));
            }
        }
    }
}

struct Written {
    /// The text of registries.yaml.
    registries: String,
    /// config.toml has changed, which containerd reads only when it starts.
    needs_restart: bool,
}

/// Writes all configuration files, unless registries.yaml still has the text `applied`.
async fn write_config(setup: &Arc<Setup>, applied: Option<String>) -> Result<Written, Error> {
    let setup = setup.clone();
    blocking(move || {
        let registries = setup.read_registries()?;
        let needs_restart = applied.as_ref() != Some(&registries) && setup.write(&registries)?;
        Ok(Written { registries, needs_restart })
    })
    .await
}

async fn watch_registries(setup: Arc<Setup>, mut applied: String, reload: mpsc::Sender<()>) {
    let path = &setup.config.private_registry;
    let mut watch = DirWatch::new(path.parent().unwrap_or(path));
    let mut reported = None;
    let check = Check::new(Area::Node);
    loop {
        match write_config(&setup, Some(applied.clone())).await {
            Ok(written) => {
                if written.registries != applied {
                    info!(path = %path.display(), "applied the registry configuration");
                }
                if written.needs_restart {
                    // A full channel holds this very request.
                    let _ = reload.try_send(());
                }
                (applied, reported) = (written.registries, None);
            }
            Err(error) => {
                let error = error.to_string();
                if reported.as_ref() != Some(&error) {
                    warn!(error, "keeping the previous registry configuration");
                }
                reported = Some(error);
            }
        }
        check.set(reported.iter().map(|error| format!("the registry configuration is not applied: {error}")));
        watch.changed().await;
    }
}
