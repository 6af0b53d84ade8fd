use std::os::unix::fs::symlink;
use std::time::Duration;

use skiff_control_plane::files::write;

use super::*;

/// With empty files of these names, and a `proc` without processes.
fn host(dir: &Path, names: &[&str]) -> Installation {
    for name in names.iter().chain(&["proc/self/mountinfo"]) {
        write(&dir.join(name), b"").unwrap();
    }
    Installation {
        data_dir: dir.join("k3s"),
        config_dir: dir.join("etc"),
        bin_dir: dir.join("bin"),
        state_dir: dir.join("run"),
        unit: Some(dir.join("k3s.service")),
        skiff_dir: dir.join("skiff"),
        skiff_settings: String::new(),
        taken_over: SystemTime::now() + Duration::from_secs(3600),
    }
}

#[test]
fn only_what_k3s_wrote_and_nothing_uses_is_removed() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = &temporary.path().canonicalize().unwrap();
    let going = [
        "bin/k3s",
        "bin/k3s-uninstall.sh",
        "etc/k3s.yaml",
        "k3s.service",
        "k3s.service.env",
        "k3s/agent/client-kubelet.key",
        "k3s/agent/etc/containerd/config.toml",
        "k3s/server/db/state.db",
        "k3s/server/manifests/ccm.yaml",
        "k3s/server/manifests/copied.yaml",
    ];
    let staying = [
        "disk/layer",
        "etc/config.yaml",
        "k3s/agent/etc/containerd/certs.d/own.example/hosts.toml",
        "k3s/agent/images/shared.tar",
        "k3s/server/cred/named.json",
        "k3s/server/db/snapshots/one",
        "k3s/server/manifests/edited.yaml",
        "k3s/server/tls/in a pod/ca.crt",
        "k3s/server/token",
        "k3s/storage/volume/data",
        "run/containerd/rootfs/volume/data",
        "skiff/agent/joined.json",
        "skiff/server/manifests/copied.yaml",
        "skiff/server/token",
    ];
    let mut k3s = host(dir, &[&going[..], &staying[..]].concat());
    write(&dir.join("skiff/server/manifests/edited.yaml"), b"other").unwrap();
    for (link, target) in [
        ("k3s/agent/containerd", "disk"),
        ("skiff/agent/images", "k3s/agent/images"),
        ("bin/kubectl", "bin/k3s"),
    ] {
        symlink(dir.join(target), dir.join(link)).unwrap();
    }
    let at = dir.display();
    k3s.skiff_settings = format!("kube-apiserver-arg: [\"a={at}/k3s/server/cred/named.json\"]");
    let own = format!("1 0 8:1 /sub {at} rw\n2 1 8:2 / {at}/run/containerd/rootfs/volume rw\n");
    write(&dir.join("proc/self/mountinfo"), own.as_bytes()).unwrap();
    write(&dir.join("proc/7/mountinfo"), br"3 0 8:1 /sub/k3s/server/tls/in\040a\040pod /certs ro").unwrap();

    Search::run(&k3s, &dir.join("proc")).unwrap().remove(Path::new("skiff")).unwrap();
    going.iter().for_each(|name| assert!(!dir.join(name).exists(), "{name}"));
    staying.iter().for_each(|name| assert!(dir.join(name).exists(), "{name}"));
    assert_eq!(fs::read_link(dir.join("bin/kubectl")).unwrap(), Path::new("skiff"));
    assert!(Search::run(&k3s, &dir.join("proc")).unwrap().removed.is_empty());
}

#[test]
fn a_k3s_that_runs_or_has_run_again_is_refused() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = &temporary.path().canonicalize().unwrap();
    let mut k3s = host(dir, &["k3s/server/db/state.db", "proc/7/mountinfo"]);
    k3s.taken_over = SystemTime::UNIX_EPOCH;
    assert!(matches!(Search::run(&k3s, &dir.join("proc")), Err(Error::NewerData(_))));
    symlink(dir.join("k3s/data/1/bin/containerd-shim-runc-v2"), dir.join("proc/7/exe")).unwrap();
    assert!(matches!(Search::run(&k3s, &dir.join("proc")), Err(Error::InUse { .. })));
}
