use super::*;

/// As in K3s's hardening guide.
const HARDENED: &str = r#"apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: PodSecurity
  configuration:
    apiVersion: pod-security.admission.config.k8s.io/v1beta1
    kind: PodSecurityConfiguration
    defaults:
      enforce: "restricted"
      enforce-version: "latest"
    exemptions:
      usernames: []
      runtimeClasses:
      namespaces: [kube-system]
- name: EventRateLimit
  path: events.yaml
"#;
const EVENTS: &str = r#"{"apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration",
	"limits": [{"type": "Server", "qps": 5000, "burst": 20000}]}"#;

/// The configuration as text, to compare it, or the error.
fn load(file: impl AsRef<[u8]>, events: &str) -> Result<String, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("admission.yaml");
    std::fs::write(&path, file).unwrap();
    std::fs::write(directory.path().join("events.yaml"), events).unwrap();
    let config =
        AdmissionConfig::from_flags(&["NodeRestriction, EventRateLimit".to_owned()], &[], Some(&path));
    config.map(|config| format!("{config:?}")).map_err(|error| error.to_string())
}

#[test]
fn a_file_reads_the_same_however_it_was_saved() {
    let clean = load(HARDENED, EVENTS).unwrap();
    assert!(
        clean.contains("Restricted") && clean.contains("kube-system") && clean.contains("20000"),
        "{clean}"
    );
    let windows = format!("\u{feff}{}", HARDENED.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [windows.into_bytes(), utf16, format!("# a title\n---\n{HARDENED}---\n").into_bytes()] {
        assert_eq!(load(saved, EVENTS).unwrap(), clean);
    }
}

#[test]
fn event_rate_limit_without_a_configuration_limits_each_namespace() {
    let config = load(HARDENED.replace("  path: events.yaml\n", ""), EVENTS).unwrap();
    assert!(config.contains("scope: Namespace, qps: 100, burst: 1000"), "{config}");
}

#[test]
fn a_mistake_in_a_file_is_refused_by_name() {
    for (right, wrong, message) in [
        ("enforce:", "enforced:", "PodSecurity: defaults.enforced: unknown field `enforced`"),
        ("\"restricted\"", "strict", "defaults.enforce: must be one of privileged, baseline, restricted"),
        ("\"latest\"", "v2", "defaults.enforce-version: must be \"latest\" or \"v1.x\""),
        ("kube-system", "Kube_System", "exemptions.namespaces[0]: a lowercase RFC 1123 label"),
        ("name: PodSecurity", "name: PodSecurityPolicy", "plugin \"PodSecurityPolicy\" is unknown"),
        (
            "name: PodSecurity",
            "name: ValidatingAdmissionPolicy",
            "ValidatingAdmissionPolicy is not supported",
        ),
        ("name: EventRateLimit", "name: PodSecurity", "plugin PodSecurity is configured twice"),
        ("kind: PodSecurityConfiguration", "kind: Other", "and kind PodSecurityConfiguration, found"),
        ("enforce-version: \"latest\"", "enforce: privileged", "\"enforce\" already set"),
        ("- name: EventRateLimit", "---\n- name: EventRateLimit", "must hold one YAML document, not 2"),
        ("events.yaml", "absent.yaml", "absent.yaml: No such file"),
        ("5000", "0", "events.yaml: limits[0].qps: invalid value: integer `0`"),
        ("Server", "Node", "limits[0].type: unknown variant `Node`"),
    ] {
        let error = load(HARDENED.replace(right, wrong), &EVENTS.replace(right, wrong)).unwrap_err();
        assert!(error.contains(message), "{wrong}: {error}");
    }
}

#[test]
fn flags_add_to_the_defaults_and_take_from_them() {
    let flags = |enable: &str, disable: &str| {
        let config = AdmissionConfig::from_flags(&[enable.to_owned()], &[disable.to_owned()], None);
        config.map(|config| config.enabled).map_err(|error| error.to_string())
    };
    let (changed, defaults) =
        (flags("AlwaysPullImages,", "Priority,AlwaysAdmit").unwrap(), flags("", "").unwrap());
    let difference: Vec<_> = changed.symmetric_difference(&defaults).collect();
    assert_eq!(difference, [&Plugin::AlwaysPullImages, &Plugin::Priority]);
    for (enable, disable, message) in [
        ("Pull", "", "enable-admission-plugins plugin \"Pull\" is unknown"),
        ("", "Pull", "disable-admission-plugins plugin \"Pull\" is unknown"),
        ("ImagePolicyWebhook", "", "enable-admission-plugins plugin ImagePolicyWebhook is not supported"),
        (
            "Priority",
            "Priority",
            "Priority is in both enable-admission-plugins and disable-admission-plugins",
        ),
    ] {
        assert_eq!(flags(enable, disable).unwrap_err(), message);
    }
}
