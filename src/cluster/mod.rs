//! `skiff cluster`, and the same under the name `k3kcli`: clusters within a cluster. Upstream: k3k's `cli`.
//!
//! * `host`: the connection to the host cluster.
//! * `create`, `clusters`, `kubeconfig`, `policy`: the flags and output of [`skiff_nested::manage`].
//! * `components`: those that run in pods.

mod clusters;
mod components;
mod create;
mod host;
mod kubeconfig;
mod policy;

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::{Args, Command, Subcommand};
use skiff_kube::meta::ObjectMeta;
use skiff_nested::api::Mode;

use crate::util::{finish, parse};

const DETAILS: &str = "\
Examples:
  skiff cluster create dev                  Create a cluster, and write its kubeconfig.
  skiff cluster create ci --mode virtual --agents 2 --persistence-type ephemeral
  skiff cluster update dev --servers 3
  skiff cluster delete dev --keep-data

The host needs the controller: helm install it from the chart skiff-clusters. It is found
through --kubeconfig, KUBECONFIG, ~/.kube/config, or else this server's admin kubeconfig.";
/// The flags that k3kcli also takes before the name of a command, and whether each has a value.
const GLOBAL_FLAGS: [(&str, bool); 3] = [("--kubeconfig", true), ("--context", true), ("--debug", false)];

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Create a cluster, wait for it, and write its kubeconfig
    Create(Box<create::CreateArgs>),
    /// List clusters
    List(clusters::ListArgs),
    /// Scale or upgrade a cluster
    Update(clusters::UpdateArgs),
    /// Delete a cluster
    Delete(clusters::DeleteArgs),
}

#[derive(Debug, Subcommand)]
enum SkiffCommand {
    #[command(flatten)]
    Cluster(ClusterCommand),
    /// Write a kubeconfig with a new client certificate
    Kubeconfig(kubeconfig::GenerateArgs),
    /// Manage VirtualClusterPolicies
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Run the controller; the chart does that
    Controller(components::ControllerArgs),
    /// Run a shared cluster's virtual kubelet; the controller does that
    Kubelet(components::KubeletArgs),
    /// Start a server or an agent in its pod; the controller does that
    Entrypoint(components::EntrypointArgs),
}

#[derive(Debug, Subcommand)]
enum K3kCommand {
    /// Manage clusters
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Manage the kubeconfigs of clusters
    #[command(subcommand)]
    Kubeconfig(KubeconfigCommand),
    /// Manage VirtualClusterPolicies
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
}

#[derive(Debug, Subcommand)]
enum KubeconfigCommand {
    /// Write a kubeconfig with a new client certificate
    Generate(kubeconfig::GenerateArgs),
}

/// The command, for parsing, completion and manual pages.
pub(crate) fn command() -> Command {
    SkiffCommand::augment_subcommands(Command::new("cluster").bin_name("skiff cluster"))
        .about("Manage clusters within a cluster")
        .override_usage("skiff cluster <command> [flags]")
        .after_help(DETAILS)
}

/// Runs `skiff cluster` with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    const NAME: &str = "skiff cluster";
    match parse::parse(command(), &commands_first(arguments)) {
        Ok(command) => run(NAME, command),
        Err(exit) => finish(NAME, Err(exit)),
    }
}

/// Runs `k3kcli` with these arguments.
pub(crate) fn k3kcli(arguments: impl Iterator<Item = String>) -> ExitCode {
    const NAME: &str = "k3kcli";
    let arguments = commands_first(arguments);
    if matches!(arguments.first().map(String::as_str), Some("--version" | "-v")) {
        println!("k3kcli version {}", skiff_kubelet::VERSION);
        return ExitCode::SUCCESS;
    }
    let command = K3kCommand::augment_subcommands(Command::new(NAME))
        .about("Manage clusters within a cluster, as `skiff cluster` does")
        .override_usage("k3kcli <command> [flags]");
    match parse::parse(command, &arguments) {
        Ok(K3kCommand::Cluster(command)) => run(NAME, SkiffCommand::Cluster(command)),
        Ok(K3kCommand::Kubeconfig(KubeconfigCommand::Generate(args))) => {
            run(NAME, SkiffCommand::Kubeconfig(args))
        }
        Ok(K3kCommand::Policy(command)) => run(NAME, SkiffCommand::Policy(command)),
        Err(exit) => finish(NAME, Err(exit)),
    }
}

fn run(name: &str, command: SkiffCommand) -> ExitCode {
    let tool = |work: futures::future::LocalBoxFuture<'_, Result<(), Failure>>| {
        crate::process::run_tool(name, async { work.await.map_err(|failure| failure.to_string()) })
    };
    match command {
        SkiffCommand::Cluster(ClusterCommand::Create(args)) => tool(Box::pin(create::run(*args))),
        SkiffCommand::Cluster(ClusterCommand::List(args)) => tool(Box::pin(clusters::list(args))),
        SkiffCommand::Cluster(ClusterCommand::Update(args)) => tool(Box::pin(clusters::update(args))),
        SkiffCommand::Cluster(ClusterCommand::Delete(args)) => tool(Box::pin(clusters::delete(args))),
        SkiffCommand::Kubeconfig(args) => tool(Box::pin(kubeconfig::generate(args))),
        SkiffCommand::Policy(command) => tool(Box::pin(policy::run(command))),
        SkiffCommand::Controller(args) => components::controller(args),
        SkiffCommand::Kubelet(args) => components::kubelet(args),
        SkiffCommand::Entrypoint(args) => components::entrypoint(args),
    }
}

/// Moves the global flags that come before any other behind the words among them.
fn commands_first(mut arguments: impl Iterator<Item = String>) -> Vec<String> {
    let (mut words, mut flags) = (Vec::new(), Vec::new());
    while let Some(argument) = arguments.next() {
        match GLOBAL_FLAGS.iter().find(|(flag, _)| argument.split('=').next() == Some(flag)) {
            Some((flag, has_value)) => {
                let value = (*has_value && argument == *flag).then(|| arguments.next()).flatten();
                flags.extend([argument].into_iter().chain(value));
            }
            None if argument.starts_with('-') => {
                flags.push(argument);
                break;
            }
            None => words.push(argument),
        }
    }
    words.into_iter().chain(flags).chain(arguments).collect()
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
    #[error(transparent)]
    Nested(#[from] skiff_nested::Error),
    #[error(transparent)]
    Manage(#[from] skiff_nested::manage::Error),
    #[error(transparent)]
    Invalid(#[from] skiff_nested::api::Invalid),
    #[error(transparent)]
    Kubeconfig(#[from] skiff_apiserver::auth::AuthenticationConfigError),
    #[error("found no kubeconfig of the host cluster: give --kubeconfig, or set KUBECONFIG")]
    NoKubeconfig,
    #[error("the cluster {0} exists already")]
    Exists(skiff_kube::ObjectKey),
    #[error("the cluster's Service has no address yet; give --kubeconfig-server")]
    NoAddress,
    #[error("nothing was changed; --no-confirm skips the question")]
    NotConfirmed,
    #[error("give either the name of a cluster, or --all with --namespace")]
    NameOrAll,
    #[error("{0}")]
    File(String),
}

#[derive(Debug, Args)]
struct MetadataArgs {
    /// Label to add. Repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    labels: Vec<(String, String)>,
    /// Annotation to add. Repeatable
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    annotations: Vec<(String, String)>,
}

impl MetadataArgs {
    fn add_to(&self, metadata: &mut ObjectMeta) {
        let add = |map: &mut Option<BTreeMap<String, String>>, pairs: &[(String, String)]| {
            pairs
                .iter()
                .cloned()
                .for_each(|(key, value)| drop(map.get_or_insert_default().insert(key, value)));
        };
        add(&mut metadata.labels, &self.labels);
        add(&mut metadata.annotations, &self.annotations);
    }
}

/// As in k3kcli, a key alone has an empty value.
fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=').unwrap_or((text, "")) {
        ("", _) => Err("must be KEY=VALUE".to_owned()),
        (key, value) => Ok((key.to_owned(), value.to_owned())),
    }
}

fn mode(text: &str) -> Result<Mode, String> {
    match text.to_ascii_lowercase().as_str() {
        "shared" => Ok(Mode::Shared),
        "virtual" => Ok(Mode::Virtual),
        "hcp" => Err("hcp is not supported; use shared or virtual".to_owned()),
        _ => Err("must be shared or virtual".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_global_flag_may_precede_the_command() {
        let moved = |line: &str| commands_first(line.split(' ').map(str::to_owned)).join(" ");
        assert_eq!(
            moved("--kubeconfig k cluster --debug list -n a"),
            "cluster list --kubeconfig k --debug -n a"
        );
        assert_eq!(moved("--context=c create a"), "create a --context=c");
        assert_eq!(moved("entrypoint --node -- --debug"), "entrypoint --node -- --debug");
    }
}
