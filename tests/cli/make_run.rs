//! Which command `make run` starts: the rules of `scripts/run.sh`, with the real commands' flags.

use std::fs;
use std::path::Path;
use std::process::Command;

use skiff_test_support::Scratch;
use skiff_test_support::scratch::write_script;
use skiff_test_support::tools::Finished;

/// A copy of the script whose `skiff` prints its arguments, and which gets no container runtime.
struct Checkout(Scratch);

impl Checkout {
    fn new() -> Self {
        let scratch = Scratch::new("make-run");
        let write = |path: &str, text: &str| write_script(&scratch.path().join(path), text);
        write("scripts/common.sh", include_str!("../../scripts/common.sh"));
        write("scripts/run.sh", include_str!("../../scripts/run.sh"));
        write("scripts/deps.sh", "#!/bin/sh\nexit 1\n");
        write("scripts/runtime.sh", "#!/bin/sh\nexit 1\n");
        write(
            "build/target/quick/skiff",
            "#!/bin/sh\n[ \"$2\" != --help ] || exec \"$REAL\" \"$@\"\necho \"$@\"\n",
        );
        Checkout(scratch)
    }

    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> Finished {
        let mut command = Command::new("bash");
        command.current_dir(self.0.path()).arg("scripts/run.sh").args(arguments).env_clear();
        command.env("PATH", std::env::var_os("PATH").expect("PATH")).env("HOME", self.0.path());
        command.env("SKIFF_BUILD_DIR", "build").env("REAL", env!("CARGO_BIN_EXE_skiff"));
        command.envs(variables.iter().copied()).output().expect("bash runs").into()
    }

    /// The command and the data folder that it is started with.
    fn starts(&self, arguments: &[&str], variables: &[(&str, &str)]) -> String {
        let started = self.run(arguments, variables).ok();
        let words: Vec<&str> = started.split_whitespace().collect();
        format!("{} in {}", words[0], words[2])
    }

    fn create(&self, folder: impl AsRef<Path>) {
        fs::create_dir_all(self.0.path().join(folder)).expect("a folder");
    }
}

const SERVER: &str = "server in build/run/skiff";
const MEMBER: &str = "etcd in build/run/default.etcd";

#[test]
fn flags_and_variables_choose_the_command() {
    let checkout = Checkout::new();
    for (arguments, expected) in [
        (&[][..], SERVER),
        (&["--node-name", "n1"], SERVER),
        (&["--data-dir=x", "--disable-agent"], "server in x"),
        (&["server", "--enable-pprof"], SERVER),
        (&["--name", "m1", "--log-format", "console"], MEMBER),
        (&["-listen-client-urls=http://127.0.0.1:1"], MEMBER),
        (&["--experimental-max-learners=2"], MEMBER),
        (&["--config-file", "etcd.yaml"], MEMBER),
        (&["--data-dir", "x"], "etcd in x"),
        (&["etcd"], MEMBER),
    ] {
        assert_eq!(checkout.starts(arguments, &[]), expected, "{arguments:?}");
    }
    assert_eq!(checkout.starts(&[], &[("ETCD_NAME", "m1")]), MEMBER);
    assert_eq!(checkout.starts(&[], &[("ETCD_VER", "3"), ("ETCDCTL_API", "3")]), SERVER);
    assert_eq!(checkout.starts(&["--node-name=n1"], &[("ETCD_NAME", "m1")]), SERVER);
}

#[test]
fn a_data_folder_stays_with_its_command() {
    let checkout = Checkout::new();
    checkout.create("m/member");
    checkout.create("s/server");
    assert_eq!(checkout.starts(&[], &[("SKIFF_DATA_DIR", "m")]), "etcd in m");
    assert_eq!(checkout.starts(&[], &[("SKIFF_DATA_DIR", "new")]), "server in new");
    assert_eq!(checkout.starts(&["--data-dir", "s"], &[]), "server in s");
    for (flag, folder, advice) in [("--node-name=n1", "m", "make etcd"), ("--name=m1", "s", "make server")] {
        let refused = checkout.run(&[flag], &[("SKIFF_DATA_DIR", folder)]);
        assert!(refused.code == 1 && refused.stderr.contains(advice), "{}", refused.stderr);
    }
}

#[test]
fn a_server_starts_without_a_runtime_and_says_what_to_try() {
    let started = Checkout::new().run(&[], &[]);
    for part in ["continuing without", "admin.kubeconfig", "create deployment", "logs", "exec -it"] {
        assert!(started.stderr.contains(part), "{part}: {}", started.stderr);
    }
    assert!(started.ok().starts_with("server "));
}
