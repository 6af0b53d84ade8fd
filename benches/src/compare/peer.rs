//! A server to compare, and how it is started.

use std::path::{Path, PathBuf};
use std::process::Command;

/// What a binary is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Program {
    /// etcd, or whatever takes its flags.
    Etcd,
    /// This project's binary, as `skiff etcd`.
    Skiff,
    /// kine on a datastore. `{dir}` in its address stands for the directory of a server,
    /// `{fresh}` for a name that nobody used.
    Kine(String),
    /// This project's binary, as `skiff kine`.
    SkiffKine(String),
}

/// A server to compare.
#[derive(Debug, Clone)]
pub struct Peer {
    /// What reports call it.
    pub name: String,
    /// What it is.
    pub program: Program,
    /// The binary.
    pub binary: PathBuf,
}

/// Where one server of a cluster is to listen, and keep its data.
#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) name: String,
    pub(super) dir: PathBuf,
    pub(super) client_port: u16,
    pub(super) peer_port: u16,
    /// A name that nobody used.
    pub(super) fresh: String,
}

impl Place {
    fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.peer_port)
    }
}

impl Peer {
    /// Its servers keep their data themselves: there can be several, and snapshots.
    pub(super) fn is_member(&self) -> bool {
        matches!(self.program, Program::Etcd | Program::Skiff)
    }

    /// What the binary says of its version.
    pub fn version(&self) -> String {
        let told = Command::new(&self.binary).arg("--version").output();
        let told = told.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        told.ok().and_then(|text| text.lines().next().map(str::to_owned)).unwrap_or_default()
    }

    /// The arguments that start a server of a cluster.
    pub(super) fn arguments(&self, place: &Place, cluster: &[Place]) -> Vec<String> {
        let client_url = format!("http://127.0.0.1:{}", place.client_port);
        let datastore = |address: &str| {
            address.replace("{dir}", &place.dir.display().to_string()).replace("{fresh}", &place.fresh)
        };
        let kine = |address: &str| {
            vec![
                format!("--listen-address=127.0.0.1:{}", place.client_port),
                format!("--endpoint={}", datastore(address)),
                "--metrics-bind-address=0".to_owned(),
            ]
        };
        let member = || {
            let all: Vec<_> = cluster.iter().map(|one| format!("{}={}", one.name, one.peer_url())).collect();
            vec![
                format!("--name={}", place.name),
                format!("--data-dir={}", place.data_dir().display()),
                format!("--listen-client-urls={client_url}"),
                format!("--advertise-client-urls={client_url}"),
                format!("--listen-peer-urls={}", place.peer_url()),
                format!("--initial-advertise-peer-urls={}", place.peer_url()),
                format!("--initial-cluster={}", all.join(",")),
                // etcd's own limit of 2 GiB would end a run with many keys.
                format!("--quota-backend-bytes={}", 8_u64 << 30),
            ]
        };
        let below = |word: &str, rest: Vec<String>| std::iter::once(word.to_owned()).chain(rest).collect();
        match &self.program {
            Program::Etcd => member(),
            Program::Skiff => below("etcd", member()),
            Program::Kine(address) => kine(address),
            Program::SkiffKine(address) => below("kine", kine(address)),
        }
    }

    /// The command that makes a data directory out of a snapshot.
    pub(super) fn restore(&self, snapshot: &Path, data_dir: &Path) -> Result<Command, String> {
        let mut command = match self.program {
            Program::Skiff => {
                let mut command = Command::new(&self.binary);
                command.args(["etcd", "util"]);
                command
            }
            Program::Etcd => {
                let tool = ["etcdutl", "etcdctl"].map(|name| self.binary.with_file_name(name));
                let tool = tool.into_iter().find(|path| path.exists());
                let mut command = Command::new(tool.ok_or("neither etcdutl nor etcdctl found next to etcd")?);
                command.env("ETCDCTL_API", "3");
                command
            }
            _ => return Err("not applicable: an SQL database has its own backups".to_owned()),
        };
        command.args(["snapshot", "restore"]).arg(snapshot).arg("--data-dir").arg(data_dir);
        Ok(command)
    }
}

impl Place {
    pub(super) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }
}
