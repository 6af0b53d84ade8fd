//! What the inner cluster learns of the host: the events of its pods, the StorageClasses if asked, and that its own
//! NetworkPolicies have no effect there. Upstream: `events.go` of the syncers, and `ensureStorageClasses`.

use std::convert::Infallible;

use skiff_kube::api::networking::v1::NetworkPolicy;
use skiff_kube::api::storage::v1::StorageClass;
use skiff_kube::core::Event;
use skiff_kube::informer::{Change, Informer};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Api, Object, ObjectKey, Resource, Selector, now_seconds};

use super::pods::Informers;
use super::translate::{inner_key, is_copy_of};
use super::{Context, Refusal};
use crate::reconciler::{self, Reconciled, apply, delete, synced};

/// On an inner StorageClass that is a copy of the host's, as in k3k.
const SYNC_SOURCE: (&str, &str) = ("k3k.io/sync-source", "host");
const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";

pub(super) async fn run(context: &Context, pods: &Informers) -> Infallible {
    let recorder = context.recorder.clone();
    let _policies =
        Informer::<NetworkPolicy>::start(Api::all(&context.inner), Selector::default(), move |change| {
            if let Change::Applied(policy) = change {
                let refusal = Refusal::Unsupported("enforcing a NetworkPolicy".to_owned());
                recorder.warning(&policy.reference(), refusal.reason(), refusal.to_string());
            }
        });
    tokio::select! {
        never = events(context, pods) => never,
        never = storage_classes(context) => never,
    }
}

async fn events(context: &Context, pods: &Informers) -> Infallible {
    let (queue, started) = (reconciler::queue(), now_seconds());
    let of_pods = Selector::field("involvedObject.kind", "Pod");
    let events = reconciler::watch(context.on_host::<Event>(), of_pods, &queue, |event| [event.key()]);
    let copy = |key: &ObjectKey| {
        let event = events.get(key)?;
        let time = event.last_timestamp.as_ref().or(event.metadata.creation_timestamp.as_ref())?;
        // The inner scheduler has said so already.
        let reason = event
            .reason
            .as_deref()
            .filter(|reason| *reason != "Scheduled" && time.0.as_second() >= started)?;
        let copy = pods.host.get(&ObjectKey::new(&key.namespace, event.involved_object.name.as_deref()?))?;
        let pod = pods.inner.get(&inner_key(&*copy)?).filter(|pod| is_copy_of(&*copy, &**pod))?;
        let mut reference = pod.reference();
        reference.field_path.clone_from(&event.involved_object.field_path);
        let message = event.message.clone().unwrap_or_default();
        match event.type_.as_deref() {
            Some("Warning") => context.recorder.warning(&reference, reason, message),
            _ => context.recorder.normal(&reference, reason, message),
        }
        Some(())
    };
    pods.synced().await;
    loop {
        copy(&queue.get().await.key);
    }
}

async fn storage_classes(context: &Context) -> Infallible {
    let queue = reconciler::queue();
    let watch =
        |client| {
            reconciler::watch(Api::<StorageClass>::all(client), Selector::default(), &queue, |class| {
                [class.key()]
            })
        };
    let (host, inner) = (watch(&context.host), watch(&context.inner));
    let reconcile = async |key: ObjectKey| -> Reconciled {
        let real =
            host.get(&key).filter(|class| context.settings.sync.storage_classes.selects(&class.metadata));
        match (real.map(|real| copy_of(&real)), inner.get(&key)) {
            (_, Some(own)) if own.label(SYNC_SOURCE.0) != Some(SYNC_SOURCE.1) => {}
            (Some(desired), Some(copy))
                if (&desired.provisioner, &desired.reclaim_policy)
                    != (&copy.provisioner, &copy.reclaim_policy) =>
            {
                delete(&context.inner, &*copy).await?;
            }
            (Some(desired), _) => drop(apply(&context.inner, &desired).await?),
            (None, Some(copy)) => delete(&context.inner, &*copy).await?,
            (None, None) => {}
        }
        Ok(None)
    };
    tokio::join!(synced(&host), synced(&inner));
    reconciler::work(StorageClass::KIND, &queue, 1, |key| Box::pin(reconcile(key))).await
}

/// Without its parameters, which name the host's Secrets and servers.
fn copy_of(real: &StorageClass) -> StorageClass {
    let mut labels = real.metadata.labels.clone().unwrap_or_default();
    labels.insert(SYNC_SOURCE.0.to_owned(), SYNC_SOURCE.1.to_owned());
    let annotations =
        real.annotation(DEFAULT_CLASS).map(|value| [(DEFAULT_CLASS.to_owned(), value.to_owned())].into());
    StorageClass {
        metadata: ObjectMeta {
            name: real.metadata.name.clone(),
            labels: Some(labels),
            annotations,
            ..Default::default()
        },
        allow_volume_expansion: real.allow_volume_expansion,
        provisioner: real.provisioner.clone(),
        reclaim_policy: real.reclaim_policy.clone(),
        ..Default::default()
    }
}
