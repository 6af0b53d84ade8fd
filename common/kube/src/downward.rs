//! The downward API: a pod's own fields and resources as text, for variables and volumes.
//!
//! Upstream: `pkg/fieldpath` and `pkg/api/v1/resource`.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::core::{Pod, ResourceFieldSelector, ResourceRequirements};
use crate::pod::{containers, spec};
use crate::{Object, ResourceList, quantity};

/// Why a field has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DownwardError {
    /// No such path is served.
    #[error("unsupported fieldPath: {0}")]
    FieldPath(String),
    /// No such resource is served.
    #[error("unsupported container resource : {0}")]
    Resource(String),
    /// The pod has no such container.
    #[error("container {0} not found")]
    Container(String),
}

/// The value of a `fieldRef`. Addresses are read from the pod's status.
pub fn field(pod: &Pod, path: &str) -> Result<String, DownwardError> {
    let meta = &pod.metadata;
    let status = pod.status.as_ref();
    let entry =
        |map: &Option<BTreeMap<String, String>>, key| map.as_ref().and_then(|map| map.get(key)).cloned();
    let value = match path.strip_suffix("']").and_then(|rest| rest.split_once("['")) {
        Some(("metadata.labels", key)) => entry(&meta.labels, key),
        Some(("metadata.annotations", key)) => entry(&meta.annotations, key),
        _ => match path {
            "metadata.name" => Some(pod.name().to_owned()),
            "metadata.namespace" => Some(pod.namespace().to_owned()),
            "metadata.uid" => Some(pod.uid().to_owned()),
            "metadata.labels" => meta.labels.as_ref().map(lines),
            "metadata.annotations" => meta.annotations.as_ref().map(lines),
            "spec.nodeName" => spec(pod).node_name.clone(),
            "spec.serviceAccountName" => spec(pod).service_account_name.clone(),
            "status.hostIP" => status.and_then(|status| status.host_ip.clone()),
            "status.podIP" => status.and_then(|status| status.pod_ip.clone()),
            "status.hostIPs" => {
                status.map(|status| commas(status.host_ips.iter().flatten().map(|ip| &ip.ip)))
            }
            "status.podIPs" => status.map(|status| commas(status.pod_ips.iter().flatten().map(|ip| &ip.ip))),
            _ => return Err(DownwardError::FieldPath(path.to_owned())),
        },
    };
    Ok(value.unwrap_or_default())
}

fn commas<'a>(items: impl Iterator<Item = &'a String>) -> String {
    items.map(String::as_str).collect::<Vec<_>>().join(",")
}

fn lines(map: &BTreeMap<String, String>) -> String {
    map.iter().map(|(key, value)| format!("{key}={}", quote(value))).collect::<Vec<_>>().join("\n")
}

/// A text as Go's `%q` writes it.
pub fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        let named = "\"\\\x07\x08\x0c\n\r\t\x0b".find(c).map(|at| "\"\\abfnrtv".as_bytes()[at]);
        let _ = match named {
            Some(letter) => write!(quoted, "\\{}", char::from(letter)),
            None if c.is_ascii_control() => write!(quoted, "\\x{:02x}", u32::from(c)),
            None if c.is_control() || (c.is_whitespace() && c != ' ') => {
                write!(quoted, "\\u{:04x}", u32::from(c))
            }
            None => write!(quoted, "{c}"),
        };
    }
    quoted + "\""
}

/// The value of a `resourceFieldRef`, of `container` unless the selector names another. A limit that is not set
/// is the pod's, or else the node's allocatable.
pub fn resource_field(
    pod: &Pod,
    container: &str,
    selector: &ResourceFieldSelector,
    allocatable: &ResourceList,
) -> Result<String, DownwardError> {
    let name = selector.container_name.as_deref().filter(|name| !name.is_empty()).unwrap_or(container);
    let is_ephemeral = || spec(pod).ephemeral_containers.iter().flatten().any(|known| known.name == name);
    let resources = match containers(pod).find(|known| known.name == name) {
        Some(container) => container.resources.as_ref(),
        None if is_ephemeral() => None,
        None => return Err(DownwardError::Container(name.to_owned())),
    };
    let unsupported = || DownwardError::Resource(selector.resource.clone());
    let (side, resource) = selector.resource.split_once('.').ok_or_else(unsupported)?;
    let standard = matches!(resource, "cpu" | "memory" | "ephemeral-storage");
    if !standard && !resource.starts_with("hugepages-") {
        return Err(unsupported());
    }
    let set = |list: Option<&ResourceList>| list?.get(resource).filter(|q| quantity::nanos(q) > 0).cloned();
    let limit = |resources: Option<&ResourceRequirements>| set(resources?.limits.as_ref());
    let amount = match side {
        "requests" => set(resources.and_then(|resources| resources.requests.as_ref())),
        "limits" => limit(resources)
            .or_else(|| limit(spec(pod).resources.as_ref()))
            .or_else(|| set(standard.then_some(allocatable))),
        _ => return Err(unsupported()),
    };
    let (scale, one): (fn(&_) -> i64, _) =
        if resource == "cpu" { (quantity::milli_value, 1000) } else { (quantity::value, 1) };
    let divisor = selector.divisor.as_ref().map(scale).filter(|divisor| *divisor > 0).unwrap_or(one);
    Ok(amount.as_ref().map_or(0, scale).unsigned_abs().div_ceil(divisor.unsigned_abs()).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Quantity;
    use crate::testing::object;

    #[test]
    fn maps_are_sorted_lines_of_quoted_values() {
        let pod: Pod = object(json!({"metadata": {"annotations": {"b": "x\n\"y\"\u{1}é", "a": ""}}}));
        assert_eq!(field(&pod, "metadata.annotations").unwrap(), "a=\"\"\nb=\"x\\n\\\"y\\\"\\x01é\"");
        assert_eq!(field(&pod, "metadata.annotations['b']").unwrap(), "x\n\"y\"\u{1}é");
        assert_eq!(field(&pod, "metadata.labels['missing']").unwrap(), "");
        assert_eq!(field(&pod, "spec.secret"), Err(DownwardError::FieldPath("spec.secret".into())));
    }

    #[test]
    fn resources_are_rounded_up_and_a_missing_limit_is_the_nodes() {
        let resources = json!({"requests": {"cpu": "250m", "memory": "33Mi"}, "limits": {"cpu": "1250m"}});
        let pod: Pod = object(json!({"spec": {"containers": [{"name": "c", "resources": resources}]}}));
        let allocatable = ResourceList::from([("memory".to_owned(), Quantity("2Gi".into()))]);
        for (resource, divisor, expected) in [
            ("limits.cpu", "0", "2"),
            ("requests.cpu", "1m", "250"),
            ("requests.memory", "1M", "35"),
            ("limits.memory", "1Mi", "2048"),
            ("requests.ephemeral-storage", "1", "0"),
        ] {
            let divisor = Some(Quantity(divisor.into()));
            let selector = ResourceFieldSelector { resource: resource.into(), divisor, container_name: None };
            assert_eq!(resource_field(&pod, "c", &selector, &allocatable).unwrap(), expected, "{resource}");
        }
    }
}
