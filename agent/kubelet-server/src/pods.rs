//! `/pods` and `/runningpods/`, and a pod's containers by name.
//!
//! Upstream: `getPods` and `GetRunningPods`.

use std::collections::BTreeMap;

use skiff_cri::{Cri, labels, pb};
use skiff_kube::core::{Container, Pod};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Object, pod};

use crate::response::{HttpError, JSON, Response, Result, whole};

pub(crate) fn list<'a>(pods: impl Iterator<Item = &'a Pod>) -> Response {
    let mut json = br#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":["#.to_vec();
    for (index, pod) in pods.enumerate() {
        if index > 0 {
            json.push(b',');
        }
        json.extend(pod.encode());
    }
    json.extend(b"]}\n");
    whole(JSON, json)
}

/// The pods that the runtime runs, whether or not the kubelet wants them.
pub(crate) async fn running(cri: &Cri) -> Result {
    fn entry<'a>(pods: &'a mut BTreeMap<String, Pod>, of: &BTreeMap<String, String>) -> Option<&'a mut Pod> {
        let uid = of.get(labels::POD_UID)?;
        let metadata = ObjectMeta {
            name: of.get(labels::POD_NAME).cloned(),
            namespace: of.get(labels::POD_NAMESPACE).cloned(),
            uid: Some(uid.clone()),
            ..ObjectMeta::default()
        };
        Some(pods.entry(uid.clone()).or_insert(Pod {
            metadata,
            spec: Some(Default::default()),
            status: None,
        }))
    }

    let (sandboxes, containers) =
        tokio::try_join!(cri.sandboxes(None), cri.containers(None)).map_err(HttpError::internal)?;
    let mut pods = BTreeMap::new();
    for sandbox in sandboxes.iter().filter(|sandbox| sandbox.state() == pb::PodSandboxState::SandboxReady) {
        entry(&mut pods, &sandbox.labels);
    }
    for container in containers.into_iter().filter(|c| c.state() == pb::ContainerState::ContainerRunning) {
        if let Some(pod) = entry(&mut pods, &container.labels) {
            pod.spec.get_or_insert_default().containers.push(Container {
                name: container.metadata.unwrap_or_default().name,
                image: container.image.map(|spec| spec.image),
                ..Container::default()
            });
        }
    }
    Ok(list(pods.values()))
}

/// Whether a container, init container or ephemeral container has a terminal; `None` if there is none such.
pub(crate) fn container_tty(pod: &Pod, name: &str) -> Option<bool> {
    let ephemeral = pod::spec(pod).ephemeral_containers.iter().flatten().map(|c| (&c.name, c.tty));
    let (_, tty) =
        pod::containers(pod).map(|c| (&c.name, c.tty)).chain(ephemeral).find(|(n, _)| *n == name)?;
    Some(tty == Some(true))
}
