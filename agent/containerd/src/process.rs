//! One run of containerd.
//!
//! It never outlives the agent for long: the kernel kills it with its parent where setpriv is
//! installed, and elsewhere the next agent stops it, by its pid file, before starting its own.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use skiff_cri::Cri;
use tokio::process::{Child, Command};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::config_toml::Setup;
use crate::files::blocking;
use crate::{Config, Error, find_program, log};

/// How long CRI may take to answer; containerd first reconnects to every shim.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// How long containerd may take to exit after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// The variables that children inherit. Tokens, datastore and S3 credentials and systemd's
/// NOTIFY_SOCKET are not among them.
const INHERITED: [&str; 13] = [
    "HOME",
    "TMPDIR",
    "TZ",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "SSL_CERT_FILE",
    "SSL_CERT_DIR",
    "LD_LIBRARY_PATH",
    "DBUS_SYSTEM_BUS_ADDRESS",
];

/// A containerd that serves CRI. Dropping it kills it.
pub(crate) struct Process {
    child: Child,
    last_line: oneshot::Receiver<String>,
    log: PathBuf,
}

impl Process {
    /// Starts containerd, and waits until CRI answers.
    pub(crate) async fn start(setup: &Arc<Setup>, cri: &Cri) -> Result<Process, Error> {
        let shared = setup.clone();
        if let Err(error) = blocking(move || shared.refresh()).await {
            warn!(%error, "keeping containerd's previous configuration");
        }
        let mut process =
            Process::spawn(setup).await.map_err(Error::io("start", &setup.programs.containerd))?;
        let deadline = Instant::now() + START_TIMEOUT;
        let ready = async {
            loop {
                // Unlike Version, this fails until containerd has recovered its containers.
                match cri.status().await.and(cri.version().await) {
                    Err(_) if Instant::now() < deadline => sleep(POLL).await,
                    answer => return answer,
                }
            }
        };
        let version = tokio::select! {
            error = process.exited() => return Err(error),
            version = ready => version.map_err(|source| Error::NotReady { source, log: setup.config.log_file() })?,
        };
        info!(version = version.runtime_version, log = %process.log.display(), "containerd is running");
        Ok(process)
    }

    async fn spawn(setup: &Arc<Setup>) -> io::Result<Process> {
        let (spawned, child) = oneshot::channel();
        let (ended, last_line) = oneshot::channel();
        let (runtime, log) = (tokio::runtime::Handle::current(), setup.config.log_file());
        let setup = setup.clone();
        // The parent-death signal comes when the spawning thread exits, so that thread is the one
        // that copies the log: it lives exactly as long as containerd.
        std::thread::Builder::new().name("containerd-log".into()).spawn(move || {
            let started = {
                let _runtime = runtime.enter();
                spawn_child(&setup)
            };
            match started {
                Ok((child, output)) => {
                    drop(spawned.send(Ok(child)));
                    drop(ended.send(log::copy(output, &setup.config.log_file(), log::MAX_SIZE)));
                }
                Err(error) => drop(spawned.send(Err(error))),
            }
        })?;
        Ok(Process { child: child.await.map_err(io::Error::other)??, last_line, log })
    }

    /// Waits until it exits, and says how.
    pub(crate) async fn exited(&mut self) -> Error {
        let status = match self.child.wait().await {
            Ok(status) => status,
            Err(error) => return Error::io("wait for", Path::new("containerd"))(error),
        };
        let last_line = timeout(STOP_TIMEOUT, &mut self.last_line).await.ok().and_then(Result::ok);
        Error::Exited { status, last_line: last_line.unwrap_or_default(), log: self.log.clone() }
    }

    /// Sends SIGTERM, and SIGKILL if that is not enough.
    pub(crate) async fn stop(&mut self) {
        if let Some(pid) = self.child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            let _ = kill_process(pid, Signal::TERM);
        }
        if timeout(STOP_TIMEOUT, self.child.wait()).await.is_err() {
            let _ = timeout(STOP_TIMEOUT, self.child.kill()).await;
        }
    }
}

fn spawn_child(setup: &Setup) -> io::Result<(Child, io::PipeReader)> {
    let Setup { config, programs, .. } = setup;
    let mut command = Command::new(setup.setpriv.as_ref().unwrap_or(&programs.containerd));
    if setup.setpriv.is_some() {
        command.args(["--pdeathsig", "KILL", "--"]).arg(&programs.containerd);
    }
    command.arg("--config").arg(config.config_file()).arg("--address").arg(config.socket());
    let level = std::env::var_os("CONTAINERD_LOG_LEVEL").or_else(|| config.debug.then(|| "debug".into()));
    if let Some(level) = level {
        command.arg("--log-level").arg(level);
    }
    let variables = with_no_proxy(environment(std::env::vars_os()), &config.no_proxy);
    command.env_clear().envs(variables).env("PATH", &programs.path).current_dir("/");
    let (output, input) = io::pipe()?;
    command.stdin(Stdio::null()).stdout(input.try_clone()?).stderr(input);
    // In a process group of its own, which Ctrl-C in the terminal does not reach.
    let child = command.process_group(0).kill_on_drop(true).spawn()?;
    fs::write(pid_file(config), format!("{}\n", child.id().unwrap_or_default()))?;
    Ok((child, output))
}

/// containerd's variables. As in K3s, CONTAINERD_HTTP_PROXY and the like are for containerd alone.
fn environment(own: impl Iterator<Item = (OsString, OsString)>) -> Vec<(String, OsString)> {
    let (mut inherited, mut overrides) = (Vec::new(), Vec::new());
    for (name, value) in own.filter_map(|(name, value)| Some((name.into_string().ok()?, value))) {
        match name.strip_prefix("CONTAINERD_") {
            Some(name) => overrides.push((name.to_owned(), value)),
            None if INHERITED.contains(&name.as_str()) => inherited.push((name, value)),
            None => {}
        }
    }
    inherited.extend(overrides);
    inherited
}

/// Adds the cluster's entries to NO_PROXY, which Go prefers to no_proxy. K3s: `setNoProxyEnv`.
fn with_no_proxy(mut variables: Vec<(String, OsString)>, cluster: &str) -> Vec<(String, OsString)> {
    let last = |wanted: &str| {
        let (_, value) = variables.iter().rfind(|(name, _)| name == wanted)?;
        value.to_str().filter(|value| !value.is_empty())
    };
    let own = last("NO_PROXY").or_else(|| last("no_proxy"));
    let value = own.map_or_else(|| cluster.to_owned(), |own| format!("{own},{cluster}"));
    variables.push(("NO_PROXY".to_owned(), value.into()));
    variables
}

/// What a program prints, if it succeeds. Blocks.
pub(crate) fn output_of(program: &Path, args: &[&str]) -> Option<String> {
    let mut command = std::process::Command::new(program);
    let output = command.args(args).env_clear().envs(environment(std::env::vars_os())).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// util-linux's setpriv; busybox's has no `--pdeathsig`. Blocks.
pub(crate) fn find_setpriv() -> Option<PathBuf> {
    find_program("setpriv")
        .filter(|path| output_of(path, &["--help"]).is_some_and(|help| help.contains("--pdeathsig")))
}

fn pid_file(config: &Config) -> PathBuf {
    config.state_dir.join("containerd.pid")
}

/// Claims the state directory for this process, while the file is held. Blocks.
pub(crate) fn lock(config: &Config) -> Result<File, Error> {
    let path = config.state_dir.join("skiff.lock");
    let file = File::create(&path).map_err(Error::io("create", &path))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::InUse(config.state_dir.clone())),
        Err(TryLockError::Error(error)) => Err(Error::io("lock", &path)(error)),
    }
}

/// Stops the containerd that a killed agent has left behind. The caller holds the [`lock`].
pub(crate) async fn stop_orphan(config: &Config) -> Result<(), Error> {
    let find = || {
        let config = config.clone();
        blocking(move || orphan(&config))
    };
    for signal in [Signal::TERM, Signal::KILL] {
        let Some(pid) = find().await else { return Ok(()) };
        info!(pid = pid.as_raw_nonzero().get(), "stopping the containerd of an earlier run");
        let _ = kill_process(pid, signal);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while find().await.is_some() && Instant::now() < deadline {
            sleep(POLL).await;
        }
    }
    find().await.map_or(Ok(()), |_| Err(Error::InUse(config.state_dir.clone())))
}

/// The process of the pid file, if it still is a containerd on our socket: pids are reused.
fn orphan(config: &Config) -> Option<Pid> {
    let pid: i32 = fs::read_to_string(pid_file(config)).ok()?.trim().parse().ok().filter(|pid| *pid > 1)?;
    let command_line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let args: Vec<&[u8]> = command_line.split(|byte| *byte == 0).collect();
    let socket = config.socket();
    let is_ours = matches!(args[..], [_, b"--config", _, b"--address", address, ..] if address == socket.as_os_str().as_bytes());
    Pid::from_raw(pid).filter(|_| is_ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containerd_gets_proxies_and_no_secret() {
        let own = [
            ("CONTAINERD_HTTPS_PROXY", "for-containerd"),
            ("HTTPS_PROXY", "for-all"),
            ("SKIFF_TOKEN", "secret"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("NOTIFY_SOCKET", "/run/systemd/notify"),
        ];
        let given = environment(own.into_iter().map(|(name, value)| (name.into(), value.into())));
        // Of two with one name, a command takes the last.
        assert_eq!(
            given,
            [("HTTPS_PROXY".into(), "for-all".into()), ("HTTPS_PROXY".into(), "for-containerd".into())]
        );
    }

    #[test]
    fn the_cluster_is_added_to_whichever_no_proxy_counts() {
        let no_proxy = |own: &[(&str, &str)]| {
            let own = environment(own.iter().map(|(name, value)| (name.into(), value.into())));
            with_no_proxy(own, ".svc,10.43.0.0/16").pop().unwrap().1
        };
        assert_eq!(no_proxy(&[]), ".svc,10.43.0.0/16");
        assert_eq!(no_proxy(&[("no_proxy", "a"), ("NO_PROXY", "")]), "a,.svc,10.43.0.0/16");
        assert_eq!(no_proxy(&[("CONTAINERD_NO_PROXY", "b"), ("NO_PROXY", "a")]), "b,.svc,10.43.0.0/16");
    }

    #[test]
    fn a_state_folder_has_one_owner_and_a_reused_pid_is_no_orphan() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new(dir.path());
        config.state_dir = dir.path().to_owned();
        let _held = lock(&config).unwrap();
        assert!(matches!(lock(&config), Err(Error::InUse(_))));
        fs::write(pid_file(&config), std::process::id().to_string()).unwrap();
        assert_eq!(orphan(&config), None);
    }
}
