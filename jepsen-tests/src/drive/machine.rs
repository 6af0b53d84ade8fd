//! A host that can be cut off and killed, and whose log outlives it.

use std::fs::File;
use std::io::Write;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use skiff_testbed::{Host, Process, eventually, require};

const LOG: &str = "daemons";

pub(super) struct Machine {
    host: Host,
    saved_log: PathBuf,
    /// The processes that keep the host alive.
    own: Vec<u32>,
}

impl Machine {
    /// Takes over a host that has just booted. Its log ends up in `out`, named by its role.
    pub(super) fn new(host: Host, role: &str, out: &Path) -> Machine {
        let own = eventually("the host's init waits", || {
            let processes = host.processes();
            require(processes.iter().any(|process| process.program() == "cat"), "it boots")?;
            Ok(processes.iter().map(|process| process.pid).collect())
        });
        // Look-ups then fail at once. The rsync of a Galera node would wait seconds for each.
        host.write("/etc/resolv.conf", "nameserver 127.0.0.1\n");
        Machine { saved_log: out.join(format!("{role}-{}.log", host.name())), host, own }
    }

    /// Runs a script in the background.
    pub(super) fn spawn(&self, script: &str) {
        self.daemon(LOG, &["sh", "-c", script]);
    }

    /// What those scripts have printed.
    pub(super) fn output(&self) -> String {
        self.log(LOG)
    }

    /// Drops the packets that match a rule of nft, in both directions and without a reset.
    pub(super) fn drop_packets(&self, rules: &[&str]) {
        let rules: String = rules.iter().map(|rule| format!("{rule} drop; ")).collect();
        let chain = |hook| format!("chain {hook} {{ type filter hook {hook} priority 0; {rules}}}; ");
        self.script(&format!("nft 'table ip fault {{ {}{}}}'", chain("input"), chain("postrouting")));
    }

    /// Drops every packet.
    pub(super) fn isolate(&self) {
        self.drop_packets(&[""]);
    }

    pub(super) fn reconnect(&self) {
        self.script("nft flush ruleset");
    }

    /// Sends SIGKILL to some of its processes, and waits for their end.
    pub(super) fn kill(&self, chosen: impl Fn(&Process) -> bool) {
        let pids = self.pids(chosen);
        let list: Vec<_> = pids.iter().map(u32::to_string).collect();
        // Some have ended by themselves meanwhile.
        let _ = self.try_script(&format!("kill -KILL {}", list.join(" ")));
        eventually("the processes have ended", || {
            require(!pids.iter().any(|pid| self.runs(*pid)), list.join(" "))
        });
    }

    /// Kills all that was started on it.
    pub(super) fn kill_all(&self) {
        while !self.is_idle() {
            self.kill(|_| true);
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pids(|_| true).is_empty()
    }

    /// A power cut as the network sees it. Files stay as they are.
    pub(super) fn vanish(&self) {
        self.isolate();
        self.kill_all();
    }

    fn pids(&self, chosen: impl Fn(&Process) -> bool) -> Vec<u32> {
        let chosen = self.processes().into_iter().filter(chosen).map(|process| process.pid);
        chosen.filter(|pid| !self.own.contains(pid)).collect()
    }
}

impl Deref for Machine {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let file = File::options().create(true).append(true).open(&self.saved_log);
        if let Err(error) = file.and_then(|mut file| file.write_all(self.output().as_bytes())) {
            eprintln!("{}: {error}", self.saved_log.display());
        }
    }
}

/// The words of a script that run a program as this user.
pub(super) fn as_user(user: &str, program: &Path) -> String {
    format!("setpriv --reuid {user} --regid {user} --clear-groups {}", quote(program))
}

/// A path as one word of a script.
pub(super) fn quote(path: &Path) -> String {
    format!("'{}'", path.to_string_lossy().replace('\'', r"'\''"))
}
