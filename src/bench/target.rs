//! The cluster that `skiff bench cluster` measures: by a kubeconfig, or by etcdctl's flags.
//!
//! Upstream: the loading rules of `client-go/tools/clientcmd`, without the fallback to `~/.kube/config`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use skiff_apiserver::auth::kubeconfig;
use skiff_benches::Access;
use skiff_benches::cluster::Target;

use super::access::ServerArgs;
use crate::util::Exit;

/// The arguments of [`ServerArgs`] that a kubeconfig replaces.
const REPLACED: [&str; 5] = ["endpoints", "cacert", "cert", "key", "insecure_skip_tls_verify"];

#[derive(Debug, Args)]
pub(super) struct TargetArgs {
    /// Kubeconfig of the cluster (default: the files in KUBECONFIG; never ~/.kube/config)
    #[arg(long, value_name = "FILE", conflicts_with_all = REPLACED)]
    kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig (default: its current-context)
    #[arg(long, value_name = "NAME", conflicts_with_all = REPLACED, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    context: Option<String>,
    // Before `server`, which takes its arguments out of the matches.
    #[command(flatten)]
    explicit: Explicit,
    #[command(flatten)]
    server: ServerArgs,
}

/// Whether one of [`REPLACED`] is on the command line, even with its default value.
#[derive(Debug)]
struct Explicit(bool);

impl FromArgMatches for Explicit {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Explicit(REPLACED.iter().any(|id| matches.value_source(id) == Some(ValueSource::CommandLine))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|updated| *self = updated)
    }
}

impl Args for Explicit {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl TargetArgs {
    pub(super) fn target(&self) -> Result<Target, Exit> {
        let files = self.kubeconfigs()?;
        if files.is_empty() {
            return Ok(Target::new(self.server.access()?));
        }
        let files: Vec<&Path> = files.iter().map(PathBuf::as_path).collect();
        let config = kubeconfig::load(&files, self.context.as_deref(), "benchmarks");
        let config = config.map_err(|error| format!("kubeconfig: {error}"))?;
        if config.proxy_url.is_some() {
            return Err(Exit::Failed("kubeconfig: proxy-url is not supported for benchmarks".to_owned()));
        }
        let url = &config.server;
        let (host, port) =
            (url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
        let mut target = Target::new(Access {
            tls: Some(Arc::new(config.tls)),
            connect_timeout: self.server.connect_timeout()?,
            ..Access::plain(vec![format!("{}://{host}:{port}", url.scheme()).parse()?])
        });
        target.path_prefix = url.path().trim_end_matches('/').to_owned();
        // As in client-go, credentials are never sent in the clear.
        target.authorization = config.authorization.filter(|_| url.scheme() == "https");
        Ok(target)
    }

    /// The kubeconfig files to merge; none if etcdctl's flags and variables apply.
    fn kubeconfigs(&self) -> Result<Vec<PathBuf>, Exit> {
        if let Some(file) = &self.kubeconfig {
            return Ok(vec![file.clone()]);
        }
        let has_endpoints = self.explicit.0 || std::env::var_os("ETCDCTL_ENDPOINTS").is_some();
        if has_endpoints && self.context.is_none() {
            return Ok(Vec::new());
        }
        let Some(list) = std::env::var_os("KUBECONFIG").filter(|list| !list.is_empty()) else {
            return match self.context {
                Some(_) => Err(Exit::Usage("--context requires --kubeconfig or KUBECONFIG".to_owned())),
                None => Ok(Vec::new()),
            };
        };
        // Like kubectl, skip the files that do not exist.
        let files = std::env::split_paths(&list).filter(|file| !matches!(file.try_exists(), Ok(false)));
        let files: Vec<PathBuf> = files.collect();
        match files.is_empty() {
            true => Err(Exit::Failed(format!("no file of KUBECONFIG exists: {}", list.display()))),
            false => Ok(files),
        }
    }
}
