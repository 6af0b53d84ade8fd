//! Removes images that nothing uses when their disk fills. Upstream: `pkg/kubelet/images/image_gc_manager.go`.

use std::collections::HashSet;
use std::time::Duration;

use skiff_kube::pod::spec;
use skiff_stats::Level;
use tokio::time::Instant;

use super::records::Record;
use crate::context::Context;
use crate::job::blocking;

/// How often images are collected while the disk stays above the high threshold.
const INTERVAL: Duration = Duration::from_secs(30);
/// How often images are checked against `imageMaximumGCAge`.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);
/// That too little could be freed is reported this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(crate) struct Collector {
    collected: Option<Instant>,
    reported: Option<Instant>,
    expired: Option<Instant>,
}

fn is_due(last: &mut Option<Instant>, interval: Duration) -> bool {
    let due = last.is_none_or(|last| last.elapsed() >= interval);
    if due {
        *last = Some(Instant::now());
    }
    due
}

/// The bytes to free for the low threshold, once the high one is reached.
fn excess(disk: Level, high: u8, low: u8) -> Option<u64> {
    let (used, percent) =
        (disk.capacity.saturating_sub(disk.available), |share| disk.capacity / 100 * u64::from(share));
    (high < 100 && disk.capacity > 0 && used >= percent(high)).then(|| used.saturating_sub(percent(low)))
}

impl Collector {
    pub(crate) async fn collect_if_due(&mut self, context: &Context, disk: Level) {
        if context
            .config
            .image_maximum_gc_age
            .is_some_and(|age| is_due(&mut self.expired, age.min(EXPIRY_INTERVAL)))
        {
            remove_unused(context, 0).await;
        }
        let Some(wanted) =
            excess(disk, context.config.image_gc_high_threshold, context.config.image_gc_low_threshold)
        else {
            return;
        };
        if !is_due(&mut self.collected, INTERVAL) {
            return;
        }
        let freed = remove_unused(context, wanted).await;
        if freed < wanted && is_due(&mut self.reported, REPORT_INTERVAL) {
            let message = format!(
                "Failed to garbage collect required amount of images. Attempted to free {wanted} bytes, but only found {freed} bytes eligible to free."
            );
            context.recorder.warning(&context.node_reference(), "FreeDiskSpaceFailed", message);
        }
    }
}

/// Removes unused images, those unused for longest first, until so many bytes are freed; gives how many were.
/// Those beyond `imageMaximumGCAge` are removed in any case.
pub(crate) async fn remove_unused(context: &Context, wanted: u64) -> u64 {
    let images = match unused(context).await {
        Ok(images) => images,
        Err(error) => {
            tracing::warn!(%error, "cannot find the unused images");
            return 0;
        }
    };
    let mut freed = 0_u64;
    for image in images {
        // Checked last: a pod may have asked for it meanwhile.
        let used = context.images.last_used.lock().get(&image.id).copied();
        let young = used.is_some_and(|at| at.elapsed() < context.config.minimum_image_ttl);
        let age = used.unwrap_or(context.images.started).elapsed();
        let expired = context.config.image_maximum_gc_age.is_some_and(|max| age > max);
        if (freed >= wanted && !expired) || young {
            continue;
        }
        if let Err(error) = context.cri.remove_image(&image.id).await {
            tracing::warn!(image = image.id, %error, "cannot remove an unused image");
            continue;
        }
        tracing::info!(
            image = image.id,
            names = image.repo_tags.join(","),
            bytes = image.size,
            "removed an unused image"
        );
        let record = Record::of(&context.config.root_dir, &image.id);
        blocking(move || record.remove()).await;
        freed = freed.saturating_add(image.size);
        context.node_changed.notify_one();
    }
    freed
}

async fn unused(context: &Context) -> skiff_cri::Result<Vec<skiff_cri::pb::Image>> {
    let mut images = context.cri.list_images().await?;
    let containers = context.cri.containers(None).await?.into_iter();
    let mut used: HashSet<String> = containers
        .flat_map(|container| {
            [container.image_id, container.image_ref, container.image.unwrap_or_default().image]
        })
        .collect();
    for pod in context.pods.active().iter().map(|handle| handle.pod()) {
        for name in
            spec(&pod).volumes.iter().flatten().filter_map(|volume| volume.image.as_ref()?.reference.as_ref())
        {
            used.extend(context.cri.image_status(name).await?.map(|image| image.id));
        }
    }
    context.images.observe(&images);
    images.retain(|image| {
        let in_use =
            used.contains(&image.id) || image.repo_digests.iter().any(|digest| used.contains(digest));
        if in_use {
            context.images.touch(&image.id);
        }
        !in_use && !image.pinned
    });
    let last_used = context.images.last_used.lock();
    images.sort_by_key(|image| last_used.get(&image.id).copied());
    Ok(images)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collection_begins_at_the_high_threshold_and_aims_at_the_low_one() {
        let disk = |available| Level { capacity: 1000, available };
        assert_eq!(
            [151, 150, 0].map(|available| excess(disk(available), 85, 80)),
            [None, Some(50), Some(200)]
        );
        assert_eq!(excess(disk(0), 100, 80), None);
    }
}
