//! Our chains in iptables, of both its variants. Flannel: `pkg/trafficmngr/iptables`.

use std::fmt;
use std::path::PathBuf;

use skiff_nftables::command::{self, CommandError, run};

/// iptables or ip6tables, with its `-restore`.
#[derive(Clone, Debug)]
pub(crate) struct Iptables {
    pub(super) program: PathBuf,
    restore: PathBuf,
}

impl Iptables {
    /// Blocks.
    pub(super) fn find(name: &str) -> Option<Iptables> {
        Some(Iptables { program: command::find(name)?, restore: command::find(&format!("{name}-restore"))? })
    }

    /// The host's default variant, and the legacy one if somebody has loaded its filter table. Blocks.
    pub(super) fn in_use(ipv4: bool, default: Option<Iptables>) -> Vec<Iptables> {
        let ip = if ipv4 { "ip" } else { "ip6" };
        let loaded = legacy_tables(ipv4).lines().any(|table| table == "filter");
        let legacy = loaded.then(|| Iptables::find(&format!("{ip}tables-legacy"))).flatten();
        let binary = |iptables: &Iptables| iptables.program.canonicalize().ok();
        let legacy = legacy.filter(|legacy| default.as_ref().and_then(binary) != binary(legacy));
        default.into_iter().chain(legacy).collect()
    }

    pub(super) async fn run(&self, table: &str, args: &[&str]) -> Result<String, CommandError> {
        run(&self.program, &[&["-w", "-t", table], args].concat(), "").await
    }
}

impl fmt::Display for Iptables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.program.display().fmt(f)
    }
}

/// The names of the tables that iptables-legacy has loaded, one a line. Blocks.
pub(super) fn legacy_tables(ipv4: bool) -> String {
    let ip = if ipv4 { "ip" } else { "ip6" };
    std::fs::read_to_string(format!("/proc/thread-self/net/{ip}_tables_names")).unwrap_or_default()
}

/// Whether a line of `iptables -S` drops every packet.
fn is_catch_all(line: &str) -> bool {
    matches!(line.split(' ').collect::<Vec<_>>()[..], ["-A", _, "-j", "DROP" | "REJECT", ..])
}

/// Whether a line leads to where ufw logs, and then rejects, what no rule has accepted.
fn is_ufw_default(line: &str) -> bool {
    [" -j ufw-after-logging-", " -j ufw6-after-logging-"].iter().any(|jump| line.contains(jump))
}

fn rules(listed: &str) -> Vec<&str> {
    listed.lines().filter(|line| line.starts_with("-A ")).collect()
}

/// The chain SKIFF-`parent`, to which `parent` jumps last, or before a rule that drops everything.
pub(super) struct Chain {
    table: &'static str,
    pub(super) parent: &'static str,
    rules: Vec<String>,
}

impl Chain {
    pub(super) fn postrouting(rules: Vec<String>) -> Chain {
        Chain { table: "nat", parent: "POSTROUTING", rules }
    }

    pub(super) fn filter(parent: &'static str, rules: Vec<String>) -> Chain {
        Chain { table: "filter", parent, rules }
    }

    fn name(&self) -> String {
        format!("SKIFF-{}", self.parent)
    }

    /// Declaring a chain flushes it, also under `--noflush`.
    pub(super) fn restore_input(&self) -> String {
        let name = self.name();
        let rules: String = self.rules.iter().map(|rule| format!("-A {name} {rule}\n")).collect();
        format!("*{}\n:{name} - [0:0]\n{rules}COMMIT\n", self.table)
    }

    /// Whether `parent` drops what no rule accepts.
    pub(super) async fn is_needed(&self, iptables: &Iptables) -> bool {
        let listed = iptables.run(self.table, &["-S", self.parent]).await.unwrap_or_default();
        listed.lines().any(|line| line == format!("-P {} DROP", self.parent) || is_catch_all(line))
    }

    /// Whether it had to write anything.
    pub(super) async fn ensure(&self, iptables: &Iptables) -> Result<bool, CommandError> {
        let (name, input) = (self.name(), self.restore_input());
        let own = iptables.run(self.table, &["-S", &name]).await;
        let differs = !own.is_ok_and(|listed| rules(&listed) == rules(&input));
        if differs {
            run(&iptables.restore, &["-w", "--noflush"], &input).await?;
        }
        let parent = iptables.run(self.table, &["-S", self.parent]).await?;
        let reachable: Vec<&str> = rules(&parent)
            .into_iter()
            .take_while(|rule| !is_catch_all(rule) && !is_ufw_default(rule))
            .collect();
        if reachable.contains(&format!("-A {} -j {name}", self.parent).as_str()) {
            return Ok(differs);
        }
        // One behind the catch-all, if there is any.
        let _ = iptables.run(self.table, &["-D", self.parent, "-j", &name]).await;
        let position = (reachable.len() + 1).to_string();
        iptables.run(self.table, &["-I", self.parent, &position, "-j", &name]).await.map(|_| true)
    }

    pub(super) async fn remove(&self, iptables: &Iptables) {
        let name = self.name();
        if iptables.run(self.table, &["-S", &name]).await.is_ok() {
            for args in [&["-D", self.parent, "-j", &name][..], &["-F", &name], &["-X", &name]] {
                let _ = iptables.run(self.table, args).await;
            }
        }
    }
}
