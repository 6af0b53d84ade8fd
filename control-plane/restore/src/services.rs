//! Keeps the cluster IPs and node ports of Services where they are free.

use std::collections::HashMap;

use serde_json::Value;
use skiff_kube::core::Service;
use skiff_kube::{Api, Object, ObjectKey, Selector};

use crate::cluster::Cluster;
use crate::fields::{self, items};
use crate::{Error, Step};

/// The Service that has each cluster IP and node port.
#[derive(Default)]
pub(crate) struct Allocations {
    ips: HashMap<String, ObjectKey>,
    ports: HashMap<i64, ObjectKey>,
}

fn cluster_ips(service: &Service) -> Vec<String> {
    let all =
        service.spec.iter().flat_map(|spec| spec.cluster_ip.iter().chain(spec.cluster_ips.iter().flatten()));
    all.filter(|ip| !matches!(ip.as_str(), "" | "None")).cloned().collect()
}

fn node_ports(service: &Service) -> Vec<i64> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let all =
        spec.ports.iter().flatten().filter_map(|port| port.node_port).chain(spec.health_check_node_port);
    all.filter(|port| *port != 0).map(i64::from).collect()
}

/// Takes the cluster IPs of `live`; null has the server allocate them.
fn replace_ips(object: &mut Value, live: &Value) {
    fields::copy(object, live, &["spec", "clusterIP"]);
    fields::copy(object, live, &["spec", "clusterIPs"]);
}

/// The same for one node port.
fn replace_port(object: &mut Value, live: &Value, number: i64) {
    if object["spec"]["healthCheckNodePort"] == number {
        fields::copy(object, live, &["spec", "healthCheckNodePort"]);
    }
    for port in object.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten() {
        if port["nodePort"] == number {
            let current =
                items(&live["spec"]["ports"]).iter().find(|current| current["name"] == port["name"]);
            fields::copy(port, current.unwrap_or_default(), &["nodePort"]);
        }
    }
}

impl Allocations {
    pub(crate) async fn read(cluster: &Cluster) -> Result<Allocations, Error> {
        let mut all = Allocations::default();
        for service in Api::<Service>::all(&cluster.0).list(&Selector::default()).await?.items {
            all.ips.extend(cluster_ips(&service).into_iter().map(|ip| (ip, service.key())));
            all.ports.extend(node_ports(&service).into_iter().map(|port| (port, service.key())));
        }
        Ok(all)
    }

    /// Replaces what another Service has now, and what cannot be changed.
    pub(crate) fn plan(&self, step: &mut Step) {
        let Some(service) = step.saved.typed::<Service>() else { return };
        let (live, ips) = (step.live.as_ref().unwrap_or_default(), cluster_ips(&service));
        if !ips.is_empty() && live["spec"]["clusterIP"].as_str().is_some_and(|ip| !ip.is_empty()) {
            if live["spec"]["clusterIP"] != step.desired["spec"]["clusterIP"] {
                replace_ips(&mut step.desired, live);
            }
        } else if let Some((ip, other)) = ips.iter().find_map(|ip| self.ips.get_key_value(ip)) {
            step.notes.push(format!("gets a new cluster IP: {other} has {ip}"));
            step.allocates = true;
            replace_ips(&mut step.desired, &Value::Null);
        }
        for port in node_ports(&service) {
            if let Some(other) = self.ports.get(&port).filter(|other| **other != service.key()) {
                step.notes.push(format!("gets another node port: {other} has {port}"));
                step.allocates = true;
                replace_port(&mut step.desired, live, port);
            }
        }
    }
}

/// What to try for a Service that is refused as invalid, and what is new in it: its addresses may be outside today's
/// ranges, or have been taken since the plan.
pub(crate) fn fallbacks(step: &Step) -> Vec<(Value, &'static str)> {
    let Some(service) = step.saved.typed::<Service>() else { return Vec::new() };
    let (ports, mut all) = (node_ports(&service), Vec::new());
    for (new_ips, new_ports, what) in [
        (true, false, "a new cluster IP"),
        (false, true, "new node ports"),
        (true, true, "a new cluster IP and new node ports"),
    ] {
        if new_ips && cluster_ips(&service).is_empty() || new_ports && ports.is_empty() {
            continue;
        }
        let mut object = step.desired.clone();
        if new_ips {
            replace_ips(&mut object, &Value::Null);
        }
        if new_ports {
            ports.iter().for_each(|port| replace_port(&mut object, &Value::Null, *port));
        }
        all.push((object, what));
    }
    all
}
