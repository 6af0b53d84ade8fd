//! `skiff cluster list`, `update` and `delete`. Upstream: `cli/cmds/cluster_*.go`.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use skiff_console::table;
use skiff_kube::controller::delete_options;
use skiff_kube::{Object, Patch, Selector};
use skiff_nested::api::Cluster;
use skiff_nested::names::KEEP_DATA;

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

/// The numbers of `v1.36.0+skiff1`; `None` for a tag of another form.
fn release(version: &str) -> Option<Vec<u32>> {
    let numbers = version.strip_prefix('v')?.replace("+skiff", ".").replace("-skiff", ".");
    numbers.split('.').map(|number| number.parse().ok()).collect()
}

pub(super) async fn update(args: UpdateArgs) -> Result<(), Failure> {
    let (host, key) = (args.host.connect().await?, host::key(args.namespace.as_deref(), &args.name));
    let cluster = host.cluster(&key).await?;
    let (mut spec, mut metadata) = (cluster.spec()?, cluster.metadata.clone());
    let running = cluster.status.clone().unwrap_or_default().version;
    let version = args.version.clone().filter(|version| !version.is_empty() && *version != spec.version);
    if let Some(version) = &version
        && release(version).zip(release(&running)).is_some_and(|(new, old)| new < old)
    {
        return Err(Failure::Downgrade(version.clone(), running));
    }
    args.metadata.add_to(&mut metadata);
    let mut changes = Vec::new();
    for (name, old, new) in
        [("servers", &mut spec.servers, args.servers), ("agents", &mut spec.agents, args.agents)]
    {
        if let Some(new) = new.filter(|new| new != old) {
            changes.push(format!("{name}: {} -> {new}", std::mem::replace(old, new)));
        }
    }
    if let Some(version) = version {
        changes.push(format!("version: {running} -> {version}"));
        spec.version = version;
    }
    changes.extend((metadata != cluster.metadata).then(|| "labels or annotations".to_owned()));
    if changes.is_empty() {
        eprintln!("{key} needs no change");
        return Ok(());
    }
    skiff_nested::controller::validate(&key.namespace, &spec)?;
    eprintln!("changing {key}:\n  {}", changes.join("\n  "));
    if !args.no_confirm && !confirm() {
        return Err(Failure::NotConfirmed);
    }
    let patch = json!({
        "metadata": {"uid": metadata.uid, "labels": metadata.labels, "annotations": metadata.annotations},
        "spec": {"servers": spec.servers, "agents": spec.agents, "version": Some(spec.version).filter(|text| !text.is_empty())},
    });
    host.api::<Cluster>(&key.namespace).patch(&key.name, &Patch::Merge(patch)).await?;
    host.wait_until_ready(&key, args.timeout).await.map(drop)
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
            let patch = json!({"metadata": {"uid": cluster.uid(), "annotations": {KEEP_DATA: "true"}}});
            api.patch(cluster.name(), &Patch::Merge(patch)).await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_compare_by_their_numbers() {
        assert!(release("v1.36.0-skiff2").unwrap() < release("v1.36.0+skiff10").unwrap());
        assert!(release("v1.36.10+skiff1").unwrap() > release("v1.36.9+skiff3").unwrap());
        assert_eq!((release("latest"), release("v1.33.1-k3s1")), (None, None));
    }
}
