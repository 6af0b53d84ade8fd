//! The node's part of the service load balancer: decides which LoadBalancer Services the node serves at their own
//! ports. The service proxy forwards those, and the servers read [`annotation`] to write the Services' status.
//!
//! Upstream: `pkg/cloudprovider/servicelb.go` of K3s, where the scheduler gives out the ports to a DaemonSet's pods.

pub mod annotation;
mod assignment;
mod controller;
mod host_ports;
mod limits;
mod port;
mod sockets;

pub use controller::ServiceLb;
use skiff_kube::Object;
use skiff_kube::core::Service;

/// The label of Services that another proxy implements.
const SERVICE_PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";

/// Whether a Service is this load balancer's to serve.
pub fn wants_load_balancer(service: &Service) -> bool {
    let Some(spec) = &service.spec else { return false };
    spec.type_.as_deref() == Some("LoadBalancer")
        && spec.load_balancer_class.is_none()
        && service.label(SERVICE_PROXY_NAME).is_none()
        && !service.is_deleting()
}
