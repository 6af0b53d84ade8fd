//! The pods behind a service: addresses and ports.

use serde_json::{Value, json};
use skiff_apiserver::object;
use skiff_apiserver::storage::Stored;

use crate::conditions;

/// A pod behind a service.
#[derive(Debug, Clone)]
pub(super) struct Backend {
    /// One of its addresses.
    pub(super) address: String,
    /// It gets new connections.
    pub(super) ready: bool,
    /// It answers, if only what has begun.
    pub(super) serving: bool,
    /// It is about to end.
    pub(super) terminating: bool,
    pub(super) node: String,
    /// Its name below that of the service; empty for none.
    pub(super) hostname: String,
    /// Which pod it is.
    pub(super) reference: Value,
    /// Where it answers.
    pub(super) ports: Vec<Value>,
}

/// The pods of a service that have an address of a family.
pub(super) fn of(service: &Value, pods: &[std::sync::Arc<Stored>], family: &str) -> Vec<Backend> {
    let mut backends: Vec<Backend> =
        pods.iter().filter_map(|pod| backend(service, &pod.value().ok()?, family)).collect();
    backends.sort_by(|one, other| one.address.cmp(&other.address));
    backends
}

fn backend(service: &Value, pod: &Value, family: &str) -> Option<Backend> {
    if matches!(object::text(pod, "status.phase"), "Succeeded" | "Failed") {
        return None;
    }
    let addresses = pod["status"]["podIPs"].as_array().into_iter().flatten();
    let mut addresses = addresses.filter_map(|address| address["ip"].as_str());
    let is_wanted = |address: &&str| address.contains(':') == (family == "IPv6");
    let address = addresses.find(is_wanted).or_else(|| {
        Some(object::text(pod, "status.podIP")).filter(|address| !address.is_empty() && is_wanted(address))
    })?;
    let answers = conditions::holds(&pod["status"], "Ready");
    let terminating = object::at(pod, "metadata.deletionTimestamp").is_some();
    let at_once = object::flag(service, "spec.publishNotReadyAddresses");
    let text = |path| object::text(pod, path);
    let named =
        !text("spec.hostname").is_empty() && text("spec.subdomain") == object::text(service, "metadata.name");
    Some(Backend {
        address: address.to_owned(),
        ready: at_once || answers && !terminating,
        serving: answers,
        terminating,
        node: text("spec.nodeName").to_owned(),
        hostname: if named { text("spec.hostname").to_owned() } else { String::new() },
        reference: json!({
            "kind": "Pod",
            "namespace": pod["metadata"]["namespace"],
            "name": pod["metadata"]["name"],
            "uid": pod["metadata"]["uid"],
        }),
        ports: ports(service, pod),
    })
}

/// Where a pod answers for the ports of a service. One that the pod does not name is left out.
fn ports(service: &Value, pod: &Value) -> Vec<Value> {
    let wanted = service["spec"]["ports"].as_array().into_iter().flatten();
    let found = wanted.filter_map(|port| {
        let number = number(port, pod)?;
        let mut found = json!({
            "name": port.get("name").cloned().unwrap_or_else(|| "".into()),
            "port": number,
            "protocol": port.get("protocol").cloned().unwrap_or_else(|| "TCP".into()),
        });
        if let Some(protocol) = port.get("appProtocol").filter(|protocol| !protocol.is_null()) {
            found["appProtocol"] = protocol.clone();
        }
        Some(found)
    });
    found.collect()
}

fn number(port: &Value, pod: &Value) -> Option<i64> {
    let target = port.get("targetPort").filter(|target| !target.is_null()).unwrap_or(&port["port"]);
    let Some(name) = target.as_str() else { return target.as_i64() };
    let protocol = |port: &Value| port["protocol"].as_str().unwrap_or("TCP").to_owned();
    let lists = ["containers", "initContainers"].into_iter();
    let containers = lists.filter_map(|list| pod["spec"][list].as_array()).flatten();
    let mut ports = containers.filter_map(|container| container["ports"].as_array()).flatten();
    let same = |of: &&Value| of["name"] == name && protocol(of) == protocol(port);
    ports.find(same)?["containerPort"].as_i64()
}
