//! A cluster's Services and its Ingress. Upstream: `service.go` and `ingress.go` of `pkg/controller/cluster/server`.

use std::net::{IpAddr, SocketAddr};

use serde_json::json;
use skiff_control_plane::etcd::member::{CLIENT_PORT, PEER_PORT};
use skiff_kube::api::networking::v1::{
    HTTPIngressPath, HTTPIngressRuleValue, Ingress, IngressBackend, IngressRule, IngressServiceBackend,
    IngressSpec, ServiceBackendPort,
};
use skiff_kube::core::{Service, ServicePort, ServiceSpec};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{IntOrString, Object};

use super::Host;
use super::plan::Plan;
use crate::Error;
use crate::api::IngressConfig;
use crate::endpoint::ingress_hosts;
use crate::names::{self, Component, DNS_PORT, SERVER_PORT, SERVICE_PORT, strings};
use crate::reconciler::{apply, apply_value, delete_own, dynamic, resource};

/// The part of the name of the StatefulSet's Service.
pub(super) const HEADLESS: &str = "server-headless";
const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const NGINX_PASSTHROUGH: [(&str, &str); 2] = [
    ("nginx.ingress.kubernetes.io/ssl-passthrough", "true"),
    ("nginx.ingress.kubernetes.io/backend-protocol", "HTTPS"),
];

fn port(name: &str, protocol: &str, port: u16, target: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        protocol: Some(protocol.to_owned()),
        port: port.into(),
        target_port: Some(IntOrString::Int(target.into())),
        ..ServicePort::default()
    }
}

fn spec(plan: &Plan<'_>, component: Component, ports: Vec<ServicePort>) -> ServiceSpec {
    ServiceSpec {
        selector: Some(component.labels(plan.name())),
        ports: Some(ports),
        ..ServiceSpec::default()
    }
}

async fn applied(host: &Host, metadata: ObjectMeta, spec: ServiceSpec) -> Result<Service, Error> {
    Ok(Service::decode(&apply(&host.client, &Service { metadata, spec: Some(spec), status: None }).await?)?)
}

fn cluster_ip(service: &Service) -> Result<IpAddr, Error> {
    let ip = service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_ref()?.parse().ok());
    ip.ok_or_else(|| {
        skiff_kube::Error::Decode(format!("the Service {} has no cluster IP", service.name())).into()
    })
}

/// Returns the address of the API server for the host's pods.
pub(super) async fn reconcile(host: &Host, plan: &Plan<'_>) -> Result<SocketAddr, Error> {
    let expose = &plan.spec.expose;
    let node_port = expose.node_port.as_ref().and_then(|ports| ports.server_port);
    let usual = port("k3s-server-port", "TCP", SERVICE_PORT, SERVER_PORT);
    let balancer_port = expose.load_balancer.as_ref().and_then(|ports| ports.server_port);
    let api = ServicePort { node_port, port: balancer_port.unwrap_or(usual.port), ..usual.clone() };
    let kind = match (&expose.node_port, &expose.load_balancer) {
        (Some(_), _) => "NodePort",
        (_, Some(_)) => "LoadBalancer",
        _ => "ClusterIP",
    };
    let annotations = Some(expose.annotations.clone()).filter(|annotations| !annotations.is_empty());
    let metadata = ObjectMeta { annotations, ..plan.metadata(Component::Server, "service") };
    let exposed = ServiceSpec { type_: Some(kind.to_owned()), ..spec(plan, Component::Server, vec![api]) };
    let mut service = applied(host, metadata, exposed).await?;
    if balancer_port.is_some_and(|port| port != usual.port) {
        // `kubernetes.default` must have the usual port, which the load balancer must not.
        let metadata = plan.metadata(Component::Server, "internal");
        service = applied(host, metadata, spec(plan, Component::Server, vec![usual])).await?;
    }

    let ports = vec![port("k3s-server-port", "TCP", SERVER_PORT, SERVER_PORT)];
    let headless = ServiceSpec {
        cluster_ip: Some("None".to_owned()),
        publish_not_ready_addresses: Some(true),
        ..spec(plan, Component::Server, ports)
    };
    applied(host, plan.metadata(Component::Server, HEADLESS), headless).await?;
    reconcile_ingress(host, plan).await?;
    Ok(SocketAddr::new(cluster_ip(&service)?, SERVICE_PORT))
}

/// The SANs that the servers get beside their own.
pub(super) fn tls_sans(plan: &Plan<'_>, service_ip: IpAddr) -> Vec<String> {
    let (service, namespace) = (plan.name_of("service"), plan.namespace());
    let own = [
        service_ip.to_string(),
        format!("{service}.{namespace}"),
        format!("{service}.{namespace}.svc"),
        service,
    ];
    plan.spec.tls_sans.iter().cloned().chain(own).collect()
}

/// Returns the address at which the other servers know one. Its pod's would change at each restart, and a datastore
/// whose members have all moved cannot find its quorum.
pub(super) async fn reconcile_server(
    host: &Host,
    plan: &Plan<'_>,
    ordinal: usize,
    former_address: Option<&str>,
) -> Result<IpAddr, Error> {
    let ports = [("supervisor", SERVER_PORT), ("etcd", CLIENT_PORT), ("etcd-peer", PEER_PORT)];
    let mut spec =
        spec(plan, Component::Server, ports.map(|(name, number)| port(name, "TCP", number, number)).into());
    spec.selector
        .get_or_insert_default()
        .insert(POD_NAME_LABEL.to_owned(), names::server(plan.name(), ordinal));
    spec.publish_not_ready_addresses = Some(true);
    let metadata = plan.metadata(Component::Server, &format!("server-{ordinal}"));
    if let Some(address) = former_address {
        let again = ServiceSpec { cluster_ip: Some(address.to_owned()), ..spec.clone() };
        match applied(host, metadata.clone(), again).await {
            // Another Service has it now. One server may move.
            Err(Error::Api(error)) if error.code() == Some(422) => {}
            service => return cluster_ip(&service?),
        }
    }
    cluster_ip(&applied(host, metadata, spec).await?)
}

/// Returns the address of the virtual kubelet's DNS server.
pub(super) async fn reconcile_dns(host: &Host, plan: &Plan<'_>) -> Result<IpAddr, Error> {
    let ports = vec![port("dns", "UDP", 53, DNS_PORT), port("dns-tcp", "TCP", 53, DNS_PORT)];
    let metadata = plan.metadata(Component::Kubelet, "kube-dns");
    cluster_ip(&applied(host, metadata, spec(plan, Component::Kubelet, ports)).await?)
}

/// Clients authenticate with certificates, so TLS must pass through. Traefik cannot do that for an Ingress, and gets
/// its own kind instead.
async fn reconcile_ingress(host: &Host, plan: &Plan<'_>) -> Result<(), Error> {
    let (key, routes) =
        (plan.key_of("ingress"), dynamic("traefik.io", "v1alpha1", "IngressRouteTCP", "ingressroutetcps"));
    let config = plan.spec.expose.ingress.as_ref();
    if let Some(config) = config.filter(|config| matches!(config.ingress_class_name.as_str(), "" | "traefik"))
    {
        let services = json!([{"name": plan.name_of("service"), "port": SERVICE_PORT}]);
        let route = |name| json!({"match": format!("HostSNI(`{name}`)"), "services": services});
        let annotations = Some(config.annotations.clone());
        let object = json!({
            "metadata": ObjectMeta { annotations, ..plan.metadata(Component::Server, "ingress") },
            "spec": {"routes": ingress_hosts(&plan.spec).map(route).collect::<Vec<_>>(), "tls": {"passthrough": true}},
        });
        match apply_value(&host.client, &routes, &key, object).await {
            Ok(_) => return delete_own(&host.client, &resource::<Ingress>(), &key, plan.name()).await,
            Err(Error::Api(error)) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    delete_own(&host.client, &routes, &key, plan.name()).await?;
    match config {
        Some(config) => apply(&host.client, &ingress(plan, config)).await.map(drop),
        None => delete_own(&host.client, &resource::<Ingress>(), &key, plan.name()).await,
    }
}

fn ingress(plan: &Plan<'_>, config: &IngressConfig) -> Ingress {
    let port = Some(ServiceBackendPort { name: None, number: Some(SERVICE_PORT.into()) });
    let backend = IngressBackend {
        resource: None,
        service: Some(IngressServiceBackend { name: plan.name_of("service"), port }),
    };
    let path = HTTPIngressPath { backend, path: Some("/".to_owned()), path_type: "Prefix".to_owned() };
    let rule = |name: &str| IngressRule {
        host: Some(name.to_lowercase()),
        http: Some(HTTPIngressRuleValue { paths: vec![path.clone()] }),
    };
    let mut annotations = strings(NGINX_PASSTHROUGH);
    annotations.extend(config.annotations.clone());
    Ingress {
        metadata: ObjectMeta {
            annotations: Some(annotations),
            ..plan.metadata(Component::Server, "ingress")
        },
        spec: Some(IngressSpec {
            ingress_class_name: Some(config.ingress_class_name.clone()).filter(|class| !class.is_empty()),
            rules: Some(ingress_hosts(&plan.spec).map(rule).collect()),
            ..IngressSpec::default()
        }),
        status: None,
    }
}
