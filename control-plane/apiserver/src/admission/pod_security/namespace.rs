//! Pod Security for namespaces: their labels must be valid, and tightening them warns of the existing pods that
//! would now be refused.
//!
//! Upstream: `ValidateNamespace` in `k8s.io/pod-security-admission/admission`.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::pod::Pod;
use super::policy::{PREFIX, Policy, Standard};
use super::{PodSecurity, checks};
use crate::admission::Attributes;
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::storage::Stored;

/// Limits on checking existing pods: count and time.
const MAX_PODS: usize = 3000;
const TIMEOUT: Duration = Duration::from_secs(1);

impl PodSecurity {
    pub(super) async fn validate_namespace(
        &self,
        listers: &dyn Listers,
        attributes: Attributes<'_>,
        namespace: &Value,
    ) -> Result<()> {
        let Attributes { writer, target, .. } = attributes;
        let policy_of =
            |namespace: &Value| self.config.policy(|key| namespace["metadata"]["labels"][key].as_str());
        let ((new, causes), old) = (policy_of(namespace), attributes.old.map(policy_of));
        if !causes.is_empty() && old.as_ref().is_none_or(|(_, old_causes)| *old_causes != causes) {
            return Err(Error::invalid(&target.resource, &target.name, &causes));
        }
        let is_relaxed = |old: Standard| new.enforce.version == old.version && new.enforce.level <= old.level;
        if old.as_ref().is_some_and(|(old, _)| new.enforce.is_privileged() || is_relaxed(old.enforce)) {
            return Ok(());
        }
        if self.config.exemptions.namespaces.contains(&target.name) {
            self.ignored_labels(&target.name, namespace, new)
                .into_iter()
                .for_each(|warning| writer.warn(warning));
        } else if old.is_some() {
            let cache = listers.caches().of(&self.pods)?;
            cache.wait_for_revision(1).await?;
            let (name, pods) = (target.name.clone(), cache.within(&target.name));
            let exempt = self.config.exemptions.runtime_classes.clone();
            let warnings =
                tokio::task::spawn_blocking(move || check_pods(&name, &pods, new.enforce, &exempt));
            warnings.await.map_err(Error::internal)?.into_iter().for_each(|warning| writer.warn(warning));
        }
        Ok(())
    }

    /// The warning for an exempt namespace whose labels set a policy.
    fn ignored_labels(&self, name: &str, namespace: &Value, policy: Policy) -> Option<String> {
        let defaults = self.config.policy(|_| None).0.modes();
        let is_default =
            policy.modes().into_iter().zip(defaults).all(|((_, own), (_, default))| {
                own == default || own.is_privileged() && default.is_privileged()
            });
        let is_labelled = |mode: &str| {
            ["", "-version"]
                .iter()
                .any(|suffix| !namespace["metadata"]["labels"][format!("{PREFIX}/{mode}{suffix}")].is_null())
        };
        let ignored = policy
            .modes()
            .into_iter()
            .filter(|(mode, standard)| !standard.is_privileged() && is_labelled(mode));
        let ignored: Vec<String> = ignored.map(|(mode, standard)| format!("{mode}={standard}")).collect();
        (!is_default && !ignored.is_empty()).then(|| {
            format!(
                "namespace {name:?} is exempt from Pod Security, and the policy ({}) will be ignored",
                ignored.join(", ")
            )
        })
    }
}

/// Warnings about the pods that violate a standard, one for each set of reasons.
fn check_pods(namespace: &str, pods: &[Arc<Stored>], standard: Standard, exempt: &[String]) -> Vec<String> {
    let (total, deadline) = (pods.len(), Instant::now() + TIMEOUT);
    // One pod of each controller comes first: its siblings are likely the same.
    let mut controllers = HashSet::new();
    let (first, siblings): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| {
        pod.controller().is_none_or(|controller| controllers.insert(controller.uid.clone()))
    });
    let mut violators: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut checked = 0;
    for stored in first.into_iter().chain(siblings).take(MAX_PODS).take_while(|_| Instant::now() < deadline) {
        let Ok(pod) = stored.value().and_then(|pod| Pod::read(&pod)) else { continue };
        checked += 1;
        let reasons: Vec<&str> =
            checks::violations(&pod, standard).iter().map(|violation| violation.reason).collect();
        if !reasons.is_empty() && !pod.spec.runtime_class_name.is_some_and(|class| exempt.contains(&class)) {
            violators.entry(reasons.join(", ")).or_default().push(stored.name());
        }
    }
    let mut warnings = Vec::new();
    if checked < total {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {checked} of {total} existing pods"
        ));
    }
    if !violators.is_empty() {
        warnings.push(format!("existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{standard}\""));
    }
    let headings = warnings.len();
    for (reasons, names) in violators {
        let first = names.iter().min().copied().unwrap_or_default();
        warnings.push(match names.len() - 1 {
            0 => format!("{first}: {reasons}"),
            others => format!("{first} (and {others} other {}): {reasons}", checks::plural("pod", others)),
        });
    }
    warnings[headings..].sort();
    warnings
}
