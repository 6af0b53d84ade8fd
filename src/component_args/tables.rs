//! Unsupported flags of upstream components, grouped by the effect of ignoring them.

use super::Rule::{Harmless, Only, Refused, Stricter, Switches};
use super::{Component, Rule};
use crate::cli::value;

const OWN_CA: &str =
    "only the cluster's own CAs and certificates are used; replace them with skiff certificate rotate-ca";
const OWN_KEYS: &str = "tokens are signed with the cluster's key, or with service-account-signing-key-file";

/// Feature gates that grant users or pods more privileges. Disabling any other only causes a warning.
const PRIVILEGE_GATES: &[&str] = &[
    "AllBeta",
    "ConstrainedImpersonation",
    "ImageVolume",
    "MutatingAdmissionPolicy",
    "NodeLogQuery",
    "ProcMountType",
    "ServiceAccountTokenNodeBinding",
    "UserNamespacesSupport",
];

/// The names that a list such as `A=true,B=false` turns off.
fn turned_off(list: &str) -> impl Iterator<Item = String> {
    value::list(list).into_iter().filter_map(|item| {
        let (name, on) = item.split_once('=')?;
        (value::bool(on.trim()) == Ok(false)).then(|| name.trim().to_owned())
    })
}

fn has_false(list: &str) -> bool {
    turned_off(list).next().is_some()
}

fn disables_a_privilege_gate(list: &str) -> bool {
    turned_off(list).any(|gate| PRIVILEGE_GATES.contains(&gate.trim_start_matches("kube:")))
}

/// Flags common to all.
pub(super) const COMMON: &[(&str, Rule)] = &[
    ("feature-gates", Switches(disables_a_privilege_gate)),
    ("profiling contention-profiling", Stricter("false")),
    (
        "allow-metric-labels* disabled-metrics emulated-version help log-* logging-format min-compatibility-version \
         permit-address-sharing permit-port-sharing show-hidden-metrics-for-version v version vmodule",
        Harmless,
    ),
];

/// Of the controller manager and the scheduler, which use the API server's certificate and authorizer.
const IN_PROCESS: (&str, Rule) = (
    "authentication-* authorization-* cert-dir client-ca-file disable-http2-serving \
     http2-max-streams-per-connection kube-api-* kubeconfig leader-* master requestheader-* tls-*",
    Harmless,
);

pub(crate) static APISERVER: Component = Component {
    flags: &["kube-apiserver-arg"],
    honoured: &[
        "admission-control-config-file",
        "anonymous-auth",
        "api-audiences",
        "audit-log-path",
        "audit-policy-file",
        "audit-webhook-config-file",
        "authentication-config",
        "authorization-config",
        "authorization-mode",
        "authorization-webhook-config-file",
        "egress-selector-config-file",
        "enable-admission-plugins",
        "encryption-provider-config",
        "oidc-required-claim",
        "requestheader-allowed-names",
        "service-account-key-file",
        "service-account-max-token-expiration",
        "service-account-signing-endpoint",
        "service-account-signing-key-file",
        "strict-transport-security-directives",
        "tls-sni-cert-key",
        "tls-cipher-suites",
        "tls-min-version",
    ],
    rules: &[
        ("authorization-policy-file", Refused("ABAC is not supported")),
        ("admission-control", Refused("use enable-admission-plugins and disable-admission-plugins")),
        (
            "allow-privileged",
            Only("true", "privileged containers can only be forbidden through Pod Security admission"),
        ),
        (
            "tls-cert-file tls-private-key-file",
            Refused("nodes and pods trust the cluster's CA; use tls-sni-cert-key"),
        ),
        ("audit-log-mode", Switches(|mode| mode == "blocking-strict")),
        ("bind-address", Only("0.0.0.0", "the API server listens on --bind-address")),
        (
            "client-ca-file kubelet-certificate-authority kubelet-client-certificate kubelet-client-key \
             proxy-client-cert-file proxy-client-key-file requestheader-client-ca-file",
            Refused(OWN_CA),
        ),
        ("disable-http2-serving", Only("false", "HTTP/2 is always served")),
        ("enable-bootstrap-token-auth", Only("true", "bootstrap tokens are always accepted")),
        (
            "etcd-cafile etcd-certfile etcd-keyfile etcd-servers etcd-servers-overrides",
            Refused(
                "the datastore is configured with --datastore-endpoint and the other --datastore-* flags",
            ),
        ),
        ("etcd-prefix", Only("/registry", "the key prefix is fixed")),
        ("runtime-config", Switches(has_false)),
        ("enable-logs-handler", Stricter("false")),
        ("enable-aggregator-routing enable-priority-and-fairness", Stricter("true")),
        ("requestheader-extra-headers-prefix", Stricter("X-Remote-Extra-")),
        ("requestheader-group-headers", Stricter("X-Remote-Group")),
        ("requestheader-username-headers", Stricter("X-Remote-User")),
        (
            "advertise-address aggregator-reject-forwarding-redirect audit-log-batch-* audit-log-compress \
             audit-log-format audit-log-truncate-* audit-log-version audit-webhook-* authorization-webhook-* cert-dir \
             coordinated-leadership-* cors-allowed-origins debug-socket-path \
             delete-collection-workers emulation-forward-compatible \
             enable-garbage-collector endpoint-reconciler-type etcd-compaction-interval \
             etcd-count-metric-poll-period etcd-db-metric-poll-interval etcd-healthcheck-timeout \
             etcd-readycheck-timeout event-ttl external-hostname goaway-chance http2-max-streams-per-connection \
             kubelet-timeout kubernetes-service-node-port \
             lease-reuse-duration-seconds livez-grace-period max-connection-bytes-per-sec \
             max-mutating-requests-inflight max-requests-inflight min-request-timeout peer-* \
             requestheader-uid-headers runtime-config-emulation-forward-compatible secure-port \
             service-cluster-ip-range shutdown-* storage-* \
             watch-cache watch-cache-sizes",
            Harmless,
        ),
    ],
};

pub(crate) static CONTROLLER_MANAGER: Component = Component {
    flags: &["kube-controller-arg", "kube-controller-manager-arg"],
    honoured: &["enable-garbage-collector", "terminated-pod-gc-threshold"],
    rules: &[
        (
            "cluster-signing-duration",
            Refused("certificate lifetimes come from the CSR or from --certificate-lifetime"),
        ),
        ("cluster-signing-* root-ca-file", Refused(OWN_CA)),
        ("service-account-private-key-file", Refused(OWN_KEYS)),
        ("legacy-service-account-token-clean-up-period", Refused("unused token Secrets are not deleted")),
        ("use-service-account-credentials", Stricter("true")),
        ("allocate-node-cidrs", Stricter("true")),
        ("configure-cloud-routes", Stricter("false")),
        IN_PROCESS,
    ],
};

pub(crate) static SCHEDULER: Component =
    Component { flags: &["kube-scheduler-arg"], honoured: &[], rules: &[("config", Harmless), IN_PROCESS] };

pub(crate) static HELM_CONTROLLER: Component =
    Component { flags: &["helm-controller-arg"], honoured: &[], rules: &[] };

pub(super) static KUBELET: Component = Component {
    flags: &["kubelet-arg"],
    honoured: &[
        "pod-max-pids",
        "protect-kernel-defaults",
        "seccomp-default",
        "streaming-connection-idle-timeout",
        "tls-cipher-suites",
        "tls-min-version",
    ],
    rules: &[
        ("client-ca-file tls-cert-file tls-private-key-file", Refused(OWN_CA)),
        ("enable-server", Only("true", "the kubelet's port is always served")),
        ("enable-debugging-handlers", Only("true", "logs, exec, attach and port-forward are always served")),
        ("enforce-node-allocatable", Switches(|levels| levels.contains("reserved"))),
        ("anonymous-auth", Stricter("false")),
        ("authorization-mode", Stricter("Webhook")),
        ("read-only-port", Stricter("0")),
        ("authentication-token-webhook rotate-certificates rotate-server-certificates", Stricter("true")),
        ("enable-system-log-handler", Only("true", "/logs/ is always served")),
        (
            "image-pull-credentials-verification-policy",
            Switches(|policy| !matches!(policy, "NeverVerify" | "NeverVerifyPreloadedImages")),
        ),
        ("tls-curve-preferences", Refused("the key exchange groups are fixed")),
        ("user-namespaces-ids-per-pod", Only("65536", "the size of a pod's range is fixed")),
        ("cloud-config", Harmless),
    ],
};
