//! A machine in a folder: busybox for a system, the libraries of this one, and an init
//! that writes down what it is asked. What runs there has namespaces of its own, so that
//! it sees no process and no network but its own, and ends with the script that started it.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use skiff_test_support::Scratch;
use skiff_test_support::needs::{Need, require};
use skiff_test_support::scratch::write_script;
use skiff_test_support::tools::Finished;

use crate::{SKIFF, checkout, run};

/// Where the machine has what it is given: the script and the binary.
const GIVEN: &str = "srv";
/// What was asked of the init.
const ASKED: &str = "srv/asked";
/// Mounted while something runs there.
const MOUNTED: [&str; 6] = ["proc", "dev", "lib", "lib64", "usr/lib", "usr/lib64"];

/// Where the binary finds a shared RocksDB; empty if it has a static one.
fn rocksdb_folder() -> PathBuf {
    let libraries = run(Command::new("ldd").arg(SKIFF)).stdout;
    let library =
        libraries.split_whitespace().find(|word| word.starts_with('/') && word.contains("librocksdb"));
    library.and_then(|path| Path::new(path).parent()).map(Path::to_owned).unwrap_or_default()
}

/// Which init the machine has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Init {
    /// systemd.
    Systemd,
    /// OpenRC.
    OpenRc,
}

/// A machine.
pub(crate) struct Machine {
    scratch: Scratch,
}

impl Machine {
    /// A machine on which skiff was never installed.
    pub(crate) fn new(init: Init) -> Machine {
        [Need::Root, Need::Namespaces, Need::Busybox].into_iter().for_each(require);
        let scratch = Scratch::new("machine");
        let root = scratch.path();
        for folder in ["bin", "sbin", "etc", "run", "tmp", "usr/local/bin", "var/lib", "var/log", GIVEN]
            .iter()
            .chain(&MOUNTED)
        {
            fs::create_dir_all(root.join(folder)).expect("a folder");
        }
        // By a child process, for the reason that `write_script` gives.
        run(Command::new("sh").args(["-c", r#"cp "$(command -v busybox)" bin/"#]).current_dir(root)).ok();
        for name in run(Command::new("busybox").arg("--list")).ok().lines().filter(|name| *name != "busybox")
        {
            symlink("busybox", root.join("bin").join(name)).expect("a link");
        }
        let machine = Machine { scratch };
        machine.add_init(init);
        fs::copy(checkout().join("install.sh"), root_of(&machine).join(GIVEN).join("install.sh"))
            .expect("a copy");
        fs::write(root_of(&machine).join(GIVEN).join("skiff"), "").expect("a place for the binary");
        machine
    }

    /// Programs that write down their arguments. A service is told to be stopped unless
    /// `running` is there.
    fn add_init(&self, init: Init) {
        let (folders, programs): (&[&str], &[&str]) = match init {
            Init::Systemd => (&["etc/systemd/system", "run/systemd/system"], &["bin/systemctl"]),
            Init::OpenRc => {
                (&["etc/init.d", "etc/logrotate.d"], &["sbin/openrc-run", "bin/rc-service", "bin/rc-update"])
            }
        };
        for folder in folders {
            fs::create_dir_all(self.path(folder)).expect("a folder");
        }
        for program in programs {
            let script = format!(
                "#!/bin/sh\ncase \"$*\" in\n*is-active*|*status) [ -e /{GIVEN}/running ]; exit;;\nesac\n\
                 echo \"${{0##*/}} $*\" >>/{ASKED}\n"
            );
            write_script(&self.path(program), &script);
        }
    }

    /// The place of one of its files.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        root_of(self).join(name.trim_start_matches('/'))
    }

    /// The text of one of its files.
    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// Runs a shell script there, to its end.
    pub(crate) fn sh(&self, script: &str) -> Finished {
        let enter = "set -e; root=$0
            for folder in /lib /lib64 /usr/lib /usr/lib64; do
                [ ! -d $folder ] || mount --bind $folder \"$root$folder\"
            done
            # The CNI plugins of this machine stay hidden.
            [ ! -d /usr/lib/cni ] || mount -t tmpfs tmpfs \"$root/usr/lib/cni\"
            mount --bind /dev \"$root/dev\"
            mount -t proc proc \"$root/proc\"
            mount --bind \"$1\" \"$root/srv/skiff\"
            mkdir -p \"$root/srv/rocksdb\"
            [ ! -d \"$3\" ] || mount --bind \"$3\" \"$root/srv/rocksdb\"
            exec chroot \"$root\" /bin/env -i PATH=/bin:/sbin:/usr/local/bin HOME=/ LD_LIBRARY_PATH=/srv/rocksdb \
                /bin/sh -c \"$2\"";
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--pid", "--net", "--uts", "--fork", "--kill-child", "sh", "-c", enter]);
        run(unshare
            .arg(root_of(self))
            .arg(SKIFF)
            .arg(format!("ip link set lo up; {script}"))
            // An installed RocksDB may be a shared library outside of the standard directories.
            .arg(rocksdb_folder())
            .stdin(Stdio::null()))
    }

    /// Runs the install script, with variables and arguments as one types them.
    pub(crate) fn install(&self, variables: &str, arguments: &str) -> Finished {
        self.sh(&format!("env {variables} /{GIVEN}/install.sh {arguments}"))
    }

    /// What the init was asked since the last time.
    pub(crate) fn asked(&self) -> String {
        let text = fs::read_to_string(self.path(ASKED)).unwrap_or_default();
        fs::write(self.path(ASKED), "").expect("an empty file");
        text
    }

    /// All files, with their sizes and modes; but not what the machine was given.
    pub(crate) fn files(&self) -> BTreeMap<PathBuf, (u64, u32)> {
        let mut found = BTreeMap::new();
        let mut folders = vec![root_of(self).to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(&folder).expect("a folder") {
                let path = entry.expect("an entry").path();
                let meta = fs::symlink_metadata(&path).expect("a file");
                let name = path.strip_prefix(root_of(self)).expect("below the root").to_owned();
                if name == Path::new(GIVEN) {
                    continue;
                }
                let size = if meta.is_dir() { 0 } else { meta.len() };
                if meta.is_dir() {
                    folders.push(path);
                }
                found.insert(name, (size, meta.mode()));
            }
        }
        found
    }
}

fn root_of(machine: &Machine) -> &Path {
    machine.scratch.path()
}
