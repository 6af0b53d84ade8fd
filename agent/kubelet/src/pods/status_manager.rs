//! Brings the API server's pods up to date: their status, the deletion of those that have ended, and the
//! mirrors of static pods. Upstream: `pkg/kubelet/status`.

use std::time::Duration;

use skiff_kube::core::Pod;
use skiff_kube::informer::{Change, Informer};
use skiff_kube::meta::{DeleteOptions, ObjectMeta, Preconditions};
use skiff_kube::pod::containers;
use skiff_kube::{Api, Error, Object, ObjectKey, Patch};
use tokio::time::Instant;

use super::isolation;
use crate::admission::limits;
use crate::context::Context;
use crate::state::{Pods, Stage, is_static, merge, mirror};

/// A write that the API server has refused, and would refuse again, is repeated after this long.
const REFUSED_RETRY: Duration = Duration::from_secs(30);
/// Each container changes the status, and each write costs as much as the whole pod. So a pod's writes are this far
/// apart for each container beyond a few, which keeps the cost of its start in proportion to their number.
const INTERVAL_PER_CONTAINER: Duration = Duration::from_millis(40);
const FEW_CONTAINERS: usize = 8;

fn write_interval(pod: &Pod) -> Duration {
    let many = containers(pod).take(limits::MAX_CONTAINERS).skip(FEW_CONTAINERS).count();
    INTERVAL_PER_CONTAINER * many as u32
}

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
    let handle = context.pods.named(key);
    let state = handle.as_ref().map(|handle| handle.state().clone());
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
    // The last status is not delayed: a node that shuts down does not wait for it.
    let due =
        state.status_written.filter(|_| state.stage == Stage::Running).map(|at| at + write_interval(&stored));
    if let Some(left) = due.and_then(|due| due.checked_duration_since(Instant::now())) {
        context.pods.outdated.add_after(key.clone(), left);
        return Ok(());
    }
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
            handle.inspect(|handle| handle.state().status_written = Some(Instant::now()));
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::pod;

    #[test]
    fn only_the_status_of_many_containers_is_delayed() {
        let of = |count| write_interval(&pod(json!({"containers": vec![json!({"name": "c"}); count]})));
        assert_eq!([1, 8, 9, 256, 1000].map(|count| of(count).as_millis()), [0, 0, 40, 9920, 9920]);
    }
}
