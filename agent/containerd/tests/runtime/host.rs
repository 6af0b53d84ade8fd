//! Runs a test as a host of its own: in new network, mount and PID namespaces, which end with it.

use std::env;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use skiff_containerd::Config;
use skiff_test_support::needs::{Need, require};
use skiff_test_support::tools::build_dir;
use skiff_test_support::wait::Poll;

/// Set inside the namespaces, to the host's cgroup parent.
const INSIDE: &str = "SKIFF_TEST_CGROUP";
const ENTER: &str = "set -e
    mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /var/lib; mount --make-rshared /
    ip link set lo up
    ip link add eth0 mtu 1400 type veth peer name peer0
    ip addr add 192.0.2.1/24 dev eth0; ip link set eth0 up; ip link set peer0 up
    \"$@\"; exit";

/// The settings inside the namespaces. Outside it runs the calling test in them, and gives `None`.
pub(crate) fn enter() -> Option<Config> {
    if env::var_os(INSIDE).is_some() {
        let mut config = Config::new(Path::new("/var/lib/skiff/agent"));
        config.private_registry = "/var/lib/registries.yaml".into();
        return Some(config);
    }
    require(Need::Pods);
    let path = format!("{}:{}", build_dir().join("runtime/bin").display(), env::var("PATH").expect("PATH"));
    let test = std::thread::current().name().expect("the test's name").to_owned();
    let cgroup = format!("skiff-test-{}-{test}", std::process::id());
    let mut unshare = Command::new("unshare");
    unshare.args(["--net", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    unshare.args(["sh", "-c", ENTER, "sh"]).arg(env::current_exe().unwrap()).args(["--exact", &test]);
    // The host's proxy would be asked for the test's own registry.
    for proxy in ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"] {
        unshare.env_remove(proxy);
    }
    let output = unshare.env(INSIDE, &cgroup).env("PATH", path).output().unwrap();
    let hierarchies = fs::read_dir("/sys/fs/cgroup").unwrap().map(|entry| entry.unwrap().path());
    for parent in hierarchies.chain(["/sys/fs/cgroup".into()]).map(|root| root.join(&cgroup)) {
        fs::read_dir(&parent)
            .into_iter()
            .flatten()
            .flatten()
            .for_each(|child| drop(fs::remove_dir(child.path())));
        let _ = fs::remove_dir(parent);
    }
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
    None
}

pub(crate) fn cgroup_parent() -> String {
    format!("/{}", env::var(INSIDE).unwrap())
}

/// Runs a shell command that must succeed, with ctr pointed at the host's containerd.
pub(crate) fn sh(script: &str) -> String {
    let mut command = Command::new("sh");
    command
        .env("CONTAINERD_ADDRESS", "/run/skiff/containerd/containerd.sock")
        .env("CONTAINERD_NAMESPACE", "k8s.io");
    let output = command.args(["-ec", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub(crate) async fn wait_until<T>(what: &str, attempt: impl AsyncFnMut() -> Result<T, String>) -> T {
    Poll::new(Duration::from_secs(120), Duration::from_millis(50)).until_async(what, attempt).await
}
