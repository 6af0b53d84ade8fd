//! Why containerd cannot be run.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use crate::{ImportError, RegistriesError};

/// Why containerd cannot be run. Each is one line that says what to do. None leaves anything
/// running, so [`Containerd::start`](crate::Containerd::start) may be called again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Programs are not installed.
    #[error(
        "{} not found beside skiff or on PATH: install the packages containerd, runc and \
         containernetworking-plugins (install.sh and `make run` get them), or give --container-runtime-endpoint",
        .0.join(", ")
    )]
    MissingPrograms(Vec<String>),
    /// `--default-runtime` names a runtime that is not installed.
    #[error("--default-runtime {name} was not found; the runtimes here are: {}", found.join(", "))]
    UnknownRuntime {
        /// The one asked for.
        name: String,
        /// Those that are installed.
        found: Vec<String>,
    },
    /// overlayfs cannot be mounted.
    #[error("overlayfs cannot be mounted in {}: {source}; choose another --data-dir, or --snapshotter=native", dir.display())]
    Overlayfs {
        /// containerd's data directory.
        dir: PathBuf,
        /// What the kernel said.
        source: io::Error,
    },
    /// registries.yaml is not valid.
    #[error("{}: {source}", path.display())]
    Registries {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: RegistriesError,
    },
    /// Another process manages a containerd with this state directory.
    #[error("another skiff on this machine runs containerd in {}: stop it, or give this server --disable-agent", .0.display())]
    InUse(PathBuf),
    /// containerd exited before CRI answered.
    #[error("containerd exited ({status}): {last_line}; its log is {}", log.display())]
    Exited {
        /// How it exited.
        status: ExitStatus,
        /// The last line that it logged.
        last_line: String,
        /// Its log.
        log: PathBuf,
    },
    /// CRI did not answer in time.
    #[error("containerd does not serve CRI: {source}; its log is {}", log.display())]
    NotReady {
        /// The last answer.
        source: skiff_cri::Error,
        /// containerd's log.
        log: PathBuf,
    },
    /// The built-in sandbox image could not be imported.
    #[error("cannot import the sandbox image: {0}")]
    PauseImage(#[source] ImportError),
    /// A file or process operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Io {
        /// A verb.
        action: &'static str,
        /// Its object.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

impl Error {
    /// For `map_err`.
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    }
}
