//! Keeps most of a pod's spec out of the structs of a status or metadata update, which does not need it.
//!
//! Upstream has no counterpart: its registry works on structs throughout.

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use skiff_apimachinery::value::get;
use skiff_kube::core::{Pod, PodSpec};

use crate::decoded::decode_without;

/// The fields of a spec or a container that no rule of a status update reads, and that no other field's default
/// depends on.
const UNREAD_BY_STATUS: [&str; 18] = [
    "affinity",
    "args",
    "command",
    "env",
    "envFrom",
    "hostAliases",
    "imagePullSecrets",
    "lifecycle",
    "livenessProbe",
    "nodeSelector",
    "ports",
    "readinessProbe",
    "startupProbe",
    "tolerations",
    "topologySpreadConstraints",
    "volumeDevices",
    "volumeMounts",
    "volumes",
];

fn is_unread(name: &str) -> bool {
    UNREAD_BY_STATUS.contains(&name)
}

/// Decodes a spec without [`UNREAD_BY_STATUS`].
pub(super) fn decode_spec(fields: &Map<String, Value>, pod: &mut Pod) -> serde_json::Result<()> {
    let spec: &mut PodSpec = pod.spec.insert(decode_without(fields, |name| {
        matches!(name, "containers" | "initContainers" | "ephemeralContainers") || is_unread(name)
    })?);
    spec.containers = decode_containers(fields, "containers")?.unwrap_or_default();
    spec.init_containers = decode_containers(fields, "initContainers")?;
    spec.ephemeral_containers = decode_containers(fields, "ephemeralContainers")?;
    Ok(())
}

fn decode_containers<T: DeserializeOwned>(
    spec: &Map<String, Value>,
    list: &str,
) -> serde_json::Result<Option<Vec<T>>> {
    let items = match get(spec, list) {
        None => return Ok(None),
        Some(Value::Array(items)) => items,
        Some(other) => return serde::Deserialize::deserialize(other),
    };
    let mut containers = Vec::with_capacity(items.len());
    for item in items {
        containers.push(match item {
            Value::Object(fields) => decode_without::<T>(fields, is_unread)?,
            other => T::deserialize(other)?,
        });
    }
    Ok(Some(containers))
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

    #[test]
    fn a_metadata_update_gets_the_errors_of_a_full_validation() {
        let kind = crate::lookup("", "v1", "Pod").unwrap();
        let container = json!({"name": "c", "image": "i", "ports": [{"containerPort": -1}]});
        let mut old = json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}});
        old["spec"]["resourceClaims"] = json!([{"name": "a", "resourceClaimName": "a"}]);
        kind.set_defaults(&mut old);
        let annotated = |key: &str, value: &str| json!({"metadata": {"annotations": {key: value}}});
        for (patch, errors) in [
            (json!({"metadata": {"labels": {"a": "b"}}}), 0),
            (json!({"metadata": {"labels": {"a": "-"}}}), 1),
            (annotated("controller.kubernetes.io/pod-deletion-cost", "high"), 1),
            (annotated("kubernetes.io/config.mirror", "hash"), 3),
            (annotated("container.apparmor.security.beta.kubernetes.io/c", "unconfined"), 1),
            (annotated("container.apparmor.security.beta.kubernetes.io/other", "unconfined"), 2),
            (json!({"spec": {"nodeSelector": {"a": "b"}}}), 1),
        ] {
            let mut pod = skiff_schema::patch::merge(&old, &patch);
            for is_invalidated in [false, true] {
                let (_, mut decoded) = kind.prepare_write(&mut pod, Some(&old), None, &drop);
                assert_eq!(decoded.is_metadata_update, patch["spec"].is_null());
                if is_invalidated {
                    decoded.invalidate();
                }
                let found = kind.validate_write(&pod, Some(&old), None, decoded);
                let expected = kind.validate_update(&pod, &old, None);
                assert_eq!(format!("{found:?}"), format!("{expected:?}"));
                assert_eq!(found.errors.into_iter().count(), errors, "{patch}");
            }
        }
    }
}
