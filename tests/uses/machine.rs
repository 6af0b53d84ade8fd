//! The machines of the manual's pages, and typing on them.

use std::fs;
use std::path::Path;
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use skiff_test_support::docs::blocks;
use skiff_test_support::needs::Need;
use skiff_test_support::tools;

use super::hosts::{Host, Lab, eventually};

/// The machines, by their number from 1 on.
pub(super) const NAMES: [&str; 5] = ["first", "second", "third", "worker", "db"];
pub(super) const SERVER_READY: &str = "ready: other servers join";
pub(super) const DATASTORE_READY: &str = "ready to serve client requests";

/// A machine as the pages have it: with these names, with skiff, kubectl and etcdctl in the PATH, and with
/// directories of its own where skiff keeps its files.
pub(super) struct Machine {
    pub(super) host: Host,
    pub(super) home: String,
    running: Vec<Child>,
    /// The command of its service.
    service: Option<String>,
}

impl Machine {
    pub(super) fn new(lab: &Lab, number: u8) -> Machine {
        Machine::named(lab, number, NAMES[usize::from(number) - 1])
    }

    pub(super) fn named(lab: &Lab, number: u8, name: &str) -> Machine {
        let mut host = lab.host(number);
        let dir = host.dir.display().to_string();
        let hosts: String = (1..).zip(NAMES).map(|(n, name)| format!("10.77.0.{n} {name}\n")).collect();
        let etcdctl = Need::Etcdctl.program("etcdctl");
        host.script(&format!(
            "hostname {name}
            mkdir -p {dir}/etc/skiff {dir}/lib {dir}/bin {dir}/home
            for file in ld.so.cache nsswitch.conf passwd group; do
                if [ -e /etc/$file ]; then cp /etc/$file {dir}/etc; fi
            done
            printf '127.0.0.1 localhost\\n{hosts}' > {dir}/etc/hosts
            ln -s {} {dir}/bin/skiff
            ln -s {} {dir}/bin/etcdctl
            ln -s {} {dir}/bin/kubectl
            mount --bind {dir}/etc /etc
            mount --bind {dir}/lib /var/lib",
            env!("CARGO_BIN_EXE_skiff"),
            etcdctl.display(),
            tools::kubectl().display(),
        ));
        host.set("PATH", format!("{dir}/bin:{}", std::env::var("PATH").unwrap_or_default()));
        Machine { host, home: format!("{dir}/home"), running: Vec::new(), service: None }
    }

    /// Installs a unit for a server with these flags. There is no systemd: [`follow`] starts and stops it.
    pub(super) fn install(&mut self, flags: &str) {
        let command = format!("skiff server {flags}");
        let dir = self.host.dir.join("etc/systemd/system");
        fs::create_dir_all(&dir).expect("a directory");
        let unit = format!("[Service]\nWorkingDirectory={}\nExecStart={command}\n", self.home);
        fs::write(dir.join("skiff.service"), unit).expect("a unit");
        self.service = Some(command);
    }

    /// Types lines into a shell; its output goes to the terminal, a file.
    pub(super) fn shell(&self, lines: &str) -> std::process::Command {
        let mut shell = self.host.command("sh");
        shell.env_remove("SKIFF_CONFIG_FILE").env("HOME", &self.home);
        shell.args(["-ec", &format!("cd && {lines}")]);
        shell
    }

    /// Types a line that does not end.
    pub(super) fn leave_running(&mut self, line: &str) {
        let terminal = fs::File::create(self.host.dir.join("log")).expect("a file");
        let mut shell = self.shell(&format!("exec {line}"));
        shell.stdout(Stdio::null()).stderr(terminal);
        self.running.push(shell.spawn().expect("sh starts"));
    }

    /// Types lines that end; returns their output.
    pub(super) fn run(&self, lines: &str) -> Result<String, String> {
        let output = self.shell(lines).output().expect("sh starts");
        let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(said(&output.stdout)),
            false => Err(format!("{lines}: {}{}", said(&output.stdout), said(&output.stderr))),
        }
    }

    pub(super) fn logs(&mut self, text: &str) {
        eventually(&format!("{} logs {text:?}", self.host.name), || {
            for process in &mut self.running {
                let ended = process.try_wait().expect("look at it");
                assert!(ended.is_none(), "{ended:?}: {}", self.host.log());
            }
            match self.host.log() {
                log if log.contains(text) => Ok(()),
                log => Err(log),
            }
        });
    }

    /// Presses Ctrl-C on what was left running.
    pub(super) fn interrupt(&mut self) {
        for mut process in self.running.drain(..) {
            kill_process(Pid::from_child(&process), Signal::INT).expect("it is ours");
            assert!(process.wait().expect("its end").success(), "{}", self.host.log());
        }
    }

    /// Kills what was left running, as a power failure would.
    pub(super) fn power_off(&mut self) {
        for mut process in self.running.drain(..) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.power_off();
    }
}

/// The commands of docs/restore.md, by section.
pub(super) struct RestorePage {
    pub(super) same_machines: Vec<String>,
    pub(super) new_machines: Vec<String>,
    pub(super) database: Vec<String>,
    pub(super) no_snapshot: Vec<String>,
    pub(super) point_in_time: String,
    pub(super) lost_servers: Vec<String>,
    pub(super) token_hash: String,
}

impl RestorePage {
    pub(super) fn read() -> RestorePage {
        let [steps @ .., no_snapshot, point_in_time, lost_servers, token_hash] = blocks::<13>("restore.md");
        RestorePage {
            same_machines: steps[..4].concat(),
            new_machines: steps[4..6].concat(),
            database: steps[6..].concat(),
            no_snapshot,
            point_in_time: point_in_time.join("\n"),
            lost_servers,
            token_hash: token_hash.join("\n"),
        }
    }
}

/// Types each line on the machines that its comment names; returns the output of the last.
pub(super) fn follow(machines: &mut [Machine], lines: &[String]) -> String {
    let mut output = String::new();
    for line in lines.iter().filter(|line| !line.trim().is_empty()) {
        let (command, comment) = line.split_once("  #").unwrap_or_else(|| panic!("where is {line:?} typed?"));
        let (command, (place, copy)) = (command.trim(), comment.split_once("; copy it to ./token").unzip());
        let named: Vec<usize> =
            (0..machines.len()).filter(|n| place.unwrap_or(comment).contains(NAMES[*n])).collect();
        assert!(!named.is_empty(), "where is {line:?} typed?");
        let ready = match command.split(' ').take(2).collect::<Vec<_>>()[..] {
            ["skiff", "server"] if !command.contains("--cluster-reset") => SERVER_READY,
            ["systemctl", "stop"] => {
                named.iter().for_each(|n| machines[*n].interrupt());
                continue;
            }
            ["systemctl", "start"] => SERVER_READY,
            ["skiff", "kine"] => DATASTORE_READY,
            ["skiff", "agent"] => "the node has joined",
            _ => {
                output = machines[named[0]].run(command).unwrap_or_else(|error| panic!("{error}"));
                assert!(!command.contains("--cluster-reset") || output.contains("Next:"), "{output}");
                for machine in machines.iter().filter(|_| copy.is_some()) {
                    fs::write(Path::new(&machine.home).join("token"), &output).expect("a file");
                }
                continue;
            }
        };
        for n in &named {
            let service = machines[*n].service.clone().filter(|_| command == "systemctl start skiff");
            machines[*n].leave_running(service.as_deref().unwrap_or(command));
        }
        named.iter().for_each(|n| machines[*n].logs(ready));
    }
    output
}
