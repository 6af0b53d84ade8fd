//! The cgroupfs driver against this machine's kernel, below a cgroup root that the test removes.

use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io::BufRead, io::BufReader, io::Write};

use skiff_cgroups::{Cgroups, Driver, Limits, Qos, mountinfo};
use skiff_test_support::needs::{Need, require};

/// The test's cgroup root, in every hierarchy.
struct Root(Vec<PathBuf>);

impl Drop for Root {
    fn drop(&mut self) {
        fn remove(dir: &Path) {
            fs::read_dir(dir).into_iter().flatten().flatten().for_each(|entry| remove(&entry.path()));
            let _ = fs::remove_dir(dir);
        }
        self.0.iter().for_each(|dir| remove(dir));
    }
}

#[test]
fn a_pod_is_limited_measured_and_removed() {
    require(Need::Cgroups);
    let name = format!("skiff-cgroups-test-{}", std::process::id());
    let mounts = mountinfo::read().unwrap().into_iter();
    let hierarchies: Vec<_> = mounts
        .filter(|mount| {
            mount.fs_type.starts_with("cgroup") && mount.mount_point.starts_with("/sys/fs/cgroup")
        })
        .map(|mount| mount.mount_point)
        .collect();
    let root = Root(hierarchies.iter().map(|hierarchy| hierarchy.join(&name)).collect());
    for dir in &root.0 {
        fs::create_dir(dir).unwrap();
    }
    let cgroups = Cgroups::detect(Driver::Cgroupfs, &format!("/{name}")).unwrap();
    let allocatable = Limits { memory: Some(1 << 30), pids: Some(i64::MAX), ..Limits::default() };
    cgroups.set_up(&allocatable).unwrap();

    let (qos, uid) = (Qos::Burstable, "0a-1b");
    assert_eq!(cgroups.pod_parent(qos, uid), format!("/{name}/kubepods/burstable/pod0a-1b"));
    let unlimited = Limits { cpu_shares: Some(2), ..Limits::default() };
    let limited = Limits {
        cpu_shares: Some(999),
        cpu_quota: Some(50_000),
        memory: Some(64 << 20),
        pids: Some(50),
        ..Limits::default()
    };
    for limits in [&limited, &unlimited, &limited] {
        cgroups.ensure_pod(qos, uid, limits).unwrap();
        assert_eq!(&cgroups.pod_limits(qos, uid).unwrap(), limits);
    }
    cgroups.ensure_pod(Qos::Guaranteed, "../other", &unlimited).unwrap();
    assert_eq!(cgroups.pod_uids().unwrap(), ["../other", uid]);

    // As a runtime does: a cgroup below the pod's, also in the hierarchies that the kubelet leaves alone.
    let script = "read -r _; x=$(head -c 4000000 /dev/zero | tr '\\0' x); echo; read -r _";
    let mut shell = Command::new("sh");
    let mut child = shell.args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let pods: Vec<_> = root.0.iter().map(|dir| dir.join("kubepods/burstable/pod0a-1b")).collect();
    for pod in &pods {
        fs::create_dir_all(pod.join("container")).unwrap();
        // A v1 cpuset takes the process only if it has inherited CPUs, which the pod's has.
        let is_v1_cpuset = !cgroups.is_v2() && pod.join("cpuset.cpus").exists();
        let cgroup = if is_v1_cpuset { pod.clone() } else { pod.join("container") };
        fs::write(cgroup.join("cgroup.procs"), child.id().to_string()).unwrap();
    }
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"\n").unwrap();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();

    let usage = cgroups.pod_usage(qos, uid).unwrap();
    assert!(usage.cpu_nanos > 0 && usage.page_faults > 0 && usage.rss_bytes > 2 << 20, "{usage:?}");
    assert!((2 << 20..=usage.memory_bytes).contains(&usage.working_set_bytes), "{usage:?}");
    assert!(cgroups.pods_usage().unwrap().cpu_nanos >= usage.cpu_nanos);
    assert!(cgroups.node_usage().unwrap().working_set_bytes > usage.working_set_bytes);

    for freezer in pods.iter().map(|pod| pod.join("container/freezer.state")).filter(|file| file.exists()) {
        fs::write(freezer, "FROZEN").unwrap();
    }
    cgroups.remove_pod(uid).unwrap();
    assert_eq!(child.wait().unwrap().signal(), Some(9));
    assert!(pods.iter().all(|pod| !pod.exists()));
    assert!(cgroups.pod_usage(qos, uid).unwrap_err().is_not_found());
    cgroups.remove_pod(uid).unwrap();
    assert_eq!(cgroups.pod_uids().unwrap(), ["../other"]);
}
