//! Runs the system's network tools.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// How long a tool may take; iptables waits for a lock.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a tool failed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// It did not start.
    #[error("cannot run {}: {source}", program.display())]
    Spawn {
        /// The tool.
        program: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// It was killed after the timeout.
    #[error("{} did not finish within {TIMEOUT:?}", .0.display())]
    Timeout(PathBuf),
    /// It exited with an error.
    #[error("{} failed: {output}", program.display())]
    Failed {
        /// The tool.
        program: PathBuf,
        /// The first line that it printed, or else its exit status.
        output: String,
    },
}

/// Finds a program on PATH, or in the sbin directories, which a user's PATH lacks, or among a release's host tools.
/// Those come last, since the host's own nft may fail to read what a newer one writes. Blocks.
pub fn find(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs =
        std::env::split_paths(&path).chain(["/usr/local/sbin", "/usr/sbin", "/sbin"].map(PathBuf::from));
    let found = dirs.filter(|dir| dir.is_absolute()).map(|dir| dir.join(name)).find(|path| path.is_file());
    found.or_else(|| bundled(name))
}

/// A program among a release's host tools. Blocks.
pub(crate) fn bundled(name: &str) -> Option<PathBuf> {
    let path = std::env::current_exe().ok()?.ancestors().nth(2)?.join("lib/skiff/bin/aux").join(name);
    path.is_file().then_some(path)
}

/// Runs a program with an input; gives its stdout and stderr.
pub async fn run(program: &Path, args: &[&str], input: &str) -> Result<String, CommandError> {
    run_with_env(program, args, &[], input).await
}

/// As [`run`], with environment variables besides PATH.
pub async fn run_with_env(
    program: &Path,
    args: &[&str],
    env: &[(&str, &OsStr)],
    input: &str,
) -> Result<String, CommandError> {
    let mut command = Command::new(program);
    command
        .args(args)
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .envs(env.iter().copied())
        .kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let finished = async {
        let mut child = command.spawn()?;
        let stdin = child.stdin.take();
        let write = async {
            if let Some(mut stdin) = stdin {
                // One that stops reading says why in its output.
                let _ = stdin.write_all(input.as_bytes()).await;
            }
        };
        tokio::join!(write, child.wait_with_output()).1
    };
    let finished = tokio::time::timeout(TIMEOUT, finished)
        .await
        .map_err(|_| CommandError::Timeout(program.to_owned()))?
        .map_err(|source| CommandError::Spawn { program: program.to_owned(), source })?;
    let output = String::from_utf8_lossy(&[finished.stdout, finished.stderr].concat()).into_owned();
    if finished.status.success() {
        return Ok(output);
    }
    // A CNI plugin's error is a JSON object.
    let output = match output.lines().find(|line| !line.trim().is_empty()) {
        Some("{") => output.split_whitespace().collect::<Vec<_>>().join(" "),
        Some(line) => line.to_owned(),
        None => finished.status.to_string(),
    };
    Err(CommandError::Failed { program: program.to_owned(), output })
}
