//! The fields of a KubeletConfiguration as flags, so that each value has one parser.
//!
//! Upstream: `k8s.io/kubelet/config/v1beta1`.

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use skiff_kube::core::Taint;

use super::FileSetting;
use Shape::{Certificate, List, Map, Pointer, Priorities, RelativePath, Scalar, Taints};

#[derive(Debug, thiserror::Error)]
#[error("{field} must be {expected}")]
pub(super) struct FieldError {
    field: String,
    expected: &'static str,
}

#[derive(Clone, Copy)]
enum Shape {
    /// Zero means the default.
    Scalar,
    /// Zero is a value.
    Pointer,
    /// Relative to the file.
    RelativePath,
    /// With the ending of the path that the node uses anyway.
    Certificate(&'static str),
    List,
    /// With what the flag has between a key and its value.
    Map(char),
    Taints,
    Priorities,
}

/// Field, flag and shape. Some flags are not supported, and are listed for the caller to accept, warn of or refuse.
const FIELDS: &[(&str, &str, Shape)] = &[
    ("address", "address", Scalar),
    ("allowedUnsafeSysctls", "allowed-unsafe-sysctls", List),
    ("authentication.anonymous.enabled", "anonymous-auth", Scalar),
    ("authentication.webhook.enabled", "authentication-token-webhook", Scalar),
    ("authentication.x509.clientCAFile", "client-ca-file", Certificate("/agent/client-ca.crt")),
    ("authorization.mode", "authorization-mode", Scalar),
    ("cgroupDriver", "cgroup-driver", Scalar),
    ("cgroupRoot", "cgroup-root", Scalar),
    ("cgroupsPerQOS", "cgroups-per-qos", Scalar),
    ("clusterDNS", "cluster-dns", List),
    ("clusterDomain", "cluster-domain", Pointer),
    ("containerLogMaxFiles", "container-log-max-files", Pointer),
    ("containerLogMaxSize", "container-log-max-size", Scalar),
    ("containerLogMonitorInterval", "container-log-monitor-interval", Scalar),
    ("cpuCFSQuota", "cpu-cfs-quota", Scalar),
    ("cpuManagerPolicy", "cpu-manager-policy", Scalar),
    ("crashLoopBackOff.maxContainerRestartPeriod", "max-container-restart-period", Pointer),
    ("enableDebuggingHandlers", "enable-debugging-handlers", Scalar),
    ("enableServer", "enable-server", Scalar),
    ("enableSystemLogHandler", "enable-system-log-handler", Scalar),
    ("enableSystemLogQuery", "enable-system-log-query", Scalar),
    ("enforceNodeAllocatable", "enforce-node-allocatable", List),
    ("evictionHard", "eviction-hard", Map('<')),
    ("evictionMaxPodGracePeriod", "eviction-max-pod-grace-period", Scalar),
    ("evictionMinimumReclaim", "eviction-minimum-reclaim", Map('=')),
    ("evictionPressureTransitionPeriod", "eviction-pressure-transition-period", Scalar),
    ("evictionSoft", "eviction-soft", Map('<')),
    ("evictionSoftGracePeriod", "eviction-soft-grace-period", Map('=')),
    ("failSwapOn", "fail-swap-on", Scalar),
    ("featureGates", "feature-gates", Map('=')),
    ("healthzBindAddress", "healthz-bind-address", Scalar),
    ("healthzPort", "healthz-port", Pointer),
    ("imageGCHighThresholdPercent", "image-gc-high-threshold", Pointer),
    ("imageGCLowThresholdPercent", "image-gc-low-threshold", Pointer),
    ("imageMaximumGCAge", "image-maximum-gc-age", Scalar),
    ("imageMinimumGCAge", "minimum-image-ttl-duration", Scalar),
    ("imagePullCredentialsVerificationPolicy", "image-pull-credentials-verification-policy", Scalar),
    ("kubeReserved", "kube-reserved", Map('=')),
    ("maxParallelImagePulls", "max-parallel-image-pulls", Pointer),
    ("maxPods", "max-pods", Scalar),
    ("memorySwap.swapBehavior", "swap-behavior", Scalar),
    ("nodeStatusMaxImages", "node-status-max-images", Pointer),
    ("nodeStatusReportFrequency", "node-status-report-frequency", Scalar),
    ("nodeStatusUpdateFrequency", "node-status-update-frequency", Scalar),
    ("podLogsDir", "pod-logs-dir", Scalar),
    ("podPidsLimit", "pod-max-pids", Pointer),
    ("podsPerCore", "pods-per-core", Scalar),
    ("port", "port", Scalar),
    ("protectKernelDefaults", "protect-kernel-defaults", Scalar),
    ("providerID", "provider-id", Scalar),
    ("readOnlyPort", "read-only-port", Scalar),
    ("registerNode", "register-node", Scalar),
    ("registerWithTaints", "register-with-taints", Taints),
    ("resolvConf", "resolv-conf", RelativePath),
    ("rotateCertificates", "rotate-certificates", Scalar),
    ("seccompDefault", "seccomp-default", Scalar),
    ("serializeImagePulls", "serialize-image-pulls", Scalar),
    ("serverTLSBootstrap", "rotate-server-certificates", Scalar),
    ("shutdownGracePeriod", "shutdown-grace-period", Scalar),
    ("shutdownGracePeriodByPodPriority", "shutdown-grace-period-by-pod-priority", Priorities),
    ("shutdownGracePeriodCriticalPods", "shutdown-grace-period-critical-pods", Scalar),
    ("singleProcessOOMKill", "single-process-oom-kill", Scalar),
    ("staticPodPath", "pod-manifest-path", RelativePath),
    ("streamingConnectionIdleTimeout", "streaming-connection-idle-timeout", Scalar),
    ("systemReserved", "system-reserved", Map('=')),
    ("tlsCertFile", "tls-cert-file", Certificate("/agent/serving-kubelet.crt")),
    ("tlsCipherSuites", "tls-cipher-suites", List),
    ("tlsCurvePreferences", "tls-curve-preferences", List),
    ("tlsMinVersion", "tls-min-version", Scalar),
    ("tlsPrivateKeyFile", "tls-private-key-file", Certificate("/agent/serving-kubelet.key")),
    ("topologyManagerPolicy", "topology-manager-policy", Scalar),
    ("tracing.endpoint", "tracing-endpoint", Scalar),
    ("tracing.samplingRatePerMillion", "tracing-sampling-rate-per-million", Scalar),
    ("userNamespaces.idsPerPod", "user-namespaces-ids-per-pod", Scalar),
];

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Priority {
    priority: i32,
    shutdown_grace_period_seconds: u32,
}

/// The settings in a field and below it.
pub(super) fn settings(file: &Path, field: &str, value: &Value) -> Result<Vec<FileSetting>, FieldError> {
    let setting = |flag| FileSetting { file: file.to_owned(), field: field.to_owned(), flag };
    let wrong = |expected| FieldError { field: field.to_owned(), expected };
    if let Some((_, flag, shape)) = FIELDS.iter().find(|(name, ..)| *name == field) {
        let text = shape.text(value, file).ok_or_else(|| wrong(shape.expected()))?;
        let is_default = match shape {
            Scalar => is_zero(value),
            Certificate(own) => text.ends_with(own),
            _ => false,
        };
        return Ok(Vec::from_iter((!is_default).then(|| setting(Some(format!("{flag}={text}"))))));
    }
    let prefix = format!("{field}.");
    if !FIELDS.iter().any(|(name, ..)| name.starts_with(&prefix)) {
        return Ok(Vec::from_iter((!is_zero(value)).then(|| setting(None))));
    }
    let mut all = Vec::new();
    for (key, value) in value.as_object().ok_or_else(|| wrong("a map"))? {
        all.extend(settings(file, &format!("{prefix}{key}"), value)?);
    }
    Ok(all)
}

/// Whether it is what Go writes for a field that is not set.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().all(is_zero),
        Value::Array(items) => items.is_empty(),
        value => matches!(scalar(value).as_deref(), Some("" | "0" | "0s")),
    }
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if number.is_f64() => number.as_f64().map(|number| number.to_string()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

impl Shape {
    fn expected(self) -> &'static str {
        match self {
            Scalar | Pointer | RelativePath | Certificate(_) => "a single value",
            List => "a list of values",
            Map(_) => "a map of values",
            Taints => "a list of key, value and effect",
            Priorities => "a list of priority and shutdownGracePeriodSeconds",
        }
    }

    /// The value as its flag spells it.
    fn text(self, value: &Value, file: &Path) -> Option<String> {
        let item = |item: &Value| match self {
            Taints => {
                let Taint { key, value, effect, .. } = Taint::deserialize(item).ok()?;
                Some(format!("{key}={}:{effect}", value.unwrap_or_default()))
            }
            Priorities => {
                let group = Priority::deserialize(item).ok()?;
                Some(format!("{}={}s", group.priority, group.shutdown_grace_period_seconds))
            }
            _ => scalar(item),
        };
        let items: Option<Vec<String>> = match self {
            RelativePath if value != "" => {
                return Some(file.parent()?.join(value.as_str()?).display().to_string());
            }
            Scalar | Pointer | RelativePath | Certificate(_) => return scalar(value),
            List | Taints | Priorities => value.as_array()?.iter().map(item).collect(),
            Map(sign) => value
                .as_object()?
                .iter()
                .map(|(key, value)| Some(format!("{key}{sign}{}", scalar(value)?)))
                .collect(),
        };
        Some(items?.join(","))
    }
}
