//! The commands that run in pods of the host: the controller, the virtual kubelet, and the entrypoint of servers and
//! agents.

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;
use ipnet::IpNet;
use skiff_nested::kubelet::Settings;
use skiff_nested::rest::RestClient;
use skiff_nested::{controller, entrypoint, kubelet};
use skiff_telemetry::logging::{self, LogOptions};

use crate::process::{self, Signals, Workers};
use crate::util::{Exit, finish};

#[derive(Debug, Args)]
pub(super) struct ControllerArgs {
    /// Repository of Skiff's image, for the clusters' pods
    #[arg(long, value_name = "NAME")]
    image: String,
    /// Its tag for new clusters and virtual kubelets (default: this release)
    #[arg(long, value_name = "TAG")]
    image_tag: Option<String>,
    /// Pull policy of these pods
    #[arg(long, value_name = "POLICY", value_parser = ["Always", "IfNotPresent", "Never"])]
    image_pull_policy: Option<String>,
    /// Their imagePullSecret, in each cluster's namespace. Repeatable
    #[arg(long, value_name = "NAME")]
    image_pull_secret: Vec<String>,
    /// Pod CIDRs of the host, which clusters are isolated from (default: those of its Nodes)
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    cluster_cidr: Vec<IpNet>,
    /// ClusterRole of a virtual kubelet in its namespace
    #[arg(long, value_name = "NAME")]
    kubelet_role: String,
    /// ClusterRole of a virtual kubelet in the whole host
    #[arg(long, value_name = "NAME")]
    kubelet_reader_role: String,
    /// Enable debug logging
    #[arg(long, env = "SKIFF_DEBUG")]
    debug: bool,
}

pub(super) fn controller(args: ControllerArgs) -> ExitCode {
    let options = controller::Options {
        image: args.image,
        tag: args.image_tag.unwrap_or_else(|| skiff_kubelet::VERSION.to_owned()).replace('+', "-"),
        pull_policy: args.image_pull_policy.unwrap_or_default(),
        pull_secrets: args.image_pull_secret,
        pod_cidrs: args.cluster_cidr,
        kubelet_role: args.kubelet_role,
        kubelet_reader_role: args.kubelet_reader_role,
    };
    serve("skiff cluster controller", args.debug, async {
        Ok(controller::run(Arc::new(RestClient::in_cluster()?), options).await)
    })
}

#[derive(Debug, Args)]
pub(super) struct KubeletArgs {
    /// IP address of this pod
    #[arg(long, value_name = "IP")]
    pod_ip: IpAddr,
    /// What the controller has made of the Cluster
    #[arg(long, value_name = "JSON", value_parser = settings)]
    settings: Box<Settings>,
    /// Enable debug logging
    #[arg(long, env = "SKIFF_DEBUG")]
    debug: bool,
}

fn settings(text: &str) -> Result<Box<Settings>, serde_json::Error> {
    serde_json::from_str(text)
}

pub(super) fn kubelet(args: KubeletArgs) -> ExitCode {
    serve(
        "skiff cluster kubelet",
        args.debug,
        kubelet::run(*args.settings, args.pod_ip, skiff_apiserver::admission::check_pod_security),
    )
}

/// Runs until a signal. Neither has anything to save.
fn serve(
    command: &str,
    debug: bool,
    work: impl Future<Output = Result<Infallible, skiff_nested::Error>>,
) -> ExitCode {
    if let Err(problem) = logging::start(&LogOptions::for_server(debug, "", false)) {
        return finish(command, Err(Exit::Failed(problem)));
    }
    process::run(command, Workers::Two, async {
        let mut signals =
            Signals::new().map_err(|error| format!("failed to install signal handlers: {error}"))?;
        tokio::select! {
            Err(error) = Box::pin(work) => Err(error.to_string()),
            name = signals.next() => {
                tracing::info!(signal = name, "received signal; shutting down");
                Ok(())
            }
        }
    })
}

#[derive(Debug, Args)]
pub(super) struct EntrypointArgs {
    /// Start the server of the pod with this name, and not an agent
    #[arg(long, value_name = "NAME")]
    server_pod: Option<String>,
    /// Prepare this privileged container for running pods
    #[arg(long)]
    node: bool,
    /// Make a symlink first. Repeatable
    #[arg(long, value_name = "LINK=TARGET", value_parser = link)]
    link: Vec<(PathBuf, PathBuf)>,
    /// Flags of `skiff server` or `skiff agent`, after --
    flags: Vec<String>,
}

fn link(text: &str) -> Result<(PathBuf, PathBuf), String> {
    text.rsplit_once('=')
        .map(|(link, target)| (link.into(), target.into()))
        .ok_or_else(|| "must be LINK=TARGET".to_owned())
}

pub(super) fn entrypoint(args: EntrypointArgs) -> ExitCode {
    let options = entrypoint::Options {
        server: args.server_pod,
        is_node: args.node,
        links: args.link,
        arguments: args.flags,
    };
    entrypoint::run(&options)
        .unwrap_or_else(|error| finish("skiff cluster entrypoint", Err(Exit::Failed(error.to_string()))))
}
