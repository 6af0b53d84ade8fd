//! Programs on real client libraries: they are in `tests/clients`, where `prepare.sh` fetches the libraries,
//! once, into the build folder.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};

use tokio::sync::mpsc;

use crate::needs::{Need, has};

/// The command of a client, as `prepare.sh` tells it; `None` where a [`Need`] of it is missing.
///
/// # Panics
/// When it cannot be prepared.
pub fn prepare(client: &str) -> Option<Vec<String>> {
    let needs: &[Need] = match client {
        "go" | "kubernetes-go" => &[Need::Go],
        "python" | "kubernetes-python" => &[Need::Venv],
        "patroni" => &[Need::Venv, Need::Root, Need::SystemPostgres, Need::Curl],
        "node" => &[Need::Node],
        "rust" => &[Need::Protoc],
        _ => &[],
    };
    if !needs.iter().copied().all(has) {
        return None;
    }
    let script: PathBuf = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/prepare.sh");
    let mut command = Command::new("bash");
    let done = command.arg(&script).arg(client).stderr(Stdio::inherit()).output().expect("bash runs");
    assert!(done.status.success(), "{} cannot prepare the client {client}", script.display());
    let words: Vec<_> = String::from_utf8_lossy(&done.stdout).lines().map(str::to_owned).collect();
    assert!(!words.is_empty(), "{} told no command for {client}", script.display());
    Some(words)
}

/// A program that ends with its test.
#[derive(Debug)]
pub struct Running(Child);

impl Running {
    /// Starts it.
    ///
    /// # Panics
    /// When it does not start.
    pub fn start(command: &mut Command) -> Self {
        Running(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    /// Its standard input, which must be piped.
    ///
    /// # Panics
    /// When it is not, or is taken.
    pub fn input(&mut self) -> ChildStdin {
        self.0.stdin.take().expect("its standard input")
    }

    /// The lines of its standard output, which must be piped.
    ///
    /// # Panics
    /// When it is not, or is taken.
    pub fn lines(&mut self) -> mpsc::Receiver<String> {
        let (sender, lines) = mpsc::channel(16);
        let output = BufReader::new(self.0.stdout.take().expect("its standard output"));
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
        });
        lines
    }

    /// Waits for its end.
    ///
    /// # Panics
    /// When the system does not tell.
    pub fn wait(&mut self) -> ExitStatus {
        self.0.wait().expect("it ends")
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
