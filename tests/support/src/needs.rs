//! What a test needs of its host. `tests/needs.txt` says how each need is met.
//!
//! A missing need fails the test in CI. Elsewhere it is recorded for `scripts/run-test.sh`, cargo's runner, which
//! reports the test as skipped: libtest itself cannot skip a test that has begun. Without that runner the test fails.
//! The record has the thread's name, so ask on the test's own thread.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::ops::Deref;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{OnceLock, PoisonError, RwLock};

/// A need of `tests/needs.txt`, where its name is in lower case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Need {
    /// Network, mount and UTS namespaces, and iproute2. The root of a user namespace has them.
    Namespaces,
    /// A user namespace of the test's own.
    UserNamespaces,
    /// The machine's own root.
    Root,
    /// Writable cgroups.
    Cgroups,
    /// All that hosts with pods need.
    Pods,
    /// Pods, with containerd 2.1 or newer.
    Containerd2,
    /// File systems on loop devices.
    Disks,
    /// Limits on a process's writes.
    IoThrottling,
    /// File systems in user space.
    Fuse,
    /// The etcd to compare with, and its tools.
    Etcd,
    /// Any etcdctl of the v3 API.
    Etcdctl,
    /// kubectl.
    Kubectl,
    /// Upstream's control plane, kube-proxy and kubelet.
    Kubernetes,
    /// Helm.
    Helm,
    /// CoreDNS.
    CoreDns,
    /// Traefik.
    Traefik,
    /// Prometheus' promtool.
    Promtool,
    /// An S3 server.
    Moto,
    /// PostgreSQL's server and clients.
    Postgres,
    /// PostgreSQL as the system's package, with its user.
    SystemPostgres,
    /// PgBouncer.
    PgBouncer,
    /// MariaDB.
    MariaDb,
    /// MariaDB with Galera.
    Galera,
    /// MySQL.
    MySql,
    /// A Go that builds the clients of etcd and Kubernetes.
    Go,
    /// Node.js and npm.
    Node,
    /// Python.
    Python,
    /// Python's virtual environments.
    Venv,
    /// Python with PyYAML.
    PyYaml,
    /// protoc and the well-known types.
    Protoc,
    /// A static busybox.
    Busybox,
    /// curl.
    Curl,
    /// nft.
    Nft,
    /// iptables.
    Iptables,
    /// OpenSSL's program.
    OpenSsl,
    /// socat.
    Socat,
    /// ShellCheck.
    ShellCheck,
    /// systemd-analyze.
    Systemd,
    /// mandoc.
    Mandoc,
    /// zsh.
    Zsh,
    /// fish.
    Fish,
    /// Patroni, with the system's PostgreSQL.
    Patroni,
    /// HAProxy.
    HaProxy,
    /// SeaweedFS, an S3 server that checks signatures.
    SeaweedFs,
}

/// What is missing, with its remedy. A skipped test unwinds with it.
#[derive(Debug, Clone)]
pub struct Missing(String);

impl std::fmt::Display for Missing {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "needs {}", self.0)
    }
}

impl std::error::Error for Missing {}

impl Need {
    /// The path of one of its programs; see [`require`].
    ///
    /// # Panics
    /// When it has no such program.
    pub fn program(self, name: &str) -> PathBuf {
        let link = self.directory().unwrap_or_else(|missing| missing.skip()).join(name);
        link.read_link().unwrap_or_else(|error| panic!("{}: {error}", link.display()))
    }

    /// For a caller that is no test, and reports itself what it leaves out.
    ///
    /// # Errors
    /// What is missing, with its remedy.
    pub fn check(self) -> Result<(), Missing> {
        self.directory().map(drop)
    }

    /// Where the links to its programs are. The first call may download them.
    fn directory(self) -> Result<PathBuf, Missing> {
        static KNOWN: RwLock<BTreeMap<Need, Result<PathBuf, Missing>>> = RwLock::new(BTreeMap::new());
        if let Some(known) = KNOWN.read().unwrap_or_else(PoisonError::into_inner).get(&self) {
            return known.clone();
        }
        let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
        known.entry(self).or_insert_with(|| self.meet()).clone()
    }

    fn meet(self) -> Result<PathBuf, Missing> {
        let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/need.sh"));
        script.arg(format!("{self:?}").to_lowercase());
        let output = script.output().unwrap_or_else(|error| panic!("{script:?}: {error}"));
        let answer = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        match output.status.code() {
            Some(0) => Ok(answer.into()),
            Some(1) if !answer.is_empty() => Err(Missing(answer)),
            _ => panic!("{script:?}: {}", output.status),
        }
    }
}

impl Missing {
    /// `extent` is how much of the test does not run: `all` or `part`.
    fn record(&self, extent: &str) {
        let in_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
        let Some(path) = std::env::var_os("SKIFF_TEST_SKIPS").filter(|_| !in_ci) else {
            panic!("this test {self}");
        };
        let line = format!("{}\t{extent}\t{}\n", std::thread::current().name().unwrap_or_default(), self.0);
        let written =
            File::options().append(true).open(path).and_then(|mut file| file.write_all(line.as_bytes()));
        written.expect("the runner's list of skips");
    }

    fn skip(self) -> ! {
        self.record("all");
        // For the output of a test that fails since one of its other threads has asked.
        eprintln!("this test {self}");
        resume_unwind(Box::new(self))
    }
}

/// Ends the test as skipped unless the need is met.
///
/// # Panics
/// In place of that, in CI.
pub fn require(need: Need) {
    if let Err(missing) = need.directory() {
        missing.skip();
    }
}

/// As [`require`], for a part of a test: it goes on without that part, and still counts as skipped.
///
/// # Panics
/// In CI, when the need is not met.
#[must_use]
pub fn has(need: Need) -> bool {
    need.directory().map_err(|missing| missing.record("part")).is_ok()
}

/// A `LazyLock` for what tests share: if making it skips the first test, it skips the others too.
#[derive(Debug)]
pub struct Fixture<T> {
    make: fn() -> T,
    made: OnceLock<Result<T, Option<Missing>>>,
}

impl<T> Fixture<T> {
    /// One that is made at its first use.
    pub const fn new(make: fn() -> T) -> Self {
        Fixture { make, made: OnceLock::new() }
    }
}

impl<T> Deref for Fixture<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let make =
            || catch_unwind(AssertUnwindSafe(self.make)).map_err(|cause| cause.downcast_ref().cloned());
        match self.made.get_or_init(make) {
            Ok(made) => made,
            Err(Some(missing)) => missing.clone().skip(),
            Err(None) => panic!("the fixture could not be made; the first test that used it says why"),
        }
    }
}
