//! What a pod wants of its node, read once for each pod.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;
use skiff_apiserver::selector::LabelSelector;
use skiff_apiserver::storage::Stored;

use super::resources::Resources;
use crate::key::Key;
use crate::placement::{NodeAffinity, Toleration};

/// What a pod wants.
#[derive(Debug)]
pub(super) struct Wish {
    pub(super) key: Key,
    pub(super) uid: String,
    pub(super) labels: BTreeMap<String, String>,
    /// Whoever looks after it: its pods are spread.
    pub(super) controller: Option<Box<str>>,
    pub(super) created: i64,
    pub(super) resources: Resources,
    /// The same, with the usual amounts where it asks for nothing.
    pub(super) about: Resources,
    pub(super) ports: Vec<Port>,
    /// Each without a tag is the newest one.
    pub(super) images: Vec<String>,
    pub(super) priority: i64,
    /// Others may have to go for it.
    pub(super) preempts: bool,
    pub(super) spread: Vec<Spread>,
    /// Pods that must be near, and that must not.
    pub(super) near: Vec<Term>,
    pub(super) apart: Vec<Term>,
    /// The same as far as that is possible, with what it counts; less than nothing where they
    /// should not be near.
    pub(super) likes: Vec<(i64, Term)>,
    spec: Spec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    node_name: Option<String>,
    scheduler_name: Option<String>,
    scheduling_gates: Option<Vec<Value>>,
    node_selector: Option<BTreeMap<String, String>>,
    tolerations: Option<Vec<Toleration>>,
    affinity: Option<Affinity>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Affinity {
    node_affinity: Option<NodeAffinity>,
}

/// A port of the node itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Port {
    number: i64,
    protocol: String,
    /// Of one address; empty for all.
    address: String,
}

impl Port {
    pub(super) fn clashes(&self, other: &Port) -> bool {
        self.number == other.number
            && self.protocol == other.protocol
            && (self.address.is_empty() || other.address.is_empty() || self.address == other.address)
    }
}

/// Other pods, and what "near" means.
#[derive(Debug, Clone)]
pub(super) struct Term {
    /// Nodes with the same value of this label are near to each other.
    pub(super) topology: String,
    selector: LabelSelector,
    /// Of which namespaces; none for all.
    namespaces: Option<Vec<String>>,
}

/// How evenly pods are to be spread.
#[derive(Debug, Clone)]
pub(super) struct Spread {
    pub(super) topology: String,
    pub(super) skew: i64,
    /// It must be so, and not only as far as possible.
    pub(super) must: bool,
    pub(super) domains: i64,
    selector: LabelSelector,
}

impl Term {
    /// `labels` are those of the pod that says it.
    fn read(term: &Value, namespace: &str, labels: &BTreeMap<String, String>) -> Option<Term> {
        let mut selector = term["labelSelector"].clone();
        add_keys(&mut selector, &term["matchLabelKeys"], labels);
        let names = term["namespaces"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let mut names: Vec<String> = names.map(str::to_owned).collect();
        let all = term["namespaceSelector"].is_object();
        if names.is_empty() {
            names.push(namespace.to_owned());
        }
        Some(Term {
            topology: object::text(term, "topologyKey").to_owned(),
            selector: LabelSelector::from_object(selector.as_object().map(|_| &selector)?).ok()?,
            namespaces: (!all).then_some(names),
        })
    }

    pub(super) fn selects(&self, pod: &Wish) -> bool {
        self.namespaces.as_ref().is_none_or(|names| names.contains(&pod.key.namespace))
            && self.selector.matches(|key| pod.labels.get(key).map(String::as_str))
    }
}

impl Spread {
    fn read(constraint: &Value, labels: &BTreeMap<String, String>) -> Option<Spread> {
        let mut selector = constraint["labelSelector"].clone();
        add_keys(&mut selector, &constraint["matchLabelKeys"], labels);
        Some(Spread {
            topology: object::text(constraint, "topologyKey").to_owned(),
            skew: constraint["maxSkew"].as_i64().unwrap_or(1).max(1),
            must: constraint["whenUnsatisfiable"] != "ScheduleAnyway",
            domains: constraint["minDomains"].as_i64().unwrap_or(1),
            selector: LabelSelector::from_object(&selector).ok()?,
        })
    }

    pub(super) fn selects(&self, of: &Wish, pod: &Wish) -> bool {
        of.key.namespace == pod.key.namespace
            && self.selector.matches(|key| pod.labels.get(key).map(String::as_str))
    }
}

/// Pods must also have these labels as the one that says so has them.
fn add_keys(selector: &mut Value, keys: &Value, labels: &BTreeMap<String, String>) {
    for key in keys.as_array().into_iter().flatten().filter_map(Value::as_str) {
        if let Some(value) = labels.get(key) {
            selector["matchLabels"][key] = value.clone().into();
        }
    }
}

impl Wish {
    /// # Errors
    /// 500: it is no pod.
    pub(super) fn read(stored: &Stored) -> Result<Wish> {
        let pod = stored.value()?;
        let spec = &pod["spec"];
        let labels = pod["metadata"]["labels"].as_object().into_iter().flatten();
        let labels = labels.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned()));
        let labels: BTreeMap<String, String> = labels.collect();
        let terms = |kind: &str| {
            let list = spec["affinity"][kind]["requiredDuringSchedulingIgnoredDuringExecution"].as_array();
            let list = list.into_iter().flatten();
            list.filter_map(|term| Term::read(term, stored.namespace(), &labels)).collect::<Vec<_>>()
        };
        let likes = |kind: &str, sign: i64| {
            let list = spec["affinity"][kind]["preferredDuringSchedulingIgnoredDuringExecution"].as_array();
            let read = |one: &Value| {
                let term = Term::read(&one["podAffinityTerm"], stored.namespace(), &labels)?;
                Some((sign * one["weight"].as_i64()?, term))
            };
            list.into_iter().flatten().filter_map(read).collect::<Vec<_>>()
        };
        let spread = spec["topologySpreadConstraints"].as_array().into_iter().flatten();
        let containers = spec["containers"].as_array().into_iter().flatten();
        let images = containers.clone().filter_map(|container| container["image"].as_str()).map(tagged);
        let resources = Resources::of_pod(spec);
        Ok(Wish {
            key: Key::of(stored),
            uid: object::text(&pod, "metadata.uid").to_owned(),
            controller: stored.controller().map(|controller| controller.uid.clone()),
            created: object::time(&pod, "metadata.creationTimestamp").unwrap_or(0),
            about: resources.or_usual(),
            resources,
            ports: containers.clone().flat_map(|container| ports(spec, container)).collect(),
            images: images.collect(),
            priority: spec["priority"].as_i64().unwrap_or(0),
            preempts: spec["preemptionPolicy"] != "Never",
            spread: spread.filter_map(|constraint| Spread::read(constraint, &labels)).collect(),
            near: terms("podAffinity"),
            apart: terms("podAntiAffinity"),
            likes: likes("podAffinity", 1).into_iter().chain(likes("podAntiAffinity", -1)).collect(),
            spec: serde_json::from_value(spec.clone()).map_err(Error::internal)?,
            labels,
        })
    }

    /// The node it is on; empty for none.
    pub(super) fn node(&self) -> &str {
        self.spec.node_name.as_deref().unwrap_or_default()
    }

    pub(super) fn scheduler(&self) -> &str {
        self.spec.scheduler_name.as_deref().unwrap_or("default-scheduler")
    }

    /// Somebody holds it back.
    pub(super) fn is_gated(&self) -> bool {
        self.spec.scheduling_gates.as_ref().is_some_and(|gates| !gates.is_empty())
    }

    pub(super) fn tolerations(&self) -> &[Toleration] {
        self.spec.tolerations.as_deref().unwrap_or_default()
    }

    fn affinity(&self) -> Option<&NodeAffinity> {
        self.spec.affinity.as_ref()?.node_affinity.as_ref()
    }

    /// Whether it can be on a node with these labels.
    pub(super) fn allows(&self, name: &str, label: &dyn Fn(&str) -> Option<String>) -> bool {
        let none = NodeAffinity::default();
        self.affinity().unwrap_or(&none).allows(self.spec.node_selector.as_ref(), name, label)
    }

    /// How much it likes a node with these labels.
    pub(super) fn weight(&self, name: &str, label: &dyn Fn(&str) -> Option<String>) -> i64 {
        self.affinity().map_or(0, |affinity| affinity.weight(name, label))
    }
}

/// An image as nodes list it.
fn tagged(image: &str) -> String {
    let name = image.rsplit('/').next().unwrap_or(image);
    if name.contains([':', '@']) { image.to_owned() } else { format!("{image}:latest") }
}

/// The ports of the node that a container takes.
fn ports(spec: &Value, container: &Value) -> Vec<Port> {
    let of_node = object::flag(spec, "hostNetwork");
    let ports = container["ports"].as_array().into_iter().flatten();
    let port = |port: &Value| {
        let number = port["hostPort"].as_i64().filter(|number| *number > 0);
        let number = number.or_else(|| port["containerPort"].as_i64().filter(|_| of_node))?;
        let address = object::text(port, "hostIP");
        Some(Port {
            number,
            protocol: port["protocol"].as_str().unwrap_or("TCP").to_owned(),
            address: if address == "0.0.0.0" { String::new() } else { address.to_owned() },
        })
    };
    ports.filter_map(port).collect()
}
