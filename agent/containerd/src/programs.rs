//! Finds containerd, the OCI runtimes and the CNI plugins. K3s: `pkg/agent/containerd/runtimes.go`.

use std::env;
use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::{Config, Error};

const SHIM: &str = "containerd-shim-runc-v2";
const RUNC_V2: &str = "io.containerd.runc.v2";
/// Searched after PATH, which often lacks them.
const SYSTEM_DIRS: [&str; 8] = [
    "/usr/local/sbin",
    "/usr/local/bin",
    "/usr/sbin",
    "/usr/bin",
    "/sbin",
    "/bin",
    "/usr/local/nvidia/toolkit",
    "/opt/kwasm/bin",
];
const CNI_DIRS: [&str; 3] = ["/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"];
/// All in one directory: iproute2 has a `bridge` too.
const CNI_PLUGINS: [&str; 3] = ["bridge", "host-local", "loopback"];
/// Handler, runtime type and program of the runtimes that are offered where they are installed.
const RUNTIMES: [(&str, &str, &str); 13] = [
    ("runc", RUNC_V2, "runc"),
    ("crun", RUNC_V2, "crun"),
    ("nvidia", RUNC_V2, "nvidia-container-runtime"),
    ("nvidia-experimental", RUNC_V2, "nvidia-container-runtime-experimental"),
    ("nvidia-cdi", RUNC_V2, "nvidia-container-runtime.cdi"),
    ("runsc", "io.containerd.runsc.v1", "containerd-shim-runsc-v1"),
    ("lunatic", "io.containerd.lunatic.v1", "containerd-shim-lunatic-v1"),
    ("slight", "io.containerd.slight.v1", "containerd-shim-slight-v1"),
    ("spin", "io.containerd.spin.v2", "containerd-shim-spin-v2"),
    ("wws", "io.containerd.wws.v1", "containerd-shim-wws-v1"),
    ("wasmedge", "io.containerd.wasmedge.v1", "containerd-shim-wasmedge-v1"),
    ("wasmer", "io.containerd.wasmer.v1", "containerd-shim-wasmer-v1"),
    ("wasmtime", "io.containerd.wasmtime.v1", "containerd-shim-wasmtime-v1"),
];

/// What a RuntimeClass can name.
#[derive(Debug)]
pub(crate) struct Runtime {
    pub(crate) handler: &'static str,
    pub(crate) runtime_type: &'static str,
    pub(crate) program: PathBuf,
}

/// The programs of a node.
#[derive(Debug)]
pub(crate) struct Programs {
    pub(crate) containerd: PathBuf,
    pub(crate) ctr: PathBuf,
    pub(crate) runtimes: Vec<Runtime>,
    pub(crate) default_runtime: &'static str,
    pub(crate) cni_bin_dir: PathBuf,
    /// containerd's PATH, on which it finds shims, and the CNI plugins find iptables.
    pub(crate) path: OsString,
}

/// Finds a real program such as kubectl, ctr or crictl: in `../lib/skiff/bin` from this binary, where
/// install.sh puts them, beside it, in `bin` beside it, on PATH, or among a release's host tools in
/// `../lib/skiff/bin/aux`. A link of that name to skiff itself is passed over. Blocks.
pub fn find_program(name: &str) -> Option<PathBuf> {
    find_in(&search_dirs(), name)
}

/// The name of the CNI plugins in [`required_programs`] and [`Error::MissingPrograms`].
pub const CNI_PLUGINS_NAME: &str = "the CNI plugins";

/// Each program that containerd needs to run pods, with its path if it is installed. Blocks.
pub fn required_programs() -> [(&'static str, Option<PathBuf>); 5] {
    let dirs = search_dirs();
    let named = |name| (name, find_in(&dirs, name));
    [
        named("containerd"),
        named(SHIM),
        named("ctr"),
        ("runc", find_in(&dirs, "runc").or_else(|| find_in(&dirs, "crun"))),
        (CNI_PLUGINS_NAME, find_ipam_dir(&dirs)),
    ]
}

/// The directory of the CNI plugins for an external runtime; containerd's default if none is found. Blocks.
pub fn cni_bin_dir() -> PathBuf {
    find_ipam_dir(&search_dirs()).unwrap_or_else(|| CNI_DIRS[0].into())
}

/// The first directory with host-local, whose name, unlike `bridge`, only a CNI plugin has.
fn find_ipam_dir(dirs: &[PathBuf]) -> Option<PathBuf> {
    let found = find_in(dirs, "host-local").and_then(|path| path.parent().map(Path::to_owned));
    found.or_else(|| CNI_DIRS.iter().map(PathBuf::from).find(|dir| dir.join("host-local").is_file()))
}

fn search_dirs() -> Vec<PathBuf> {
    let (mut dirs, mut host_tools) = (Vec::new(), None);
    if let Some(own) = env::current_exe().ok().as_deref().and_then(Path::parent) {
        let bundled = own.parent().unwrap_or(own).join("lib/skiff/bin");
        host_tools = Some(bundled.join("aux"));
        dirs.extend([bundled, own.to_owned(), own.join("bin")]);
    }
    dirs.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()).filter(|dir| dir.is_absolute()));
    dirs.extend(SYSTEM_DIRS.map(PathBuf::from));
    dirs.extend(host_tools);
    dirs
}

fn find_in(dirs: &[PathBuf], name: &str) -> Option<PathBuf> {
    dirs.iter().map(|dir| dir.join(name)).find(|path| is_program(path))
}

fn is_program(path: &Path) -> bool {
    let Ok(real) = path.canonicalize() else { return false };
    // Both install links named kubectl, ctr and crictl to themselves.
    let is_multicall =
        real.ends_with("skiff") || real.ends_with("k3s") || env::current_exe().is_ok_and(|own| own == real);
    !is_multicall
        && real.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

impl Programs {
    /// Blocks.
    pub(crate) fn find(config: &Config) -> Result<Programs, Error> {
        Programs::find_in(config, search_dirs(), &CNI_DIRS.map(PathBuf::from))
    }

    /// Moves `cni_bin_dir` to the data directory, unless it is one of the host's. Blocks.
    pub(crate) fn use_lasting_cni_dir(&mut self, config: &Config) {
        if CNI_DIRS.iter().all(|dir| self.cni_bin_dir != Path::new(dir)) {
            let dir = config.agent_dir.join("cni");
            match crate::cni_dir::link_plugins(&self.cni_bin_dir, &dir) {
                Ok(()) => self.cni_bin_dir = dir,
                Err(error) => tracing::warn!(dir = %dir.display(), %error, "cannot link the CNI plugins"),
            }
        }
    }

    fn find_in(config: &Config, mut dirs: Vec<PathBuf>, cni_dirs: &[PathBuf]) -> Result<Programs, Error> {
        let containerd = find_in(&dirs, "containerd");
        // The shim and ctr of the same release come first.
        if let Some(dir) = containerd.as_deref().and_then(Path::parent) {
            dirs.insert(0, dir.to_owned());
        }
        let (shim, ctr) = (find_in(&dirs, SHIM), find_in(&dirs, "ctr"));
        let installed = |(handler, runtime_type, name): (_, _, &str)| {
            Some(Runtime { handler, runtime_type, program: find_in(&dirs, name)? })
        };
        let runtimes: Vec<Runtime> = RUNTIMES.into_iter().filter_map(installed).collect();
        let handlers = || runtimes.iter().map(|runtime| runtime.handler);
        let standard = handlers().find(|handler| ["runc", "crun"].contains(handler));
        let has_plugins = |dir: &&PathBuf| CNI_PLUGINS.iter().all(|name| is_program(&dir.join(name)));
        let cni_bin_dir = match config.external_cni {
            true => Some(PathBuf::from(CNI_DIRS[0])),
            false => dirs.iter().chain(cni_dirs).find(has_plugins).cloned(),
        };

        let missing = [
            ("containerd", containerd.is_none()),
            (SHIM, shim.is_none()),
            ("ctr", ctr.is_none()),
            ("runc", standard.is_none()),
            (CNI_PLUGINS_NAME, cni_bin_dir.is_none()),
        ];
        let (Some(containerd), Some(_), Some(ctr), Some(standard), Some(cni_bin_dir)) =
            (containerd, shim, ctr, standard, cni_bin_dir)
        else {
            let names = missing.iter().filter(|(_, missing)| *missing).map(|(name, _)| (*name).to_owned());
            return Err(Error::MissingPrograms(names.collect()));
        };
        let default_runtime = match config.default_runtime.as_deref() {
            None | Some("") => standard,
            Some(name) => {
                handlers().find(|handler| *handler == name).ok_or_else(|| Error::UnknownRuntime {
                    name: name.to_owned(),
                    found: handlers().map(str::to_owned).collect(),
                })?
            }
        };
        // A directory with a colon in its name cannot be on a PATH.
        dirs.retain(|dir| dir.is_dir() && env::join_paths([dir]).is_ok());
        let path = env::join_paths(dirs).unwrap_or_default();
        Ok(Programs { containerd, ctr, runtimes, default_runtime, cni_bin_dir, path })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn folder(root: &Path, name: &str, programs: &[&str]) -> PathBuf {
        let dir = root.join(name);
        fs::create_dir(&dir).unwrap();
        for program in programs {
            fs::write(dir.join(program), "").unwrap();
            fs::set_permissions(dir.join(program), fs::Permissions::from_mode(0o755)).unwrap();
        }
        dir
    }

    #[test]
    fn all_that_is_missing_is_named_at_once() {
        let root = tempfile::tempdir().unwrap();
        let dir = folder(root.path(), "bin", &["containerd", "skiff", "bridge"]);
        std::os::unix::fs::symlink("skiff", dir.join("ctr")).unwrap();
        let error = Programs::find_in(&Config::new(root.path()), vec![dir], &[]).unwrap_err().to_string();
        assert!(
            error.starts_with("containerd-shim-runc-v2, ctr, runc, the CNI plugins not found"),
            "{error}"
        );
    }

    #[test]
    fn crun_stands_in_for_runc_and_a_default_runtime_must_be_installed() {
        let root = tempfile::tempdir().unwrap();
        let dirs = vec![
            folder(root.path(), "sbin", &["bridge", "ctr", "crun", "nvidia-container-runtime"]),
            folder(root.path(), "bin", &["containerd", SHIM, "ctr"]),
        ];
        let cni = [folder(root.path(), "cni", &CNI_PLUGINS)];
        let mut config = Config::new(root.path());
        let found = Programs::find_in(&config, dirs.clone(), &cni).unwrap();
        assert_eq!((found.default_runtime, &found.cni_bin_dir), ("crun", &cni[0]));
        assert_eq!(found.ctr, dirs[1].join("ctr"));

        config.default_runtime = Some("nvidia".into());
        assert_eq!(Programs::find_in(&config, dirs.clone(), &cni).unwrap().default_runtime, "nvidia");
        config.default_runtime = Some("kata".into());
        let error = Programs::find_in(&config, dirs, &cni).unwrap_err().to_string();
        assert!(error.contains("kata") && error.ends_with("crun, nvidia"), "{error}");
    }
}
