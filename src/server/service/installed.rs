//! Finds the services of this host that run `skiff server`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use skiff_takeover::unit::Unit;

use super::Error;
use crate::cli::k3s::GlobalFlags;
use crate::cli::server::SERVER;
use crate::cli::{Request, Settings};

/// systemd's unit directories, by precedence.
const UNIT_DIRS: [&str; 5] = [
    "etc/systemd/system",
    "run/systemd/system",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
];
const INIT_DIR: &str = "etc/init.d";
/// The name of the program and of the default service, and the prefix of other services.
const NAME: &str = "skiff";
/// The flags whose values are paths that a restore reads or writes.
const PATHS: [&str; 10] = [
    "config",
    "data-dir",
    "token-file",
    "agent-token-file",
    "etcd-snapshot-dir",
    "etcd-snapshot-key-file",
    "etcd-s3-endpoint-ca",
    "datastore-cafile",
    "datastore-certfile",
    "datastore-keyfile",
];

/// An installed server.
pub(super) struct Service {
    /// Its unit or script.
    pub(super) path: PathBuf,
    pub(super) settings: Settings,
    pub(super) environment: BTreeMap<String, String>,
    directory: PathBuf,
}

impl Service {
    /// Those of the file system at `root`.
    pub(super) fn all(root: &Path) -> Vec<Result<Service, Error>> {
        let dirs = UNIT_DIRS.map(|dir| root.join(dir));
        let scripts =
            files(&[root.join(INIT_DIR)], "").into_iter().map(|path| (Unit::of_openrc(&path), path));
        let units = files(&dirs, ".service").into_iter().map(|path| (Unit::of_systemd(&path, &dirs), path));
        let read = |(unit, path): (Result<Option<Unit>, String>, PathBuf)| {
            unit.map_err(Error::Unreadable)?.map_or(Ok(None), |unit| Service::of(unit, path))
        };
        units.chain(scripts).map(read).filter_map(Result::transpose).collect()
    }

    /// `None` if the unit runs something else, such as an agent or a backup job.
    fn of(unit: Unit, path: PathBuf) -> Result<Option<Service>, Error> {
        let Unit { program, arguments: mut words, mut environment, directory, .. } = unit;
        words.insert(0, program.to_string_lossy().into_owned());
        let unreadable = |problem: &str| Error::Unreadable(format!("{}: {problem}", path.display()));
        let is_default = path.file_stem().is_some_and(|name| name == NAME);
        // A wrapper such as `env` or `nice` may come first.
        let command = (1..words.len()).find_map(|at| {
            let global = GlobalFlags::of(&words[at..]);
            let is_skiff = at == 1 || Path::new(&words[at - 1]).ends_with(NAME);
            let is_daemon = ["server", "agent"].contains(&words.get(at + global.count)?.as_str());
            (is_skiff && is_daemon).then_some((at + global.count, global))
        });
        let (at, global) = match command {
            Some((at, global)) if words[at] == "server" => (at, global),
            None if is_default => return Err(unreadable("it does not run skiff server directly")),
            _ => return Ok(None),
        };
        let assigned = words[..at].iter().filter_map(|word| word.split_once('='));
        environment.extend(assigned.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let arguments = global.added_to(words.drain(at + 1..));
        match Settings::parse_layers(&SERVER, arguments, environment.clone()) {
            Ok(Request::Run(settings)) if is_default || !settings.bool("cluster-reset") => {
                Ok(Some(Service { path, settings, environment, directory: Path::new("/").join(directory) }))
            }
            Ok(_) => Ok(None),
            Err(error) => Err(unreadable(&error.to_string())),
        }
    }

    /// The value of a flag, with paths that are valid in any working directory.
    pub(super) fn value(&self, flag: &str) -> String {
        let absolute = |path: &str| self.directory.join(path).display().to_string();
        match (flag, self.settings.text(flag)) {
            (_, "") => String::new(),
            ("etcd-snapshot-key-file", _) => {
                self.settings.list(flag).iter().map(|path| absolute(path)).collect::<Vec<_>>().join(",")
            }
            ("datastore-endpoint", text) => match text.strip_prefix("sqlite://") {
                Some(path) if !path.is_empty() && !path.starts_with('?') && !path.starts_with("file:") => {
                    format!("sqlite://{}", absolute(path))
                }
                _ => text.to_owned(),
            },
            (_, text) if PATHS.contains(&flag) => absolute(text),
            (_, text) => text.to_owned(),
        }
    }
}

/// The files `skiff<suffix>` and `skiff-NAME<suffix>`, each from the first directory where it is not masked.
fn files(dirs: &[PathBuf], suffix: &str) -> Vec<PathBuf> {
    let mut found = BTreeMap::new();
    for entry in dirs.iter().flat_map(std::fs::read_dir).flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(rest) = name.strip_prefix(NAME).and_then(|rest| rest.strip_suffix(suffix)) else { continue };
        let is_named = rest.starts_with('-')
            && rest.chars().all(|char| char.is_ascii_alphanumeric() || "-_".contains(char));
        if (rest.is_empty() || is_named) && entry.path().is_file() {
            found.entry(rest.to_owned()).or_insert_with(|| entry.path());
        }
    }
    found.into_values().collect()
}
