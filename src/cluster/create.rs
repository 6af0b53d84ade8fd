//! `skiff cluster create`. Upstream: `cli/cmds/cluster_create.go`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use skiff_kube::Quantity;
use skiff_kube::core::EnvVar;
use skiff_kube::meta::ObjectMeta;
use skiff_nested::api::{Cluster, ClusterSpec, Mode, PersistenceType};
use skiff_nested::credentials::User;
use skiff_nested::manage::policy;
use skiff_nested::manage::secrets::{create_secret, custom_cas, token_secret};
use skiff_nested::names;

use super::host::{self, HostArgs};
use super::kubeconfig::{self, ServerArgs};
use super::{Failure, MetadataArgs};
use crate::cli::value;

#[derive(Debug, Args)]
pub(super) struct CreateArgs {
    /// Name of the cluster
    #[arg(value_parser = cluster_name)]
    name: String,
    /// Its namespace, which is created if needed (default: k3k-NAME)
    #[arg(long, short)]
    namespace: Option<String>,
    /// shared runs its pods on the host; virtual gives it nodes of its own, as privileged pods
    #[arg(long, default_value = "shared", value_parser = super::mode)]
    mode: Mode,
    /// Number of servers
    #[arg(long, value_name = "N", default_value_t = 1)]
    servers: u32,
    /// Number of agents, in virtual mode
    #[arg(long, value_name = "N", default_value_t = 0)]
    agents: u32,
    /// Release of Skiff (default: the controller's)
    #[arg(long)]
    version: Option<String>,
    /// Token of the cluster (default: a random one)
    #[arg(long)]
    token: Option<String>,
    /// Pod CIDR, in virtual mode
    #[arg(long, value_name = "CIDR")]
    cluster_cidr: Option<String>,
    /// Service CIDR
    #[arg(long, value_name = "CIDR")]
    service_cidr: Option<String>,
    /// dynamic keeps each server's data on a claim; ephemeral loses it with the pod
    #[arg(long, value_name = "TYPE", default_value = "dynamic", value_parser = persistence_type)]
    persistence_type: PersistenceType,
    /// StorageClass of these claims (default: the host's)
    #[arg(long, value_name = "NAME")]
    storage_class_name: Option<String>,
    /// Size of each (default: 2G)
    #[arg(long, value_name = "QUANTITY")]
    storage_request_size: Option<String>,
    /// Extra flags of the servers. Repeatable
    #[arg(long, value_name = "LIST")]
    server_args: Vec<String>,
    /// Extra flags of the agents. Repeatable
    #[arg(long, value_name = "LIST")]
    agent_args: Vec<String>,
    /// Extra variables of the servers, as NAME=VALUE. Repeatable
    #[arg(long, value_name = "LIST")]
    server_envs: Vec<String>,
    /// Extra variables of the agents, as NAME=VALUE. Repeatable
    #[arg(long, value_name = "LIST")]
    agent_envs: Vec<String>,
    /// Additional SANs of the servers' certificate. Repeatable
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    tls_sans: Vec<String>,
    /// Give the Nodes of a shared cluster all labels of the host's
    #[arg(long)]
    mirror_host_nodes: bool,
    /// Directory with CAs to use, laid out as server/tls
    #[arg(long, value_name = "DIR")]
    custom_certs: Option<PathBuf>,
    /// VirtualClusterPolicy to bind a new namespace to
    #[arg(long, value_name = "NAME")]
    policy: Option<String>,
    /// How long to wait for the cluster
    #[arg(long, value_name = "DURATION", default_value = "3m", value_parser = value::duration)]
    timeout: Duration,
    #[command(flatten)]
    metadata: MetadataArgs,
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    host: HostArgs,
}

fn cluster_name(text: &str) -> Result<String, String> {
    match skiff_apimachinery::validation::dns1123_label(text).into_iter().next() {
        _ if text.len() > names::MAX_NAME => Err(format!("must have at most {} characters", names::MAX_NAME)),
        Some(problem) => Err(problem),
        None => Ok(text.to_owned()),
    }
}

fn persistence_type(text: &str) -> Result<PersistenceType, String> {
    match text.to_ascii_lowercase().as_str() {
        "dynamic" => Ok(PersistenceType::Dynamic),
        "ephemeral" => Ok(PersistenceType::Ephemeral),
        _ => Err("must be dynamic or ephemeral".to_owned()),
    }
}

/// Splits lists at their commas, as k3kcli does, but not within an item such as `--disable=a,b`.
fn items(lists: &[String], begins_item: fn(&str) -> bool) -> Vec<String> {
    let mut items: Vec<String> = Vec::new();
    for (at, piece) in lists.iter().flat_map(|list| list.split(',').enumerate()) {
        match items.last_mut() {
            Some(item) if at > 0 && !begins_item(piece) => item.extend([",", piece]),
            _ => items.push(piece.to_owned()),
        }
    }
    items
}

fn variables(lists: &[String]) -> Vec<EnvVar> {
    let variable = |item: String| {
        let (name, value) = item.split_once('=').unwrap_or((&item, ""));
        EnvVar { name: name.to_owned(), value: Some(value.to_owned()), value_from: None }
    };
    items(lists, |piece| piece.contains('=')).into_iter().map(variable).collect()
}

impl CreateArgs {
    fn spec(&self) -> ClusterSpec {
        let mut spec = ClusterSpec::default();
        (spec.mode, spec.servers, spec.agents) = (self.mode, self.servers, self.agents);
        spec.version = self.version.clone().unwrap_or_default();
        spec.cluster_cidr = self.cluster_cidr.clone().unwrap_or_default();
        spec.service_cidr = self.service_cidr.clone().unwrap_or_default();
        spec.persistence.kind = self.persistence_type;
        spec.persistence.storage_class_name =
            self.storage_class_name.clone().filter(|class| !class.is_empty());
        spec.persistence.storage_request_size =
            self.storage_request_size.clone().filter(|size| !size.is_empty()).map(Quantity);
        spec.server_args = items(&self.server_args, |piece| piece.starts_with('-'));
        spec.agent_args = items(&self.agent_args, |piece| piece.starts_with('-'));
        (spec.server_envs, spec.agent_envs) = (variables(&self.server_envs), variables(&self.agent_envs));
        spec.tls_sans.clone_from(&self.tls_sans);
        spec.mirror_host_nodes = self.mirror_host_nodes;
        spec.expose.node_port = Some(Default::default());
        spec
    }
}

pub(super) async fn run(args: CreateArgs) -> Result<(), Failure> {
    let (key, mut spec) = (host::key(args.namespace.as_deref(), &args.name), args.spec());
    let mut secrets = Vec::new();
    if let Some(token) = args.token.as_ref().filter(|token| !token.is_empty()) {
        secrets.push(token_secret(&key, token, &mut spec));
    }
    if let Some(dir) = &args.custom_certs {
        secrets.extend(custom_cas(&key, dir, &mut spec)?);
    }
    skiff_nested::controller::validate(&key.namespace, &spec)?;

    let host = args.host.connect().await?;
    if host.api::<Cluster>(&key.namespace).get_optional(&key.name).await?.is_some() {
        return Err(Failure::Exists(key));
    }
    policy::ensure_namespace(&host, &key.namespace, args.policy.as_deref(), policy::Existing::MustMatch)
        .await?;
    spec.tls_sans.extend(args.server.likely_host(&host).await.filter(|name| !args.tls_sans.contains(name)));
    let mut metadata = ObjectMeta { name: Some(key.name.clone()), ..ObjectMeta::default() };
    args.metadata.add_to(&mut metadata);
    let cluster = Cluster::new(metadata, &spec).map_err(skiff_kube::Error::from)?;
    for secret in &secrets {
        create_secret(&host, secret).await?;
    }
    eprintln!("creating the {} cluster {key}", args.mode.as_str());
    host.api(&key.namespace).create(&cluster).await?;
    let cluster = host::wait_until_ready(&host, &key, args.timeout).await?;
    kubeconfig::write(&host, &cluster, &args.server, &User::default(), None).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comma_separates_items_and_not_the_parts_of_one() {
        let flags = ["--disable=a,b,--debug", "x"].map(str::to_owned);
        assert_eq!(items(&flags, |piece| piece.starts_with('-')), ["--disable=a,b", "--debug", "x"]);
        let found = variables(&["NO_PROXY=a,b,C=d=e".to_owned()]);
        let found: Vec<_> = found.iter().map(|found| (found.name.as_str(), found.value.as_deref())).collect();
        assert_eq!(found, [("NO_PROXY", Some("a,b")), ("C", Some("d=e"))]);
    }
}
