//! Hosts with `skiff server` on them.
//!
//! They are on the same [`Bridge`] as the hosts of `skiff_testbed`, but run no pods. So they need no init, cgroups or
//! container runtime, and a server is the test's own child, whose exit code it reads.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use skiff_test_support::hosts::{Bridge, done};
use skiff_test_support::needs::Need;
use skiff_test_support::wait::Poll;

const POLL: Poll = Poll { timeout: Duration::from_secs(90), interval: Duration::from_millis(25) };

/// Waits for a condition.
#[track_caller]
pub(crate) fn eventually(what: &str, holds: impl FnMut() -> Result<(), String>) {
    POLL.until(what, holds);
}

/// The bridge and its hosts.
pub(crate) struct Lab {
    bridge: Bridge,
    dir: PathBuf,
}

impl Lab {
    /// A bridge without hosts; files go to `dir`.
    pub(crate) fn new(dir: &Path) -> Lab {
        Lab { bridge: Bridge::new().expect("a bridge"), dir: dir.to_owned() }
    }

    /// A host of this number: its name is `s<n>`, its address 10.77.0.<n>.
    pub(crate) fn host(&self, number: u8) -> Host {
        let machine = self.bridge.host(number).expect("a host");
        let name = machine.name();
        let dir = self.dir.join(&name);
        std::fs::create_dir_all(&dir).expect("a folder");
        let config = dir.join("config.yaml");
        std::fs::write(&config, format!("data-dir: {}\n", dir.join("data").display()))
            .expect("a config file");
        Host { machine, name, dir, server: None, environment: Vec::new() }
    }

    /// Plugs a host's cable in, or out.
    pub(crate) fn plug(&self, host: &Host, plugged: bool) {
        self.bridge.plug(&host.machine, plugged).expect("the cable");
    }
}

/// A host, and the server on it.
pub(crate) struct Host {
    pub(crate) machine: skiff_test_support::hosts::Host,
    pub(crate) name: String,
    pub(crate) dir: PathBuf,
    server: Option<Child>,
    environment: Vec<(&'static str, String)>,
}

impl Host {
    /// Sets a variable for every command on this host from now on.
    pub(crate) fn set(&mut self, name: &'static str, value: String) {
        self.environment.push((name, value));
    }

    /// The server's files.
    pub(crate) fn server_dir(&self) -> PathBuf {
        self.dir.join("data/server")
    }

    /// The text of one of them, without white space around.
    pub(crate) fn read(&self, path: &str) -> String {
        let path = self.server_dir().join(path);
        std::fs::read_to_string(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display())).trim().to_owned()
    }

    /// Adds a line to the config file.
    pub(crate) fn configure(&self, line: &str) {
        let path = self.dir.join("config.yaml");
        let text = std::fs::read_to_string(&path).expect("the config file");
        std::fs::write(&path, format!("{text}{line}\n")).expect("the config file");
    }

    /// A command on this host.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = self.machine.enter();
        // What the developer's shell sets is none of the tests' business.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("SKIFF_") {
                command.env_remove(name);
            }
        }
        command.arg(program).current_dir(&self.dir).stdin(Stdio::null());
        command.env("SKIFF_CONFIG_FILE", self.dir.join("config.yaml"));
        // These hosts share the machine's files and cgroups: no server or agent may run pods.
        command.env("SKIFF_DISABLE_AGENT", "true");
        command.env("SKIFF_CONTAINER_RUNTIME_ENDPOINT", self.dir.join("no-runtime.sock"));
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Does something in this host's network; what it starts stays there.
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.machine.inside(work).expect("enter its network")
    }

    /// A command of skiff's to its end.
    pub(crate) fn skiff(&self, arguments: &[&str]) -> Output {
        self.command(env!("CARGO_BIN_EXE_skiff")).args(arguments).output().expect("skiff runs")
    }

    /// Starts the server; it may not be ready yet.
    pub(crate) fn start(&mut self, flags: &[&str]) {
        assert!(self.server.is_none(), "{} runs already", self.name);
        let log = std::fs::File::create(self.dir.join("log")).expect("a log");
        let mut command = self.command(env!("CARGO_BIN_EXE_skiff"));
        command.arg("server").args(flags).stdout(log.try_clone().expect("the log")).stderr(log);
        self.server = Some(command.spawn().expect("skiff server starts"));
    }

    /// What the server has logged since its last start.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.join("log")).unwrap_or_default()
    }

    /// Runs a script on this host, which must succeed; answers what it says.
    pub(crate) fn script(&self, script: &str) -> String {
        done(self.command("sh").args(["-ec", script])).expect("the script succeeds")
    }

    /// The server's process, which must still run.
    pub(crate) fn pid(&mut self) -> u32 {
        let server = self.server.as_mut().expect("it was started");
        let ended = server.try_wait().expect("look at it");
        assert!(ended.is_none(), "{} ended ({ended:?}):\n{}", self.name, self.log());
        server.id()
    }

    /// Waits until the server takes part.
    pub(crate) fn ready(&mut self) {
        eventually(&format!("{} is ready", self.name), || {
            let log = self.log();
            if log.contains("ready: other servers join") {
                return Ok(());
            }
            self.pid();
            Err(log)
        });
    }

    /// Sends the server a signal.
    pub(crate) fn signal(&self, signal: Signal) {
        let server = self.server.as_ref().expect("it runs");
        kill_process(Pid::from_child(server), signal).expect("signal it");
    }

    /// Waits for the server's end; answers its exit code and what it said.
    pub(crate) fn ended(&mut self) -> (Option<i32>, String) {
        let status = POLL.until(&format!("{} has ended", self.name), || {
            let server = self.server.as_mut().expect("it was started");
            server.try_wait().expect("look at it").ok_or_else(|| self.log())
        });
        self.server = None;
        (status.code(), self.log())
    }

    /// Ends the server as its administrator would.
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        let (code, log) = self.ended();
        assert_eq!(code, Some(0), "{log}");
    }

    /// Ends the server as a power cut would.
    pub(crate) fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.ended();
    }

    /// Its address.
    pub(crate) fn address(&self) -> String {
        self.machine.address()
    }

    /// What curl gets here.
    pub(crate) fn curl(&self, line: &str) -> String {
        let script = format!("exec {} -s -k -m 40 {line}", Need::Curl.program("curl").display());
        let output = self.command("sh").args(["-c", &script]).output().expect("curl runs");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The status of `/readyz`, and what it says.
    pub(crate) fn readyz(&self) -> String {
        self.curl("-w ' %{http_code}' https://127.0.0.1:6443/readyz")
    }

    /// Runs etcdctl after sourcing what the server wrote for it.
    pub(crate) fn etcdctl(&self, line: &str) -> Result<String, String> {
        self.etcdctl_after("true", line)
    }

    /// The same after one more command of a shell.
    pub(crate) fn etcdctl_after(&self, setup: &str, line: &str) -> Result<String, String> {
        let etcdctl = skiff_test_support::tools::oracle().etcdctl;
        let file = self.server_dir().join("etcdctl.env");
        let script = format!(". {}; {setup}; exec {} {line}", file.display(), etcdctl.display());
        let output = self.command("sh").args(["-c", &script]).output().expect("sh runs");
        let (stdout, stderr) =
            (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        match output.status.success() {
            true => Ok(stdout.into_owned()),
            false => Err(format!("etcdctl {line}: {stdout}{stderr}")),
        }
    }

    /// The store's members, sorted: name and state, with `learner` behind who is one.
    pub(crate) fn members(&self) -> Result<Vec<String>, String> {
        let listed = self.etcdctl("member list")?;
        let mut members: Vec<String> = listed
            .lines()
            .map(|line| {
                let fields: Vec<&str> = line.split(", ").collect();
                let node = fields[2].rsplit_once('-').map_or(fields[2], |(node, _)| node);
                let learner = if fields.last() == Some(&"true") { " learner" } else { "" };
                format!("{node} {}{learner}", fields[1])
            })
            .collect();
        members.sort();
        Ok(members)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}
