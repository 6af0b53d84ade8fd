//! Stages and publishes a volume, and undoes both. Upstream: `csi_attacher.go`, `csi_mounter.go` and
//! `csi_block.go`.
//!
//! A pod's record is written before the first call and removed after the last, and the staging directory is made
//! before NodeStageVolume and removed after NodeUnstageVolume. So whatever a kill or a timeout interrupts, the pod's
//! directory leads to all that may have to be undone.

use std::collections::HashSet;

use futures::future::join_all;
use tonic::Code;

use crate::client::Client;
use crate::events::Events;
use crate::layout::{self, Record};
use crate::state::{Lock, State};
use crate::{Context, Error, blocking, mount_table, pb};

/// All that the calls need, so that none waits for the API server while it has the volume's lock.
pub(crate) struct SetUp {
    pub(crate) record: Record,
    pub(crate) stage: Option<pb::NodeStageVolumeRequest>,
    pub(crate) publish: pb::NodePublishVolumeRequest,
    pub(crate) tokens: Vec<String>,
}

async fn on_disk<T: Send + 'static>(record: &Record, work: impl FnOnce(&Record) -> T + Send + 'static) -> T {
    let record = record.clone();
    blocking(move || work(&record)).await
}

pub(crate) async fn set_up(
    context: &Context,
    driver: &Client,
    events: &Events,
    SetUp { record, stage, publish, tokens }: SetUp,
    _lock: &Lock,
) -> Result<(), Error> {
    let (target, staging, stages) = (record.target(), record.staging(), stage.is_some());
    let is_first_call = !context.state.borrow().records.contains_key(&target);
    on_disk(&record, Record::write).await?;
    context.update(|state| drop(state.records.insert(target, record.clone())));

    let is_staged = context.state.borrow().staged.contains(&staging);
    if let Some(stage) = stage.filter(|_| !is_staged) {
        on_disk(&record, Record::create_staging).await?;
        if let Err(error) = events.call("NodeStageVolume", driver.stage(stage)).await {
            if is_first_call && error.is_final() {
                give_up(context, &record).await;
            }
            return Err(error);
        }
        context.update(|state| state.staged.extend([staging]));
    }
    let published = events.call("NodePublishVolume", driver.publish(publish, tokens)).await;
    if is_first_call && !stages && published.as_ref().is_err_and(Error::is_final) {
        give_up(context, &record).await;
    }
    published
}

/// For a volume whose only call was refused. Where the driver has mounted something after all, the record stays.
async fn give_up(context: &Context, record: &Record) {
    if on_disk(record, |record| layout::remove(&record.target())).await.is_ok() {
        let _ = forget(context, record).await;
    }
}

/// Removes the record of a volume that needs no further call, so that its pod can go without the driver.
async fn forget(context: &Context, record: &Record) -> Result<(), Error> {
    let last = context.state.borrow().is_last(record);
    on_disk(record, move |record| {
        if last {
            record.remove_staging()?;
        }
        record.remove(last)
    })
    .await?;
    context.update(|state| drop(state.records.remove(&record.target())));
    Ok(())
}

pub(crate) async fn tear_down(context: &Context, pod_uid: &str) -> Result<(), Error> {
    if !layout::is_file_name(pod_uid) {
        return Err(Error::Invalid(format!("invalid pod UID {pod_uid:?}")));
    }
    // A call that is under way ends first.
    context.state.borrow().mounts_of(pod_uid).for_each(|mount| mount.stop());
    let _ = context.state.subscribe().wait_for(|state| state.mounts_of(pod_uid).next().is_none()).await;

    let (root, uid) = (context.config.root_dir.clone(), pod_uid.to_owned());
    let records = blocking(move || layout::records(&root, &uid)).await;
    let undone = records.into_iter().map(|record| async { undo(context, &record?).await });
    join_all(undone).await.into_iter().collect::<Result<(), _>>()?;
    // An administrator may have removed a record whose driver is gone for good.
    context.update(|state| {
        state.records.retain(|_, record| record.pod_uid != pod_uid);
        let State { staged, records, .. } = state;
        let used: HashSet<_> = records.values().map(Record::staging).collect();
        staged.retain(|staging| used.contains(staging));
    });
    Ok(())
}

async fn undo(context: &Context, record: &Record) -> Result<(), Error> {
    let driver = context.driver(&record.data.driver_name).await?;
    let _lock = context.lock(record).await;
    let (volume_id, staging) = (record.data.volume_handle.clone(), record.staging());
    let target_path = record.target().display().to_string();
    gone(
        driver.unpublish(pb::NodeUnpublishVolumeRequest { volume_id: volume_id.clone(), target_path }).await,
    )?;
    on_disk(record, |record| layout::remove(&record.target())).await?;

    let last = context.state.borrow().is_last(record);
    if last && on_disk(record, Record::has_staging).await? {
        on_disk(record, |record| mount_table::check_unreferenced(&record.staging())).await?;
        context.update(|state| state.staged.retain(|path| *path != staging));
        let staging_target_path = staging.display().to_string();
        gone(driver.unstage(pb::NodeUnstageVolumeRequest { volume_id, staging_target_path }).await)?;
    }
    forget(context, record).await
}

/// A volume that the driver does not know needs no undoing. If it is still mounted, removing its path fails.
fn gone(result: Result<(), Error>) -> Result<(), Error> {
    result.or_else(|error| if error.code() == Some(Code::NotFound) { Ok(()) } else { Err(error) })
}
