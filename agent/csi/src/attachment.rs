//! Waits until a volume is attached to the node. Upstream: `VerifyControllerAttachedVolume`, `WaitForAttach` and
//! `VerifyExhaustedResource`.

use std::sync::Arc;
use std::time::Duration;

use skiff_kube::Object;
use skiff_kube::api::storage::v1::VolumeAttachment;
use skiff_kube::core::Node;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tonic::Code;

use crate::Error;
use crate::layout::Record;
use crate::spec::Map;

/// A volume that takes longer to be attached gets an event.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long the attacher may report that the node is full before that is believed: drivers give the same code when
/// their cloud throttles them.
pub(crate) const LIMIT_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn missing(record: &Record) -> Error {
    let (driver, attachment) = (record.data.driver_name.clone(), record.data.attachment_id.clone());
    Error::NotAttached { driver, attachment }
}

/// Gives the `publish_context`. `get` reads the VolumeAttachment, which a node may not watch.
///
/// From `limit_is_final_at` on, an attacher that finds no room on the node makes it [`Error::AttachLimit`].
pub(crate) async fn wait(
    record: &Record,
    mut node: watch::Receiver<Option<Arc<Node>>>,
    limit_is_final_at: Option<Instant>,
    get: impl Future<Output = Result<VolumeAttachment, Error>>,
) -> Result<Map, Error> {
    let name = record.unique_name();
    // The attach/detach controller detaches no volume that the Node has in use.
    let lists_it = |node: &Option<Arc<Node>>| {
        node.as_ref().and_then(|node| node.status.as_ref()).is_some_and(|status| {
            status.volumes_in_use.iter().flatten().any(|used| *used == name)
                && status.volumes_attached.iter().flatten().any(|attached| attached.name == name)
        })
    };
    let is_listed = timeout(TIMEOUT, node.wait_for(lists_it)).await.is_ok_and(|node| node.is_ok());
    if is_listed {
        let found = get.await?;
        let is_deleting = found.is_deleting();
        let status = found.status.filter(|status| status.attached && !is_deleting);
        return Ok(status.ok_or_else(|| missing(record))?.attachment_metadata.unwrap_or_default());
    }
    if limit_is_final_at.is_none_or(|at| Instant::now() < at) {
        return Err(missing(record));
    }
    let refusal = get.await.ok().and_then(|found| found.status?.attach_error);
    Err(match refusal.filter(|refusal| refusal.error_code == Some(Code::ResourceExhausted as i32)) {
        Some(refusal) => Error::AttachLimit {
            driver: record.data.driver_name.clone(),
            message: refusal.message.unwrap_or_default(),
        },
        None => missing(record),
    })
}

#[cfg(test)]
mod tests {
    use skiff_kube::api::storage::v1::{VolumeAttachmentStatus, VolumeError};

    use super::*;
    use crate::layout::VolData;

    async fn refused_with(code: Code, limit_is_final_at: Option<Instant>) -> Error {
        let data = VolData::default();
        let record = Record { root: "/k".into(), pod_uid: "u".to_owned(), block: false, data };
        let attach_error = Some(VolumeError { error_code: Some(code as i32), ..VolumeError::default() });
        let status = Some(VolumeAttachmentStatus { attach_error, ..VolumeAttachmentStatus::default() });
        let get = std::future::ready(Ok(VolumeAttachment { status, ..VolumeAttachment::default() }));
        let (_sender, node) = watch::channel(None);
        wait(&record, node, limit_is_final_at, get).await.unwrap_err()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_node_that_stays_full_has_reached_its_limit() {
        let (full, due) = (Code::ResourceExhausted, Some(Instant::now() + LIMIT_TIMEOUT));
        assert!(matches!(refused_with(full, due).await, Error::NotAttached { .. }));
        tokio::time::sleep(LIMIT_TIMEOUT).await;
        assert!(matches!(refused_with(full, due).await, Error::AttachLimit { .. }));
        assert!(matches!(refused_with(Code::Internal, due).await, Error::NotAttached { .. }));
        assert!(matches!(refused_with(full, None).await, Error::NotAttached { .. }));
    }
}
