//! The ConfigMap `local-path-config`. Upstream: `ConfigData` of rancher/local-path-provisioner.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};
use skiff_kube::core::ConfigMap;
use skiff_local_path::api::{InvalidPath, clean_base};

pub(crate) const NAMESPACE: &str = "kube-system";
pub(crate) const NAME: &str = "local-path-config";
pub(crate) const KEY: &str = "config.json";
const OTHER_NODES: &str = "DEFAULT_PATH_FOR_NON_LISTED_NODES";
/// The fields of `config.json`, which Go reads in any letter case.
const FIELDS: [&str; 5] = ["nodePathMap", "sharedFileSystemPath", "storageClassConfigs", "node", "paths"];

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    #[error("not found")]
    NotFound,
    #[error("it has no key {KEY}")]
    NoKey,
    #[error("invalid {KEY}: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid {KEY}: {0}")]
    Path(#[from] InvalidPath),
    #[error("invalid {KEY}: node {0:?} is listed twice")]
    DuplicateNode(String),
    #[error("invalid {KEY}: exactly one of nodePathMap and sharedFileSystemPath must be set")]
    Ambiguous,
    #[error("storageClassConfigs in {KEY} has no entry {0:?}")]
    NoClass(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Section {
    node_path_map: Option<Vec<Value>>,
    shared_file_system_path: Option<String>,
    storage_class_configs: Option<BTreeMap<String, Value>>,
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
struct NodePaths {
    #[serde(default)]
    node: String,
    paths: Option<Vec<PathBuf>>,
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

/// The first JSON value: Go's decoder ignores what follows, such as one brace too many.
pub(crate) fn parse(text: &str) -> Result<Value, serde_json::Error> {
    Value::deserialize(&mut serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}')))
}

/// With `..` resolved by its text alone. Upstream: `filepath.Abs`.
fn base(path: &Path) -> Result<PathBuf, InvalidPath> {
    let mut resolved = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir if path.is_absolute() => _ = resolved.pop(),
            component => resolved.push(component),
        }
    }
    clean_base(&resolved)
}

fn read<T: DeserializeOwned>(object: Value) -> Result<T, serde_json::Error> {
    let spell = |key: String| {
        FIELDS.iter().find(|field| field.eq_ignore_ascii_case(&key)).map_or(key, |field| (*field).to_owned())
    };
    let fields: Map<String, Value> = serde_json::from_value(object)?;
    serde_json::from_value(fields.into_iter().map(|(key, value)| (spell(key), value)).collect())
}

#[derive(Debug)]
enum Paths {
    Shared(PathBuf),
    ByNode(BTreeMap<String, Vec<PathBuf>>),
}

/// The configuration of one StorageClass.
#[derive(Debug)]
pub(crate) struct Config {
    paths: Paths,
    /// The keys and fields that are set and have no effect.
    pub(crate) ignored: Vec<String>,
}

impl Config {
    pub(crate) fn new(config_map: Option<&ConfigMap>, class: &str) -> Result<Config, ConfigError> {
        let data = config_map.ok_or(ConfigError::NotFound)?.data.as_ref().ok_or(ConfigError::NoKey)?;
        let text = data.get(KEY).ok_or(ConfigError::NoKey)?;
        let mut ignored: Vec<String> = data.keys().filter(|key| *key != KEY).cloned().collect();
        let mut section: Section = read(parse(text)?)?;
        if let Some(mut classes) = section.storage_class_configs.take().filter(|classes| !classes.is_empty())
        {
            ignored.extend(section.unknown.into_keys());
            section = read(classes.remove(class).ok_or_else(|| ConfigError::NoClass(class.to_owned()))?)?;
        }
        ignored.extend(section.unknown.into_keys());
        let mut nodes = BTreeMap::new();
        for entry in section.node_path_map.into_iter().flatten() {
            let NodePaths { node, paths, unknown } = read(entry)?;
            ignored.extend(unknown.into_keys());
            let paths = paths.iter().flatten().map(|path| base(path)).collect::<Result<_, _>>()?;
            if nodes.insert(node.clone(), paths).is_some() {
                return Err(ConfigError::DuplicateNode(node));
            }
        }
        let paths = match section.shared_file_system_path.filter(|path| !path.is_empty()) {
            Some(path) if nodes.is_empty() => Paths::Shared(base(Path::new(&path))?),
            None if !nodes.is_empty() => Paths::ByNode(nodes),
            _ => return Err(ConfigError::Ambiguous),
        };
        Ok(Config { paths, ignored })
    }

    /// Whether every node has the same filesystem at its path.
    pub(crate) fn is_shared(&self) -> bool {
        matches!(self.paths, Paths::Shared(_))
    }

    /// The bases that a node may use.
    pub(crate) fn bases(&self, node: &str) -> &[PathBuf] {
        match &self.paths {
            Paths::Shared(path) => std::slice::from_ref(path),
            Paths::ByNode(nodes) => nodes.get(node).or(nodes.get(OTHER_NODES)).map_or(&[], Vec::as_slice),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(json: &str, class: &str) -> Result<Config, ConfigError> {
        let data = [(KEY, json), ("setup", "")].map(|(key, text)| (key.to_owned(), text.to_owned()));
        Config::new(Some(&ConfigMap { data: Some(data.into()), ..ConfigMap::default() }), class)
    }

    #[test]
    fn paths_are_chosen_by_class_and_node() {
        let json = "\u{feff}{\"setupCommand\": \"x\",\r\n \"StorageClassConfigs\": {
            \"nfs\": {\"sharedFileSystemPath\": \"/nfs/\"},
            \"Node\": {\"nodepathmap\": [{\"node\": \"none\", \"paths\": []},
                {\"Node\": \"DEFAULT_PATH_FOR_NON_LISTED_NODES\", \"paths\": [\"/a\", \"/c/../b\"]}, {}]}}}}";
        let (nfs, local) = (config(json, "nfs").unwrap(), config(json, "Node").unwrap());
        assert!(nfs.is_shared() && !local.is_shared() && local.bases("none").is_empty());
        assert_eq!(nfs.bases("n"), [Path::new("/nfs")]);
        assert_eq!(local.bases("n"), ["/a", "/b"].map(Path::new));
        assert_eq!(local.ignored, ["setup", "setupCommand"]);
    }

    #[test]
    fn errors_name_their_cause() {
        for (json, cause) in [
            ("{\n,", "line 2"),
            ("{}", "exactly one"),
            (r#"{"nodePathMap": [{"node": "n"}], "sharedFileSystemPath": "/a"}"#, "exactly one"),
            (r#"{"nodePathMap": [{"node": "n"}, {"node": "n"}]}"#, "twice"),
            (r#"{"nodePathMap": [{"node": "n", "paths": [""]}]}"#, "must be absolute"),
            (r#"{"sharedFileSystemPath": "/."}"#, "must be absolute"),
            (r#"{"sharedFileSystemPath": "/a/.."}"#, "must be absolute"),
            (r#"{"storageClassConfigs": {"other": {}}}"#, "no entry \"c\""),
        ] {
            let error = config(json, "c").unwrap_err().to_string();
            assert!(error.contains(cause), "{json}: {error}");
        }
    }
}
