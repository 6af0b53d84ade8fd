//! How `install.sh` gets the container runtime, and how its scripts remove what pods leave.

use crate::machine::{Init, Machine};

/// Gives the machine a program with this body.
fn add_program(machine: &Machine, path: &str, body: &str) {
    std::fs::create_dir_all(machine.path(path).parent().unwrap()).unwrap();
    std::fs::write(machine.path(path), format!("#!/bin/sh\n{body}\n")).unwrap();
    machine.sh(&format!("chmod +x {path}")).ok();
}

#[test]
fn only_missing_packages_are_installed_and_a_failure_does_not_stop_the_install() {
    let machine = Machine::new(Init::Systemd);
    let apt_get = "echo \"apt-get $* ${SKIFF_TOKEN:-}\" >>/srv/asked; [ ! -e /srv/offline ]";
    add_program(&machine, "/bin/apt-get", apt_get);
    add_program(&machine, "/bin/crun", "");
    machine.install("SKIFF_TOKEN=s3cret", "server").ok();
    let asked = machine.asked();
    assert!(asked.contains("--no-remove containerd containernetworking-plugins iptables \n"), "{asked}");
    assert!(asked.contains("systemctl disable --now containerd\n") && !asked.contains("s3cret"), "{asked}");

    for (variables, flags) in [
        ("INSTALL_SKIFF_SKIP_RUNTIME=true", "server"),
        ("SKIFF_DISABLE_AGENT=true", "server"),
        ("", "server --disable-agent"),
        ("", "server --container-runtime-endpoint unix:///run/crio.sock"),
        // An upgrade, which keeps that flag.
        ("", ""),
    ] {
        machine.install(variables, flags).ok();
        let asked = machine.asked();
        assert!(!asked.contains("apt-get"), "{variables} {flags}: {asked}");
    }

    std::fs::write(machine.path("/srv/offline"), "").unwrap();
    let said = machine.install("", "server --disable-agent=false").ok();
    assert!(said.contains("could not be installed: containerd containernetworking-plugins"), "{said}");
    assert!(machine.asked().ends_with("systemctl restart skiff\n"));
}

#[test]
fn a_given_runtime_is_copied_and_links_shadow_nothing() {
    let machine = Machine::new(Init::Systemd);
    for name in ["containerd", "containerd-shim-runc-v2", "ctr", "runc", "host-local"] {
        add_program(&machine, &format!("/srv/runtime/{name}"), "exit 1");
    }
    // As the loader does when a library is missing.
    add_program(&machine, "/srv/runtime/crun", "exit 127");
    add_program(&machine, "/sbin/iptables", "");
    add_program(&machine, "/usr/local/bin/kubectl", "echo the real one");
    machine.sh("mkdir /usr/local/lib").ok();
    let before = machine.files();

    let said = machine.install("INSTALL_SKIFF_RUNTIME_DIR=/srv/runtime", "server").ok();
    assert!(said.contains("crun: a copy of it failed to run") && !said.contains("pods need"), "{said}");
    let copied = machine.sh("ls -A /usr/local/lib/skiff/bin | xargs").ok();
    assert_eq!(copied.trim(), "containerd containerd-shim-runc-v2 ctr host-local runc");
    machine.install("INSTALL_SKIFF_SYMLINK=force", "").ok();
    let found = machine.sh("kubectl; cd /usr/local/bin; readlink ctr; readlink crictl").ok();
    assert_eq!(found, "the real one\nskiff\nskiff\n");

    machine.sh("skiff-uninstall.sh").ok();
    assert_eq!(machine.files(), before);
}

/// A pod of Skiff's and one of another runtime: a shim with a child, a network namespace and mounts.
const PODS: &str = r#"set -e
    pod() {
        bundle=$1/io.containerd.runtime.v2.task/k8s.io/$2
        mkdir -p $bundle/rootfs /run/netns
        mount -t tmpfs tmpfs $bundle/rootfs
        echo "{\"path\":\"/var/run/netns/cni-$2\"}" >$bundle/config.json
        touch /run/netns/cni-$2
        mount --bind /proc/self/ns/net /run/netns/cni-$2
        CONTAINER=$3 /srv/containerd-shim-runc-v2 -namespace k8s.io -address $1/containerd.sock &
        for _ in $(seq 600); do ! pidof ${3%% *} || break; sleep 0.1; done
    }
    pod /run/skiff/containerd aa11 'sleep 1000'
    pod /run/containerd bb22 'tail -f /dev/null'
    mkdir -p /srv/host '/var/lib/kubelet/pods/1/sub 1' /var/log/pods/1 /run/skiff/cni/networks/skiff
    touch /srv/host/precious /var/lib/kubelet/skiff-kubelet
    mount --bind /srv/host '/var/lib/kubelet/pods/1/sub 1'
    ip link add cni0 type bridge
    fails() { if "$@"; then echo "succeeded: $*" >&2; exit 1; fi; }
"#;

fn machine_with_a_shim() -> Machine {
    let machine = Machine::new(Init::Systemd);
    machine.install("", "server").ok();
    let shim = "printf containerd-shim >/proc/$$/comm; /bin/$CONTAINER & wait";
    add_program(&machine, "/srv/containerd-shim-runc-v2", shim);
    machine
}

#[test]
fn pods_go_with_their_mounts_and_network_and_those_of_others_stay() {
    let checks = "skiff-killall.sh
        fails pidof sleep
        fails grep -E 'skiff/|kubelet|aa11' /proc/mounts
        fails ip link show cni0
        test ! -e /run/skiff
        test -d /var/lib/kubelet/pods/1
        skiff-uninstall.sh
        test ! -e /var/lib/kubelet
        test ! -e /var/log/pods
        test -e /srv/host/precious
        pidof tail
        test $(grep -c bb22 /proc/mounts) = 2";
    machine_with_a_shim().sh(&format!("{PODS}{checks}")).ok();
}

#[test]
fn nothing_of_the_host_goes_with_a_sub_path_below_another_root_folder() {
    let checks = "root=/var/lib/skiff/kubelet; point=$root/pods/2/volume-subpaths/v/c/0
        mkdir -p $point /srv/shared /var/lib/kubelet/device-plugins; touch $root/skiff-kubelet
        mount -t tmpfs tmpfs /srv/shared; mount --make-shared /srv/shared
        mount --bind /srv/shared $point
        mkdir /srv/shared/disk; mount -t tmpfs tmpfs /srv/shared/disk; touch /srv/shared/disk/precious
        test -e $point/disk/precious
        skiff-uninstall.sh | grep 'another kubelet'
        test ! -e /var/lib/skiff
        test -e /srv/shared/disk/precious
        test -d /var/log/pods/1";
    machine_with_a_shim().sh(&format!("{PODS}{checks}")).ok();
}

#[test]
fn the_folders_and_the_bridge_of_another_kubelet_stay() {
    let checks = "touch /var/lib/kubelet/cpu_manager_state; rm -r /run/skiff/cni
        skiff-uninstall.sh | grep 'another kubelet'
        fails pidof sleep
        ip link show cni0
        test -e '/var/lib/kubelet/pods/1/sub 1/precious'
        test -d /var/log/pods/1";
    machine_with_a_shim().sh(&format!("{PODS}{checks}")).ok();
}
