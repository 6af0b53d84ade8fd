//! Limits on the parts of a pod whose cost is not in proportion to their size. Upstream has none, but its kubelet
//! does not share a process with the API server.

use std::collections::HashSet;
use std::sync::Arc;

use skiff_kube::Object;
use skiff_kube::core::{Container, Pod};
use skiff_kube::pod::{containers, spec};

use crate::spec::is_host_network;
use crate::spec::sources::{Source, of_environment};
use crate::state::{host_ports, members};

/// The reason of events and statuses.
pub(crate) const REASON: &str = "PodLimitExceeded";

pub(crate) const MAX_CONTAINERS: usize = 256;
/// Each is in the pod's status.
const MAX_MOUNTS: usize = 4096;
/// Each takes firewall rules.
const MAX_HOST_PORTS: usize = 2048;
/// containerd searches the list for each. Linux has about 40.
const MAX_CAPABILITIES: usize = 256;
const MAX_RESOURCE_NAMES: usize = 64;
/// Each reads its file.
const MAX_FILE_VARIABLES: usize = 256;
/// Each takes a watch.
const MAX_SOURCES: usize = 512;
/// A namespace may have so many for each of `maxPods`, and at least twice those of a pod.
const SOURCES_PER_POD_SLOT: usize = 10;
const MAX_REPEATED_BYTES: usize = 16 << 20;
/// What an entry of a list or map costs beside its text.
const ENTRY_BYTES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{count} {what} exceed the limit of {limit}")]
pub(crate) struct Exceeded {
    what: &'static str,
    count: usize,
    limit: usize,
}

fn at_most(limit: usize, what: &'static str, count: usize) -> Result<(), Exceeded> {
    if count > limit { Err(Exceeded { what, count, limit }) } else { Ok(()) }
}

fn len<T>(list: &Option<Vec<T>>) -> usize {
    list.as_ref().map_or(0, Vec::len)
}

/// The limits of one pod.
pub(crate) fn check(pod: &Pod) -> Result<(), Exceeded> {
    let spec = spec(pod);
    at_most(MAX_CONTAINERS, "containers", containers(pod).count() + len(&spec.ephemeral_containers))?;
    let members = members(pod);
    let all = || members.iter().map(|member| &*member.spec);
    at_most(
        MAX_MOUNTS,
        "volume mounts and devices",
        all().map(|c| len(&c.volume_mounts) + len(&c.volume_devices)).sum(),
    )?;
    if !is_host_network(pod) {
        at_most(MAX_HOST_PORTS, "host ports", host_ports(pod).count())?;
    }
    for list in all().filter_map(|container| container.security_context.as_ref()?.capabilities.as_ref()) {
        at_most(MAX_CAPABILITIES, "capabilities of a container", len(&list.add) + len(&list.drop))?;
    }
    let resources = all().flat_map(|container| &container.resources).chain(&spec.resources);
    let lists = resources.flat_map(|resources| resources.requests.iter().chain(&resources.limits));
    let names: HashSet<_> = lists.chain(&spec.overhead).flat_map(|list| list.keys()).collect();
    at_most(MAX_RESOURCE_NAMES, "resource names", names.len())?;
    let variables = all().flat_map(|container| container.env.iter().flatten());
    let from_files = variables.filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref());
    at_most(MAX_FILE_VARIABLES, "variables from files", from_files.count())?;
    at_most(MAX_SOURCES, "ConfigMaps and Secrets", sources(pod, all()).len())?;
    let repeated = shared_bytes(pod).saturating_mul(members.len());
    at_most(MAX_REPEATED_BYTES, "bytes of pod-wide settings, counted for each container,", repeated)
}

/// The limit that a pod shares with those of its namespace among the `others` on the node.
pub(super) fn check_namespace(pod: &Pod, others: &[Arc<Pod>], max_pods: u32) -> Result<(), Exceeded> {
    let near = others.iter().filter(|other| other.namespace() == pod.namespace());
    let all: HashSet<_> =
        near.map(|other| &**other).chain([pod]).flat_map(|pod| sources(pod, containers(pod))).collect();
    let limit = (max_pods as usize * SOURCES_PER_POD_SLOT).max(2 * MAX_SOURCES);
    at_most(limit, "ConfigMaps and Secrets of the namespace's pods on this node", all.len())
}

fn sources<'a>(pod: &'a Pod, containers: impl Iterator<Item = &'a Container>) -> HashSet<Source<'a>> {
    let mut all: HashSet<_> = containers.flat_map(of_environment).collect();
    all.extend(spec(pod).image_pull_secrets.iter().flatten().map(|secret| Source::Secret(&secret.name)));
    for volume in spec(pod).volumes.iter().flatten() {
        all.extend(volume.config_map.iter().map(|map| Source::ConfigMap(&map.name)));
        all.extend(
            volume.secret.iter().filter_map(|secret| secret.secret_name.as_deref()).map(Source::Secret),
        );
        for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
            all.extend(source.config_map.iter().map(|map| Source::ConfigMap(&map.name)));
            all.extend(source.secret.iter().map(|secret| Source::Secret(&secret.name)));
        }
    }
    all
}

/// What is copied for the pull and the creation of every container.
fn shared_bytes(pod: &Pod) -> usize {
    let (spec, metadata) = (spec(pod), &pod.metadata);
    let entries = metadata.labels.iter().chain(&metadata.annotations).flatten();
    let settings = serde_json::to_vec(&(&spec.security_context, &spec.dns_config, &spec.host_aliases));
    entries.map(|(key, value)| key.len() + value.len() + ENTRY_BYTES).sum::<usize>()
        + host_ports(pod).count() * ENTRY_BYTES
        + settings.map_or(0, |json| json.len())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::pod;

    fn secrets(names: std::ops::Range<usize>) -> Value {
        let from: Value = names.map(|n| json!({"secretRef": {"name": n.to_string()}})).collect();
        json!({"containers": [{"name": "c", "envFrom": from}]})
    }

    #[test]
    fn each_limit_is_inclusive_and_named() {
        let limited = |limit: usize, what: &str, spec: &dyn Fn(usize) -> Value| {
            assert_eq!(check(&pod(spec(limit))), Ok(()));
            let error = check(&pod(spec(limit + 1))).unwrap_err().to_string();
            assert_eq!(error, format!("{} {what} exceed the limit of {limit}", limit + 1));
        };
        let with = |field: &str, item: Value, n| json!({"containers": [{"name": "c", field: vec![item; n]}]});
        limited(256, "containers", &|n| json!({"ephemeralContainers": vec![json!({"name": "e"}); n]}));
        limited(4096, "volume mounts and devices", &|n| with("volumeMounts", json!({}), n));
        limited(2048, "host ports", &|n| with("ports", json!({"hostPort": 1}), n));
        limited(256, "capabilities of a container", &|n| {
            let capabilities = json!({"add": vec!["KILL"; n - 1], "drop": ["ALL"]});
            json!({"containers": [{"name": "c", "securityContext": {"capabilities": capabilities}}]})
        });
        limited(
            64,
            "resource names",
            &|n| json!({"overhead": (0..n).map(|n| (n.to_string(), "1")).collect::<Value>()}),
        );
        limited(256, "variables from files", &|n| with("env", json!({"valueFrom": {"fileKeyRef": {}}}), n));
        limited(512, "ConfigMaps and Secrets", &|n| secrets(0..n));
    }

    #[test]
    fn metadata_counts_once_for_each_container() {
        for (count, fits) in [(60, true), (70, false)] {
            let mut pod = pod(json!({"containers": vec![json!({"name": "c"}); count]}));
            pod.metadata.annotations = Some([("a".to_owned(), "x".repeat(256 << 10))].into());
            assert_eq!(check(&pod).is_ok(), fits);
        }
    }

    #[test]
    fn only_the_namespace_that_fills_its_limit_is_refused() {
        let others = [0..500, 500..1000].map(|names| Arc::new(pod(secrets(names))));
        assert_eq!(check_namespace(&pod(secrets(900..1100)), &others, 110), Ok(()));
        let mut more = pod(secrets(900..1101));
        assert_eq!(check_namespace(&more, &others, 110).unwrap_err().count, 1101);
        more.metadata.namespace = Some("other".to_owned());
        assert_eq!(check_namespace(&more, &others, 110), Ok(()));
    }
}
