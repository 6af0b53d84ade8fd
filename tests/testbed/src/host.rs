//! A host: network, mount, UTS, IPC and PID namespaces around an init. `boot.sh` sets it up.

use std::ffi::OsStr;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::IpAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use skiff_test_support::hosts::done;
use skiff_test_support::needs::{self, Need};

use crate::lab::SYSTEM_PATH;
use crate::{Families, SavedDisk, eventually, require, runtime_bin};

/// A host with its own `/run`, `/var/lib`, `/var/log`, `/etc` and cgroup parent; the rest of the machine's
/// root filesystem is read-only there, but for `/tmp`. All of it goes when this is dropped, or the test ends.
#[derive(Debug)]
pub struct Host {
    keeper: Child,
    init: u32,
    number: u8,
    families: Families,
    dir: PathBuf,
    cgroup: String,
}

/// A process of a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// Its id on the host.
    pub pid: u32,
    /// Its command line; that of a zombie is empty.
    pub arguments: Vec<String>,
}

impl Process {
    /// The name of its program, without the folder.
    pub fn program(&self) -> &str {
        self.arguments.first().and_then(|path| path.rsplit('/').next()).unwrap_or_default()
    }
}

impl Host {
    pub(crate) fn boot(
        number: u8,
        disk_mib: Option<u64>,
        saved: Option<SavedDisk>,
        families: Families,
    ) -> Host {
        if disk_mib.is_some() {
            needs::require(Need::Disks);
        }
        let base = std::env::var_os("SKIFF_TEST_DIR").map_or_else(std::env::temp_dir, PathBuf::from);
        let dir = tempfile::Builder::new().prefix(&format!("skiff-host-n{number}-")).tempdir_in(base);
        let dir = dir.expect("a folder for the host").keep().canonicalize().expect("its full path");
        if let Some(saved) = saved {
            saved.move_to(&dir);
        }
        let cgroup = dir.file_name().expect("it has a name").to_string_lossy().into_owned();
        let mut keeper = Command::new("sh")
            .args(["-c", include_str!("keeper.sh"), "keeper", include_str!("boot.sh"), &cgroup])
            .arg(&dir)
            .args([format!("n{number}"), disk_mib.unwrap_or(0).to_string()])
            .env("PATH", SYSTEM_PATH)
            // Signals for the test's process group must not end the one who cleans up.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("sh starts");
        let mut line = String::new();
        let stdout = keeper.stdout.as_mut().expect("it is piped");
        BufReader::new(stdout).read_line(&mut line).expect("the id of the host's init");
        let Ok(init) = line.trim().parse() else {
            let output = keeper.wait_with_output().expect("its end");
            panic!("cannot make a host, which needs root: {}", String::from_utf8_lossy(&output.stderr));
        };
        Host { keeper, init, number, families, dir, cgroup }
    }

    /// Keeps injected faults from delaying a server's node. A real reboot does so by its new boot ID.
    pub(crate) fn forget_crashes(&self) {
        let _ = std::fs::remove_file(self.path("/var/lib/skiff/server/crashes.json"));
    }

    pub(crate) fn init(&self) -> u32 {
        self.init
    }

    pub(crate) fn number(&self) -> u8 {
        self.number
    }

    /// Its hostname.
    pub fn name(&self) -> String {
        format!("n{}", self.number)
    }

    /// Its first address.
    pub fn address(&self) -> String {
        self.ips()[0].to_string()
    }

    /// Its addresses, IPv4 first.
    pub fn ips(&self) -> Vec<IpAddr> {
        self.families.addresses(self.number)
    }

    /// A folder that has the same path on the host and on the machine, and is not on the host's disk.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Its cgroup parent, for the kubelet's `cgroup-root`.
    pub fn cgroup_root(&self) -> String {
        format!("/{}", self.cgroup)
    }

    /// The folders of its cgroup parent and all below, in every hierarchy.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        let root = Path::new("/sys/fs/cgroup");
        let hierarchies = folders(root).into_iter().chain([root.to_owned()]);
        let mut found: Vec<_> =
            hierarchies.map(|h| h.join(&self.cgroup)).filter(|dir| dir.is_dir()).collect();
        let mut next = 0;
        while let Some(dir) = found.get(next) {
            found.extend(folders(dir));
            next += 1;
        }
        found.sort();
        found
    }

    /// Where the test finds a file of the host.
    pub fn path(&self, inside: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{inside}", self.init))
    }

    /// The text of a file.
    pub fn read(&self, path: &str) -> Result<String, String> {
        fs::read_to_string(self.path(path)).map_err(|error| format!("{path}: {error}"))
    }

    /// Puts a file in place as a whole, with the folders above it.
    pub fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        let (folder, name) = path.rsplit_once('/').expect("an absolute path");
        let draft = self.path(&format!("{folder}/.{name}.draft"));
        fs::create_dir_all(self.path(folder))
            .and_then(|()| fs::write(&draft, content))
            .and_then(|()| fs::rename(&draft, self.path(path)))
            .unwrap_or_else(|error| panic!("cannot write {path}: {error}"));
    }

    /// The sorted names in a folder; none where it is missing.
    pub fn list(&self, folder: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(folder)).into_iter().flatten().flatten();
        let mut names: Vec<_> =
            entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.sort();
        names
    }

    /// Its mount points.
    pub fn mounts(&self) -> Vec<String> {
        let table = self.read("/proc/1/mounts").expect("the host runs");
        table.lines().filter_map(|line| line.split(' ').nth(1)).map(str::to_owned).collect()
    }

    /// A command on the host, with the runtime on its `PATH` and nothing of the caller's environment.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-t", &self.init.to_string(), "-n", "-m", "-u", "-i", "-p", "--"]).arg(program);
        command.env_clear().env("PATH", format!("{}:{SYSTEM_PATH}", runtime_bin().display()));
        command.env("HOME", &self.dir).stdin(Stdio::null());
        command
    }

    /// What a script prints; an error with all it said when it fails.
    pub fn try_script(&self, script: &str) -> Result<String, String> {
        done(self.command("sh").args(["-ec", script])).map_err(|error| error.to_string())
    }

    /// What a script prints, which must succeed.
    #[track_caller]
    pub fn script(&self, script: &str) -> String {
        match self.try_script(script) {
            Ok(output) => output,
            Err(error) => panic!("{error}"),
        }
    }

    /// The body of a successful GET from the host.
    pub fn fetch(&self, url: &str) -> Result<String, String> {
        done(self.command("curl").args(["-sSf", "-m", "20", url])).map_err(|error| error.to_string())
    }

    /// Starts a command line as a child of init, with its output appended to the log of that name; gives
    /// its process id on the host.
    pub fn daemon(&self, log: &str, line: &[impl AsRef<OsStr>]) -> u32 {
        let mut command = self.command("setsid");
        command.args(["--fork", "sh", "-c", r#"echo $$; exec "$@" >> "$0" 2>&1"#]);
        let pid = done(command.arg(self.dir.join(format!("{log}.log"))).args(line)).expect("it starts");
        pid.trim().parse().expect("its process id")
    }

    /// What the daemons with that log have written.
    pub fn log(&self, log: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.dir.join(format!("{log}.log"))).unwrap_or_default()).into()
    }

    /// Its processes, those of containers too.
    pub fn processes(&self) -> Vec<Process> {
        let process = |name: String| {
            let pid = name.parse().ok()?;
            let line = self.read(&format!("/proc/{pid}/cmdline")).ok()?;
            Some(Process { pid, arguments: line.split_terminator('\0').map(str::to_owned).collect() })
        };
        self.list("/proc").into_iter().filter_map(process).collect()
    }

    /// Whether the host has a process with this id.
    pub fn runs(&self, pid: u32) -> bool {
        self.path(&format!("/proc/{pid}")).exists()
    }

    /// Kills its daemons and containers.
    #[track_caller]
    pub(crate) fn kill_processes(&self) {
        // The host's init, and the command that it waits for.
        let processes = self.processes();
        let cats = processes.iter().filter(|process| process.arguments == ["cat"]);
        let kept = [1, cats.map(|process| process.pid).min().expect("the command of init")];
        eventually("the host's processes have ended", || {
            let pids = self.processes().into_iter().map(|process| process.pid);
            let pids: Vec<_> = pids.filter(|pid| !kept.contains(pid)).map(|pid| pid.to_string()).collect();
            if !pids.is_empty() {
                // Some have ended by themselves meanwhile.
                let _ = self.try_script(&format!("kill -KILL {}", pids.join(" ")));
            }
            require(pids.is_empty(), pids.join(" "))
        });
    }

    /// Sends a process of the host a signal, such as `KILL`, and waits for its end.
    #[track_caller]
    pub fn end(&self, pid: u32, signal: &str) {
        let sent = self.try_script(&format!("kill -{signal} {pid}"));
        eventually("the process has ended", || require(!self.runs(pid), format_args!("{pid}: {sent:?}")));
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // Waiting closes the input of init first.
        let _ = self.keeper.wait();
    }
}

fn folders(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}
