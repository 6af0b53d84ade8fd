//! Imports, tags and labels images with the real ctr, since CRI can do none of it.

use std::io::{self, Read};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use super::ImportError;
use crate::config_toml::Setup;
use crate::files::blocking;

/// How long the import of one archive may take.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(3600);
/// How long any other command may take.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The kubelet's image garbage collection spares images with this label.
const PINNED: &str = "io.cri-containerd.pinned";

#[derive(Debug)]
pub(super) struct Ctr {
    program: PathBuf,
    socket: PathBuf,
    snapshotter: String,
    /// `--local` where ctr knows it: the transfer service of containerd 2 does not print whole names.
    local: tokio::sync::OnceCell<bool>,
}

/// An image of an archive.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Imported {
    pub(super) name: String,
    pub(super) digest: String,
}

/// How ctr ended. Its exit code is the same for every failure.
enum Exit {
    Success(String),
    NotFound(String),
    Failed(String),
}

impl Exit {
    fn output(self) -> Result<String, ImportError> {
        match self {
            Exit::Success(output) => Ok(output),
            Exit::NotFound(cause) | Exit::Failed(cause) => Err(ImportError::Ctr(cause)),
        }
    }
}

impl Ctr {
    pub(super) fn new(setup: &Setup) -> Ctr {
        Ctr {
            program: setup.programs.ctr.clone(),
            socket: setup.config.socket(),
            snapshotter: setup.host.snapshotter.clone(),
            local: tokio::sync::OnceCell::new(),
        }
    }

    /// Imports and unpacks the tar stream that `open` gives.
    pub(super) async fn import(
        &self,
        open: impl FnOnce() -> io::Result<Box<dyn Read>> + Send + 'static,
    ) -> Result<Vec<Imported>, ImportError> {
        let has_local = async || {
            self.run(&["import", "--help"], Stdio::null(), TIMEOUT).await.map(|help| help.contains("--local"))
        };
        let mut args = vec!["import", "--snapshotter", &self.snapshotter];
        args.extend(self.local.get_or_try_init(has_local).await?.then_some("--local"));
        args.push("-");

        let (stdin, mut pipe) = io::pipe().map_err(ImportError::Spawn)?;
        let feed = blocking(move || io::copy(&mut open()?, &mut pipe));
        let output = match tokio::join!(self.run(&args, stdin.into(), IMPORT_TIMEOUT), feed) {
            (Ok(output), _) => output,
            // ctr has only seen its input end early.
            (Err(_), Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
                return Err(ImportError::Read(error));
            }
            (Err(error), _) => return Err(error),
        };
        Some(imported(&output)).filter(|images| !images.is_empty()).ok_or(ImportError::NoImage)
    }

    /// Gives an image more names, which take over its labels.
    pub(super) async fn tag(&self, name: &str, others: &[String]) -> Result<(), ImportError> {
        let mut args = vec!["tag", "--force"];
        // 1.7 tags locally anyway, and not all of its releases know the flag.
        let help = self.run(&["tag", "--help"], Stdio::null(), TIMEOUT).await?;
        args.extend(help.contains("--local").then_some("--local"));
        args.extend(["--", name]);
        args.extend(others.iter().map(String::as_str));
        self.run(&args, Stdio::null(), TIMEOUT).await.map(drop)
    }

    /// Pins or unpins an image; one that is gone counts as unpinned.
    pub(super) async fn set_pinned(&self, name: &str, pinned: bool) -> Result<(), ImportError> {
        let label = format!("{PINNED}={}", if pinned { "pinned" } else { "" });
        match self.execute(&["label", "--", name, &label], Stdio::null(), TIMEOUT).await? {
            Exit::NotFound(_) if !pinned => Ok(()),
            exit => exit.output().map(drop),
        }
    }

    async fn run(&self, args: &[&str], stdin: Stdio, timeout: Duration) -> Result<String, ImportError> {
        self.execute(args, stdin, timeout).await?.output()
    }

    async fn execute(&self, args: &[&str], stdin: Stdio, timeout: Duration) -> Result<Exit, ImportError> {
        // The command holds our end of stdin: it must be dropped for a writer to notice that ctr has exited.
        let child = {
            let mut command = Command::new(&self.program);
            command.arg("--address").arg(&self.socket).args(["--namespace", "k8s.io", "images"]).args(args);
            command.env_clear().stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped());
            command.process_group(0).kill_on_drop(true).spawn().map_err(ImportError::Spawn)?
        };
        let output = tokio::time::timeout(timeout, child.wait_with_output()).await;
        let output = output.map_err(|_| ImportError::Timeout(timeout))?.map_err(ImportError::Spawn)?;
        if output.status.success() {
            return Ok(Exit::Success(String::from_utf8_lossy(&output.stdout).into_owned()));
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        let cause =
            stderr.lines().rfind(|line| !line.trim().is_empty()).map(|line| line.trim_start_matches("ctr: "));
        let cause = cause.map_or_else(|| output.status.to_string(), |line| line.chars().take(500).collect());
        Ok(if cause.ends_with("not found") { Exit::NotFound(cause) } else { Exit::Failed(cause) })
    }
}

/// Reads the lines `unpacking NAME (DIGEST)...done`.
fn imported(output: &str) -> Vec<Imported> {
    let image = |line: &str| {
        let (name, rest) = line.strip_prefix("unpacking ")?.split_once(" (")?;
        Some(Imported { name: name.to_owned(), digest: rest.split_once(')')?.0.to_owned() })
    };
    output.lines().filter_map(image).collect()
}
