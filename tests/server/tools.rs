//! `skiff kubectl`, `skiff ctr` and `skiff crictl`, with programs that print what they were given.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use skiff_test_support::Scratch;
use skiff_test_support::scratch::write_script;

const SKIFF: &str = env!("CARGO_BIN_EXE_skiff");
const TOOLS: [&str; 3] = ["kubectl", "ctr", "crictl"];

/// A PATH with links to skiff before the real programs, and a data folder.
struct Setup {
    scratch: Scratch,
}

impl Setup {
    fn new() -> Setup {
        let setup = Setup { scratch: Scratch::new("tools") };
        let script = "#!/bin/sh\nprintf '[%s]' \"$@\"\necho \" $KUBECONFIG|$CONTAINERD_ADDRESS|$CONTAINERD_NAMESPACE|\
                      $CONTAINER_RUNTIME_ENDPOINT|$CRI_CONFIG_FILE\"\nexit 7\n";
        std::fs::create_dir(setup.path("links")).unwrap();
        for tool in TOOLS {
            write_script(&setup.path("real").join(tool), script);
            symlink(SKIFF, setup.path("links").join(tool)).unwrap();
        }
        setup.write("config.yaml", &format!("data-dir: {}\ntoken: x\n", setup.path("data").display()));
        setup
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.env_clear().env("SKIFF_CONFIG_FILE", self.path("config.yaml"));
        command.env("PATH", std::env::join_paths([self.path("links"), self.path("real")]).unwrap());
        command
    }
}

/// A script for a mount namespace of its own: hides a program in the folders that skiff searches after PATH.
pub(crate) fn hiding(program: &str) -> String {
    format!(
        "for dir in /usr/local/sbin /usr/local/bin /usr/sbin /usr/bin /sbin /bin; do
            if [ -f $dir/{program} ]; then /bin/mount --bind /dev/null $dir/{program}; fi
        done"
    )
}

/// Exit code, stdout and stderr.
fn run(command: &mut Command) -> (i32, String, String) {
    let output = command.output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    (output.status.code().unwrap(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn kubectl_gets_the_kubeconfig_unless_the_user_gave_one() {
    let setup = Setup::new();
    let admin = setup.write("data/server/cred/admin.kubeconfig", "");
    let other = setup.write("other/server/cred/admin.kubeconfig", "");
    let said =
        |arguments: &str, file: &Path| (7, format!("{arguments} {}||||", file.display()), String::new());
    let kubectl = || setup.command(setup.path("links/kubectl"));
    assert_eq!(run(setup.command(SKIFF).args(["kubectl", "get", "a b"])), said("[get][a b]", &admin));
    assert_eq!(run(kubectl().args(["get", "--data-dir=x"])), said("[get][--data-dir=x]", &admin));
    assert_eq!(run(kubectl().arg("--data-dir").arg(setup.path("other")).arg("get")), said("[get]", &other));
    assert_eq!(run(kubectl().env("SKIFF_DATA_DIR", setup.path("other")).arg("get")), said("[get]", &other));
    assert_eq!(run(kubectl().env("KUBECONFIG", "/mine").arg("get")), said("[get]", Path::new("/mine")));
    assert_eq!(run(kubectl().arg("--kubeconfig=/mine")), said("[--kubeconfig=/mine]", Path::new("")));
    assert_eq!(run(kubectl().args(["--", "--kubeconfig=x"])), said("[--][--kubeconfig=x]", &admin));
}

#[test]
fn a_kubeconfig_that_cannot_be_read_is_explained() {
    let setup = Setup::new();
    let (_, _, said) = run(setup.command(SKIFF).args(["kubectl", "get", "pods"]));
    assert!(said.contains("admin.kubeconfig not found") && said.contains("--data-dir"), "{said}");

    let admin = setup.write("data/server/cred/admin.kubeconfig", "");
    std::fs::set_permissions(admin, std::fs::Permissions::from_mode(0o000)).unwrap();
    let unprivileged = || {
        let mut command = setup.command("/usr/bin/unshare");
        run(command.args(["--map-user=1000", "--map-group=1000", SKIFF, "kubectl", "get"]))
    };
    let (_, _, said) = unprivileged();
    assert!(said.contains("sudo") && said.contains("--write-kubeconfig-mode"), "{said}");

    let copy = setup.write("copy.yaml", "");
    setup.write("config.yaml.d/copy.yaml", &format!("write-kubeconfig: {}\n", copy.display()));
    assert_eq!(unprivileged(), (7, format!("[get] {}||||", copy.display()), String::new()));
}

#[test]
fn ctr_and_crictl_get_the_runtime_of_the_node() {
    let setup = Setup::new();
    let said = |tool: &str| run(setup.command(setup.path("links").join(tool)).arg("ps")).1;
    assert_eq!(said("ctr"), "[ps] |/run/skiff/containerd/containerd.sock|k8s.io||");
    assert_eq!(said("crictl"), "[ps] |||unix:///run/skiff/containerd/containerd.sock|");
    let config = setup.write("data/agent/etc/crictl.yaml", "runtime-endpoint: \"unix:///run/other.sock\"\n");
    assert_eq!(said("ctr"), "[ps] |/run/other.sock|k8s.io||");
    assert_eq!(said("crictl"), format!("[ps] ||||{}", config.display()));
    let own = run(setup.command(SKIFF).env("CONTAINERD_NAMESPACE", "mine").args(["ctr", "ps"])).1;
    assert_eq!(own, "[ps] |/run/other.sock|mine||");
}

#[test]
fn a_missing_program_is_named_with_how_to_get_it() {
    let setup = Setup::new();
    for tool in TOOLS {
        let mut command = setup.command("/usr/bin/unshare");
        command.args(["--mount", "/bin/sh", "-ec", &format!("{}; {tool} version", hiding(tool))]);
        let (code, _, said) = run(command.env("PATH", setup.path("links")));
        assert!(code == 127 && said.contains(&format!("{tool} is not installed")), "{said}");
        assert!(said.contains("https://"), "{said}");
    }
}
