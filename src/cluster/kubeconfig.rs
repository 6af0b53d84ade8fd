//! `skiff cluster kubeconfig`. Upstream: `cli/cmds/kubeconfig.go`.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use hyper::Uri;
use skiff_control_plane::files;
use skiff_control_plane::pki::DAY;
use skiff_kube::Object;
use skiff_nested::api::Cluster;
use skiff_nested::credentials::{Authorities, User};
use skiff_nested::manage::{Host, address};

use super::Failure;
use super::host::{self, HostArgs};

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
            None => address::node_addresses(host).await.into_iter().next(),
        }
    }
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
    let (chosen, port) =
        server.kubeconfig_server.as_ref().map_or((None, None), |(name, port)| (Some(name.as_str()), *port));
    let endpoints = address::endpoints(host, cluster, &spec, chosen, port).await?;
    let endpoint = match address::reachable(&endpoints).await {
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
