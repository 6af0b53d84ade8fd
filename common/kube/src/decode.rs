//! Decodes objects that the API accepts and k8s-openapi does not. Without this, one such object would stop the
//! controller that reads it.

use k8s_openapi::jiff::Timestamp;
use parking_lot::ReentrantMutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::runtime::{Handle, RuntimeFlavor};

/// A text of this size takes milliseconds to decode.
const OFFLOAD_BYTES: usize = 256 << 10;
/// The latest time that jiff, and so `meta::Time`, can hold. The API takes all of the year 9999.
const MAX_TIME: &str = "9999-12-30T22:00:00Z";
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";
/// Maps with users' keys, whose values are no times whatever they look like.
const USER_MAPS: [&str; 7] =
    ["annotations", "data", "labels", "matchLabels", "nodeSelector", "selector", "volumeAttributes"];

/// `serde_json::from_slice`, tried again on the repaired text where it fails. Other tasks go on while a large text is
/// decoded.
pub fn decode<T: DeserializeOwned>(json: &[u8]) -> Result<T, serde_json::Error> {
    let decode = || {
        serde_json::from_slice(json).or_else(|error| serde_json::from_slice(&repaired(json).ok_or(error)?))
    };
    let mut decoded = None;
    if json.len() >= OFFLOAD_BYTES {
        offload(&mut || decoded = Some(decode()));
    }
    decoded.unwrap_or_else(decode)
}

/// Hands this worker's other tasks to another thread, and runs `work`; does nothing unless the runtime has workers.
/// A dozen controllers decode each change of an object, and would keep every worker from the renewal of their Leases.
/// They take turns, which leaves processors for the rest.
fn offload(work: &mut dyn FnMut()) {
    // Reentrant, since a `Deserialize` may itself decode.
    static TURN: ReentrantMutex<()> = ReentrantMutex::new(());
    if Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        tokio::task::block_in_place(|| {
            let _turn = TURN.lock();
            work();
        });
    }
}

fn repaired(json: &[u8]) -> Option<Vec<u8>> {
    let mut object: Value = serde_json::from_slice(json).ok()?;
    repair(&mut object);
    serde_json::to_vec(&object).ok()
}

/// Makes an object fit its struct: clamps times, gives required ones that are null Go's zero time, and removes
/// the apiVersion and kind of claim templates.
pub fn repair(object: &mut Value) {
    repair_times(object);
    // A StatefulSet's claim templates may have any apiVersion and kind.
    if let Some(Value::Array(templates)) = object.pointer_mut("/spec/volumeClaimTemplates") {
        for template in templates.iter_mut().filter_map(Value::as_object_mut) {
            template.retain(|field, _| field != "apiVersion" && field != "kind");
        }
    }
}

/// Whether a time is Go's zero time, which stands for one that was not set.
pub fn is_zero_time(time: Timestamp) -> bool {
    ZERO_TIME.parse().is_ok_and(|zero: Timestamp| zero == time)
}

/// The parser has bounded the depth.
fn repair_times(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(repair_times),
        Value::Object(fields) => {
            for (name, value) in fields.iter_mut().filter(|(name, _)| !USER_MAPS.contains(&name.as_str())) {
                let is_time =
                    ["Time", "Timestamp", "At", "time", "timeAdded"].iter().any(|end| name.ends_with(end));
                match value {
                    Value::String(text) if is_time && is_too_late(text) => MAX_TIME.clone_into(text),
                    Value::Null if name == "lastTransitionTime" || name == "lastObservedTime" => {
                        *value = ZERO_TIME.into();
                    }
                    value => repair_times(value),
                }
            }
        }
        _ => {}
    }
}

/// Stored times are in UTC. Earlier releases stored a deletionTimestamp beyond 9999 with a sign.
fn is_too_late(time: &str) -> bool {
    time.starts_with('+') || time.starts_with("9999-12-3") && time[8..] >= MAX_TIME[8..MAX_TIME.len() - 1]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer};
    use serde_json::json;

    use super::*;
    use crate::Object;
    use crate::api::apps::v1::StatefulSet;
    use crate::core::Pod;
    use crate::testing::object;

    fn large_text() -> Vec<u8> {
        json!("x".repeat(OFFLOAD_BYTES)).to_string().into_bytes()
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_large_text_is_decoded() {
        /// Decodes only once a task that it has spawned has run.
        struct Slow;
        impl<'de> Deserialize<'de> for Slow {
            fn deserialize<D: Deserializer<'de>>(text: D) -> Result<Slow, D::Error> {
                let (ran, has_run) = std::sync::mpsc::channel();
                tokio::spawn(async move { ran.send(()) });
                has_run.recv_timeout(Duration::from_secs(60)).unwrap();
                String::deserialize(text).map(|_| Slow)
            }
        }
        assert!(tokio::spawn(async { decode::<Slow>(&large_text()).is_ok() }).await.unwrap());
    }

    #[tokio::test]
    async fn a_large_text_is_decoded_on_a_runtime_of_one_thread() {
        assert_eq!(decode::<String>(&large_text()).unwrap().len(), OFFLOAD_BYTES);
    }

    #[test]
    fn a_claim_template_may_have_any_api_version_and_kind() {
        let template = json!({"apiVersion": "apps/v1", "kind": "PVC", "metadata": {"name": "data"}});
        let set: StatefulSet = object(json!({"spec": {"volumeClaimTemplates": [template]}}));
        assert_eq!(set.spec.unwrap().volume_claim_templates.unwrap()[0].name(), "data");
    }

    #[test]
    fn times_beyond_the_range_are_clamped_and_nothing_else() {
        let never = "9999-12-31T23:59:59Z";
        let pod: Pod = object(json!({
            "metadata": {"deletionTimestamp": "+33715-09-22T07:00:00Z", "annotations": {"endTime": never}},
            "status": {"message": never, "startTime": "9999-12-30T21:59:59Z", "conditions": [
                {"type": "A", "status": "True", "lastTransitionTime": never}]},
        }));
        assert_eq!(
            (json!(pod.metadata.deletion_timestamp), pod.annotation("endTime")),
            (json!(MAX_TIME), Some(never))
        );
        let status = json!(pod.status);
        assert_eq!(status["conditions"][0]["lastTransitionTime"], MAX_TIME);
        assert_eq!(
            (&status["message"], &status["startTime"]),
            (&json!(never), &json!("9999-12-30T21:59:59Z"))
        );
        assert!(decode::<Pod>(br#"{"status": {"startTime": "soon"}}"#).is_err());
    }
}
