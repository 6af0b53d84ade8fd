//! `skiff cluster kubeconfig`. Upstream: `cli/cmds/kubeconfig.go`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use hyper::Uri;
use skiff_control_plane::files;
use skiff_control_plane::pki::DAY;
use skiff_kube::core::{Node, Service};
use skiff_kube::{Object, Selector};
use skiff_nested::api::Cluster;
use skiff_nested::credentials::{Authorities, User};
use skiff_nested::endpoint::Endpoint;
use skiff_nested::names;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout_at};

use super::Failure;
use super::host::{self, Host, HostArgs};

/// How long an address gets to accept a connection: the nodes may not have the rules of a new port yet.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The most addresses of nodes that are tried.
const MAX_NODE_ADDRESSES: usize = 4;

#[derive(Debug, Args)]
pub(super) struct GenerateArgs {
    /// Name of the cluster
    name: String,
    /// Its namespace (default: k3k-NAME)
    #[arg(long, short)]
    namespace: Option<String>,
    /// File to write (default: NAMESPACE-NAME-kubeconfig.yaml)
    #[arg(long, value_name = "FILE")]
    config_name: Option<PathBuf>,
    /// User name, the certificate's common name
    #[arg(long, value_name = "NAME", default_value = "system:admin")]
    cn: String,
    /// Groups, the certificate's organizations; two at most (default: system:masters for system:admin, else none)
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    org: Vec<String>,
    /// Days for which the certificate is valid
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    expiration_days: u32,
    /// No effect: a client certificate needs no SANs
    #[arg(long = "altNames", value_name = "LIST")]
    alt_names: Vec<String>,
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    host: HostArgs,
}

#[derive(Debug, Args)]
pub(super) struct ServerArgs {
    /// Host, with a port if that differs too, at which you reach the cluster (default: found by trying)
    #[arg(long, value_name = "HOST", value_parser = authority)]
    kubeconfig_server: Option<(String, Option<u16>)>,
}

fn authority(text: &str) -> Result<(String, Option<u16>), String> {
    if text.parse::<IpAddr>().is_ok() {
        return Ok((text.to_owned(), None));
    }
    let uri = text.parse::<Uri>().ok();
    let parts =
        uri.as_ref().and_then(|uri| Some((uri.host()?.trim_matches(['[', ']']).to_owned(), uri.port_u16())));
    parts.ok_or_else(|| "must be a host, HOST:PORT or a URL".to_owned())
}

impl ServerArgs {
    /// The host that a kubeconfig will most likely name.
    pub(super) async fn likely_host(&self, host: &Host) -> Option<String> {
        match &self.kubeconfig_server {
            Some((name, _)) => Some(name.clone()),
            None => node_addresses(host).await.into_iter().next(),
        }
    }
}

/// What may lead to a node port, best first. Loopback does only where something forwards it.
async fn node_addresses(host: &Host) -> Vec<String> {
    // The user may have no right to list them.
    let nodes =
        host.api::<Node>("").list(&Selector::default()).await.map(|list| list.items).unwrap_or_default();
    let all = || {
        nodes.iter().flat_map(|node| node.status.iter().flat_map(|status| status.addresses.iter().flatten()))
    };
    let of_type = |kind| all().filter(move |found| found.type_ == kind).take(MAX_NODE_ADDRESSES / 2);
    let mut addresses: Vec<String> =
        of_type("ExternalIP").chain(of_type("InternalIP")).map(|found| found.address.clone()).collect();
    let is_loopback =
        host.address == "localhost" || host.address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    addresses.insert(if is_loopback { addresses.len() } else { 0 }, host.address.clone());
    addresses
}

pub(super) async fn generate(args: GenerateArgs) -> Result<(), Failure> {
    if !args.alt_names.is_empty() {
        eprintln!("warning: --altNames has no effect: a client certificate needs no SANs");
    }
    let host = args.host.connect().await?;
    let cluster = host.cluster(&host::key(args.namespace.as_deref(), &args.name)).await?;
    let admin = User::default();
    let groups = if args.org.is_empty() && args.cn == admin.name { admin.groups } else { args.org };
    let user = User { name: args.cn, groups, lifetime: DAY * args.expiration_days };
    write(&host, &cluster, &args.server, &user, args.config_name.as_deref()).await
}

/// Writes a kubeconfig, and says how to use it.
pub(super) async fn write(
    host: &Host,
    cluster: &Cluster,
    server: &ServerArgs,
    user: &User,
    file: Option<&Path>,
) -> Result<(), Failure> {
    let (spec, authorities) = (cluster.spec()?, Authorities::get(&host.client, cluster).await?);
    let service = host.api::<Service>(cluster.namespace()).get(&names::of(cluster.name(), "service")).await?;
    let (chosen, port) =
        server.kubeconfig_server.as_ref().map_or((None, None), |(name, port)| (Some(name.as_str()), *port));
    let nodes = node_addresses(host).await;
    let mut endpoints: Vec<_> =
        nodes.iter().filter_map(|node| Endpoint::external(&spec, &service, chosen, node)).collect();
    endpoints.iter_mut().for_each(|endpoint| endpoint.port = port.unwrap_or(endpoint.port));
    endpoints.dedup();
    let endpoint = match reachable(&endpoints).await {
        Some(endpoint) => endpoint,
        None => {
            let first = endpoints.first().ok_or(Failure::NoAddress)?;
            eprintln!(
                "warning: {} does not answer from here; see spec.expose, or give --kubeconfig-server",
                first.url()
            );
            first
        }
    };
    let default = format!("{}-{}-kubeconfig.yaml", cluster.namespace(), cluster.name());
    let path = std::path::absolute(file.unwrap_or(default.as_ref()))
        .map_err(|error| Failure::File(error.to_string()))?;
    files::write(&path, authorities.kubeconfig(endpoint, user)?.as_bytes()).map_err(Failure::File)?;
    eprintln!("wrote a kubeconfig for {}; to use it:", endpoint.url());
    println!("export KUBECONFIG='{}'", path.display().to_string().replace('\'', r"'\''"));
    Ok(())
}

/// The first that accepts a connection.
async fn reachable(endpoints: &[Endpoint]) -> Option<&Endpoint> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    while Instant::now() < deadline {
        let attempt = Instant::now() + CONNECT_TIMEOUT / 3;
        let connect = |endpoint: &Endpoint| {
            timeout_at(attempt, TcpStream::connect((endpoint.host.clone(), endpoint.port)))
        };
        let answers = join_all(endpoints.iter().map(connect)).await;
        if let Some(at) = answers.iter().position(|answer| matches!(answer, Ok(Ok(_)))) {
            return endpoints.get(at);
        }
        sleep(RETRY_INTERVAL).await;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_a_host_with_or_without_scheme_and_port() {
        for (text, host, port) in [
            ("a.test", "a.test", None),
            ("fd00::1", "fd00::1", None),
            ("[fd00::1]:8443", "fd00::1", Some(8443)),
            ("https://a.test:8443/", "a.test", Some(8443)),
        ] {
            assert_eq!(authority(text), Ok((host.to_owned(), port)));
        }
        assert!(authority("a b").is_err());
    }
}
