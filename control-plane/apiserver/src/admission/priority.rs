//! The plugin `Priority`: a pod gets the priority and the preemption policy of its PriorityClass.
//!
//! Upstream: `plugin/pkg/admission/priority`.

use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;

use super::attributes::{forbidden, project};
use super::{AdmissionPlugin, Attributes, MutableAttributes};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::Target;
use crate::resource::{Registry, Resource};

/// What the plugin reads of a PriorityClass.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PriorityClass {
    metadata: Metadata,
    value: Option<i64>,
    global_default: Option<bool>,
    preemption_policy: Option<String>,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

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
    async fn class(&self, listers: &dyn Listers, name: &str) -> Result<Option<PriorityClass>> {
        if !name.is_empty() {
            return match listers.get_shared(&Target::new(&self.classes, "", name), false).await {
                Err(error) if error.is_not_found() => Ok(None),
                found => found.and_then(|found| project(&found)).map(Some),
            };
        }
        let (classes, _) = listers.caches().of(&self.classes)?.objects("").await?;
        // The field is omitted if false, so most classes need no decoding.
        let classes = classes.iter().filter(|class| {
            std::str::from_utf8(class.json()).is_ok_and(|json| json.contains("globalDefault"))
        });
        let classes = classes.filter_map(|class| project::<PriorityClass>(class).ok());
        // Of several defaults, the lowest.
        Ok(classes.filter(|class| class.global_default == Some(true)).min_by_key(|class| class.value))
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
            Some(class) => (class.value.unwrap_or(0), class.preemption_policy.as_deref()),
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
            pod["spec"]["priorityClassName"] = class.metadata.name.as_str().into();
        }
        pod["spec"]["priority"] = value.into();
        let policy = policy.unwrap_or("PreemptLowerPriority");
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
        let name = default.metadata.name;
        if name == attributes.target.name {
            return Ok(());
        }
        let why = format!("PriorityClass {name} is already marked as default. Only one default can exist");
        Err(forbidden(attributes.target, why))
    }
}
