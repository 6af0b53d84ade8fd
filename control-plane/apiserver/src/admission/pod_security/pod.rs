//! The pod and pod template fields that checks read.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Map, Value};
use skiff_kube::core::{Container, PodOS, PodSecurityContext, SecurityContext};

use super::checks::named;
use crate::error::{Error, Result};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Pod {
    metadata: Option<Metadata>,
    pub(super) spec: Spec,
}

#[derive(Debug, Deserialize)]
struct Metadata {
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    init_containers: Option<Vec<Container>>,
    containers: Option<Vec<Container>>,
    ephemeral_containers: Option<Vec<Container>>,
    pub(super) security_context: Option<PodSecurityContext>,
    /// Untyped, so that a source which is added to the API is forbidden until it is allowed.
    volumes: Option<Vec<Map<String, Value>>>,
    pub(super) host_network: Option<bool>,
    #[serde(rename = "hostPID")]
    pub(super) host_pid: Option<bool>,
    #[serde(rename = "hostIPC")]
    pub(super) host_ipc: Option<bool>,
    host_users: Option<bool>,
    os: Option<PodOS>,
    pub(super) runtime_class_name: Option<String>,
}

/// The parts of a pod that set a forbidden value.
pub(super) struct Offenders<T> {
    /// `pod`, `containers "a", "b"`.
    pub(super) setters: Vec<String>,
    pub(super) containers: usize,
    /// Sorted, each once.
    pub(super) values: Vec<T>,
}

impl<T> Offenders<T> {
    pub(super) fn who(&self) -> String {
        self.setters.join(" and ")
    }
}

impl Pod {
    pub(super) fn read(object: &Value) -> Result<Pod> {
        Pod::deserialize(object).map_err(|error| Error::bad_request(format!("failed to decode pod: {error}")))
    }

    pub(super) fn annotations(&self) -> impl Iterator<Item = (&String, &String)> {
        self.metadata.iter().flat_map(|metadata| metadata.annotations.iter().flatten())
    }

    pub(super) fn containers(&self) -> impl Iterator<Item = &Container> {
        let Spec { init_containers, containers, ephemeral_containers, .. } = &self.spec;
        init_containers.iter().chain(containers).chain(ephemeral_containers).flatten()
    }

    /// The name of each volume with the types of its sources.
    pub(super) fn volumes(&self) -> impl Iterator<Item = (&str, Vec<&str>)> {
        self.spec.volumes.iter().flatten().map(|volume| {
            let sources = volume.iter().filter(|(field, source)| *field != "name" && !source.is_null());
            let name = volume.get("name").and_then(Value::as_str).unwrap_or_default();
            (name, sources.map(|(field, _)| field.as_str()).collect())
        })
    }

    pub(super) fn is_windows(&self) -> bool {
        self.spec.os.as_ref().is_some_and(|os| os.name == "windows")
    }

    pub(super) fn has_user_namespace(&self) -> bool {
        self.spec.host_users == Some(false)
    }

    /// `containers "a", "b"` for those that `is_meant`, if there are any.
    pub(super) fn containers_where(
        &self,
        is_meant: impl Fn(Option<&SecurityContext>) -> bool,
    ) -> Option<String> {
        let offence =
            self.offence(None, |container| is_meant(container.security_context.as_ref()).then_some(()));
        offence.map(|offence| offence.who())
    }

    /// Collects the forbidden values of the pod itself and of each container.
    pub(super) fn offence<'a, T: Ord, I: IntoIterator<Item = T>>(
        &'a self,
        of_pod: I,
        of_container: impl Fn(&'a Container) -> I,
    ) -> Option<Offenders<T>> {
        let mut values: Vec<T> = of_pod.into_iter().collect();
        let mut setters = if values.is_empty() { Vec::new() } else { vec!["pod".to_owned()] };
        let mut names = Vec::new();
        for container in self.containers() {
            let before = values.len();
            values.extend(of_container(container));
            if values.len() > before {
                names.push(container.name.as_str());
            }
        }
        if !names.is_empty() {
            setters.push(named("container", &names));
        }
        values.sort();
        values.dedup();
        (!values.is_empty()).then_some(Offenders { setters, containers: names.len(), values })
    }
}
