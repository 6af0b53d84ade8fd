//! What outlasts a restart: the devices of each pod, in the pod's directory, and the names of the plugins' resources.
//!
//! Upstream: `kubelet_internal_checkpoint` and `dra_manager_state`.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::plugins::Resource;
use crate::state::{PodRecord, State};
use crate::{Config, Context, Error};

const VERSION: u32 = 1;
const POD_FILE: &str = "skiff-devices.json";
const RESOURCES_FILE: &str = "skiff-device-plugins.json";

/// The number of devices of each resource.
type Resources = BTreeMap<String, usize>;

#[derive(Serialize, Deserialize)]
struct Checkpoint<T> {
    version: u32,
    boot_id: String,
    data: T,
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<Checkpoint<T>> {
    let value: Value = serde_json::from_slice(bytes)?;
    if value["version"] != VERSION {
        return Err(io::Error::other(format!("its format version {} is unknown", value["version"])));
    }
    Ok(serde_json::from_value(value)?)
}

/// An unreadable file counts as none: plugins register again, and a pod's status names its devices.
fn read<T: DeserializeOwned>(path: &Path) -> Option<Checkpoint<T>> {
    match fs::read(path).and_then(|bytes| decode(&bytes)) {
        Ok(checkpoint) => Some(checkpoint),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => None,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "ignoring an unreadable device checkpoint");
            None
        }
    }
}

/// After a takeover, pods must not start without their devices before the plugins have registered.
fn upstream_resources(config: &Config) -> Option<Resources> {
    let bytes = fs::read(config.plugin_dir.join("kubelet_internal_checkpoint")).ok()?;
    let value: Value = serde_json::from_slice(&bytes).ok()?;
    let registered = value["Data"]["RegisteredDevices"].as_object()?;
    Some(registered.iter().map(|(name, ids)| (name.clone(), ids.as_array().map_or(0, Vec::len))).collect())
}

pub(crate) fn load(config: &Config) -> State {
    let mut state = State::default();
    let own = read::<Resources>(&config.root_dir.join(RESOURCES_FILE)).map(|checkpoint| checkpoint.data);
    for (name, count) in own.or_else(|| upstream_resources(config)).unwrap_or_default() {
        state.resources.insert(name, Resource::without_plugin(count));
    }
    for entry in fs::read_dir(config.root_dir.join("pods")).into_iter().flatten().flatten() {
        let Some(Checkpoint { boot_id, data: mut pod, .. }) = read::<PodRecord>(&entry.path().join(POD_FILE))
        else {
            continue;
        };
        // Device files may have other names now, and CDI specs are usually on a tmpfs.
        if boot_id != config.boot_id {
            pod.allocations.iter_mut().for_each(|allocation| allocation.options = None);
            pod.claims
                .values_mut()
                .flat_map(|claim| claim.drivers.values_mut())
                .for_each(|devices| *devices = None);
        }
        for allocation in &pod.allocations {
            state.resources.entry(allocation.resource.clone()).or_insert_with(|| Resource::without_plugin(0));
        }
        state.pods.insert(entry.file_name().to_string_lossy().into_owned(), pod);
    }
    state
}

pub(crate) async fn save_pod(context: &Arc<Context>, uid: &str) -> Result<(), Error> {
    let (path, uid) = (context.config.root_dir.join("pods").join(uid).join(POD_FILE), uid.to_owned());
    save(context, path, move |state| state.pods.get(&uid).cloned()).await
}

pub(crate) async fn save_resources(context: &Arc<Context>) -> Result<(), Error> {
    save(context, context.config.root_dir.join(RESOURCES_FILE), |state| {
        Some(
            state
                .resources
                .iter()
                .map(|(name, resource)| (name.clone(), resource.count))
                .collect::<Resources>(),
        )
    })
    .await
}

/// `None` removes the file. The state is read under the lock, so that a cancelled write cannot undo a later one.
async fn save<T: Serialize + 'static>(
    context: &Arc<Context>,
    path: PathBuf,
    data: impl FnOnce(&State) -> Option<T> + Send + 'static,
) -> Result<(), Error> {
    let (context, file) = (context.clone(), path.clone());
    let write = tokio::task::spawn_blocking(move || -> io::Result<()> {
        let _disk = context.disk.lock();
        let data = data(&context.state.lock());
        let boot_id = context.config.boot_id.clone();
        match data {
            Some(data) => {
                replace(&file, &serde_json::to_vec(&Checkpoint { version: VERSION, boot_id, data })?)
            }
            None if file.exists() => fs::remove_file(&file),
            None => Ok(()),
        }
    });
    write.await.unwrap_or_else(|error| Err(error.into())).map_err(|error| Error::Checkpoint(path, error))
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == bytes) {
        return Ok(());
    }
    skiff_files::replace(path, bytes, 0o600)
}
