//! The annotation in which a node lists the Services that it serves. K3s has a ready `svclb` pod in its place.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skiff_kube::core::{Node, Service};
use skiff_kube::{Api, Backoff, Object, ObjectKey, Patch};
use tokio::sync::watch;

/// Its key. Its value is a comma-separated list of [`entry`]s.
pub const KEY: &str = "servicelb.skiff.io/services";
/// The most Services that a node serves; their entries fill half of what a Node's annotations may hold.
pub const MAX_SERVICES: usize = 1000;
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// A Service's namespace, its name, and enough of its UID to tell it from a predecessor.
pub fn entry(service: &Service) -> String {
    let uid = service.uid();
    format!("{}/{}", service.key(), uid.get(..8).unwrap_or(uid))
}

/// The Service that an entry names.
pub fn key_of(entry: &str) -> Option<ObjectKey> {
    let mut parts = entry.split('/');
    Some(ObjectKey::new(parts.next()?, parts.next()?))
}

/// The entries in the annotation's value, up to [`MAX_SERVICES`].
pub fn parse(value: &str) -> BTreeSet<String> {
    value.split_terminator(',').take(MAX_SERVICES).map(str::to_owned).collect()
}

/// Keeps the annotation equal to `served`, once that is known; also when the Node is registered again.
pub(crate) async fn maintain(
    api: Api<Node>,
    mut node: watch::Receiver<Option<Arc<Node>>>,
    mut served: watch::Receiver<Option<BTreeSet<String>>>,
) -> Infallible {
    let mut backoff = RETRY;
    loop {
        let current = node.borrow_and_update().clone();
        let entries = served.borrow_and_update().clone();
        if let (Some(current), Some(entries)) = (current, entries) {
            let value = (!entries.is_empty()).then(|| Vec::from_iter(entries).join(","));
            if current.annotation(KEY) != value.as_deref() {
                let patch = Patch::Merge(json!({ "metadata": { "annotations": { KEY: value } } }));
                if let Err(error) = api.patch(current.name(), &patch).await {
                    tracing::warn!(%error, "failed to annotate the Node with its load balancers; retrying");
                    tokio::time::sleep(backoff.jittered()).await;
                    continue;
                }
                backoff.reset();
            }
        }
        tokio::select! {
            Ok(()) = node.changed() => {}
            Ok(()) = served.changed() => {}
            else => return std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_name_their_service_and_are_bounded() {
        let service = json!({"metadata": {"namespace": "a", "name": "b", "uid": "01234567-89ab"}});
        let entry = entry(&serde_json::from_value(service).unwrap());
        assert_eq!((&*entry, key_of(&entry)), ("a/b/01234567", Some(ObjectKey::new("a", "b"))));
        assert_eq!((parse("").len(), key_of("nonsense")), (0, None));
        let many: String = (0..2 * MAX_SERVICES).map(|number| format!("a/{number}/0,")).collect();
        assert_eq!(parse(&many).len(), MAX_SERVICES);
    }
}
