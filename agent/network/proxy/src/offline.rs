//! Keeps the `kubernetes` Service working on a server that has no address, or has lost the one that it advertises:
//! its pods reach it at the node's address in the pod network. K3s needs a dummy interface for that.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use skiff_kube::ObjectKey;
use skiff_kube::api::discovery::v1::{Endpoint, EndpointPort, EndpointSlice};

use crate::config::Config;
use crate::metrics;

pub(crate) fn api_service() -> ObjectKey {
    ObjectKey::new("default", "kubernetes")
}

/// What replaces the slices of that Service, if anything. `local` are the host's addresses, without loopback.
pub(crate) fn api_slices(
    config: &Config,
    slices: &[Arc<EndpointSlice>],
    local: &BTreeSet<IpAddr>,
    pod_cidrs: &[IpNet],
) -> Option<Vec<Arc<EndpointSlice>>> {
    let port = config.apiserver_port?;
    let missing = config.node_ips.first().filter(|ip| !local.contains(ip))?;
    let pods = pod_cidrs.iter().find(|cidr| cidr.addr().is_ipv4() == missing.is_ipv4())?;
    let gateway = local.iter().rfind(|ip| pods.contains(*ip))?;

    let own = [missing.to_string()];
    let mut endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    // Loopback is never an endpoint.
    let is_server = match missing.is_loopback() {
        true => endpoints.next().is_none(),
        false => endpoints.any(|endpoint| endpoint.addresses == own),
    };
    if !is_server {
        return None;
    }
    let others = slices.iter().map(|slice| {
        let mut slice = EndpointSlice::clone(slice);
        slice.endpoints.get_or_insert_default().retain(|endpoint| endpoint.addresses != own);
        slice
    });
    let port = EndpointPort { name: Some("https".to_owned()), port: Some(port.into()), ..Default::default() };
    let substitute = EndpointSlice {
        address_type: metrics::label(skiff_nftables::Family::of(*gateway)).to_owned(),
        endpoints: Some(vec![Endpoint { addresses: vec![gateway.to_string()], ..Endpoint::default() }]),
        ports: Some(vec![port]),
        ..EndpointSlice::default()
    };
    Some(others.chain([substitute]).map(Arc::new).collect())
}
