//! How `install.sh` gets the container runtime, and how its scripts remove what pods leave.

use std::path::Path;
use std::process::Command;

use skiff_test_support::scratch::write_script;

use crate::machine::{Init, Machine};
use crate::run;

/// Gives the machine a program with this body.
fn add_program(machine: &Machine, path: &str, body: &str) {
    write_script(&machine.path(path), &format!("#!/bin/sh\n{body}\n"));
}

#[test]
fn only_missing_packages_are_installed_and_a_failure_does_not_stop_the_install() {
    let machine = Machine::new(Init::Systemd);
    let apt_get = "echo \"apt-get $* ${SKIFF_TOKEN:-}\" >>/srv/asked; [ ! -e /srv/offline ]";
    add_program(&machine, "/bin/apt-get", apt_get);
    add_program(&machine, "/bin/crun", "");
    machine.install("SKIFF_TOKEN=s3cret", "server").ok();
    let asked = machine.asked();
    assert!(
        asked.contains("--no-remove containerd containernetworking-plugins iptables nftables \n"),
        "{asked}"
    );
    assert!(asked.contains("systemctl disable --now containerd\n") && !asked.contains("s3cret"), "{asked}");

    for (variables, flags) in [
        ("INSTALL_SKIFF_SKIP_RUNTIME=true", "server"),
        ("SKIFF_DISABLE_AGENT=true", "server"),
        ("", "server --disable-agent"),
        ("INSTALL_SKIFF_REPLACE=true", "server --container-runtime-endpoint unix:///run/crio.sock"),
        // An upgrade, which keeps that flag.
        ("", ""),
    ] {
        machine.install(variables, flags).ok();
        let asked = machine.asked();
        assert!(!asked.contains("apt-get"), "{variables} {flags}: {asked}");
    }

    std::fs::write(machine.path("/srv/offline"), "").unwrap();
    let said = machine.install("INSTALL_SKIFF_REPLACE=true", "server --disable-agent=false").ok();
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
    add_program(&machine, "/sbin/nft", "");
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

/// What the cluster network leaves, beside a real Flannel's device and the host's own routes and firewall.
const NETWORK: &str = r#"set -e
    PATH=/usr/local/bin:$PATH; ip() { /usr/local/bin/ip "$@"; }
    ip link set lo up
    ip link add eth0 type veth peer name eth1; ip link set eth0 up; ip link set eth1 up
    ip address add 10.9.0.1/24 dev eth0; ip address add fd09::1/64 dev eth0 nodad
    ip route add 10.50.0.0/24 via 10.9.0.2
    ip link add flannel.9 type vxlan id 9 dstport 8472
    nft 'table inet host { chain c { type filter hook forward priority 0; policy drop; tcp dport 80 accept; }; }'
    state() { ip -br link | cut -d' ' -f1; ip route show table all | grep -E '10\.|fd[04]' | sed 's/ linkdown//'; nft list ruleset; }
    before=$(state)
    ip link add flannel.1 type vxlan id 1 dev eth0 dstport 8472; ip link set flannel.1 alias skiff
    ip link add flannel-v6.1 type vxlan id 1 local fd09::1 dstport 8472; ip link set flannel-v6.1 alias skiff
    ip route add 10.42.2.0/24 via 10.9.0.2 proto 115; ip route add fd42:0:0:2::/64 via fd09::2 proto 115
    ip route add local 10.43.0.10 dev lo proto 53; ip route add local fd43::a dev lo proto 53
    for table in 'ip skiff' 'ip6 skiff' 'ip skiff-proxy' 'inet skiff-policy' 'inet skiff-dns'; do nft add table $table; done
    nft 'add rule inet host c ip saddr 10.42.0.0/16 accept comment "skiff"'
"#;

#[test]
fn the_devices_routes_and_tables_of_the_cluster_network_go_and_those_of_others_stay() {
    let machine = Machine::new(Init::Systemd);
    machine.install("", "server").ok();
    for program in ["ip", "nft"] {
        let found = ["/usr/sbin", "/usr/bin", "/sbin"].map(|folder| Path::new(folder).join(program));
        let found = found.iter().find(|path| path.is_file()).expect(program);
        run(Command::new("cp").arg(found).arg(machine.path("/usr/local/bin"))).ok();
    }
    let checks = r#"PATH=/bin:/sbin /usr/local/bin/skiff-killall.sh 2>&1 | grep 'iproute2 is not installed'
        ip route | grep 10.50.0.0
        skiff-killall.sh
        [ "$(state)" = "$before" ] || { printf '%s\nand not\n%s\n' "$(state)" "$before" >&2; exit 1; }"#;
    machine.sh(&format!("{NETWORK}{checks}")).ok();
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
