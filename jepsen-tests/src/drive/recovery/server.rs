//! `skiff server` and its commands on one host. Nothing restarts it, so that each refusal is seen.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Map, Value};
use skiff_test_support::tools::Finished;
use skiff_test_support::wait::{Poll, ensure};

use super::check::Violation;
use super::options::Plant;
use super::site::{Transcript, VIP};
use crate::drive::cluster::client::{Client, Credentials};
use crate::drive::machine::{Machine, quote};

/// For anything that a server is to do, on a busy machine.
pub(super) const DEADLINE: Poll = Poll::new(Duration::from_secs(120), Duration::from_millis(200));
pub(super) const SERVER_DIR: &str = "/var/lib/skiff/server";
pub(super) const SHARE: &str = "/run/backup";
const READY: &str = "\tready: ";
/// What the shell logs before the exit status.
const EXITED: &str = "exit status ";
/// The exit status of `timeout` when the time is up.
const TIMED_OUT: i32 = 124;

/// The output of a command that succeeded, or its refusal.
pub(super) type Answer = Result<String, String>;

pub(super) struct Server {
    pub(super) machine: Machine,
    host: u8,
    binary: PathBuf,
    failpoints: String,
    config: Map<String, Value>,
    /// How much of its log is from before the outcome that is awaited.
    log_offset: usize,
    transcript: Transcript,
}

impl Server {
    pub(super) fn new(
        machine: Machine,
        host: u8,
        binary: &Path,
        plant: Option<Plant>,
        transcript: Transcript,
    ) -> Server {
        let failpoints = plant.map(|plant| format!("{}=return", plant.bug().name())).unwrap_or_default();
        Server {
            machine,
            host,
            binary: binary.to_owned(),
            failpoints,
            config: Map::new(),
            log_offset: 0,
            transcript,
        }
    }

    pub(super) fn note(&self, text: &str) {
        self.transcript.note(&format!("n{}: {}", self.host, text.trim_end()));
    }

    pub(super) fn setting(&self, key: &str) -> Option<&str> {
        self.config.get(key)?.as_str()
    }

    /// Edits its config file; `null` removes a key.
    pub(super) fn configure(&mut self, settings: Value) {
        self.note(&format!("config {settings}"));
        self.config.extend(settings.as_object().cloned().expect("settings are a map"));
        self.config.retain(|_, value| !value.is_null());
        self.machine.write("/etc/skiff/config.yaml", Value::from(self.config.clone()).to_string());
    }

    pub(super) fn script(&self, script: &str) {
        self.note(script);
        self.machine.script(script);
    }

    /// A file of its server directory.
    pub(super) fn read(&self, file: &str) -> Result<String, Violation> {
        let text = self.machine.read(&format!("{SERVER_DIR}/{file}"));
        text.map(|text| text.trim().to_owned()).map_err(|error| Violation::Unavailable(self.host, error))
    }

    pub(super) fn has_share(&self) -> bool {
        self.machine.mounts().iter().any(|mount| mount == SHARE)
    }

    pub(super) fn holds_vip(&self) -> bool {
        let routes = self.machine.read("/proc/1/net/fib_trie").expect("the host's routes");
        routes.split_whitespace().any(|word| word == VIP)
    }

    /// Runs `skiff` with these words.
    pub(super) fn run(&self, line: &str) -> Result<Answer, Violation> {
        let mut command = self.machine.command("timeout");
        command.arg("--kill-after=10").arg(DEADLINE.timeout.as_secs().to_string());
        command.arg(&self.binary).args(line.split_whitespace()).env("FAILPOINTS", &self.failpoints);
        let Finished { code, stdout, stderr } = command.output().expect("nsenter starts").into();
        let output = stdout + &stderr;
        self.note(&format!("skiff {line}: {EXITED}{code}\n{output}"));
        self.answer(code, output)
    }

    fn answer(&self, code: i32, output: String) -> Result<Answer, Violation> {
        match code {
            0 => Ok(Ok(output)),
            // `skiff status` has the most exit codes.
            1..=4 => Ok(Err(output.rfind("\nskiff ").map_or(&*output, |at| &output[at..]).trim().to_owned())),
            TIMED_OUT => Err(Violation::Hangs(self.host, output)),
            _ => Err(Violation::Crash(self.host, output)),
        }
    }

    pub(super) fn launch(&mut self) {
        self.note("skiff server");
        self.forget_outcome();
        let (failpoints, binary) = (&self.failpoints, quote(&self.binary));
        self.machine.spawn(&format!("FAILPOINTS={failpoints} {binary} server; echo {EXITED}$?"));
    }

    /// Has [`Server::outcome`] wait for the next one.
    pub(super) fn forget_outcome(&mut self) {
        self.log_offset = self.machine.output().len();
    }

    fn log(&self) -> String {
        self.machine.output().split_off(self.log_offset)
    }

    /// Its exit status and its last words, once it has exited.
    pub(super) fn exit(&self) -> Option<(i32, String)> {
        let log = self.log();
        let (before, code) = log.rsplit_once(EXITED)?;
        let words = before.rfind("skiff server:").map_or_else(|| tail(before), |at| before[at..].to_owned());
        Some((code.trim().parse().ok()?, words))
    }

    pub(super) fn has_outcome(&self) -> bool {
        self.exit().is_some() || self.log().contains(READY)
    }

    /// Waits until it is ready, or has refused.
    pub(super) fn outcome(&self) -> Result<Answer, Violation> {
        let ended = DEADLINE.try_until(|| self.has_outcome().then(|| self.exit()).ok_or(()));
        let Some((code, words)) = ended.map_err(|()| Violation::Hangs(self.host, tail(&self.log())))? else {
            self.note("ready");
            return Ok(Ok(String::new()));
        };
        self.note(&format!("{EXITED}{code}\n{words}"));
        if code == 0 {
            return Err(Violation::NoEffect(format!("n{} does not run: {words}", self.host)));
        }
        self.answer(code, words)
    }

    pub(super) fn stop(&self) -> Result<(), Violation> {
        self.note("stop");
        for process in self.machine.processes() {
            if process.arguments.first().is_some_and(|program| Path::new(program) == self.binary) {
                // It may have exited meanwhile.
                let _ = self.machine.try_script(&format!("kill -TERM {}", process.pid));
            }
        }
        let stopped = DEADLINE.try_until(|| ensure(self.machine.is_idle(), "it ignores SIGTERM"));
        stopped.map_err(|problem| Violation::Hangs(self.host, problem))
    }

    /// Kills it, and takes the virtual address off its host, as a reboot would.
    pub(super) fn power_off(&self) {
        if !self.machine.is_idle() {
            self.note("power off");
            self.machine.kill_all();
            self.machine.script(&format!("ip address flush dev eth0 to {VIP}/32"));
        }
    }

    /// Leaves only its config file.
    pub(super) fn wipe(&self) {
        self.power_off();
        self.script("rm -rf /var/lib/skiff /etc/skiff/node");
    }

    /// A client with the administrator's certificate that it has now.
    pub(super) fn client(&self) -> Result<Client, skiff_test_support::Fault> {
        let certificate_and_key =
            self.read("tls/client-admin.crt")? + "\n" + &self.read("tls/client-admin.key")?;
        let credentials = Credentials { ca: self.read("tls/server-ca.crt")?, certificate_and_key };
        Client::new(format!("https://{}:6443", self.machine.address()), &credentials)
    }
}

/// The last three lines.
fn tail(log: &str) -> String {
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(3)..].join("\n")
}
