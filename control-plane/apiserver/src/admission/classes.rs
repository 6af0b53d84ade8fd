//! The plugins `RuntimeClass`, `DefaultStorageClass` and `DefaultIngressClass`: pods get the overhead and scheduling
//! of their RuntimeClass; claims and ingresses that name no class get the default one.
//!
//! Upstream: `plugin/pkg/admission/runtimeclass`, `storage/storageclass/setdefault`, `network/defaultingressclass`.

use std::cmp::Reverse;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, json};

use super::config::Plugin;
use super::{AdmissionPlugin, MutableAttributes, Operation};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::quota::STORAGE_CLASS_ANNOTATION;
use crate::request::Target;
use crate::resource::{Registry, Resource};

/// The annotations of the default StorageClass.
const STORAGE: &[&str] = skiff_kube::storage::DEFAULT_CLASS_ANNOTATIONS;
/// The annotation of the default IngressClass.
const INGRESS: &str = "ingressclass.kubernetes.io/is-default-class";
/// The legacy annotation that preceded `ingressClassName`.
const OLD_INGRESS: &str = "kubernetes.io/ingress.class";

/// The plugins `RuntimeClass`, `DefaultStorageClass` and `DefaultIngressClass`.
pub struct Classes {
    runtimes: Arc<Resource>,
    storage: Arc<Resource>,
    ingresses: Arc<Resource>,
    /// Which of the three plugins it is; none for all.
    plugin: Option<Plugin>,
}

impl Classes {
    /// Creates the plugins.
    ///
    /// # Errors
    /// The registry lacks one of the class resources.
    pub fn new(registry: &Registry) -> Result<Classes> {
        let of =
            |group, plural| registry.get(group, "v1", plural).cloned().ok_or_else(Error::unknown_resource);
        Ok(Classes {
            runtimes: of("node.k8s.io", "runtimeclasses")?,
            storage: of("storage.k8s.io", "storageclasses")?,
            ingresses: of("networking.k8s.io", "ingressclasses")?,
            plugin: None,
        })
    }

    /// Restricts it to one of the three plugins.
    pub(super) fn only(self, plugin: Plugin) -> Classes {
        Classes { plugin: Some(plugin), ..self }
    }

    /// The name of the default class; the newest if there are several.
    async fn for_all(
        &self,
        listers: &dyn Listers,
        classes: &Arc<Resource>,
        marks: &[&str],
    ) -> Result<Option<String>> {
        let (all, _) = listers.caches().of(classes)?.objects("").await?;
        let marked = all.iter().filter_map(|class| class.value().ok());
        let marked =
            marked.filter(|class| marks.iter().any(|mark| class["metadata"]["annotations"][mark] == "true"));
        let named = marked.map(|class| {
            let text = |field| object::text(&class, field).to_owned();
            (text("metadata.creationTimestamp"), Reverse(text("metadata.name")))
        });
        Ok(named.max().map(|(_, Reverse(name))| name))
    }

    /// Applies a pod's RuntimeClass.
    async fn run(&self, listers: &dyn Listers, target: &Target, pod: &mut Value) -> Result<()> {
        let refuse = |why: String| Err(Error::forbidden(&target.resource, &target.name, why));
        let is_empty = |amounts: &Value| amounts.as_object().is_none_or(serde_json::Map::is_empty);
        let name = object::text(pod, "spec.runtimeClassName").to_owned();
        let class = match name.as_str() {
            "" => Value::Null,
            name => match listers.get(&Target::new(&self.runtimes, "", name), false).await {
                Err(error) if error.is_not_found() => {
                    return refuse(format!("pod rejected: RuntimeClass {name:?} not found"));
                }
                found => found?.value()?,
            },
        };
        let (own, fixed) = (&pod["spec"]["overhead"], &class["overhead"]["podFixed"]);
        match (is_empty(own), is_empty(fixed)) {
            (true, false) => pod["spec"]["overhead"] = fixed.clone(),
            (false, true) => {
                let why =
                    "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead";
                return refuse(why.to_owned());
            }
            (false, false) if own != fixed => {
                let why = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";
                return refuse(why.to_owned());
            }
            _ => {}
        }
        merge_scheduling(&mut pod["spec"], &class["scheduling"]).or_else(refuse)
    }
}

/// Merges a RuntimeClass's scheduling into a pod, or reports the conflict.
fn merge_scheduling(spec: &mut Value, scheduling: &Value) -> Result<(), String> {
    for (label, value) in scheduling["nodeSelector"].as_object().into_iter().flatten() {
        let own = &spec["nodeSelector"][label.as_str()];
        if !own.is_null() && own != value {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{label}] = {}; pod.spec.nodeSelector[{label}] = {}",
                text(value),
                text(own)
            ));
        }
        spec["nodeSelector"][label.as_str()] = value.clone();
    }
    for toleration in scheduling["tolerations"].as_array().into_iter().flatten() {
        match spec["tolerations"].as_array_mut() {
            Some(own) if own.contains(toleration) => {}
            Some(own) => own.push(toleration.clone()),
            None => spec["tolerations"] = json!([toleration]),
        }
    }
    Ok(())
}

#[async_trait]
impl AdmissionPlugin for Classes {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let target = attrs.target;
        let is_new = attrs.operation == Operation::Create && target.part.is_none();
        let (true, Some(object)) = (is_new, attrs.object) else { return Ok(()) };
        let is = |plugin| self.plugin.is_none_or(|own| own == plugin);
        let (field, class) = match target.resource.builtin() {
            "Pod" if is(Plugin::RuntimeClass) => return self.run(listers, target, object).await,
            "PersistentVolumeClaim"
                if is(Plugin::DefaultStorageClass)
                    && object["spec"]["storageClassName"].is_null()
                    && object["metadata"]["annotations"][STORAGE_CLASS_ANNOTATION].is_null() =>
            {
                ("storageClassName", self.for_all(listers, &self.storage, STORAGE).await?)
            }
            "Ingress"
                if is(Plugin::DefaultIngressClass)
                    && object["spec"]["ingressClassName"].is_null()
                    && object["metadata"]["annotations"][OLD_INGRESS].is_null() =>
            {
                ("ingressClassName", self.for_all(listers, &self.ingresses, &[INGRESS]).await?)
            }
            _ => return Ok(()),
        };
        if let Some(class) = class {
            object["spec"][field] = class.into();
        }
        Ok(())
    }
}
