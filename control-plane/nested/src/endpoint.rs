//! Where an inner cluster's API server is reached. Upstream: `pkg/controller/cluster/server/endpoint.go`.

use std::net::{IpAddr, SocketAddr};

use skiff_kube::core::{Service, ServiceSpec};

use crate::api::ClusterSpec;
use crate::names::SERVICE_PORT;
use crate::rest::bracketed;

/// Every server's certificate has it.
const ALWAYS_VALID: &str = "kubernetes";

/// What a kubeconfig says of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Endpoint {
    /// Its name or IP.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The name to verify, where the certificate lacks the URL's host: a new SAN would restart the servers.
    pub tls_server_name: Option<String>,
}

impl Endpoint {
    /// The cluster's Service, as pods of the host reach it.
    pub(crate) fn internal(address: SocketAddr) -> Endpoint {
        Endpoint { host: address.ip().to_string(), port: address.port(), tls_server_name: None }
    }

    /// Its URL.
    pub fn url(&self) -> String {
        match self.port {
            SERVICE_PORT => format!("https://{}", bracketed(&self.host)),
            port => format!("https://{}:{port}", bracketed(&self.host)),
        }
    }

    /// As `spec.expose` has it, or else the Service's IP; `None` until the Service has its address.
    ///
    /// `chosen` is a host that the user asks for, and `node` one that leads to a node of the host cluster.
    pub fn external(
        spec: &ClusterSpec,
        service: &Service,
        chosen: Option<&str>,
        node: &str,
    ) -> Option<Endpoint> {
        let ServiceSpec { ports, cluster_ip, .. } = service.spec.as_ref()?;
        let port = ports.as_ref()?.first()?;
        let (host, port) = if spec.expose.ingress.is_some() {
            (ingress_hosts(spec).next(), i32::from(SERVICE_PORT))
        } else if spec.expose.node_port.is_some() {
            (Some(node), port.node_port?)
        } else if spec.expose.load_balancer.is_some() {
            let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
            let ingress = balancer.and_then(|balancer| balancer.ingress.as_ref()?.first());
            (ingress.and_then(|ingress| ingress.ip.as_deref().or(ingress.hostname.as_deref())), port.port)
        } else {
            (cluster_ip.as_deref(), port.port)
        };
        let host = chosen.or(host)?;
        let is_named = Some(host) == cluster_ip.as_deref() || spec.tls_sans.iter().any(|name| name == host);
        // An Ingress routes by it.
        let name = ingress_hosts(spec).next().filter(|_| spec.expose.ingress.is_some());
        let tls_server_name = match name {
            Some(name) => (!ingress_hosts(spec).any(|routed| routed == host)).then_some(name),
            None => (!is_named).then_some(ALWAYS_VALID),
        };
        Some(Endpoint {
            host: host.to_owned(),
            port: port.try_into().ok()?,
            tls_server_name: tls_server_name.map(Into::into),
        })
    }
}

/// The SANs that an Ingress can route by.
pub(crate) fn ingress_hosts(spec: &ClusterSpec) -> impl Iterator<Item = &str> {
    spec.tls_sans.iter().map(String::as_str).filter(|name| name.parse::<IpAddr>().is_err())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::object;

    fn external(spec: Value, chosen: Option<&str>) -> Option<(String, bool)> {
        let service = object(json!({
            "spec": {"clusterIP": "10.43.0.9", "ports": [{"port": 443, "nodePort": 30001}]},
            "status": {"loadBalancer": {}},
        }));
        let endpoint = Endpoint::external(&object(spec), &service, chosen, "fd00::1")?;
        Some((endpoint.url(), endpoint.tls_server_name.is_some()))
    }

    #[test]
    fn the_url_follows_expose_and_a_host_outside_the_sans_gets_a_server_name() {
        let at = |url: &str, needs_name| Some((url.to_owned(), needs_name));
        assert_eq!(external(json!({}), None), at("https://10.43.0.9", false));
        let node_port = json!({"expose": {"nodePort": {}}, "tlsSANs": ["a.test"]});
        assert_eq!(external(node_port.clone(), None), at("https://[fd00::1]:30001", true));
        assert_eq!(external(node_port, Some("a.test")), at("https://a.test:30001", false));
        let ingress = json!({"expose": {"ingress": {}}, "tlsSANs": ["10.0.0.1", "a.test"]});
        assert_eq!(external(ingress.clone(), None), at("https://a.test", false));
        assert_eq!(external(ingress, Some("10.0.0.1")), at("https://10.0.0.1", true));
        assert_eq!(external(json!({"expose": {"loadBalancer": {}}}), None), None);
    }
}
