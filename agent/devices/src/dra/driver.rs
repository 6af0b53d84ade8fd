//! The DRA drivers of the node: their calls, the health of their devices, and the ResourceSlices that they leave behind.
//!
//! Upstream: `pkg/kubelet/cm/dra/plugin`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_kube::api::resource::v1::ResourceSlice;
use skiff_kube::controller::delete_options;
use skiff_kube::{Api, Object, Selector, Task};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::pb::dra::{Claim, Claims};
use crate::pb::health::dra_resource_health_client::DraResourceHealthClient;
use crate::pb::health::{Empty, Health};
use crate::state::State;
use crate::{Context, Error, grpc};

/// The best first.
const SERVICES: [&str; 2] = ["v1.DRAPlugin", "v1beta1.DRAPlugin"];
/// How long a driver may be away before its ResourceSlices are deleted. Upstream: `defaultWipingDelay`.
const WIPING_DELAY: Duration = Duration::from_secs(30);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// For how many seconds a device's health holds, unless the driver says.
const HEALTH_SECONDS: u64 = 30;
const MAX_HEALTH_SECONDS: u64 = 365 * 24 * 3600;
const MAX_HEALTH_ENTRIES: usize = 1 << 16;
/// The API's limit.
const MAX_MESSAGE_BYTES: usize = 1024;

/// A pool, and a device in it.
type DeviceName = (String, String);

/// A device's health, with the driver's message.
type Report = (Health, Option<String>);

pub(crate) struct Driver {
    name: String,
    socket: PathBuf,
    service: &'static str,
    is_connected: bool,
    health: BTreeMap<DeviceName, Report>,
}

pub(super) fn find<'a>(state: &'a State, name: &str) -> Option<&'a Driver> {
    state.drivers.values().rfind(|driver| driver.name == name && driver.is_connected)
}

pub(super) fn device_health(
    state: &State,
    driver: &str,
    device: &DeviceName,
) -> (&'static str, Option<String>) {
    let report = find(state, driver).and_then(|driver| driver.health.get(device));
    match report.cloned().unwrap_or_default() {
        (Health::Healthy, message) => ("Healthy", message),
        (Health::Unhealthy, message) => ("Unhealthy", message),
        (Health::Unknown, message) => ("Unknown", message),
    }
}

fn truncate(message: &str) -> Option<String> {
    match message.len() {
        0 => None,
        1..=MAX_MESSAGE_BYTES => Some(message.to_owned()),
        _ => Some(format!("{}...", &message[..message.floor_char_boundary(MAX_MESSAGE_BYTES - 3)])),
    }
}

/// Calls a method in the version of the service that the driver has.
pub(super) async fn call<T: prost::Message + Default + 'static>(
    context: &Context,
    name: &str,
    method: &'static str,
    claim: &Claim,
) -> Result<T, Error> {
    let found = find(&context.state.lock(), name).map(|driver| (driver.socket.clone(), driver.service));
    let (socket, service) = found.ok_or_else(|| Error::NoDriver(name.to_owned()))?;
    let path = PathAndQuery::try_from(format!("/k8s.io.kubelet.pkg.apis.dra.{service}/{method}"));
    let path = path.map_err(|error| Error::call(method, name, &error.to_string()))?;
    let request = Request::new(Claims { claims: vec![claim.clone()] });
    grpc::call(method, name, async move {
        let mut client = Grpc::new(skiff_csi::plugin_channel(&socket));
        client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        client.unary(request, path, ProstCodec::<Claims, T>::default()).await
    })
    .await
}

/// The driver is registered until the task is dropped.
pub(crate) fn register(
    context: &Arc<Context>,
    name: String,
    socket: PathBuf,
    versions: &[String],
) -> Result<Task, Error> {
    let service = SERVICES.into_iter().find(|service| versions.iter().any(|version| version == service));
    let service = service.ok_or_else(|| Error::Version(versions.to_vec(), SERVICES[0]))?;
    tracing::info!(driver = name, "a DRA driver is registered");
    let driver =
        Driver { name, socket: socket.clone(), service, is_connected: true, health: BTreeMap::new() };
    let serial = context.state.lock().next_serial();
    context.state.lock().drivers.insert(serial, driver);
    context.notify();
    context.drivers_changed.notify_one();
    Ok(Task::spawn(Monitor { context: context.clone(), serial }.run(socket)))
}

struct Monitor {
    context: Arc<Context>,
    serial: u64,
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.set(false, BTreeMap::new());
        self.context.state.lock().drivers.remove(&self.serial);
    }
}

impl Monitor {
    fn set(&self, is_connected: bool, health: BTreeMap<DeviceName, Report>) {
        let mut state = self.context.state.lock();
        let Some(driver) = state.drivers.get_mut(&self.serial) else { return };
        let departed = (driver.is_connected && !is_connected).then(|| (driver.name.clone(), Instant::now()));
        if driver.is_connected != is_connected {
            self.context.drivers_changed.notify_one();
        } else if driver.health == health {
            return;
        }
        (driver.is_connected, driver.health) = (is_connected, health);
        state.departures.extend(departed);
        self.context.notify();
    }

    async fn run(self, socket: PathBuf) {
        let mut has_health = true;
        loop {
            // A driver that was killed leaves its sockets behind.
            let is_connected = UnixStream::connect(&socket).await.is_ok();
            self.set(is_connected, BTreeMap::new());
            if is_connected && has_health {
                has_health = self.watch_health(&socket).await != Err(tonic::Code::Unimplemented);
                self.set(true, BTreeMap::new());
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    async fn watch_health(&self, socket: &Path) -> Result<(), tonic::Code> {
        let mut client = DraResourceHealthClient::new(skiff_csi::plugin_channel(socket));
        let mut lists =
            client.node_watch_resources(Empty {}).await.map_err(|status| status.code())?.into_inner();
        let after = |seconds: u64| Instant::now() + Duration::from_secs(seconds.min(MAX_HEALTH_SECONDS));
        let mut known = BTreeMap::<DeviceName, (Report, Instant)>::new();
        while known.len() <= MAX_HEALTH_ENTRIES {
            let next = known.values().map(|(_, expires)| *expires).min().unwrap_or(after(MAX_HEALTH_SECONDS));
            if let Ok(list) = timeout_at(next, lists.message()).await {
                let Some(list) = list.map_err(|status| status.code())? else { break };
                for report in list.devices {
                    let seconds = u64::try_from(report.timeout_seconds).ok().filter(|seconds| *seconds > 0);
                    let health = (report.health(), truncate(&report.message));
                    let entry = (health, after(seconds.unwrap_or(HEALTH_SECONDS)));
                    known.extend(report.device.map(|device| ((device.pool, device.name), entry)));
                }
            }
            known.retain(|_, (_, expires)| *expires > Instant::now());
            self.set(true, known.iter().map(|(name, (health, _))| (name.clone(), health.clone())).collect());
        }
        Ok(())
    }
}

/// Deletes the node's ResourceSlices whose driver is gone, so that no pod is scheduled for their devices.
pub(crate) async fn wipe_slices(context: &Context) {
    // Any driver may have gone while the kubelet was away.
    sleep(WIPING_DELAY).await;
    wipe(context, None).await;
    loop {
        let departures = context.state.lock().departures.clone();
        let Some((name, at)) = departures.into_iter().min_by_key(|(_, at)| *at) else {
            context.drivers_changed.notified().await;
            continue;
        };
        sleep_until(at + WIPING_DELAY).await;
        // It may have come and gone again.
        context.state.lock().departures.retain(|other, since| *other != name || *since != at);
        wipe(context, Some(&name)).await;
    }
}

async fn wipe(context: &Context, only: Option<&str>) {
    while let Err(error) = try_wipe(context, only).await {
        tracing::debug!(%error, "cannot delete the ResourceSlices of absent drivers; retrying");
        sleep(WIPING_DELAY).await;
    }
}

async fn try_wipe(context: &Context, only: Option<&str>) -> Result<(), skiff_kube::Error> {
    let is_gone = |name: &str| {
        let state = context.state.lock();
        find(&state, name).is_none() && !state.departures.contains_key(name)
    };
    let api = Api::<ResourceSlice>::all(&context.config.client);
    for slice in api.list(&Selector::field("spec.nodeName", &context.config.node_name)).await?.items {
        if only.is_none_or(|name| name == slice.spec.driver) && is_gone(&slice.spec.driver) {
            api.delete(slice.name(), &delete_options(slice.uid())).await?;
        }
    }
    Ok(())
}
