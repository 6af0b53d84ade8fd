//! `skiff cluster list`, `update` and `delete`. Upstream: `cli/cmds/cluster_*.go`.

use std::time::Duration;

use clap::Args;
use skiff_console::table;
use skiff_kube::controller::delete_options;
use skiff_kube::{Object, Selector};
use skiff_nested::api::Cluster;
use skiff_nested::manage::Update;

use super::host::{self, HostArgs};
use super::{Failure, MetadataArgs};
use crate::cli::value;
use crate::util::output::confirm;

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Namespace to list (default: all)
    #[arg(long, short)]
    namespace: Option<String>,
    #[command(flatten)]
    host: HostArgs,
}

pub(super) async fn list(args: ListArgs) -> Result<(), Failure> {
    let api = args.host.connect().await?.api::<Cluster>(args.namespace.as_deref().unwrap_or_default());
    let mut rows = vec![["NAMESPACE", "NAME", "MODE", "STATUS", "VERSION", "POLICY"].map(str::to_owned)];
    for cluster in api.list(&Selector::default()).await?.items {
        let (mode, status) = (
            cluster.spec().map_or("", |spec| spec.mode.as_str()),
            cluster.status.clone().unwrap_or_default(),
        );
        let phase = format!("{:?}", status.phase);
        rows.push(
            [cluster.namespace(), cluster.name(), mode, &phase, &status.version, &status.policy_name]
                .map(str::to_owned),
        );
    }
    print!("{}", table::aligned(&rows));
    Ok(())
}

#[derive(Debug, Args)]
pub(super) struct UpdateArgs {
    /// Name of the cluster
    name: String,
    /// Its namespace (default: k3k-NAME)
    #[arg(long, short)]
    namespace: Option<String>,
    /// Number of servers
    #[arg(long, value_name = "N")]
    servers: Option<u32>,
    /// Number of agents
    #[arg(long, value_name = "N")]
    agents: Option<u32>,
    /// Release of Skiff to upgrade to
    #[arg(long)]
    version: Option<String>,
    /// Do not ask before changing it
    #[arg(long, short = 'y')]
    no_confirm: bool,
    /// How long to wait for the change
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = value::duration)]
    timeout: Duration,
    #[command(flatten)]
    metadata: MetadataArgs,
    #[command(flatten)]
    host: HostArgs,
}

pub(super) async fn update(args: UpdateArgs) -> Result<(), Failure> {
    let (host, key) = (args.host.connect().await?, host::key(args.namespace.as_deref(), &args.name));
    let cluster = host.cluster(&key).await?;
    let mut metadata = cluster.metadata.clone();
    args.metadata.add_to(&mut metadata);
    let update = Update::plan(&cluster, metadata, args.servers, args.agents, args.version)?;
    if update.changes.is_empty() {
        eprintln!("{key} needs no change");
        return Ok(());
    }
    eprintln!("changing {key}:\n  {}", update.changes.join("\n  "));
    if !args.no_confirm && !confirm() {
        return Err(Failure::NotConfirmed);
    }
    update.apply(&host).await?;
    host::wait_until_ready(&host, &key, args.timeout).await.map(drop)
}

#[derive(Debug, Args)]
pub(super) struct DeleteArgs {
    /// Name of the cluster
    name: Option<String>,
    /// Its namespace (default: k3k-NAME)
    #[arg(long, short)]
    namespace: Option<String>,
    /// Delete all clusters of the namespace
    #[arg(long, short = 'A')]
    all: bool,
    /// Keep its claims; a new cluster of the same name starts from them
    #[arg(long)]
    keep_data: bool,
    /// How long to wait until it is gone
    #[arg(long, value_name = "DURATION", default_value = "3m", value_parser = value::duration)]
    timeout: Duration,
    #[command(flatten)]
    host: HostArgs,
}

pub(super) async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let namespace = args.namespace.as_deref().filter(|namespace| !namespace.is_empty());
    let (host, clusters) = match (&args.name, args.all, namespace) {
        (Some(name), false, _) => {
            let host = args.host.connect().await?;
            let cluster = host.cluster(&host::key(namespace, name)).await?;
            (host, vec![cluster])
        }
        (None, true, Some(namespace)) => {
            let host = args.host.connect().await?;
            let all = host.api::<Cluster>(namespace).list(&Selector::default()).await?.items;
            (host, all)
        }
        _ => return Err(Failure::NameOrAll),
    };
    for cluster in &clusters {
        let api = host.api::<Cluster>(cluster.namespace());
        if args.keep_data {
            host.keep_data(cluster).await?;
        }
        eprintln!("deleting {}", cluster.key());
        api.delete(cluster.name(), &delete_options(cluster.uid())).await?;
    }
    for cluster in &clusters {
        host.wait_until_gone(cluster, args.timeout).await?;
        eprintln!("{} is deleted", cluster.key());
    }
    Ok(())
}
