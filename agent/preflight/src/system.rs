//! Checks of the host's setup: cgroups, programs, routes and limits.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::finding::Finding;
use super::finding::Need::{self, Necessary, Optional};
use super::host::Host;
use crate::ClusterCidr;

/// The cgroup controllers for pod limits and accounting.
const CONTROLLERS: [&str; 4] = ["cpu", "cpuset", "memory", "pids"];
/// Interfaces that a cluster itself creates.
const OWN_INTERFACES: [&str; 3] = ["cni", "flannel", "kube"];
/// What upstream's kube-proxy asks for in nftables mode.
const MIN_KERNEL: (u32, u32) = (5, 13);
/// Each pod uses a few keys; a few hundred pods exhaust the kernel's old default.
const MIN_KEYS: u64 = 10_001;
/// A node watches a few files for each pod.
const MIN_INOTIFY_INSTANCES: u64 = 256;
/// Connections and files of a server, or of a node with many pods.
const MIN_FILES: u64 = 16_384;
/// Time daemons, by their names as truncated in `/proc/PID/comm`.
const TIME_DAEMONS: [&str; 8] =
    ["chronyd", "ntpd", "systemd-timesyn", "openntpd", "ntpd-rs", "ntp-daemon", "phc2sys", "timemaster"];

/// Runs all checks.
pub(super) fn findings(host: &Host, cidrs: &[ClusterCidr]) -> Vec<Finding> {
    vec![
        cgroups(host),
        program(
            host,
            Necessary,
            "nft",
            "Services, network policy and DNS need it; install the package nftables",
        ),
        program(
            host,
            Optional,
            "iptables",
            "hostPort needs it with CNI plugins before 1.6; install the package iptables",
        ),
        program(host, Optional, "ip", "skiff-killall.sh needs it; install the package iproute2"),
        kernel_version(host),
        mount(host),
        swap(host),
        routes(host, cidrs),
        keys(host),
        watchers(host),
        files(host),
        clock(host),
        apparmor(host),
    ]
}

/// The controllers that can be used, with either version of cgroups.
fn cgroups(host: &Host) -> Finding {
    let mounts = host.text("/proc/self/mounts");
    let mut available = BTreeSet::new();
    let mut versions = BTreeSet::new();
    for mount in mounts.lines() {
        let [_, path, kind, options, ..] = mount.split(' ').collect::<Vec<_>>()[..] else { continue };
        match kind {
            "cgroup" => available.extend(options.split(',').map(str::to_owned)),
            "cgroup2" => {
                let controllers = host.text(&format!("{path}/cgroup.controllers"));
                available.extend(controllers.split_whitespace().map(str::to_owned));
            }
            _ => continue,
        }
        versions.insert(if kind == "cgroup" { "v1" } else { "v2" });
    }
    let missing: Vec<&str> = CONTROLLERS.into_iter().filter(|name| !available.contains(*name)).collect();
    let versions = versions.into_iter().collect::<Vec<_>>().join(" and ");
    let found = match (versions.as_str(), missing.as_slice()) {
        ("", _) => "not mounted".to_owned(),
        (versions, []) => format!("{versions}, with {}", CONTROLLERS.join(", ")),
        (versions, missing) => format!("{versions}, without {}", missing.join(", ")),
    };
    let advice = match missing.contains(&"memory") && !versions.is_empty() {
        true => {
            "add cgroup_enable=memory to the kernel command line (cmdline.txt on a Raspberry Pi) and reboot"
        }
        false => "the init system should mount them at /sys/fs/cgroup",
    };
    Finding::new(Necessary, "cgroups", missing.is_empty(), found, advice)
}

fn program(host: &Host, need: Need, name: &str, advice: &str) -> Finding {
    let program = host.program(name);
    let found = program.as_ref().map_or("missing".to_owned(), |path| path.display().to_string());
    Finding::new(need, name, program.is_some(), found, advice)
}

fn kernel_version(host: &Host) -> Finding {
    let release = host.kernel();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse::<u32>().ok());
    let version = numbers.next().flatten().zip(numbers.next().flatten());
    let found = version.map_or("unknown".to_owned(), |(major, minor)| format!("{major}.{minor}"));
    let advice =
        "the service proxy and network policy need nftables as of Linux 5.13, unless it is backported";
    Finding::new(Optional, "kernel version", version.is_none_or(|found| found >= MIN_KERNEL), found, advice)
}

fn mount(host: &Host) -> Finding {
    let missing: Vec<&str> =
        ["mount", "umount"].into_iter().filter(|name| host.program(name).is_none()).collect();
    let found =
        if missing.is_empty() { "found".to_owned() } else { format!("missing {}", missing.join(", ")) };
    Finding::new(Necessary, "mount and umount", missing.is_empty(), found, "install the package util-linux")
}

fn swap(host: &Host) -> Finding {
    // The first line is a heading.
    let off = host.text("/proc/swaps").lines().count() <= 1;
    // The root of cgroup v2 has no limits, so its children are checked too.
    let root = host.path("/sys/fs/cgroup");
    let children = std::fs::read_dir(&root).into_iter().flatten().flatten().map(|child| child.path());
    let is_accounted = children.chain([root.clone()]).any(|dir| {
        ["memory.swap.max", "memory.memsw.limit_in_bytes"].iter().any(|file| dir.join(file).exists())
    });
    let advice = "pods can swap beyond their memory limits; boot with swapaccount=1, or turn swap off";
    Finding::new(Optional, "swap", off || is_accounted, if off { "off" } else { "on" }, advice)
}

/// Finds routes that overlap the pod or Service CIDRs.
fn routes(host: &Host, cidrs: &[ClusterCidr]) -> Finding {
    let table = host.text("/proc/net/route");
    // The routes of host-gw are among the host's own, and only netlink tells them apart.
    let runs_node = host.path("/run/skiff/containerd").exists();
    let mut taken = Vec::new();
    for route in table.lines().skip(1) {
        let fields: Vec<&str> = route.split_whitespace().collect();
        let [interface, to, gateway, .., mask, _, _, _] = fields[..] else { continue };
        let number = |text| u32::from_str_radix(text, 16).map(u32::from_be);
        let (Ok(to), Ok(mask)) = (number(to), number(mask)) else { continue };
        if mask == 0 || OWN_INTERFACES.iter().any(|own| interface.starts_with(own)) {
            continue;
        }
        for ClusterCidr { setting, cidr } in cidrs {
            let is_peer =
                runs_node && number(gateway) != Ok(0) && mask.count_ones() > u32::from(cidr.prefix_len());
            if !is_peer && (to ^ u32::from(cidr.addr())) & mask & u32::from(cidr.netmask()) == 0 {
                let to = Ipv4Addr::from(to);
                taken.push(format!("{to}/{} via {interface} (--{setting})", mask.count_ones()));
            }
        }
    }
    let found = if taken.is_empty() { "free".to_owned() } else { format!("in use: {}", taken.join(", ")) };
    let advice = "choose other CIDRs with these flags, identical on all servers";
    Finding::new(Optional, "networks of pods and services", taken.is_empty(), found, advice)
}

/// Checks a lower bound.
fn at_least(name: &str, number: Option<u64>, min: u64, advice: &str) -> Finding {
    let found = number.map_or("unknown".to_owned(), |number| number.to_string());
    Finding::new(Optional, name, number.is_none_or(|number| number >= min), found, advice)
}

fn keys(host: &Host) -> Finding {
    let keys = host.number("/proc/sys/kernel/keys/root_maxkeys");
    at_least(
        "kernel.keys.root_maxkeys",
        keys,
        MIN_KEYS,
        "each pod uses several keys; run sysctl kernel.keys.root_maxkeys=1000000",
    )
}

fn watchers(host: &Host) -> Finding {
    let instances = host.number("/proc/sys/fs/inotify/max_user_instances");
    let advice = "too low for a node with many pods; run sysctl fs.inotify.max_user_instances=1024";
    at_least("fs.inotify.max_user_instances", instances, MIN_INOTIFY_INSTANCES, advice)
}

/// The system-wide limit that a service can be granted, regardless of this shell's.
fn files(host: &Host) -> Finding {
    at_least(
        "fs.nr_open",
        host.number("/proc/sys/fs/nr_open"),
        MIN_FILES,
        "limit on open files per process; run sysctl fs.nr_open=1048576",
    )
}

fn clock(host: &Host) -> Finding {
    let daemon = host.processes().into_iter().find(|name| TIME_DAEMONS.contains(&name.as_str()));
    let good = daemon.is_some();
    let found = daemon.map_or("no time daemon found".to_owned(), |name| format!("synchronized by {name}"));
    let advice = "certificates and tokens require synchronized clocks; install chrony, unless the host synchronizes this clock";
    Finding::new(Optional, "clock", good, found, advice)
}

fn apparmor(host: &Host) -> Finding {
    let on = host.text("/sys/module/apparmor/parameters/enabled").trim() == "Y";
    let tool = host.program("apparmor_parser").is_some();
    let found = match (on, tool) {
        (false, _) => "off",
        (true, true) => "on, apparmor_parser found",
        (true, false) => "on, apparmor_parser not found",
    };
    Finding::new(
        Optional,
        "apparmor",
        !on || tool,
        found,
        "pod profiles cannot be loaded; install the package apparmor",
    )
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::finding::{Report, State};
    use super::*;

    fn findings(host: &Host) -> Vec<Finding> {
        let cidr = |setting, cidr: &str| ClusterCidr { setting, cidr: cidr.parse().unwrap() };
        super::findings(host, &[cidr("cluster-cidr", "10.42.0.0/16"), cidr("service-cidr", "10.43.0.0/16")])
    }

    fn put(root: &Path, name: &str, text: &str) {
        let path = root.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    /// A host that passes every check.
    fn good() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("proc/self/mounts", "cgroup2 /sys/fs/cgroup cgroup2 rw 0 0\n"),
            ("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io memory pids\n"),
            ("usr/sbin/iptables", ""),
            ("usr/sbin/nft", ""),
            ("usr/bin/ip", ""),
            ("usr/bin/mount", ""),
            ("usr/bin/umount", ""),
            ("proc/swaps", "Filename Type\n"),
            (
                "proc/net/route",
                "Iface Destination Gateway Flags RefCnt Use Metric Mask MTU Window IRTT\n\
                 eth0 00000000 010200C0 0003 0 0 0 00000000 0 0 0\ncni0 00002A0A 0 1 0 0 0 00FFFFFF 0 0 0\n",
            ),
            ("proc/sys/kernel/keys/root_maxkeys", "1000000\n"),
            ("proc/sys/fs/inotify/max_user_instances", "1024\n"),
            ("proc/sys/fs/nr_open", "1048576\n"),
            ("proc/7/comm", "chronyd\n"),
        ] {
            put(dir.path(), name, text);
        }
        dir
    }

    #[test]
    fn swap_that_is_accounted_needs_no_advice() {
        for file in ["init.scope/memory.swap.max", "memory/memory.memsw.limit_in_bytes"] {
            let dir = good();
            put(dir.path(), "proc/swaps", "Filename Type\n/dev/sda2 partition\n");
            put(dir.path(), &format!("sys/fs/cgroup/{file}"), "");
            let findings = vec![swap(&Host::at(dir.path()))];
            let text = Report { kernel: String::new(), source: String::new(), findings }.text();
            assert!(text.contains("- swap: on\n"), "{text}");
        }
    }

    #[test]
    fn each_problem_is_reported_separately() {
        for (name, text, finding, part) in [
            ("proc/self/mounts", "proc /proc proc rw 0 0\n", "cgroups", "not mounted"),
            ("sys/fs/cgroup/cgroup.controllers", "cpuset cpu io pids\n", "cgroups", "without memory"),
            ("proc/swaps", "Filename Type\n/dev/sda2 partition\n", "swap", "on"),
            (
                "proc/net/route",
                "Iface\neth0 00002B0A 0 1 0 0 0 00F0FFFF 0 0 0\n",
                "networks of pods and services",
                "10.43.0.0/20 via eth0 (--service-cidr)",
            ),
            ("proc/sys/kernel/keys/root_maxkeys", "200\n", "kernel.keys.root_maxkeys", "200"),
            ("proc/sys/fs/inotify/max_user_instances", "128\n", "fs.inotify.max_user_instances", "128"),
            ("proc/sys/fs/nr_open", "1024\n", "fs.nr_open", "1024"),
            ("proc/sys/kernel/osrelease", "5.4.0-150-generic\n", "kernel version", "5.4"),
            ("proc/7/comm", "sh\n", "clock", "no time daemon"),
            ("sys/module/apparmor/parameters/enabled", "Y\n", "apparmor", "apparmor_parser not found"),
        ] {
            let dir = good();
            let missing = |host: &Host| -> Vec<Finding> {
                findings(host).into_iter().filter(|finding| finding.state != State::Good).collect()
            };
            assert_eq!(missing(&Host::at(dir.path())), []);
            put(dir.path(), name, text);
            let found = missing(&Host::at(dir.path()));
            assert_eq!(found.len(), 1, "{name}: {found:?}");
            assert!(found[0].name == finding && found[0].found.contains(part), "{:?}", found[0]);
        }
    }

    #[test]
    fn the_host_gw_routes_of_a_running_node_are_no_conflict() {
        let dir = good();
        put(dir.path(), "proc/net/route", "Iface\neth0 00012A0A 020200C0 3 0 0 0 00FFFFFF 0 0 0\n");
        let is_good = || findings(&Host::at(dir.path())).iter().all(|finding| finding.state == State::Good);
        assert!(!is_good());
        put(dir.path(), "run/skiff/containerd/containerd.sock", "");
        assert!(is_good());
    }

    #[test]
    fn controllers_of_both_versions_count() {
        let dir = good();
        put(
            dir.path(),
            "proc/self/mounts",
            "cgroup /sys/fs/cgroup/cpu,cpuacct cgroup rw,cpu,cpuacct 0 0\ncgroup /sys/fs/cgroup/memory cgroup rw,memory 0 0\n\
             cgroup2 /sys/fs/cgroup/unified cgroup2 rw 0 0\n",
        );
        put(dir.path(), "sys/fs/cgroup/unified/cgroup.controllers", "cpuset pids\n");
        let found = cgroups(&Host::at(dir.path()));
        assert!(found.state == State::Good && found.found.starts_with("v1 and v2"), "{found:?}");
    }

    #[test]
    fn only_necessary_findings_fail() {
        let dir = good();
        let report = |dir: &Path| Report {
            kernel: "6.1".to_owned(),
            source: "none".to_owned(),
            findings: findings(&Host::at(dir)),
        };
        put(dir.path(), "proc/swaps", "Filename Type\n/dev/sda2 partition\n");
        assert!(report(dir.path()).text().ends_with("STATUS: pass\n"));
        for program in ["usr/sbin/iptables", "usr/sbin/nft"] {
            std::fs::remove_file(dir.path().join(program)).unwrap();
        }
        let report = report(dir.path());
        assert!(report.text().contains("- nft: missing (fail): Services"), "{}", report.text());
        assert!(report.text().ends_with("STATUS: 1 (fail)\n") && report.json()["status"] == "fail");
    }
}
