//! The kinds in the manifest that helm stores with a release.

pub(crate) const SEPARATOR: &str = "\n---\n";
/// Deleting one of these loses nothing that the chart cannot create again.
const STATELESS_KINDS: [&str; 21] = [
    "APIService",
    "ClusterRole",
    "ClusterRoleBinding",
    "ConfigMap",
    "CronJob",
    "DaemonSet",
    "Deployment",
    "HorizontalPodAutoscaler",
    "Ingress",
    "IngressClass",
    "Job",
    "MutatingWebhookConfiguration",
    "NetworkPolicy",
    "Pod",
    "PodDisruptionBudget",
    "PriorityClass",
    "Role",
    "RoleBinding",
    "Service",
    "ServiceAccount",
    "ValidatingWebhookConfiguration",
];

/// The `apiVersion` and `kind` of a document in block style.
fn type_meta(document: &str) -> Option<(&str, &str)> {
    let field = |key| {
        let value = document.lines().find_map(|line| line.strip_prefix(key))?;
        Some(value.split_whitespace().next()?.trim_matches(['"', '\'']))
    };
    field("apiVersion:").zip(field("kind:"))
}

fn is_blank(document: &str) -> bool {
    document.lines().map(str::trim).all(|line| line.is_empty() || line == "---" || line.starts_with('#'))
}

/// Whether uninstalling can lose no data. Claims, StatefulSets, namespaces, Secrets (which charts generate),
/// custom resources and whatever is not recognized count as data.
pub(crate) fn is_stateless(manifest: &str) -> bool {
    manifest.split(SEPARATOR).filter(|document| !is_blank(document)).all(|document| {
        type_meta(document).is_some_and(|(api_version, kind)| {
            let group = api_version.split_once('/').map_or("", |(group, _)| group);
            (!group.contains('.') || group.ends_with(".k8s.io")) && STATELESS_KINDS.contains(&kind)
        })
    })
}

/// The manifest without the objects whose `apiVersion` and `kind` are not served; none if it has no such.
/// Helm refuses to uninstall a release with one, as when its CRD was deleted first.
pub(crate) fn without_unserved(manifest: &str, is_served: impl Fn(&str, &str) -> bool) -> Option<String> {
    let documents = manifest.split(SEPARATOR);
    let is_kept =
        |document: &&str| type_meta(document).is_none_or(|(version, kind)| is_served(version, kind));
    let kept: Vec<_> = documents.clone().filter(is_kept).collect();
    (kept.len() < documents.count()).then(|| kept.join(SEPARATOR))
}
