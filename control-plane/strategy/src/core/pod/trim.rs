//! Keeps the long lists of a pod's spec out of the structs of a status update, which does not need them.
//!
//! Upstream has no counterpart: its registry works on structs throughout.

use serde_json::Value;

/// The fields of a spec or a container that no rule of a status update reads, and that no other field's default
/// depends on.
const UNREAD_BY_STATUS: [&str; 14] = [
    "affinity",
    "args",
    "command",
    "env",
    "envFrom",
    "hostAliases",
    "imagePullSecrets",
    "nodeSelector",
    "ports",
    "tolerations",
    "topologySpreadConstraints",
    "volumeDevices",
    "volumeMounts",
    "volumes",
];

/// A copy of a spec or a container without [`UNREAD_BY_STATUS`].
pub(super) fn for_status(value: &Value) -> Value {
    let Value::Object(fields) = value else { return value.clone() };
    let read = fields.iter().filter(|(name, _)| !UNREAD_BY_STATUS.contains(&name.as_str()));
    let copies = read.map(|(name, value)| match (name.as_str(), value) {
        ("containers" | "initContainers" | "ephemeralContainers", Value::Array(containers)) => {
            (name.clone(), Value::Array(containers.iter().map(for_status).collect()))
        }
        _ => (name.clone(), value.clone()),
    });
    Value::Object(copies.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::Subresource;

    #[test]
    fn defaults_keep_the_lists_that_they_do_not_change() {
        let env = json!([{"name": "A", "value": "1"}]);
        let container = json!({"name": "c", "env": env, "ports": [{"containerPort": 1}]});
        let mut pod = json!({"metadata": {}, "spec": {"containers": [container]}});
        assert!(crate::lookup("", "v1", "Pod").unwrap().set_defaults(&mut pod));
        assert_eq!(pod["spec"]["containers"][0]["env"], env);
        assert_eq!(pod["spec"]["containers"][0]["ports"], json!([{"containerPort": 1, "protocol": "TCP"}]));
    }

    #[test]
    fn a_status_update_neither_decodes_nor_loses_the_long_lists() {
        let kind = crate::lookup("", "v1", "Pod").unwrap();
        let spec = json!({"volumes": "undecodable", "containers": [{"name": "c", "env": "undecodable"}]});
        let old = json!({"metadata": {"name": "p"}, "spec": spec, "status": {"qosClass": "BestEffort"}});
        let mut pod = old.clone();
        pod["status"] = json!({"podIP": "10.0.0.1"});
        assert!(kind.set_status_defaults(&mut pod));
        assert!(kind.prepare_for_update(&mut pod, &old, Some(Subresource::Status)));
        let status = json!({"podIP": "10.0.0.1", "podIPs": [{"ip": "10.0.0.1"}], "qosClass": "BestEffort"});
        assert_eq!(pod["status"], status);
        assert_eq!(pod["spec"]["volumes"], "undecodable");
        assert_eq!(pod["spec"]["containers"][0]["env"], "undecodable");
        assert!(kind.validate_update(&pod, &old, Some(Subresource::Status)).errors.is_empty());
        assert!(!kind.validate_update(&pod, &old, None).errors.is_empty());
    }
}
