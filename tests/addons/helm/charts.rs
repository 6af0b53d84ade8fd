//! The charts that the tests install.

use base64::prelude::{BASE64_STANDARD, Engine};
use skiff_testbed::{BUSYBOX, helm};

const VALUES: &str = r"
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Release.Name }}}
data:
  values: {{ toJson .Values | quote }}
  version: {{ .Chart.Version }}
";

const CLAIM: &str = r#"
{{- if .Values.claim }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: {{ .Release.Name }}}
spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
{{- end }}
"#;

const EXTRA: &str = "{{ with .Values.extra }}{{ toYaml . }}{{ end }}";

/// While the ConfigMap `hold` exists, helm waits for a suspended Job.
const HOOK: &str = r#"
{{- if lookup "v1" "ConfigMap" .Release.Namespace "hold" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: hook
  annotations: {helm.sh/hook: "post-install,post-upgrade"}
spec:
  suspend: true
  template:
    spec:
      restartPolicy: Never
      containers: [{name: main, image: IMAGE, command: ["true"]}]
{{- end }}
"#;

/// A ConfigMap with the release's name and values. The value `claim` adds a PVC, and `extra` is any object.
pub(super) fn app(version: &str) -> Vec<u8> {
    let hook = HOOK.replace("IMAGE", BUSYBOX);
    let files = [
        ("templates/values.yaml", VALUES),
        ("templates/claim.yaml", CLAIM),
        ("templates/extra.yaml", EXTRA),
        ("templates/hook.yaml", &hook),
    ];
    helm::chart("app", version, &files)
}

/// The spec of a HelmChart with an archive as `chartContent`, and more fields in flow style.
pub(super) fn spec_of(archive: &[u8], fields: &str) -> String {
    format!("{{chartContent: {}, {fields}}}", BASE64_STANDARD.encode(archive))
}

/// The same for [`app`].
pub(super) fn spec(fields: &str) -> String {
    spec_of(&app("1.0.0"), fields)
}
