//! Finds and merges KubeletConfiguration files.
//!
//! Upstream: `mergeKubeletConfigurations` of `cmd/kubelet/app`. K3s: `extractConfigArgs` of `pkg/daemons/agent`.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::{Map, Value, json};
use skiff_apimachinery::{text, yaml};

use super::{Config, fields, threshold};

const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";
const KIND: &str = "KubeletConfiguration";
/// K3s generates it, with paths of its own.
const K3S_DEFAULTS: &str = "00-k3s-defaults.conf";
/// The names under which `config` and `config-dir` sort among the drop-ins.
const CONFIG: &str = "10-cli-config.conf";
const CONFIG_DIR: &str = "20-cli-config-dir";
const MAX_BYTES: usize = 1 << 20;
const MAX_FILES: usize = 1000;

/// A configuration file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub struct FileError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Yaml(#[from] yaml::YamlError),
    #[error("expected a {KIND} of {API_VERSION}")]
    Kind,
    #[error("more than {MAX_FILES} files")]
    TooManyFiles,
    #[error(transparent)]
    Field(#[from] fields::FieldError),
}

impl FileError {
    fn new(path: &Path, cause: impl Into<Cause>) -> FileError {
        FileError { path: path.to_owned(), cause: cause.into() }
    }
}

/// One field of the merged files.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileSetting {
    /// The last file that sets it or a field beside it.
    pub file: PathBuf,
    /// Its path, such as `memorySwap.swapBehavior`.
    pub field: String,
    /// The equivalent `name=value` for [`Config::set_flag`]; `None` for a field that is not supported.
    pub flag: Option<String>,
}

/// The merged configuration files of a kubelet.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ConfigFiles {
    /// What they set.
    pub settings: Vec<FileSetting>,
    /// The files among the drop-ins that were not read, since their names do not end in `.conf`.
    pub skipped: Vec<PathBuf>,
}

impl ConfigFiles {
    /// Reads the directory of drop-ins, which may be missing, and what the flags `config` and `config-dir` name.
    /// It blocks.
    pub fn read(
        drop_ins: &Path,
        config: Option<&Path>,
        config_dir: Option<&Path>,
    ) -> Result<ConfigFiles, FileError> {
        let (mut read, mut files) = (ConfigFiles::default(), BTreeMap::new());
        if drop_ins.is_dir() {
            list(drop_ins, Path::new(""), &mut files)?;
        }
        files.remove(Path::new(K3S_DEFAULTS));
        if let Some(dir) = config_dir.filter(|dir| !dir.starts_with(drop_ins)) {
            files.retain(|name, _| !name.starts_with(CONFIG_DIR));
            list(dir, Path::new(CONFIG_DIR), &mut files)?;
        }
        files.retain(|_, file| {
            let is_drop_in = file.extension().is_some_and(|ending| ending == "conf");
            if !is_drop_in && config != Some(file.as_path()) {
                read.skipped.push(file.clone());
            }
            is_drop_in
        });
        if let Some(config) = config.filter(|config| !files.values().any(|file| file == config)) {
            files.insert(CONFIG.into(), config.to_owned());
        }

        let defaults = Config::new(String::new(), Vec::new());
        let mut merged = json!({
            "evictionHard": threshold::by_name(&defaults.eviction_hard),
            "evictionMinimumReclaim": threshold::by_name(&defaults.eviction_minimum_reclaim),
        });
        let mut origins = HashMap::new();
        for file in files.values() {
            for document in documents(file).map_err(|cause| FileError::new(file, cause))? {
                origins.extend(document.keys().map(|key| (key.clone(), file)));
                merge(&mut merged, document.into());
            }
        }
        for (key, value) in merged.as_object().into_iter().flatten() {
            let Some(&file) = origins.get(key) else { continue };
            let settings = fields::settings(file, key, value);
            read.settings.extend(settings.map_err(|error| FileError::new(file, error))?);
        }
        Ok(read)
    }
}

/// Adds the files below `dir` by their relative names. Links to directories are not followed.
fn list(dir: &Path, name: &Path, files: &mut BTreeMap<PathBuf, PathBuf>) -> Result<(), FileError> {
    let failed = |error: io::Error| FileError::new(dir, error);
    for entry in fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = name.join(entry.file_name());
        if entry.file_type().map_err(failed)?.is_dir() {
            list(&entry.path(), &name, files)?;
        } else if files.len() < MAX_FILES {
            files.insert(name, entry.path());
        } else {
            return Err(FileError::new(dir, Cause::TooManyFiles));
        }
    }
    Ok(())
}

/// Other kinds may accompany it, as in a file of kubeadm.
fn documents(file: &Path) -> Result<Vec<Map<String, Value>>, Cause> {
    let (mut own, mut has_others) = (Vec::new(), false);
    for (document, _) in yaml::parse_all(&text::read(file, MAX_BYTES)?)? {
        let mut fields = match document.into_value() {
            Value::Null => continue,
            Value::Object(fields) => fields,
            _ => return Err(Cause::Kind),
        };
        let mut is =
            |key: &str, expected: &str| fields.shift_remove(key).is_none_or(|found| found == expected);
        match (is("kind", KIND), is("apiVersion", API_VERSION)) {
            (true, true) => own.push(fields),
            (true, false) => return Err(Cause::Kind),
            (false, _) => has_others = true,
        }
    }
    if own.is_empty() && has_others { Err(Cause::Kind) } else { Ok(own) }
}

/// RFC 7386: maps are merged, lists are replaced, and null removes.
pub(super) fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else { return *target = patch };
    let mut fields = if let Value::Object(fields) = target.take() { fields } else { Map::new() };
    for (key, value) in patch {
        match value {
            Value::Null => drop(fields.shift_remove(&key)),
            value => merge(fields.entry(key).or_insert(Value::Null), value),
        }
    }
    *target = fields.into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FlagEffect;

    /// Of the drop-ins `d/*`, the file `config` and the directory `dir/*`: the configuration, and what has no effect.
    fn load(files: &[(&str, &str)]) -> Result<(Value, Vec<String>), String> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let [file, dir] =
            ["config", "dir"].map(|name| Some(root.path().join(name)).filter(|path| path.exists()));
        let read = ConfigFiles::read(&root.path().join("d"), file.as_deref(), dir.as_deref());
        let read = read.map_err(|error| error.to_string())?;
        let mut config = Config::new("n".to_owned(), Vec::new());
        let mut ignored: Vec<_> =
            read.skipped.iter().map(|file| file.file_name().unwrap().display().to_string()).collect();
        for FileSetting { field, flag, .. } in read.settings {
            let effect =
                flag.map(|flag| config.set_flag(&flag)).transpose().map_err(|error| error.to_string())?;
            ignored.extend((effect != Some(FlagEffect::Applied)).then_some(field));
        }
        config.validate().map_err(|error| error.to_string())?;
        Ok((config.configz()["kubeletconfig"].take(), ignored))
    }

    #[test]
    fn files_are_merged_in_the_order_of_k3s() {
        let (config, ignored) = load(&[
            ("d/00-k3s-defaults.conf", "clusterDomain: stale"),
            ("d/05.conf", "{maxPods: 1, podPidsLimit: 1, clusterDNS: [10.0.0.1], seccompDefault: true}"),
            ("d/10-cli-config.conf", "clusterDomain: stale"),
            ("config", "{maxPods: 2, podPidsLimit: 2, port: 2, evictionHard: {memory.available: 1Gi}}"),
            ("dir/sub/99.conf", "\u{feff}maxPods: 3\r\nport: 3\r\nclusterDNS: [10.0.0.3]\r\n"),
            ("d/50.conf", "{maxPods: 4, seccompDefault: null, evictionHard: {imagefs.available: null}}"),
            ("d/60.yaml", "maxPods: 5"),
            ("d/70.conf", "# empty"),
        ])
        .unwrap();
        let expected = json!({
            "maxPods": 4, "port": 3, "podPidsLimit": 2, "clusterDNS": ["10.0.0.3"], "seccompDefault": false,
            "clusterDomain": "cluster.local", "evictionHard": {"memory.available": "1Gi", "nodefs.available": "5%"},
        });
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(config[field], *value, "{field}");
        }
        assert_eq!(ignored, ["60.yaml"]);
    }

    #[test]
    fn configz_shows_what_a_file_sets() {
        let file = json!({
            "crashLoopBackOff": {"maxContainerRestartPeriod": "5s"},
            "evictionMinimumReclaim": {"imagefs.available": "2Gi", "nodefs.available": "1%"},
            "evictionSoft": {"memory.available": "1Gi"},
            "evictionSoftGracePeriod": {"memory.available": "90s"},
            "healthzPort": 0,
            "imageGCLowThresholdPercent": 0,
            "imageMaximumGCAge": "3600s",
            "maxParallelImagePulls": 7,
            "memorySwap": {"swapBehavior": "LimitedSwap"},
            "nodeStatusMaxImages": -1,
            "registerWithTaints": [{"key": "a", "value": "b", "effect": "NoSchedule"}, {"key": "c", "effect": "NoExecute"}],
            "serializeImagePulls": false,
            "shutdownGracePeriodByPodPriority": [
                {"priority": -5, "shutdownGracePeriodSeconds": 60}, {"priority": 1000, "shutdownGracePeriodSeconds": 10},
            ],
            "singleProcessOOMKill": true,
            "systemReserved": {"cpu": "300m", "memory": "1Gi"},
            "tracing": {"endpoint": "collector.test:4317", "samplingRatePerMillion": 100},
        });
        let (config, ignored) = load(&[("config", &file.to_string())]).unwrap();
        for (field, value) in file.as_object().unwrap() {
            assert_eq!(config[field], *value, "{field}");
        }
        assert_eq!(ignored, [""; 0]);
    }

    #[test]
    fn the_zeros_of_a_generated_file_mean_the_defaults_and_other_fields_are_named() {
        let text = "kind: InitConfiguration\n---\nkind: KubeletConfiguration\nmaxPods: 0\nsyncFrequency: 0s\n\
            nodeStatusUpdateFrequency: 0s\nmemorySwap: {}\nlogging: {verbosity: 0}\nrootDir: /x\nmaxpods: 3\n\
            authentication: {x509: {clientCAFile: /var/lib/rancher/k3s/agent/client-ca.crt}}";
        let (config, ignored) = load(&[("config", text)]).unwrap();
        assert_eq!(config, load(&[]).unwrap().0);
        assert_eq!(ignored, ["rootDir", "maxpods"]);
    }

    #[test]
    fn errors_name_their_cause() {
        for (text, named) in [
            ("a: 1\nmaxPods: [", "config: error converting YAML"),
            ("kind: KubeProxyConfiguration", "expected a KubeletConfiguration"),
            ("maxPods=3", "expected a KubeletConfiguration"),
            ("maxPods: [3]", "maxPods must be a single value"),
            ("evictionHard: 5%", "evictionHard must be a map"),
            ("memorySwap: LimitedSwap", "memorySwap must be a map"),
            ("memorySwap: {swapBehavior: UnlimitedSwap}", "NoSwap or LimitedSwap"),
            ("tracing: {samplingRatePerMillion: 1000001}", "from 0 to 1000000"),
            ("tracing: {endpoint: 'http://collector.test:4317'}", "HOST:PORT"),
            ("shutdownGracePeriod: 30", "a duration"),
            ("shutdownGracePeriodCriticalPods: 5s", "within shutdownGracePeriod"),
            ("imageMaximumGCAge: 1m", "longer than imageMinimumGCAge"),
        ] {
            let error = load(&[("config", text)]).unwrap_err();
            assert!(error.contains(named), "{text}: {error}");
        }
    }
}
