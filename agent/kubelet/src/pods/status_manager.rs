//! Brings the API server's pods up to date: their status, the deletion of those that have ended, and the
//! mirrors of static pods. Upstream: `pkg/kubelet/status`.

use std::time::Duration;

use skiff_kube::core::{ContainerStatus, Pod, PodCondition, PodStatus};
use skiff_kube::informer::{Change, Informer};
use skiff_kube::meta::{DeleteOptions, ObjectMeta, Preconditions};
use skiff_kube::pod::{is_terminal, spec};
use skiff_kube::{Api, Error, Object, ObjectKey, Patch};

use super::{Pods, Stage, is_static, isolation, mirror};
use crate::context::Context;
use crate::worker::owns_condition;

/// A write that the API server has refused, and would refuse again, is repeated after this long.
const REFUSED_RETRY: Duration = Duration::from_secs(30);

/// Any change is looked at: others overwrite what is the kubelet's, as the node lifecycle controller does.
pub(super) fn observe(pods: &Pods, change: &Change<'_, Pod>) {
    match change {
        Change::Applied(pod) | Change::Deleted(pod) => pods.outdated.add(pod.key()),
        Change::Synced => pods.all().iter().for_each(|handle| pods.outdated.add(handle.key.clone())),
    }
}

pub(super) async fn run(context: &Context, informer: &Informer<Pod>) {
    let queue = &context.pods.outdated;
    loop {
        let item = queue.get().await;
        let key = &item.key;
        let Some(result) = isolation::catch(reconcile(context, informer, key)).await else {
            tracing::error!(pod = %key, "the update of the pod's status panicked; requeued");
            queue.add_after(key.clone(), REFUSED_RETRY);
            continue;
        };
        match result {
            Ok(()) => queue.forget(key),
            Err(error) if error.is_transient() || error.is_conflict() || error.is_already_exists() => {
                tracing::debug!(pod = %key, %error, "cannot update the pod yet; requeued");
                queue.add_rate_limited(key.clone());
            }
            Err(error) => {
                tracing::warn!(pod = %key, %error, "the API server refused an update of the pod; requeued");
                queue.add_after(key.clone(), REFUSED_RETRY);
            }
        }
    }
}

async fn reconcile(context: &Context, informer: &Informer<Pod>, key: &ObjectKey) -> Result<(), Error> {
    if informer.wait_for_sync(Duration::ZERO).await.is_err() {
        return Ok(());
    }
    let api = Api::<Pod>::namespaced(&context.client, &key.namespace);
    let state = context.pods.named(key).map(|handle| handle.state().clone());
    let Some(stored) = informer.get(key) else {
        let Some(state) = state.filter(|state| is_static(&state.pod)) else { return Ok(()) };
        let node = context.node.borrow().clone().ok_or(Error::NotSynced)?;
        return api.create(&mirror::new(&state.source, &node)).await.map(drop);
    };
    let deleting = stored.metadata.deletion_timestamp.is_some();
    let mirrored = mirror::mirrored_uid(&stored);
    let state = state.filter(|state| state.pod.uid() == mirrored.unwrap_or(stored.uid()));
    if let Some(uid) = mirrored {
        let wanted = state.is_some() || context.pods.is_in_files(uid);
        if deleting || !wanted {
            return delete(&api, &stored).await;
        }
    }
    let Some(state) = state.filter(|state| state.observed) else { return Ok(()) };
    let merged = state.status.as_ref().map(|status| merge(&stored, status));
    if merged.is_some() && merged != stored.status {
        // Without the spec, labels and annotations, which are the larger part and the same.
        let (uid, resource_version) = (stored.metadata.uid.clone(), stored.metadata.resource_version.clone());
        let metadata = ObjectMeta { uid, resource_version, ..ObjectMeta::default() };
        let with = |status| Pod { metadata: metadata.clone(), spec: None, status };
        if let Some(patch) = Patch::between(&with(stored.status.clone()), &with(merged)) {
            match api.send_status_patch(&key.name, &patch).await {
                Err(error) if error.is_not_found() => return Ok(()),
                patched => patched?,
            }
        }
    }
    if deleting && state.stage == Stage::Released { delete(&api, &stored).await } else { Ok(()) }
}

async fn delete(api: &Api<Pod>, pod: &Pod) -> Result<(), Error> {
    // Only finalizers hold it then.
    if pod.metadata.deletion_grace_period_seconds == Some(0) {
        return Ok(());
    }
    let preconditions = Preconditions { uid: pod.metadata.uid.clone(), resource_version: None };
    let options = DeleteOptions {
        grace_period_seconds: Some(0),
        preconditions: Some(preconditions),
        ..Default::default()
    };
    api.delete(pod.name(), &options)
        .await
        .or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
}

/// The worker's status, with what others own of the stored one.
pub(super) fn merge(stored: &Pod, own: &PodStatus) -> PodStatus {
    let old = stored.status.clone().unwrap_or_default();
    let old_conditions = old.conditions.unwrap_or_default();
    let mut conditions = own.conditions.clone().unwrap_or_default();
    for condition in &mut conditions {
        let same = |old: &&PodCondition| old.type_ == condition.type_ && old.status == condition.status;
        if let Some(since) = old_conditions.iter().find(same).and_then(|old| old.last_transition_time.clone())
        {
            condition.last_transition_time = Some(since);
        }
    }
    let is_foreign = |old: &&PodCondition| {
        !owns_condition(&old.type_) && !conditions.iter().any(|own| own.type_ == old.type_)
    };
    let foreign: Vec<_> = old_conditions.iter().filter(is_foreign).cloned().collect();
    let mut merged = PodStatus {
        conditions: Some(foreign.into_iter().chain(conditions).collect()),
        start_time: old.start_time.or_else(|| own.start_time.clone()),
        qos_class: old.qos_class.or_else(|| own.qos_class.clone()),
        nominated_node_name: old.nominated_node_name,
        resource_claim_statuses: old.resource_claim_statuses,
        extended_resource_claim_status: old.extended_resource_claim_status,
        node_allocatable_resource_claim_statuses: old.node_allocatable_resource_claim_statuses,
        ..own.clone()
    };
    keep_completed_init_containers(stored, &mut merged);
    if mirror::mirrored_uid(stored).is_some() {
        merged.observed_generation = None;
    } else if is_terminal(stored) {
        (merged.phase, merged.reason, merged.message) = (old.phase, old.reason, old.message);
    }
    merged
}

/// A new sandbox runs the init containers again. The API server refuses the whole status if it shows that of one
/// that has completed and whose restart policy is not `Always`, so such a run is reported only when it has ended.
fn keep_completed_init_containers(stored: &Pod, merged: &mut PodStatus) {
    let exit_code = |status: &ContainerStatus| Some(status.state.as_ref()?.terminated.as_ref()?.exit_code);
    let spec = spec(stored);
    let old = stored.status.iter().flat_map(|status| status.init_container_statuses.iter().flatten());
    let mut rules = skiff_kube::pod::containers(stored).flat_map(|c| c.restart_policy_rules.iter().flatten());
    if rules.any(|rule| rule.action == "RestartAllContainers") {
        return;
    }
    // All three lists are in the order of the spec.
    let statuses = old.zip(merged.init_container_statuses.iter_mut().flatten());
    for (container, (old, new)) in spec.init_containers.iter().flatten().zip(statuses) {
        let policy = container.restart_policy.as_ref().or(spec.restart_policy.as_ref());
        let runs_again = old.name == new.name && exit_code(old) == Some(0) && exit_code(new).is_none();
        if runs_again && policy.is_some_and(|policy| policy != "Always") {
            new.clone_from(old);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    #[test]
    fn a_completed_init_container_runs_again_only_under_always() {
        let pod = |policy, state| {
            object::<Pod>(json!({
                "metadata": {},
                "spec": {"restartPolicy": policy, "initContainers": [{"name": "i"}]},
                "status": {"initContainerStatuses": [{"name": "i", "state": state}]},
            }))
        };
        let (completed, running) = (json!({"terminated": {"exitCode": 0}}), json!({"running": {}}));
        for (policy, expected) in [("Always", &running), ("OnFailure", &completed)] {
            let merged = merge(&pod(policy, &completed), &pod(policy, &running).status.unwrap());
            let expected = pod(policy, expected).status.unwrap();
            assert_eq!(merged.init_container_statuses, expected.init_container_statuses);
        }
    }

    #[test]
    fn what_others_wrote_stays_and_a_terminal_phase_is_final() {
        let (then, now) = ("2020-01-01T00:00:00Z", "2021-01-01T00:00:00Z");
        let condition =
            |kind, status, time| json!({"type": kind, "status": status, "lastTransitionTime": time});
        let pod = |status| object::<Pod>(json!({"metadata": {}, "status": status}));
        let stored = pod(json!({"phase": "Failed", "reason": "NodeLost", "startTime": then, "conditions": [
            condition("example.com/gate", "True", then), condition("Ready", "False", then),
            condition("Initialized", "True", then), condition("PodResizePending", "True", then),
        ]}));
        let own = pod(json!({"phase": "Running", "startTime": now, "conditions": [
            condition("Initialized", "True", now), condition("Ready", "True", now),
        ]}));
        let expected =
            pod(json!({"phase": "Failed", "reason": "NodeLost", "startTime": then, "conditions": [
                condition("example.com/gate", "True", then), condition("Initialized", "True", then),
                condition("Ready", "True", now),
            ]}));
        assert_eq!(Some(merge(&stored, &own.status.unwrap())), expected.status);
    }
}
