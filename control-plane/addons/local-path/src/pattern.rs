//! The class parameter `pathPattern`, a Go template.
//!
//! Upstream: `pathFromPattern` of rancher/local-path-provisioner.

use serde_json::json;
use skiff_apimachinery::template::{self, TemplateError};
use skiff_kube::Object;
use skiff_kube::core::PersistentVolumeClaim;

const MAX_PATTERN: usize = 1024;

#[derive(Debug, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("it is longer than {MAX_PATTERN} bytes")]
    TooLarge,
    #[error(transparent)]
    Template(#[from] TemplateError),
}

pub(crate) fn expand(
    pattern: &str,
    volume: &str,
    claim: &PersistentVolumeClaim,
) -> Result<String, PatternError> {
    if pattern.len() > MAX_PATTERN {
        return Err(PatternError::TooLarge);
    }
    let metadata = &claim.metadata;
    let claim = json!({
        "Name": claim.name(),
        "GenerateName": metadata.generate_name.as_deref().unwrap_or_default(),
        "Namespace": claim.namespace(),
        "UID": claim.uid(),
        "Labels": metadata.labels,
        "Annotations": metadata.annotations,
    });
    Ok(template::render(pattern.trim(), &json!({ "PVName": volume, "PVC": claim }))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(pattern: &str) -> String {
        let claim = br#"{"metadata": {"namespace": "ns", "name": "c", "uid": "u", "labels": {"app": "db"},
            "annotations": {"a.io/dir": "{{ .PVName }}"}}}"#;
        let claim = PersistentVolumeClaim::decode(claim).unwrap();
        expand(pattern, "pv", &claim).unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn the_usual_forms_expand() {
        for (pattern, path) in [
            ("{{ .PVC.Namespace }}/{{.PVC.Name}}/{{ .PVName }}-{{ .PVC.UID }}\r\n", "ns/c/pv-u"),
            ("é \n {{- .PVC.Labels.app -}} \n b", "édbb"),
            (r#"{{ index .PVC.Annotations "a.io/dir" }}"#, "{{ .PVName }}"),
            (r#"{{ or (index .PVC.Labels `x`) .PVC.Labels.y "z z" .PVName }}"#, "z z"),
            (r#"{{ .PVName | printf "%s-%s" .PVC.Name }}{{ index .PVC.Labels "x" }}"#, "c-pv"),
            (r#"{{ with .PVC.Labels.app }}{{ if eq . "db" }}fast{{ end }}{{ end }}"#, "fast"),
            (
                "{{ if .PVC.Labels.x }}{{ .PVC.Labels.x }}{{ if .PVName }}a{{ end }}{{ else }}b{{ end }}c",
                "bc",
            ),
        ] {
            assert_eq!(expanded(pattern), path);
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (pattern, cause) in [
            ("{{ .PVName", "line 1"),
            ("{{ .PVC.Spec }}", "field \"Spec\" is not defined"),
            ("{{ .PVName | lower }}", "function \"lower\" is not defined"),
            (&"x".repeat(1025), "longer than 1024"),
        ] {
            assert!(expanded(pattern).contains(cause), "{pattern}: {}", expanded(pattern));
        }
    }
}
