//! Upstream's directories, which drivers rely on, and the `vol_data.json` in them. All of it blocks.
//!
//! Nothing here looks into a target or staging path: that hangs where the storage is away.

use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::{fs, result};

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::Error;

type Result<T> = result::Result<T, Error>;

pub(crate) const REGISTRY: &str = "plugins_registry";
pub(crate) const PERSISTENT: &str = "Persistent";
pub(crate) const EPHEMERAL: &str = "Ephemeral";
pub(crate) const PLUGIN: &str = "plugins/kubernetes.io/csi";
const DEVICES: &str = "plugins/kubernetes.io/csi/volumeDevices";
const POD_VOLUMES: &str = "volumes/kubernetes.io~csi";
const POD_DEVICES: &str = "volumeDevices/kubernetes.io~csi";
const VOL_DATA: &str = "vol_data.json";
const VERSION: &str = "1";

/// `vol_data.json`. Upstream reads it as a map of strings, and writes neither `version` nor `attachable`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VolData {
    #[serde(default, rename = "specVolID")]
    pub(crate) spec_vol_id: String,
    pub(crate) volume_handle: String,
    pub(crate) driver_name: String,
    #[serde(default)]
    pub(crate) node_name: String,
    #[serde(default, rename = "attachmentID")]
    pub(crate) attachment_id: String,
    #[serde(default)]
    pub(crate) volume_lifecycle_mode: String,
    #[serde(default)]
    pub(crate) attachable: String,
    #[serde(default)]
    pub(crate) version: String,
}

/// A volume as one pod has it. It is on disk from before the first call until after the last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) root: PathBuf,
    pub(crate) pod_uid: String,
    pub(crate) block: bool,
    pub(crate) data: VolData,
}

pub(crate) fn sha256(parts: &[&str]) -> String {
    format!("{:x}", Sha256::digest(parts.concat()))
}

/// Whether a name is that of one entry of a directory.
pub(crate) fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains(['/', '\0'])
}

/// Drivers mount these as hostPaths of type Directory.
pub(crate) fn create_plugin_dirs(root: &Path) -> Result<()> {
    [REGISTRY, "plugins"].iter().try_for_each(|name| create_dir(&root.join(name)))
}

impl Record {
    fn pod_entry(&self) -> PathBuf {
        let plugin = if self.block { POD_DEVICES } else { POD_VOLUMES };
        self.root.join("pods").join(&self.pod_uid).join(plugin).join(&self.data.spec_vol_id)
    }

    /// That of a block volume is shared by its pods, each of which has a link to its target.
    fn data_file(&self) -> PathBuf {
        match self.block {
            true => self.root.join(DEVICES).join(&self.data.spec_vol_id).join("data").join(VOL_DATA),
            false => self.pod_entry().join(VOL_DATA),
        }
    }

    pub(crate) fn target(&self) -> PathBuf {
        match self.block {
            true => self.root.join(DEVICES).join("publish").join(&self.data.spec_vol_id).join(&self.pod_uid),
            false => self.pod_entry().join("mount"),
        }
    }

    pub(crate) fn staging(&self) -> PathBuf {
        let VolData { spec_vol_id, driver_name, volume_handle, .. } = &self.data;
        match self.block {
            true => self.root.join(DEVICES).join("staging").join(spec_vol_id),
            false => {
                self.root.join(PLUGIN).join(driver_name).join(sha256(&[volume_handle])).join("globalmount")
            }
        }
    }

    /// The volume's name in the Node's status.
    pub(crate) fn unique_name(&self) -> String {
        format!("kubernetes.io/csi/{}^{}", self.data.driver_name, self.data.volume_handle)
    }

    pub(crate) fn is_attachable(&self) -> bool {
        self.data.attachable != "false" && self.data.volume_lifecycle_mode != EPHEMERAL
    }

    pub(crate) fn write(&self) -> Result<()> {
        if self.block {
            let (link, target) = (self.pod_entry(), self.target());
            create_dir(parent(&link))?;
            create_dir(parent(&target))?;
            except(ErrorKind::AlreadyExists, symlink(&target, &link))
                .map_err(Error::file("create", &link))?;
        }
        write_data(&self.data_file(), &self.data)
    }

    /// `last`: no other pod has the volume.
    pub(crate) fn remove(&self, last: bool) -> Result<()> {
        let file = self.data_file();
        if !self.block {
            return remove(&file).and_then(|()| remove(&self.pod_entry()));
        }
        if last {
            [parent(&self.target()), &file, parent(&file), parent(parent(&file))]
                .into_iter()
                .try_for_each(remove)?;
        }
        remove(&self.pod_entry())
    }

    pub(crate) fn create_staging(&self) -> Result<()> {
        let staging = self.staging();
        if !self.block {
            write_data(&staging.with_file_name(VOL_DATA), &self.data)?;
        }
        create_dir(&staging)
    }

    /// Whether NodeStageVolume may have been called.
    pub(crate) fn has_staging(&self) -> Result<bool> {
        let staging = self.staging();
        Ok(names(parent(&staging))?.iter().any(|name| staging.ends_with(name)))
    }

    pub(crate) fn remove_staging(&self) -> Result<()> {
        let staging = self.staging();
        remove(&staging)?;
        if !self.block {
            remove(&staging.with_file_name(VOL_DATA))?;
            remove(parent(&staging))?;
        }
        Ok(())
    }
}

/// The records in a pod's directory. An entry without `vol_data.json` has seen no call, or all of them.
pub(crate) fn records(root: &Path, pod_uid: &str) -> Vec<Result<Record>> {
    let mut records = Vec::new();
    for (plugin, block) in [(POD_VOLUMES, false), (POD_DEVICES, true)] {
        let read = |spec_vol_id: String| {
            let data = VolData { spec_vol_id: spec_vol_id.clone(), ..VolData::default() };
            let record = Record { root: root.to_owned(), pod_uid: pod_uid.to_owned(), block, data };
            let data = read_data(&record.data_file()).transpose()?;
            Some(data.map(|data| Record { data: VolData { spec_vol_id, ..data }, ..record }))
        };
        match names(&root.join("pods").join(pod_uid).join(plugin)) {
            Ok(names) => records.extend(names.into_iter().filter_map(read)),
            Err(error) => records.push(Err(error)),
        }
    }
    records
}

/// The names in a directory; none where it is missing.
pub(crate) fn names(dir: &Path) -> Result<Vec<String>> {
    let list = |entries: fs::ReadDir| {
        entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
    };
    match fs::read_dir(dir).and_then(list) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        listed => listed.map_err(Error::file("list", dir)),
    }
}

/// Removes a file or an empty directory. It fails at a mount point, and leaves a directory that has files.
pub(crate) fn remove(path: &Path) -> Result<()> {
    let removed = match fs::remove_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotADirectory => fs::remove_file(path),
        removed => except(ErrorKind::DirectoryNotEmpty, removed),
    };
    except(ErrorKind::NotFound, removed).map_err(|error| match error.kind() {
        ErrorKind::ResourceBusy => {
            Error::file("remove", path)(io::Error::other("the driver has left it mounted"))
        }
        _ => Error::file("remove", path)(error),
    })
}

fn read_data(file: &Path) -> Result<Option<VolData>> {
    let read = || {
        let data: VolData = serde_json::from_slice(&fs::read(file)?)?;
        if !["", VERSION].contains(&data.version.as_str()) {
            return Err(io::Error::other(format!("its version {:?} is that of a later build", data.version)));
        }
        if !is_file_name(&data.driver_name) {
            return Err(io::Error::other("its driverName is invalid"));
        }
        Ok(data)
    };
    match read() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(Error::file("read", file)),
    }
}

fn write_data(file: &Path, data: &VolData) -> Result<()> {
    let data = VolData { version: VERSION.to_owned(), ..data.clone() };
    if read_data(file).is_ok_and(|found| found.as_ref() == Some(&data)) {
        return Ok(());
    }
    create_dir(parent(file))?;
    let write = || {
        let draft = file.with_extension("tmp");
        let mut out = fs::File::create(&draft)?;
        out.write_all(&serde_json::to_vec(&data)?)?;
        out.sync_all()?;
        fs::rename(draft, file)?;
        fs::File::open(parent(file))?.sync_all()
    };
    write().map_err(Error::file("write", file))
}

/// A mount that is broken counts as a directory: it is the driver's to repair.
fn create_dir(dir: &Path) -> Result<()> {
    let create = || {
        fs::DirBuilder::new().recursive(true).mode(0o750).create(parent(dir))?;
        except(ErrorKind::AlreadyExists, fs::DirBuilder::new().mode(0o750).create(dir))
    };
    create().map_err(Error::file("create", dir))
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn except(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == kind { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UPSTREAM: &str = r#"{"attachmentID":"csi-1","driverName":"d.io","nodeName":"n","specVolID":"pv",
        "volumeHandle":"abc","volumeLifecycleMode":"Persistent"}"#;

    fn read(text: &str) -> Result<Record> {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("pods/u/volumes/kubernetes.io~csi");
        ["pv", "no-call-was-made"].iter().for_each(|name| create_dir(&dir.join(name)).unwrap());
        fs::write(dir.join("pv/vol_data.json"), text).unwrap();
        let [record] = records(root.path(), "u").try_into().unwrap();
        record.map(|record| Record { root: "/k".into(), ..record })
    }

    #[test]
    fn what_upstream_wrote_leads_to_its_paths() {
        let record = read(UPSTREAM).unwrap();
        let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(record.staging(), Path::new(&format!("/k/{PLUGIN}/d.io/{hash}/globalmount")));
        assert_eq!(record.target(), Path::new("/k/pods/u/volumes/kubernetes.io~csi/pv/mount"));
        assert_eq!(record.unique_name(), "kubernetes.io/csi/d.io^abc");
        assert!(record.is_attachable());
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named() {
        let cases = [
            (UPSTREAM.replace('{', r#"{"version":"2","#), "later build"),
            (UPSTREAM.replace("d.io", "../d"), "driverName"),
            (String::new(), "EOF"),
        ];
        for (text, cause) in cases {
            let error = read(&text).unwrap_err().to_string();
            assert!(error.contains("pv/vol_data.json") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_block_volume_stays_on_disk_until_its_last_pod_goes() {
        let root = tempfile::tempdir().unwrap();
        let data = VolData { version: VERSION.to_owned(), ..read(UPSTREAM).unwrap().data };
        let [a, b] = ["a", "b"].map(|uid| Record {
            root: root.path().into(),
            pod_uid: uid.into(),
            block: true,
            data: data.clone(),
        });
        a.write().and(b.write()).and(a.remove(false)).unwrap();
        assert!(records(root.path(), "a").is_empty());
        assert_eq!(records(root.path(), "b").pop().unwrap().unwrap(), b);
        b.remove(true).unwrap();
        assert_eq!(names(&root.path().join(DEVICES)).unwrap(), ["publish"]);
    }

    #[test]
    fn files_in_a_bare_target_or_staging_path_stay() {
        for block in [false, true] {
            let root = tempfile::tempdir().unwrap();
            let record = Record { root: root.path().into(), block, ..read(UPSTREAM).unwrap() };
            record.write().and(record.create_staging()).and(create_dir(&record.target())).unwrap();
            let files = [record.target(), record.staging()].map(|dir| dir.join("file"));
            files.iter().for_each(|file| fs::write(file, "data").unwrap());
            remove(&record.target()).and(record.remove_staging()).and(record.remove(true)).unwrap();
            assert!(records(root.path(), "u").is_empty() && files.iter().all(|file| file.exists()));
        }
    }
}
