//! A disk whose calls fail on demand, for processes started with [`FailingDisk::environment`].

use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::io::Errno;

/// What fails: "sync", "write" or "rename", where "PATH THREAD" contains the text.
pub(crate) type Calls<'a> = (&'a str, &'a str);

pub(crate) struct FailingDisk {
    library: PathBuf,
    rule: PathBuf,
}

impl FailingDisk {
    /// A disk that is well, with its files in `dir`.
    pub(crate) fn new(dir: &Path) -> Self {
        let disk = Self { library: dir.join("failing_disk.so"), rule: dir.join("fault") };
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/etcd/failing_disk.c");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o"]).arg(&disk.library).arg(source).arg("-ldl");
        skiff_test_support::hosts::done(&mut compiler).expect("a C compiler");
        disk
    }

    pub(crate) fn environment(&self) -> [(&'static str, String); 2] {
        [("LD_PRELOAD", self.library.display().to_string()), ("DISK_FAULT", self.rule.display().to_string())]
    }

    /// Makes the next such call fail, or all until [`FailingDisk::mend`].
    pub(crate) fn fail(&self, (call, text): Calls<'_>, error: Errno, once: bool) {
        let rule = format!("{call} {} {} {text}", error.raw_os_error(), u8::from(once));
        std::os::unix::fs::symlink(rule, &self.rule).expect("no other fault");
    }

    pub(crate) fn mend(&self) {
        std::fs::remove_file(&self.rule).expect("a fault");
    }
}
