//! Registers device plugins and watches their devices. Upstream: `pkg/kubelet/cm/devicemanager/plugin/v1beta1`.

mod allocate;
mod recover;

use std::collections::{BTreeMap, HashMap};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use skiff_apimachinery::validation;
use skiff_kube::core::{ResourceHealth, ResourceStatus};
use skiff_kube::{Backoff, Task};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

pub(crate) use self::allocate::{allocate, pre_start, requests};
pub(crate) use self::recover::recover;
use crate::pb::v1beta1::device_plugin_client::DevicePluginClient;
use crate::pb::v1beta1::registration_server::{Registration, RegistrationServer};
use crate::pb::v1beta1::{Device, Empty, Options, RegisterRequest};
use crate::state::State;
use crate::{Context, Error, checkpoint, grpc};

const VERSION: &str = "v1beta1";
const HEALTHY: &str = "Healthy";
const MAX_RESOURCES: usize = 256;
/// How long the capacity of a plugin stays after it has stopped. Upstream: `endpointStopGracePeriod`.
const GRACE_PERIOD: Duration = Duration::from_secs(300);
const RECONNECT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));

/// The devices of one resource, for the Node's status.
#[derive(Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The name of the resource.
    pub resource: String,
    /// All of them.
    pub capacity: usize,
    /// The healthy ones.
    pub allocatable: usize,
}

#[derive(Clone)]
struct Plugin {
    client: DevicePluginClient<Channel>,
    options: Options,
}

pub(crate) struct Resource {
    /// Of the newest registration, which alone counts.
    serial: u64,
    /// `None` while it is not connected.
    plugin: Option<Plugin>,
    pub(crate) devices: BTreeMap<String, Device>,
    pub(crate) count: usize,
    /// When `count` becomes zero.
    expires: Option<Instant>,
}

impl Resource {
    pub(crate) fn without_plugin(count: usize) -> Resource {
        let expires = Some(Instant::now() + GRACE_PERIOD);
        Resource { serial: 0, plugin: None, devices: BTreeMap::new(), count, expires }
    }

    pub(crate) fn healthy(&self) -> impl Iterator<Item = &Device> {
        self.devices.values().filter(|device| device.health == HEALTHY)
    }

    pub(crate) fn capacity(&self, name: &str) -> Capacity {
        Capacity { resource: name.to_owned(), capacity: self.count, allocatable: self.healthy().count() }
    }
}

pub(crate) fn health(state: &State, pod_uid: &str, container: &str) -> Vec<ResourceStatus> {
    let mut statuses = Vec::new();
    for allocation in state.allocations(pod_uid, container) {
        let resource = state.resources.get(&allocation.resource).filter(|resource| resource.plugin.is_some());
        let devices = allocation.ids.iter().map(|id| {
            let health = match resource.map(|resource| resource.devices.get(id)) {
                None => "Unknown",
                Some(Some(device)) if device.health == HEALTHY => HEALTHY,
                Some(_) => "Unhealthy",
            };
            ResourceHealth { resource_id: id.clone(), health: Some(health.to_owned()), message: None }
        });
        statuses
            .push(ResourceStatus { name: allocation.resource.clone(), resources: Some(devices.collect()) });
    }
    statuses
}

/// Zeroes the capacity of the plugins that have not returned.
pub(crate) async fn expire(context: &Arc<Context>) {
    let mut changes = context.changed.subscribe();
    loop {
        let next = context.state.lock().resources.values().filter_map(|resource| resource.expires).min();
        let Some(next) = next else {
            let _ = changes.changed().await;
            continue;
        };
        if timeout_at(next, changes.changed()).await.is_err() {
            for resource in context.state.lock().resources.values_mut() {
                if resource.expires.take_if(|expires| *expires <= next).is_some() {
                    resource.count = 0;
                }
            }
            publish(context).await;
        }
    }
}

async fn publish(context: &Arc<Context>) {
    if let Err(error) = checkpoint::save_resources(context).await {
        tracing::warn!(%error, "cannot checkpoint the resources of device plugins");
    }
    context.notify();
}

struct Registrar {
    context: Arc<Context>,
    /// By resource.
    watchers: Mutex<HashMap<String, Task>>,
}

pub(crate) async fn serve(context: &Arc<Context>) {
    let registrar = Registrar { context: context.clone(), watchers: Mutex::default() };
    grpc::serve(context.config.plugin_dir.clone(), Routes::new(RegistrationServer::new(registrar))).await;
}

#[tonic::async_trait]
impl Registration for Registrar {
    async fn register(&self, request: Request<RegisterRequest>) -> Result<Response<Empty>, Status> {
        let RegisterRequest { version, endpoint, resource_name: name } = request.into_inner();
        let socket = self.context.config.plugin_dir.join(endpoint.trim_start_matches('/'));
        let mut watchers = self.watchers.lock();
        let watcher = match endpoint.is_empty()
            || Path::new(&endpoint).components().any(|part| part == Component::ParentDir)
        {
            true => Err(Error::Endpoint(endpoint)),
            false => register(&self.context, name.clone(), socket, &[version]),
        };
        let watcher = watcher.inspect_err(|error| tracing::warn!(%error, "a device plugin is refused"));
        watchers.insert(name, watcher.map_err(|error| Status::invalid_argument(error.to_string()))?);
        watchers.retain(|name, _| self.context.state.lock().resources.contains_key(name));
        Ok(Response::new(Empty {}))
    }
}

fn is_extended_resource(name: &str) -> bool {
    name.contains('/')
        && !name.contains("kubernetes.io/")
        && !name.starts_with("requests.")
        && validation::qualified_name(&format!("requests.{name}")).is_empty()
}

/// The plugin is registered until the task is dropped, or another one registers the resource.
pub(crate) fn register(
    context: &Arc<Context>,
    name: String,
    socket: PathBuf,
    versions: &[String],
) -> Result<Task, Error> {
    if !versions.iter().any(|version| version == VERSION) {
        return Err(Error::Version(versions.to_vec(), VERSION));
    }
    if !is_extended_resource(&name) {
        return Err(Error::ResourceName(name));
    }
    let mut state = context.state.lock();
    if state.resources.len() >= MAX_RESOURCES && !state.resources.contains_key(&name) {
        state.resources.retain(|_, resource| resource.plugin.is_some() || resource.expires.is_some());
        if state.resources.len() >= MAX_RESOURCES {
            return Err(Error::TooManyResources(MAX_RESOURCES));
        }
    }
    let serial = state.next_serial();
    state.resources.entry(name.clone()).or_insert_with(|| Resource::without_plugin(0)).serial = serial;
    drop(state);
    tracing::info!(resource = name, "a device plugin is registered");
    Ok(Task::spawn(Watcher { context: context.clone(), name, serial }.run(socket)))
}

struct Watcher {
    context: Arc<Context>,
    name: String,
    serial: u64,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.disconnect();
    }
}

impl Watcher {
    /// Returns what `change` does; false if the plugin has been replaced.
    fn update(&self, change: impl FnOnce(&mut Resource) -> bool) -> bool {
        let mut state = self.context.state.lock();
        state
            .resources
            .get_mut(&self.name)
            .filter(|resource| resource.serial == self.serial)
            .is_some_and(change)
    }

    /// Returns whether it was connected.
    fn disconnect(&self) -> bool {
        let was_connected = self.update(|resource| {
            let was_connected = resource.plugin.is_some();
            if was_connected {
                *resource = Resource { serial: self.serial, ..Resource::without_plugin(resource.count) };
            }
            was_connected
        });
        if was_connected {
            self.context.notify();
        }
        was_connected
    }

    async fn run(self, socket: PathBuf) {
        let (mut backoff, mut is_first) = (RECONNECT, true);
        loop {
            let Err(error) = self.list_and_watch(&socket).await;
            if self.disconnect() || is_first {
                tracing::warn!(%error, "the devices of a plugin are unavailable");
            }
            is_first = false;
            sleep(backoff.delay()).await;
        }
    }

    async fn list_and_watch(&self, socket: &Path) -> Result<std::convert::Infallible, Error> {
        let mut client = DevicePluginClient::new(skiff_csi::plugin_channel(socket));
        let options =
            grpc::call("GetDevicePluginOptions", &self.name, client.get_device_plugin_options(Empty {}))
                .await?;
        let failed = |message: &str| Error::call("ListAndWatch", &self.name, message);
        // No deadline: a plugin without devices may send nothing.
        let mut lists =
            client.list_and_watch(Empty {}).await.map_err(|status| failed(status.message()))?.into_inner();
        while let Some(list) = lists.message().await.map_err(|status| failed(status.message()))? {
            let devices: BTreeMap<_, _> =
                list.devices.into_iter().map(|device| (device.id.clone(), device)).collect();
            let plugin = Plugin { client: client.clone(), options };
            let is_changed = self.update(|resource| {
                let is_changed = resource.plugin.replace(plugin).is_none() || resource.devices != devices;
                (resource.count, resource.devices, resource.expires) = (devices.len(), devices, None);
                is_changed
            });
            if is_changed {
                publish(&self.context).await;
            }
        }
        Err(failed("the stream has ended"))
    }
}
