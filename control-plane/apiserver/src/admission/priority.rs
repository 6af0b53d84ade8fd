//! The plugin `Priority`: a pod gets the priority and the preemption policy of its PriorityClass.
//!
//! Upstream: `plugin/pkg/admission/priority`.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::attributes::forbidden;
use super::{AdmissionPlugin, Attributes, MutableAttributes};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::Target;
use crate::resource::{Registry, Resource};

/// Sets the priority of pods.
pub struct Priority {
    classes: Arc<Resource>,
}

impl Priority {
    /// Creates the plugin.
    ///
    /// # Errors
    /// The registry has no PriorityClasses.
    pub fn new(registry: &Registry) -> Result<Priority> {
        let classes = registry.get("scheduling.k8s.io", "v1", "priorityclasses").cloned();
        Ok(Priority { classes: classes.ok_or_else(Error::unknown_resource)? })
    }

    /// The PriorityClass of a name; the global default if it is empty.
    async fn class(&self, listers: &dyn Listers, name: &str) -> Result<Option<Value>> {
        if !name.is_empty() {
            return match listers.get(&Target::new(&self.classes, "", name), false).await {
                Err(error) if error.code() == 404 => Ok(None),
                found => found?.value().map(Some),
            };
        }
        let (classes, _) = listers.caches().of(&self.classes)?.objects("").await?;
        let classes = classes.iter().filter_map(|class| class.value().ok());
        // Of several defaults, the lowest.
        Ok(classes
            .filter(|class| object::flag(class, "globalDefault"))
            .min_by_key(|class| class["value"].as_i64()))
    }
}

#[async_trait]
impl AdmissionPlugin for Priority {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let (target, old) = (attrs.target, attrs.old);
        let Some(pod) = attrs.written("Pod") else { return Ok(()) };
        if let Some(old) = old {
            // A replacement made from the original manifest lacks what was set here.
            for field in ["priority", "preemptionPolicy"] {
                if let (None, Some(value)) = (pod["spec"].get(field), old["spec"].get(field)) {
                    pod["spec"][field] = value.clone();
                }
            }
            return Ok(());
        }
        let name = object::text(pod, "spec.priorityClassName").to_owned();
        let class = self.class(listers, &name).await?;
        if class.is_none() && !name.is_empty() {
            let why = format!("no PriorityClass with name {name} was found");
            return Err(forbidden(target, why));
        }
        let (value, policy) = match &class {
            Some(class) => (class["value"].as_i64().unwrap_or(0), class.get("preemptionPolicy").cloned()),
            None => (0, None),
        };
        let own = pod["spec"]["priority"].as_i64();
        if own.is_some_and(|own| own != value) {
            let why = format!(
                "the integer value of priority ({}) must not be provided in pod spec; priority admission controller \
                 computed {value} from the given PriorityClass name",
                own.unwrap_or(0)
            );
            return Err(forbidden(target, why));
        }
        if let Some(class) = &class {
            pod["spec"]["priorityClassName"] = class["metadata"]["name"].clone();
        }
        pod["spec"]["priority"] = value.into();
        let policy = policy.as_ref().and_then(Value::as_str).unwrap_or("PreemptLowerPriority");
        if let Some(own) = pod["spec"]["preemptionPolicy"].as_str().filter(|own| *own != policy) {
            let why = format!(
                "the string value of PreemptionPolicy ({own}) must not be provided in pod spec; priority admission \
                 controller computed {policy} from the given PriorityClass name"
            );
            return Err(forbidden(target, why));
        }
        pod["spec"]["preemptionPolicy"] = policy.into();
        Ok(())
    }

    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        if !attributes.written("PriorityClass").is_some_and(|class| object::flag(class, "globalDefault")) {
            return Ok(());
        }
        let Some(default) = self.class(listers, "").await? else { return Ok(()) };
        let name = object::text(&default, "metadata.name");
        if name == attributes.target.name {
            return Ok(());
        }
        let why = format!("PriorityClass {name} is already marked as default. Only one default can exist");
        Err(forbidden(attributes.target, why))
    }
}
