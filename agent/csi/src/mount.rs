//! The task that keeps one volume of one pod published. Upstream: `pkg/kubelet/volumemanager/reconciler`.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use skiff_kube::api::storage::v1::{CSIDriver, CSIDriverSpec, VolumeAttachment};
use skiff_kube::core::Pod;
use skiff_kube::object_cache::Subscription;
use skiff_kube::{Api, Backoff, Object, ObjectKey};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::client::{Capabilities, Client};
use crate::events::Events;
use crate::expander::Expansion;
use crate::layout::Record;
use crate::operations::{self, SetUp};
use crate::pb::volume_usage::Unit;
use crate::spec::{Map, Spec, secrets};
use crate::tokens::{self, Tokens};
use crate::{Context, Error, Published, Source, Usage, VolumeStats, attachment, pb, request};

/// How often a volume is republished, measured, and checked for expansion: upstream's `syncFrequency`.
const RESYNC: Duration = Duration::from_secs(60);
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), RESYNC);

/// One CSI volume of one pod. Dropping it stops the work on it, and unmounts nothing.
pub struct Mount {
    shared: Arc<Shared>,
    pod_version: Mutex<Option<String>>,
}

/// What others see of a mount's task.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) pod_uid: String,
    /// Its name in `status.volumesInUse`, if it is attachable.
    pub(crate) in_use: Mutex<Option<String>>,
    pub(crate) stats: Mutex<Option<VolumeStats>>,
    published: Mutex<Option<Published>>,
    attach_limit_error: Mutex<Option<String>>,
    changed: Arc<Notify>,
    stopped: watch::Sender<bool>,
}

impl Shared {
    pub(crate) fn stop(&self) {
        self.stopped.send_replace(true);
    }

    /// For all but the calls that change a volume: those run to their end, so that no two overlap.
    pub(crate) async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stopped = self.stopped.subscribe();
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => None,
            done = work => Some(done),
        }
    }
}

impl Mount {
    pub(crate) fn start(
        context: &Arc<Context>,
        pod: &Pod,
        name: &str,
        source: Source,
        wake: Arc<Notify>,
    ) -> Mount {
        let spec = Spec::new(pod, name, source);
        let shared = Arc::new(Shared { pod_uid: pod.uid().to_owned(), ..Shared::default() });
        context.update(|state| state.mounts.push(shared.clone()));
        let reconciler = Reconciler {
            events: Events::new(&context.config.recorder, &spec),
            csi_driver: context.csi_drivers.subscribe(ObjectKey::new("", &spec.driver), &shared.changed),
            context: context.clone(),
            shared: shared.clone(),
            name: name.to_owned(),
            tokens: Tokens::default(),
            known_bytes: None,
            started: Instant::now(),
            spec,
            wake,
        };
        tokio::spawn(reconciler.run());
        Mount { shared, pod_version: Mutex::new(pod.metadata.resource_version.clone()) }
    }

    /// The volume, once containers can use it. It stays usable when a later call fails.
    pub fn published(&self) -> Option<Published> {
        self.shared.published.lock().clone()
    }

    /// Set once the driver has had no room for the volume on this node for so long that the pod should go elsewhere.
    pub fn attach_limit_error(&self) -> Option<String> {
        self.shared.attach_limit_error.lock().clone()
    }

    /// Call it at each sync of the pod. If the pod has changed, the volume is republished and expanded now where
    /// that is due, rather than within a minute.
    pub fn sync(&self, pod: &Pod) {
        let mut version = self.pod_version.lock();
        if *version != pod.metadata.resource_version {
            version.clone_from(&pod.metadata.resource_version);
            self.shared.changed.notify_one();
        }
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

/// What one pass has found out.
pub(crate) struct Volume {
    pub(crate) driver: Client,
    pub(crate) capabilities: Capabilities,
    pub(crate) record: Record,
    /// Empty where it is not staged.
    pub(crate) staging_path: String,
    /// As the CSIDriver now has it.
    needs_attach: bool,
    settings: CSIDriverSpec,
}

struct Reconciler {
    context: Arc<Context>,
    shared: Arc<Shared>,
    wake: Arc<Notify>,
    /// The volume's name in the pod.
    name: String,
    spec: Spec,
    events: Events,
    csi_driver: Subscription<CSIDriver>,
    tokens: Tokens,
    known_bytes: Option<i64>,
    started: Instant,
}

impl Drop for Reconciler {
    fn drop(&mut self) {
        self.context.update(|state| state.mounts.retain(|mount| !Arc::ptr_eq(mount, &self.shared)));
    }
}

impl Reconciler {
    async fn run(mut self) {
        let (shared, mut backoff) = (self.shared.clone(), RETRY);
        let mut drivers = self.context.drivers.subscribe();
        loop {
            let serial = drivers.borrow().serial(&self.spec.driver);
            let Some(succeeded) = Box::pin(self.reconcile()).await else { return };
            if succeeded {
                backoff.reset();
            }
            let pause = tokio::time::sleep(if succeeded { RESYNC } else { backoff.delay() });
            let due = async {
                tokio::select! {
                    () = pause => {}
                    () = shared.changed.notified() => {}
                    _ = drivers.wait_for(|drivers| drivers.serial(&self.spec.driver) != serial), if !succeeded => {}
                }
            };
            shared.unless_stopped(due).await;
        }
    }

    /// Says whether all went well; `None` once it is stopped.
    async fn reconcile(&mut self) -> Option<bool> {
        let (shared, is_published) = (self.shared.clone(), self.shared.published.lock().is_some());
        let volume = match shared.unless_stopped(self.look_up(is_published)).await? {
            Ok(volume) => volume,
            Err(error) => {
                // A driver that restarts is no fault of a volume that is mounted.
                if !is_published {
                    self.events.failed(error);
                }
                return Some(false);
            }
        };
        if (!is_published || volume.settings.requires_republish == Some(true))
            && let Err(error) = self.publish(&volume).await?
        {
            self.events.failed(error);
            return Some(false);
        }
        let expansion =
            Expansion { context: &self.context, shared: &shared, spec: &self.spec, volume: &volume };
        let expanded = expansion.reconcile(&mut self.known_bytes).await;
        if !is_published {
            *shared.published.lock() = Some(Published {
                path: volume.record.target(),
                read_only: self.spec.read_only,
                apply_fs_group: self.spec.applies_fs_group(&volume.settings, &volume.capabilities),
            });
            self.wake.notify_one();
        }
        shared.unless_stopped(self.measure(&volume)).await?;
        Some(expanded)
    }

    async fn look_up(&self, is_published: bool) -> Result<Volume, Error> {
        let (config, spec) = (&self.context.config, &self.spec);
        let driver = self.context.driver(&spec.driver).await?;
        let object = request(format!("get CSIDriver {}", spec.driver), self.csi_driver.get()).await?;
        let settings = spec.settings(object.as_deref())?;
        let mut record = spec.record(&config.root_dir, &config.node_name, &settings)?;
        let needs_attach = record.is_attachable();
        if !needs_attach {
            // The CSIDriver may have been replaced. The attachment then goes, but not from under a mount.
            if self.context.state.borrow().was_attached(&record) {
                "true".clone_into(&mut record.data.attachable);
            }
            self.set_in_use(None);
        }
        let capabilities = match is_published {
            true => driver.capabilities().await?,
            false => self.events.call("NodeGetCapabilities", driver.capabilities()).await?,
        };
        let staging_path = spec.is_staged(&capabilities).then(|| record.staging().display().to_string());
        let staging_path = staging_path.unwrap_or_default();
        Ok(Volume { driver, capabilities, record, staging_path, needs_attach, settings })
    }

    fn set_in_use(&self, name: Option<String>) {
        let is_changed = *self.shared.in_use.lock() != name;
        if is_changed {
            self.context.update(|_| *self.shared.in_use.lock() = name);
        }
    }

    async fn publish(&mut self, volume: &Volume) -> Option<Result<(), Error>> {
        let set_up = match self.shared.clone().unless_stopped(self.prepare(volume)).await? {
            Ok(set_up) => set_up,
            Err(error) => return Some(Err(error)),
        };
        let pending =
            format!("an earlier call to CSI driver {} for this volume is pending", self.spec.driver);
        let lock =
            self.shared.unless_stopped(self.events.slow(pending, self.context.lock(&volume.record))).await?;
        Some(operations::set_up(&self.context, &volume.driver, &self.events, set_up, &lock).await)
    }

    async fn prepare(&mut self, volume: &Volume) -> Result<SetUp, Error> {
        let Volume { capabilities, record, staging_path, settings, .. } = volume;
        let (context, spec) = (&*self.context, &self.spec);
        let publish_context =
            if volume.needs_attach { self.wait_for_attach(volume).await? } else { Map::new() };
        let stage = match spec.is_staged(capabilities) {
            false => None,
            true => Some(pb::NodeStageVolumeRequest {
                volume_id: spec.handle.clone(),
                publish_context: publish_context.clone(),
                staging_target_path: staging_path.clone(),
                volume_capability: Some(spec.capability(capabilities)),
                secrets: secrets(context, spec.stage_secret.as_ref()).await?,
                volume_context: spec.attributes.clone(),
            }),
        };
        let mut publish = pb::NodePublishVolumeRequest {
            volume_id: spec.handle.clone(),
            publish_context,
            staging_target_path: staging_path.clone(),
            target_path: record.target().display().to_string(),
            volume_capability: Some(spec.capability(capabilities)),
            readonly: spec.read_only,
            secrets: secrets(context, spec.publish_secret.as_ref()).await?,
            volume_context: spec.volume_context(settings),
        };
        self.tokens
            .renew_if_due(context, spec, settings.token_requests.as_deref().unwrap_or_default())
            .await?;
        let in_secrets = settings.service_account_token_in_secrets == Some(true);
        let map = if in_secrets { &mut publish.secrets } else { &mut publish.volume_context };
        map.extend(self.tokens.json().map(|json| (tokens::KEY.to_owned(), json)));
        Ok(SetUp { record: record.clone(), stage, publish, tokens: self.tokens.values() })
    }

    /// Gives the `publish_context`.
    async fn wait_for_attach(&self, volume: &Volume) -> Result<Map, Error> {
        let (config, record) = (&self.context.config, &volume.record);
        self.set_in_use(Some(record.unique_name()));
        let (api, name) = (Api::<VolumeAttachment>::all(&config.client), &record.data.attachment_id);
        let get = request(format!("get VolumeAttachment {name}"), api.get(name));
        // Only a limit that can be corrected keeps the pod's successor from coming to this node as well.
        let period = volume.settings.node_allocatable_update_period_seconds;
        let limit_is_final_at = period.map(|_| self.started + attachment::LIMIT_TIMEOUT);
        let attached = tokio::select! {
            biased;
            () = self.attaching_is_turned_off() => Err(attachment::missing(record)),
            attached = attachment::wait(record, config.node.clone(), limit_is_final_at, get) => attached,
        };
        if let Err(error @ Error::AttachLimit { .. }) = &attached {
            self.context.update_limit(&volume.driver).await;
            *self.shared.attach_limit_error.lock() = Some(error.to_string());
            self.wake.notify_one();
        }
        attached
    }

    /// Returns when the CSIDriver gets `attachRequired: false`, and has the next pass follow at once.
    async fn attaching_is_turned_off(&self) {
        loop {
            self.shared.changed.notified().await;
            let object = self.csi_driver.get().await.ok().flatten();
            if object.is_some_and(|object| object.spec.attach_required == Some(false)) {
                return self.shared.changed.notify_one();
            }
        }
    }

    async fn measure(&self, volume: &Volume) {
        if !volume.capabilities.has(pb::Capability::GetVolumeStats) {
            return;
        }
        let request = pb::NodeGetVolumeStatsRequest {
            volume_id: self.spec.handle.clone(),
            volume_path: volume.record.target().display().to_string(),
            staging_target_path: volume.staging_path.clone(),
        };
        let usages = match volume.driver.stats(request).await {
            Ok(usages) => usages,
            Err(error) => return tracing::debug!(volume = self.spec.name, %error, "cannot measure a volume"),
        };
        let of = |unit| {
            let usage = usages.iter().find(|usage| usage.unit() == unit)?;
            let [total, used, available] =
                [usage.total, usage.used, usage.available].map(|n| n.max(0).unsigned_abs());
            Some(Usage { total, used, available })
        };
        *self.shared.stats.lock() = Some(VolumeStats {
            name: self.name.clone(),
            claim: self.spec.claim.clone(),
            time: SystemTime::now(),
            bytes: of(Unit::Bytes),
            inodes: of(Unit::Inodes),
        });
    }
}
