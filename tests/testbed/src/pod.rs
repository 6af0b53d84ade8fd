//! Pods as the API server sends them, and short ways to write them.

use std::ops::Deref;

use serde_json::{Value, json};

use crate::BUSYBOX;

/// A string; empty where there is none.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A list; empty where there is none.
pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The condition of a type in an object's status; null where there is none.
pub fn condition<'a>(object: &'a Value, kind: &str) -> &'a Value {
    let mut conditions = items(&object["status"]["conditions"]).iter();
    conditions.find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Reads a YAML document, which may be indented as a whole.
#[track_caller]
pub fn yaml(source: &str) -> Value {
    match skiff_apimachinery::yaml::parse(source) {
        Ok((document, None)) => document.into_value(),
        Ok((_, Some(duplicates))) => panic!("{duplicates} in:\n{source}"),
        Err(error) => panic!("{error} in:\n{source}"),
    }
}

/// Completes a pod's spec, written in YAML: one container unless some are given, a grace period of one
/// second, and for each container the name `main` and the image [`BUSYBOX`]. A container's `script` becomes
/// a shell command; with `serve`, the shell then stays until SIGTERM.
#[track_caller]
pub fn pod_spec(source: &str) -> Value {
    let mut spec = yaml(source);
    default(&mut spec["containers"], json!([{}]));
    default(&mut spec["terminationGracePeriodSeconds"], json!(1));
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            default(&mut container["name"], json!("main"));
            default(&mut container["image"], json!(BUSYBOX));
            let fields = container.as_object_mut().expect("a container");
            let script = fields.remove("script").map(|script| text(&script).to_owned());
            let serve = fields.remove("serve");
            let serve =
                serve.map(|script| format!("trap 'exit 0' TERM\n{}\nsleep 1000000 & wait", text(&script)));
            if let Some(script) = script.or(serve) {
                container["command"] = json!(["sh", "-c", script]);
            }
        }
    }
    spec
}

pub(crate) fn default(field: &mut Value, value: Value) {
    if field.is_null() {
        *field = value;
    }
}

/// A pod as JSON, so that tests see exactly the names that clients do.
#[derive(Debug, Clone)]
pub struct Pod(pub Value);

impl Deref for Pod {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.0
    }
}

impl Pod {
    /// Its name.
    pub fn name(&self) -> &str {
        text(&self["metadata"]["name"])
    }

    /// Its UID.
    pub fn uid(&self) -> &str {
        text(&self["metadata"]["uid"])
    }

    /// Its node.
    pub fn node(&self) -> &str {
        text(&self["spec"]["nodeName"])
    }

    /// Its phase.
    pub fn phase(&self) -> &str {
        text(&self["status"]["phase"])
    }

    /// Its address.
    pub fn ip(&self) -> &str {
        text(&self["status"]["podIP"])
    }

    /// The condition of a type.
    pub fn condition(&self, kind: &str) -> &Value {
        condition(self, kind)
    }

    /// Whether it is Ready.
    pub fn is_ready(&self) -> bool {
        self.condition("Ready")["status"] == "True"
    }

    /// Whether its deletion has begun.
    pub fn is_terminating(&self) -> bool {
        self["metadata"]["deletionTimestamp"].is_string()
    }

    /// The status of a container of any kind; null where there is none.
    pub fn container(&self, name: &str) -> &Value {
        let lists = ["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"];
        let mut statuses = lists.into_iter().flat_map(|list| items(&self["status"][list]));
        statuses.find(|status| status["name"] == name).unwrap_or(&Value::Null)
    }

    /// Why a container waits; empty where it does not.
    pub fn waiting(&self, container: &str) -> &str {
        text(&self.container(container)["state"]["waiting"]["reason"])
    }

    /// Whether a container runs.
    pub fn runs(&self, container: &str) -> bool {
        self.container(container)["state"]["running"].is_object()
    }

    /// How a container has ended; null where it has not.
    pub fn terminated(&self, container: &str) -> &Value {
        &self.container(container)["state"]["terminated"]
    }

    /// How often a container was restarted.
    pub fn restarts(&self, container: &str) -> u64 {
        self.container(container)["restartCount"].as_u64().unwrap_or(0)
    }
}
