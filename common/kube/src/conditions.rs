//! The conditions in a status, whatever their kind. Upstream: `meta.SetStatusCondition` and its copies per kind.

use k8s_openapi::api::{apps, autoscaling, batch, certificates};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions;

use crate::meta::Time;
use crate::{core, meta, now};

/// What all kinds of condition share.
pub trait Condition {
    /// One without a type and a status.
    fn blank() -> Self;

    /// Its `type`.
    fn type_(&self) -> &str;

    /// `True`, `False` or `Unknown`.
    fn status(&self) -> &str;

    /// Sets its `type`, `status` and `lastTransitionTime`.
    fn transition(&mut self, type_: &str, status: &str, time: Time);

    /// Sets its `reason` and `message`.
    fn explain(&mut self, reason: &str, message: &str);
}

macro_rules! blank {
    () => {
        Self::default()
    };
    ($blank:expr) => {
        $blank
    };
}

macro_rules! conditions {
    ($($kind:ty $(= $blank:expr)?),* $(,)?) => {$(
        // The fields are optional in some kinds and not in others.
        #[allow(clippy::useless_conversion)]
        impl Condition for $kind {
            fn blank() -> Self {
                blank!($($blank)?)
            }

            fn type_(&self) -> &str {
                &self.type_
            }

            fn status(&self) -> &str {
                &self.status
            }

            fn transition(&mut self, type_: &str, status: &str, time: Time) {
                (self.type_, self.status) = (type_.to_owned(), status.to_owned());
                self.last_transition_time = time.into();
            }

            fn explain(&mut self, reason: &str, message: &str) {
                (self.reason, self.message) = (Text::new(reason), Text::new(message));
            }
        }
    )*};
}

/// A string field, which is left out where it is empty and optional.
trait Text {
    fn new(text: &str) -> Self;
}

impl Text for String {
    fn new(text: &str) -> Self {
        text.to_owned()
    }
}

impl Text for Option<String> {
    fn new(text: &str) -> Self {
        (!text.is_empty()).then(|| text.to_owned())
    }
}

conditions![
    apiextensions::v1::CustomResourceDefinitionCondition,
    apps::v1::DeploymentCondition,
    apps::v1::ReplicaSetCondition,
    autoscaling::v2::HorizontalPodAutoscalerCondition,
    batch::v1::JobCondition,
    certificates::v1::CertificateSigningRequestCondition,
    core::NodeCondition,
    core::PodCondition,
    core::ReplicationControllerCondition,
    meta::Condition = meta::Condition {
        type_: String::new(),
        status: String::new(),
        reason: String::new(),
        message: String::new(),
        last_transition_time: now(),
        observed_generation: None,
    },
];

/// The condition of a type.
pub fn find<'a, C: Condition>(conditions: &'a Option<Vec<C>>, type_: &str) -> Option<&'a C> {
    conditions.iter().flatten().find(|condition| condition.type_() == type_)
}

/// Whether the condition of a type is `True`.
pub fn is_true<C: Condition>(conditions: &Option<Vec<C>>, type_: &str) -> bool {
    find(conditions, type_).is_some_and(|condition| condition.status() == "True")
}

/// Adds or updates a condition. `lastTransitionTime` changes only with the status; other times stay.
pub fn set<'a, C: Condition>(
    conditions: &'a mut Option<Vec<C>>,
    type_: &str,
    status: &str,
    reason: &str,
    message: &str,
) -> &'a mut C {
    let conditions = conditions.get_or_insert_default();
    let index =
        conditions.iter().position(|condition| condition.type_() == type_).unwrap_or(conditions.len());
    if index == conditions.len() {
        conditions.push(C::blank());
    }
    let condition = &mut conditions[index];
    if condition.status() != status {
        condition.transition(type_, status, now());
    }
    condition.explain(reason, message);
    condition
}

/// Removes the condition of a type, and the list with the last one.
pub fn remove<C: Condition>(conditions: &mut Option<Vec<C>>, type_: &str) {
    if let Some(list) = conditions {
        list.retain(|condition| condition.type_() != type_);
    }
    conditions.take_if(|list| list.is_empty());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time;

    #[test]
    fn the_transition_time_changes_only_with_the_status() {
        let mut conditions: Option<Vec<core::PodCondition>> = None;
        set(&mut conditions, "Ready", "False", "A", "a").last_transition_time = Some(time(1));
        let reworded = set(&mut conditions, "Ready", "False", "B", "");
        assert_eq!((&reworded.last_transition_time, &reworded.message), (&Some(time(1)), &None));
        assert_ne!(set(&mut conditions, "Ready", "True", "", "").last_transition_time, Some(time(1)));
        assert!(is_true(&conditions, "Ready"));
        remove(&mut conditions, "Ready");
        assert_eq!(conditions, None);
    }
}
