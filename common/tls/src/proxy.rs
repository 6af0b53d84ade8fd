//! The HTTP proxy of the environment, which is never used for loopback or for the cluster's own addresses.
//!
//! Upstream: Go's `http.ProxyFromEnvironment`, and `setNoProxyEnv` of K3s.

use std::sync::OnceLock;

use reqwest::{ClientBuilder, NoProxy, Proxy};

const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// Stands in for a change of the environment, which is unsafe once there are threads.
static CLUSTER: OnceLock<String> = OnceLock::new();

/// The `NO_PROXY` entries of a cluster, from its DNS domain and its comma-separated pod and Service CIDRs.
#[must_use]
pub fn cluster_entries(domain: &str, pod_cidrs: &str, service_cidrs: &str) -> String {
    join([".svc", &format!(".{}", domain.trim_matches('.')), pod_cidrs, service_cidrs])
}

/// Adds [`cluster_entries`] to [`no_proxy`], for the clients that are built from now on. The first call counts.
pub fn exempt_cluster(entries: String) {
    let _ = CLUSTER.set(entries);
}

/// The value of `NO_PROXY`, with the cluster's entries.
#[must_use]
pub fn no_proxy() -> String {
    join([&variable("NO_PROXY").unwrap_or_default(), CLUSTER.get().map_or("", String::as_str)])
}

/// Makes a client use `HTTP_PROXY`, `HTTPS_PROXY` or `ALL_PROXY`, except for loopback and [`no_proxy`].
pub fn from_environment(builder: ClientBuilder) -> ClientBuilder {
    let (builder, exempt) = (builder.no_proxy(), join([LOOPBACK, &no_proxy()]));
    if exempt.split(',').any(|entry| entry == "*") {
        return builder;
    }
    let proxies = [
        variable("HTTP_PROXY").map(Proxy::http),
        variable("HTTPS_PROXY").map(Proxy::https),
        variable("ALL_PROXY").map(Proxy::all),
    ];
    // As in Go, a value that is no URL counts as unset.
    let proxies = proxies.into_iter().flatten().flatten();
    proxies.fold(builder, |builder, proxy| builder.proxy(proxy.no_proxy(NoProxy::from_string(&exempt))))
}

fn variable(name: &str) -> Option<String> {
    let value = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    value(name).or_else(|| value(&name.to_lowercase()))
}

fn join<const N: usize>(lists: [&str; N]) -> String {
    let entries = lists.into_iter().flat_map(|list| list.split(',')).map(str::trim);
    entries.filter(|entry| !matches!(*entry, "" | ".")).collect::<Vec<_>>().join(",")
}
