//! Registers the drivers whose registrars have a socket in `plugins_registry`. Upstream: `pkg/kubelet/pluginmanager`
//! and the `RegistrationHandler` of `csi_plugin.go`.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use skiff_fswatch::DirWatch;
use skiff_kube::{Backoff, ObjectKey, Task};
use tokio::time::{sleep, timeout};
use tonic::Code;

use crate::client::Client;
use crate::{Context, Error, blocking, layout, node_info, pb};

const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));
/// How long a volume waits for its driver before it fails. After a restart the drivers register at the same time.
const DRIVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How deep below `plugins_registry` a socket may be.
const MAX_DEPTH: usize = 4;
const MAX_NAME: usize = 63;
/// The least `nodeAllocatableUpdatePeriodSeconds`.
const MIN_UPDATE_PERIOD: i64 = 10;

/// Distinguishes a socket from a later one of the same name: its inode, and when that was made.
type Identity = (u64, i64, i64);

/// What a plugin says of itself.
#[derive(Debug)]
#[non_exhaustive]
pub struct PluginInfo {
    /// Its type, such as `DRAPlugin`.
    pub kind: String,
    /// The name of its driver or resource.
    pub name: String,
    /// The socket of its service.
    pub endpoint: PathBuf,
    /// The versions of that service.
    pub versions: Vec<String>,
}

/// Registers the plugins that are no CSI drivers.
pub trait PluginHandler: Send + Sync {
    /// The task is dropped when the plugin's socket goes. An error is reported to the plugin.
    fn register(&self, plugin: PluginInfo) -> Result<Task, Box<dyn std::error::Error + Send + Sync>>;
}

enum Registered {
    Csi(Driver),
    Other(Task),
}

#[derive(Clone)]
pub(crate) struct Driver {
    pub(crate) client: Client,
    pub(crate) info: pb::NodeGetInfoResponse,
}

#[derive(Default)]
pub(crate) struct Drivers {
    /// By the serial number of their socket.
    registered: BTreeMap<u64, Driver>,
    /// The sockets whose first attempt has not ended; `None` before the directory is read.
    untried: Option<Vec<u64>>,
}

impl Drivers {
    /// Of two with one name, as in a rolling update, the later counts.
    pub(crate) fn by_name(&self) -> BTreeMap<String, Driver> {
        self.registered.values().map(|driver| (driver.client.name.clone(), driver.clone())).collect()
    }

    /// It changes whenever the driver registers or goes.
    pub(crate) fn serial(&self, name: &str) -> Option<u64> {
        self.registered.iter().rfind(|(_, driver)| driver.client.name == name).map(|(serial, _)| *serial)
    }

    /// Whether a driver that is not registered is absent, rather than about to register.
    pub(crate) fn is_complete(&self) -> bool {
        self.untried.as_ref().is_some_and(Vec::is_empty)
    }
}

impl Context {
    pub(crate) async fn driver(&self, name: &str) -> Result<Client, Error> {
        let find = |drivers: &Drivers| drivers.by_name().remove(name).map(|driver| driver.client);
        let mut drivers = self.drivers.subscribe();
        let _ = timeout(DRIVER_TIMEOUT, drivers.wait_for(|drivers| find(drivers).is_some())).await;
        find(&drivers.borrow()).ok_or_else(|| Error::NotRegistered(name.to_owned()))
    }

    /// Asks a driver for its volume limit again; the CSINode follows. Without an answer the old one stays.
    pub(crate) async fn update_limit(&self, client: &Client) {
        let Ok(info) = client.node_info().await else { return };
        let limit = info.max_volumes_per_node;
        self.drivers.send_if_modified(|drivers| {
            let mut registered = drivers.registered.values_mut();
            let driver = registered.rfind(|driver| driver.client.socket == client.socket);
            driver.is_some_and(|driver| {
                std::mem::replace(&mut driver.info.max_volumes_per_node, limit) != limit
            })
        });
    }
}

pub(crate) async fn run(context: &Arc<Context>, handler: Option<Arc<dyn PluginHandler>>) {
    let dir = context.config.root_dir.join(layout::REGISTRY);
    let mut watch = DirWatch::new(&dir);
    let (mut plugins, mut serial) = (BTreeMap::<(Identity, PathBuf), Task>::new(), 0);
    loop {
        let listed = dir.clone();
        let mut found = blocking(move || sockets(&listed, MAX_DEPTH)).await;
        found.sort_by_key(|((_, seconds, nanoseconds), _)| (*seconds, *nanoseconds));
        let new: Vec<_> =
            (serial..).zip(found.iter().filter(|socket| !plugins.contains_key(socket))).collect();
        serial += new.len() as u64;
        context.drivers.send_if_modified(|drivers| {
            let changed = drivers.untried.is_none() || !new.is_empty();
            drivers.untried.get_or_insert_default().extend(new.iter().map(|(serial, _)| serial));
            changed
        });
        plugins.retain(|socket, _| found.contains(socket));
        for (serial, socket) in new {
            let registrar = Client { name: format!("at {}", socket.1.display()), socket: socket.1.clone() };
            plugins.insert(
                socket.clone(),
                Task::spawn(
                    Plugin { context: context.clone(), serial, registrar, handler: handler.clone() }.run(),
                ),
            );
        }
        watch.changed().await;
    }
}

fn sockets(dir: &Path, depth: usize) -> Vec<(Identity, PathBuf)> {
    let mut found = Vec::new();
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
        match std::fs::metadata(entry.path()) {
            Ok(file) if file.file_type().is_socket() => {
                found.push(((file.ino(), file.mtime(), file.mtime_nsec()), entry.path()));
            }
            Ok(file) if file.is_dir() && depth > 0 => found.extend(sockets(&entry.path(), depth - 1)),
            _ => {}
        }
    }
    found
}

fn service_socket<'a>(endpoint: &'a str, registrar: &'a Path) -> &'a Path {
    if endpoint.is_empty() { registrar } else { Path::new(endpoint.trim_start_matches("unix://")) }
}

/// The driver that a plugin says it is.
fn validate(info: pb::PluginInfo, registrar: &Path) -> Result<Client, Error> {
    let pb::PluginInfo { r#type: kind, name, endpoint, supported_versions: versions } = info;
    let is_name = name.len() <= MAX_NAME
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let is_1 = |version: &String| version.trim().trim_start_matches('v').split('.').next() == Some("1");
    let socket = service_socket(&endpoint, registrar);
    let problem = if kind != "CSIPlugin" {
        format!("plugins of type {kind:?} are not supported, only CSIPlugin")
    } else if !is_name {
        format!("a driver's name must be at most {MAX_NAME} letters, digits, '-', '.' and '_'")
    } else if !versions.iter().any(is_1) {
        format!("CSI driver {name} supports the versions {versions:?}, but 1.x is required")
    } else if !socket.is_absolute() {
        format!("the endpoint {endpoint:?} of CSI driver {name} is no absolute path")
    } else {
        return Ok(Client { name, socket: socket.to_owned() });
    };
    Err(Error::Invalid(problem))
}

/// One socket. Dropping it deregisters its driver.
struct Plugin {
    context: Arc<Context>,
    serial: u64,
    registrar: Client,
    handler: Option<Arc<dyn PluginHandler>>,
}

impl Drop for Plugin {
    fn drop(&mut self) {
        self.end_attempt(false);
    }
}

impl Plugin {
    async fn run(self) {
        let (mut backoff, mut reported) = (RETRY, String::new());
        let driver = loop {
            let registered = self.register().await;
            self.end_attempt(registered.is_ok());
            match registered {
                Ok(Registered::Csi(driver)) => break driver,
                Ok(Registered::Other(_task)) => return std::future::pending().await,
                // A registrar that was killed, or a reboot, leaves its socket behind.
                Err(error @ Error::Call { call: "GetInfo", code: Code::Unavailable, .. }) => {
                    tracing::debug!(%error, "nothing listens on a plugin's socket");
                }
                Err(error) if error.to_string() == reported => {}
                Err(error) => {
                    tracing::warn!(socket = %self.registrar.socket.display(), %error, "cannot register a plugin");
                    reported = error.to_string();
                }
            }
            sleep(backoff.delay()).await;
        };
        tracing::info!(driver = driver.client.name, "a CSI driver is registered");
        self.update_allocatable(driver).await;
    }

    fn end_attempt(&self, registered: bool) {
        self.context.drivers.send_if_modified(|drivers| {
            let untried = drivers.untried.get_or_insert_default();
            let was_untried = untried.extract_if(.., |serial| *serial == self.serial).count() > 0;
            (!registered && drivers.registered.remove(&self.serial).is_some()) || was_untried
        });
    }

    fn set(&self, driver: &Driver) {
        self.context
            .drivers
            .send_modify(|drivers| drop(drivers.registered.insert(self.serial, driver.clone())));
    }

    async fn register(&self) -> Result<Registered, Error> {
        let info = self.registrar.plugin_info().await?;
        let installed = match self.handler.as_ref().filter(|_| info.r#type != "CSIPlugin") {
            Some(handler) => {
                let endpoint = service_socket(&info.endpoint, &self.registrar.socket).to_owned();
                let plugin = PluginInfo {
                    kind: info.r#type,
                    name: info.name,
                    endpoint,
                    versions: info.supported_versions,
                };
                handler
                    .register(plugin)
                    .map(Registered::Other)
                    .map_err(|error| Error::Invalid(error.to_string()))
            }
            None => self.install(info).await.map(Registered::Csi),
        };
        let notified = self.registrar.notify(installed.as_ref().err()).await;
        installed.and_then(|driver| notified.map(|()| driver))
    }

    async fn install(&self, info: pb::PluginInfo) -> Result<Driver, Error> {
        let client = validate(info, &self.registrar.socket)?;
        let driver = Driver { info: client.node_info().await?, client };
        if driver.info.node_id.is_empty() {
            return Err(Error::Invalid(format!("CSI driver {} has given no node ID", driver.client.name)));
        }
        self.set(&driver);
        // A registrar exits when it is notified of a failure, so transient ones are retried here.
        let mut backoff = RETRY;
        loop {
            match node_info::install(&self.context, &driver).await {
                Err(Error::Api { source, .. }) if source.is_transient() || source.code() == Some(409) => {
                    sleep(backoff.jittered()).await;
                }
                installed => return installed.map(|()| driver),
            }
        }
    }

    /// Asks for the volume limit again, as often as `nodeAllocatableUpdatePeriodSeconds` says. Never returns.
    async fn update_allocatable(&self, driver: Driver) {
        let changed = Arc::default();
        let object = self.context.csi_drivers.subscribe(ObjectKey::new("", &driver.client.name), &changed);
        loop {
            let found = object.get().await.ok().flatten();
            let Some(period) = found.and_then(|found| found.spec.node_allocatable_update_period_seconds)
            else {
                changed.notified().await;
                continue;
            };
            let period = Duration::from_secs(period.max(MIN_UPDATE_PERIOD).unsigned_abs());
            if timeout(period, changed.notified()).await.is_err() {
                self.context.update_limit(&driver.client).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validated(kind: &str, name: &str, endpoint: &str, version: &str) -> String {
        let supported_versions = vec!["0.3.0".to_owned(), version.to_owned()];
        let info = pb::PluginInfo {
            r#type: kind.into(),
            name: name.into(),
            endpoint: endpoint.into(),
            supported_versions,
        };
        validate(info, Path::new("/reg.sock"))
            .map_or_else(|e| e.to_string(), |to| to.socket.display().to_string())
    }

    #[test]
    fn a_plugin_is_refused_with_the_cause() {
        assert_eq!(validated("CSIPlugin", "driver.longhorn.io", "/csi.sock", "1.0.0"), "/csi.sock");
        assert_eq!(validated("CSIPlugin", "d", "", "v1.2"), "/reg.sock");
        assert!(validated("DRAPlugin", "d", "", "1.0.0").contains("\"DRAPlugin\" are not supported"));
        assert!(validated("CSIPlugin", "../d", "", "1.0.0").contains("a driver's name"));
        assert!(validated("CSIPlugin", "d", "", "10.0.0").contains("1.x is required"));
        assert!(validated("CSIPlugin", "d", "csi.sock", "1.0.0").contains("no absolute path"));
    }
}
