//! Printer columns of Services, endpoints, Ingresses and addresses.

use std::collections::BTreeSet;

use serde_json::Value;

use super::text::{self, NONE};
use super::{Cell, Column, NAME, OLD, field, made, wide};
use crate::object;

/// The columns of Services.
pub const SERVICE: &[Column] = &[
    NAME,
    field("Type", "spec.type"),
    Column::new("Cluster-IP", Cell::Text("spec.clusterIP", NONE)),
    made("External-IP", external_addresses),
    made("Port(s)", |v| {
        text::join(text::items(v, "spec.ports").iter().map(|port| {
            let protocol = object::text(port, "protocol");
            match port["nodePort"].as_i64().unwrap_or(0) {
                0 => format!("{}/{protocol}", port["port"]),
                node => format!("{}:{node}/{protocol}", port["port"]),
            }
        }))
    }),
    OLD,
    wide("Selector", |v| text::labels(v, "spec.selector")),
];

/// The distinct addresses of a load balancer, sorted.
fn load_balancer(object: &Value) -> Vec<String> {
    let ingress = text::items(object, "status.loadBalancer.ingress").iter();
    let addresses: BTreeSet<&str> = ingress.map(|one| text::first_of(one, &["ip", "hostname"])).collect();
    addresses.into_iter().filter(|address| !address.is_empty()).map(str::to_owned).collect()
}

fn external_addresses(service: &Value) -> String {
    let given = text::items(service, "spec.externalIPs").iter().map(text::plain);
    match object::text(service, "spec.type") {
        "ExternalName" => object::text(service, "spec.externalName").to_owned(),
        "LoadBalancer" => match text::join(load_balancer(service).into_iter().chain(given)) {
            none if none == NONE => "<pending>".to_owned(),
            addresses => addresses,
        },
        _ => text::join(given),
    }
}

/// The columns of Ingresses.
pub const INGRESS: &[Column] = &[
    NAME,
    Column::new("Class", Cell::Text("spec.ingressClassName", NONE)),
    made("Hosts", hosts),
    made("Address", |v| load_balancer(v).join(",")),
    made("Ports", |v| if text::count(v, "spec.tls") > 0 { "80, 443" } else { "80" }.to_owned()),
    OLD,
];

/// Where a rule follows the third host, the rules without a host count among the omitted ones, as upstream's do.
fn hosts(ingress: &Value) -> String {
    let rules = text::items(ingress, "spec.rules");
    let hosts = rules.iter().map(|rule| object::text(rule, "host").to_owned()).enumerate();
    let hosts = hosts.filter(|(_, host)| !host.is_empty());
    let has_more = hosts.clone().nth(2).is_some_and(|(third, _)| third + 1 < rules.len());
    text::first_three(hosts.map(|(_, host)| host), if has_more { rules.len() } else { 0 }, "*")
}

/// The columns of Endpoints.
pub const ENDPOINTS: &[Column] = &[NAME, made("Endpoints", endpoints), OLD];

fn endpoints(endpoints: &Value) -> String {
    let subsets = text::items(endpoints, "subsets");
    // The pairs are counted and not built: there may be billions.
    let count =
        |subset: &Value| text::count(subset, "addresses").saturating_mul(text::count(subset, "ports").max(1));
    let pairs = subsets.iter().flat_map(|subset| {
        let ports = text::items(subset, "ports");
        (0..ports.len().max(1)).flat_map(move |index| {
            text::items(subset, "addresses").iter().map(move |address| {
                match (object::text(address, "ip"), ports.get(index)) {
                    (ip, None) => ip.to_owned(),
                    (ip, Some(port)) if ip.contains(':') => format!("[{ip}]:{}", port["port"]),
                    (ip, Some(port)) => format!("{ip}:{}", port["port"]),
                }
            })
        })
    });
    let count = subsets.iter().map(count).fold(0, usize::saturating_add);
    text::first_three(pairs, count, if subsets.is_empty() { NONE } else { "" })
}

/// The columns of EndpointSlices.
pub const SLICE: &[Column] = &[
    NAME,
    field("AddressType", "addressType"),
    made("Ports", |v| {
        let shown = |port: &Value| match port["port"].as_i64() {
            Some(number) => number.to_string(),
            None => port["name"].as_str().unwrap_or("*").to_owned(),
        };
        text::first_three(text::items(v, "ports").iter().map(shown), text::count(v, "ports"), "<unset>")
    }),
    made("Endpoints", |v| {
        let addresses = text::items(v, "endpoints").iter().flat_map(|one| text::items(one, "addresses"));
        text::first_three(addresses.clone().map(text::plain), addresses.count(), "<unset>")
    }),
    OLD,
];

/// The columns of IngressClasses.
pub const INGRESS_CLASS: &[Column] = &[
    made("Name", |v| text::class_name(v, &["ingressclass.kubernetes.io/is-default-class"])).name_format(),
    field("Controller", "spec.controller"),
    made("Parameters", |v| match object::at(v, "spec.parameters") {
        None => NONE.to_owned(),
        Some(to) => {
            let kind = text::qualified(object::text(to, "kind"), object::text(to, "apiGroup"));
            format!("{kind}/{}", object::text(to, "name"))
        }
    }),
    OLD,
];
/// The columns of IPAddresses.
pub const IP_ADDRESS: &[Column] = &[
    NAME,
    made("ParentRef", |v| {
        let part = |field| object::text(&v["spec"]["parentRef"], field);
        let resource = text::qualified(part("resource"), part("group")).to_lowercase();
        let parts = [resource.as_str(), part("namespace"), part("name")];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
    }),
];
/// The columns of NetworkPolicies.
pub const NETWORK_POLICY: &[Column] =
    &[NAME, made("Pod-Selector", |v| text::selector(v, "spec.podSelector")), OLD];
/// The columns of ServiceCIDRs.
pub const SERVICE_CIDR: &[Column] =
    &[NAME, made("CIDRs", |v| text::join(text::items(v, "spec.cidrs").iter().map(text::plain))), OLD];
