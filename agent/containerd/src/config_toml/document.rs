//! A configuration of containerd, which can be merged with one of another version.
//!
//! containerd's own `imports` cannot do that, and in 1.x they replace a plugin's whole section.
//! Upstream: the `ConfigMigration` functions of containerd's CRI plugins.

use std::path::Path;

use toml::{Table, Value};

use crate::k3s_paths;

const CRI: &str = "io.containerd.grpc.v1.cri";
const IMAGES: &str = "io.containerd.cri.v1.images";
const RUNTIME: &str = "io.containerd.cri.v1.runtime";
const OPT: &str = "io.containerd.internal.v1.opt";
/// The names of plugins in version 1, and in later ones.
const SHORT_NAMES: [(&str, &str); 8] = [
    ("cri", CRI),
    ("opt", OPT),
    ("linux", "io.containerd.runtime.v1.linux"),
    ("scheduler", "io.containerd.gc.v1.scheduler"),
    ("overlayfs", "io.containerd.snapshotter.v1.overlayfs"),
    ("devmapper", "io.containerd.snapshotter.v1.devmapper"),
    ("stargz", "io.containerd.snapshotter.v1.stargz"),
    ("zfs", "io.containerd.snapshotter.v1.zfs"),
];
/// What version 3 moves to the images plugin: from the CRI plugin, and from its table `containerd`.
const IMAGE_KEYS: [&str; 10] = [
    "registry",
    "image_decryption",
    "max_concurrent_downloads",
    "image_pull_progress_timeout",
    "image_pull_with_sync_fs",
    "stats_collect_period",
    "use_local_image_pull",
    "snapshotter",
    "disable_snapshot_annotations",
    "discard_unpacked_layers",
];

/// It quotes nothing of the text, which may hold passwords.
#[derive(Debug, thiserror::Error)]
#[error("invalid TOML in line {line}: {message}")]
pub(super) struct SyntaxError {
    line: usize,
    message: String,
}

/// Not `Debug`: it holds secrets.
pub(super) struct Document(Table);

impl Document {
    pub(super) fn parse(text: &str) -> Result<Document, SyntaxError> {
        let mut document = Document(text.parse().map_err(|error: toml::de::Error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            SyntaxError {
                line: before.filter(|byte| *byte == b'\n').count() + 1,
                message: error.message().into(),
            }
        })?);
        for (short, full) in SHORT_NAMES {
            document.relocate(&["plugins", short], &["plugins", full]);
        }
        Ok(document)
    }

    /// Whether it has sections that only containerd 2 knows.
    pub(super) fn is_version_3(&self) -> bool {
        [IMAGES, RUNTIME].iter().any(|plugin| self.get(&["plugins", plugin]).is_some())
    }

    pub(super) fn snapshotter(&self) -> Option<&str> {
        let old = || self.get(&["plugins", CRI, "containerd", "snapshotter"]);
        self.get(&["plugins", IMAGES, "snapshotter"]).or_else(old)?.as_str()
    }

    pub(super) fn set_snapshotter(&mut self, name: &str) {
        match self.is_version_3() {
            true => self.insert(&["plugins", IMAGES, "snapshotter"], name.into()),
            false => self.insert(&["plugins", CRI, "containerd", "snapshotter"], name.into()),
        }
    }

    pub(super) fn has_proxy_plugin(&self, name: &str) -> bool {
        self.get(&["proxy_plugins", name]).is_some()
    }

    /// Removes the paths that Skiff must choose, which a copy of K3s's config.toml spells out. Returns their keys.
    pub(super) fn remove_k3s_paths(&mut self) -> Vec<&'static str> {
        let paths: [&[&'static str]; 12] = [
            &["root"],
            &["state"],
            &["imports"],
            &["grpc", "address"],
            &["plugins", OPT, "path"],
            &["plugins", CRI, "cni", "bin_dir"],
            &["plugins", CRI, "cni", "conf_dir"],
            &["plugins", CRI, "registry", "config_path"],
            &["plugins", RUNTIME, "cni", "bin_dir"],
            &["plugins", RUNTIME, "cni", "bin_dirs"],
            &["plugins", RUNTIME, "cni", "conf_dir"],
            &["plugins", IMAGES, "registry", "config_path"],
        ];
        let mut removed = Vec::new();
        for path in paths {
            if self.get(path).is_some_and(is_k3s_path) {
                self.remove(path);
                removed.extend(path.last().copied());
            }
        }
        removed
    }

    /// Makes `imports` absolute, for a file in `dir`, and drops those of which `is_merged` holds.
    pub(super) fn resolve_imports(&mut self, dir: &Path, is_merged: impl Fn(&Path) -> bool) {
        let Some(Value::Array(imports)) = self.0.get_mut("imports") else { return };
        let paths = imports.iter().filter_map(Value::as_str).map(|path| dir.join(path));
        *imports =
            paths.filter(|path| !is_merged(path)).map(|path| path.display().to_string().into()).collect();
    }

    /// Lets `other` override this one. Lists at the top, such as `disabled_plugins`, add up.
    pub(super) fn merge(&mut self, mut other: Document) {
        let version = other.0.get("version").and_then(Value::as_integer).unwrap_or_default();
        // What it imports has its version, which may not be above that of config.toml.
        if self.is_version_3() || other.is_version_3() || (version > 2 && other.0.contains_key("imports")) {
            self.migrate_to_version_3();
            other.migrate_to_version_3();
        }
        other.0.remove("version");
        for (key, value) in other.0 {
            match (self.0.get_mut(&key), value) {
                (Some(Value::Array(known)), Value::Array(more)) => known.extend(more),
                (_, value) => merge_value(&mut self.0, key, value),
            }
        }
    }

    /// containerd refuses `bin_dir` beside `bin_dirs`, and `config_path` beside `mirrors`; Skiff's setting yields.
    /// Returns whether the hosts.toml files are still read.
    pub(super) fn resolve_conflicts(&mut self) -> bool {
        let (images, runtime) = if self.is_version_3() { (IMAGES, RUNTIME) } else { (CRI, CRI) };
        let bin_dirs = self.get(&["plugins", runtime, "cni", "bin_dirs"]).and_then(Value::as_array);
        if bin_dirs.is_some_and(|dirs| !dirs.is_empty()) {
            self.remove(&["plugins", runtime, "cni", "bin_dir"]);
        }
        let mirrors = self.get(&["plugins", images, "registry", "mirrors"]).and_then(Value::as_table);
        let reads_hosts = mirrors.is_none_or(Table::is_empty);
        if !reads_hosts {
            self.insert(&["plugins", images, "registry", "config_path"], "".into());
        }
        reads_hosts
    }

    pub(super) fn text(&self) -> String {
        self.0.to_string()
    }

    fn migrate_to_version_3(&mut self) {
        self.insert(&["version"], Value::Integer(3));
        self.relocate(&["plugins", CRI, "sandbox_image"], &["plugins", IMAGES, "pinned_images", "sandbox"]);
        for key in IMAGE_KEYS {
            self.relocate(&["plugins", CRI, key], &["plugins", IMAGES, key]);
            self.relocate(&["plugins", CRI, "containerd", key], &["plugins", IMAGES, key]);
        }
        let Some(Value::Table(rest)) = self.remove(&["plugins", CRI]) else { return };
        for (key, value) in rest {
            let stays = key.contains("stream") || key == "disable_tcp_service";
            self.insert(&["plugins", if stays { CRI } else { RUNTIME }, &key], value);
        }
    }

    fn get(&self, path: &[&str]) -> Option<&Value> {
        let (last, parents) = path.split_last()?;
        parents.iter().try_fold(&self.0, |table, key| table.get(*key)?.as_table())?.get(*last)
    }

    fn remove(&mut self, path: &[&str]) -> Option<Value> {
        let (last, parents) = path.split_last()?;
        parents.iter().try_fold(&mut self.0, |table, key| table.get_mut(*key)?.as_table_mut())?.remove(*last)
    }

    fn insert(&mut self, path: &[&str], value: Value) {
        let Some((first, inner)) = path.split_first() else { return };
        let wrap = |value: Value, key: &&str| Value::Table(Table::from_iter([((*key).to_owned(), value)]));
        merge_value(&mut self.0, (*first).to_owned(), inner.iter().rev().fold(value, wrap));
    }

    fn relocate(&mut self, from: &[&str], to: &[&str]) {
        if let Some(value) = self.remove(from) {
            self.insert(to, value);
        }
    }
}

fn merge_value(table: &mut Table, key: String, value: Value) {
    match (table.get_mut(&key), value) {
        (Some(Value::Table(known)), Value::Table(more)) => {
            more.into_iter().for_each(|(key, value)| merge_value(known, key, value));
        }
        (_, value) => drop(table.insert(key, value)),
    }
}

fn is_k3s_path(value: &Value) -> bool {
    match value {
        Value::String(path) => {
            [k3s_paths::DATA_DIR, "/run/k3s"].iter().any(|dir| Path::new(path).starts_with(dir))
        }
        Value::Array(paths) => !paths.is_empty() && paths.iter().all(is_k3s_path),
        _ => false,
    }
}
