//! The connection to the host cluster, and waiting for a cluster in it. Upstream: `cli/cmds/root.go`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use skiff_apiserver::auth::kubeconfig;
use skiff_control_plane::layout::Layout;
use skiff_kube::{ObjectKey, conditions};
use skiff_nested::api::{Cluster, SPEC_WARNING};
use skiff_nested::manage::Host;
use skiff_nested::rest::RestClient;
use skiff_telemetry::logging::{self, LogOptions};

use super::Failure;

const DATA_DIR: &str = "/var/lib/skiff";

#[derive(Debug, Args)]
pub(super) struct HostArgs {
    /// Kubeconfig of the host cluster (default: the files in KUBECONFIG, or ~/.kube/config)
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig (default: its current-context)
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Enable debug logging
    #[arg(long)]
    debug: bool,
}

impl HostArgs {
    /// The files to merge. Like kubectl, it skips those of `KUBECONFIG` that do not exist.
    fn files(&self) -> Vec<PathBuf> {
        if let Some(file) = self.kubeconfig.as_ref().filter(|file| !file.as_os_str().is_empty()) {
            return vec![file.clone()];
        }
        let exists = |file: &PathBuf| matches!(file.try_exists(), Ok(true));
        if let Some(list) = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) {
            return std::env::split_paths(&list).filter(exists).collect();
        }
        let own = std::env::home_dir().map(|home| home.join(".kube/config"));
        own.into_iter()
            .chain([Layout::new(Path::new(DATA_DIR)).kubeconfig()])
            .filter(exists)
            .take(1)
            .collect()
    }

    pub(super) async fn connect(&self) -> Result<Host, Failure> {
        logging::start(&LogOptions::for_kine(false, self.debug).quiet()).map_err(Failure::File)?;
        let files = self.files();
        if files.is_empty() {
            return Err(Failure::NoKubeconfig);
        }
        let files: Vec<&Path> = files.iter().map(PathBuf::as_path).collect();
        let config = kubeconfig::load(&files, self.context.as_deref(), "skiff cluster")?;
        let client = RestClient::new(
            config.server.as_str(),
            config.tls,
            config.authorization,
            config.proxy_url.as_deref(),
        )?;
        let address = config.server.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        Ok(Host::connect(Arc::new(client), address).await?)
    }
}

/// A cluster's key; as in k3kcli, its namespace is `k3k-NAME` by default.
pub(super) fn key(namespace: Option<&str>, name: &str) -> ObjectKey {
    let namespace = namespace.filter(|namespace| !namespace.is_empty());
    ObjectKey {
        namespace: namespace.map_or_else(|| format!("k3k-{name}"), str::to_owned),
        name: name.to_owned(),
    }
}

/// Waits until the newest spec is ready, and shows each step.
pub(super) async fn wait_until_ready(
    host: &Host,
    key: &ObjectKey,
    timeout: Duration,
) -> Result<Cluster, Failure> {
    let start = Instant::now();
    let show = move |step: &str| eprintln!("[{:5.1}s] {step}", start.elapsed().as_secs_f64());
    let cluster = host.wait_until_ready(key, timeout, show).await?;
    if let Some(status) = &cluster.status
        && let Some(warning) = conditions::find(&status.conditions, SPEC_WARNING)
    {
        eprintln!("warning: {}", warning.message);
    }
    show(&format!("{key} is ready"));
    Ok(cluster)
}
