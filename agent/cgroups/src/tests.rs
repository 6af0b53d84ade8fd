//! Layouts against trees of plain files, and systemd against a `busctl` that records its arguments.
//! tests/kernel.rs has the real kernel.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use super::*;

/// A stand-in for /sys/fs/cgroup.
struct Tree(tempfile::TempDir);

impl Tree {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn put(&self, path: &str, content: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn get(&self, path: &str) -> String {
        fs::read_to_string(self.0.path().join(path)).unwrap()
    }

    /// `mounts` are the path below the tree, the filesystem and its options.
    fn layout(&self, mounts: &[(&str, &str, &str)]) -> Result<Layout, Error> {
        let base = self.0.path().display();
        let line = |(path, kind, options): &(&str, &str, &str)| {
            format!("36 27 0:32 /docker/abc {base}{path} rw shared:1 - {kind} none rw,{options}\n")
        };
        let table: String = mounts.iter().map(line).collect();
        Layout::detect(&mountinfo::parse(table.as_bytes()), self.0.path())
    }

    /// A v2 tree in which the files of `cgroups` are there, as the kernel would make them.
    fn v2(cgroups: &[&str]) -> Self {
        let tree = Self::new();
        tree.put("cgroup.controllers", "cpuset cpu memory hugetlb pids rdma\n");
        tree.put("cgroup.subtree_control", "");
        for cgroup in cgroups {
            let files = "cgroup.subtree_control cpu.weight cpu.max memory.max pids.max hugetlb.2MB.max \
                         hugetlb.2MB.rsvd.max hugetlb.1GB.max";
            files.split(' ').for_each(|file| tree.put(&format!("{cgroup}/{file}"), ""));
        }
        tree
    }

    fn cgroups(&self, systemd: Option<Systemd>) -> Cgroups {
        Cgroups::new(self.layout(&[("", "cgroup2", "nsdelegate")]).unwrap(), systemd, "/").unwrap()
    }

    /// A `busctl` that logs from the method on, and then runs `script` in the tree with the method in `$8`.
    fn busctl(&self, script: &str) -> Option<Systemd> {
        let root = self.0.path().display();
        self.put("script", &format!("#!/bin/sh\ncd '{root}'\n(shift 7; echo \"$*\" >>calls)\n{script}\n"));
        // A file that this process wrote may still be open in another test's fork, and then cannot be run.
        let program = self.0.path().join("busctl");
        let copied =
            std::process::Command::new("cp").arg(self.0.path().join("script")).arg(&program).status();
        assert!(copied.unwrap().success());
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        Some(Systemd::new(program))
    }
}

fn limits() -> Limits {
    Limits {
        cpu_shares: Some(1024),
        cpu_quota: Some(12_300),
        memory: Some(64 << 20),
        pids: Some(100),
        hugepages: [(2 << 20, 4 << 20)].into(),
    }
}

#[test]
fn millicores_convert_as_upstream() {
    assert_eq!([-1, 0, 1, 100, 1000, i64::MAX].map(shares), [2, 2, 2, 102, 1024, 262_144]);
    assert_eq!([0, 5, 250, i64::MAX].map(quota), [0, 1000, 25_000, i64::MAX]);
}

#[test]
fn mountinfo_is_unescaped() {
    let mounts = mountinfo::parse(b"1 2 0:3 / /a\\040b\\134\xff rw - tmpfs - rw,size=4k\nrubbish\n");
    assert_eq!(mounts.len(), 1);
    assert_eq!(mounts[0].mount_point.as_os_str().as_encoded_bytes(), b"/a b\\\xff");
    assert_eq!((&*mounts[0].fs_type, &*mounts[0].super_options), ("tmpfs", "rw,size=4k"));
}

#[test]
fn names_are_upstreams_and_any_uid_stays_in_its_folder() {
    let name = |root| CgroupName::parse_root(root).unwrap().child("kubepods");
    let pod = name("/").child("burstable").pod("12-ab");
    assert_eq!(pod.path(Driver::Cgroupfs), Path::new("kubepods/burstable/pod12-ab"));
    assert_eq!(
        pod.path(Driver::Systemd),
        Path::new("kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod12_ab.slice")
    );
    assert_eq!(name("/a/b-c/").slice(), "a-b_c-kubepods.slice");
    assert_eq!(name("/a.slice/a-b.slice").path(Driver::Systemd), name("/a/b").path(Driver::Systemd));
    for root in ["a", "/a/../b", "/a b"] {
        assert!(matches!(CgroupName::parse_root(root), Err(Error::InvalidRoot(_))), "{root}");
    }
    for driver in [Driver::Cgroupfs, Driver::Systemd] {
        for uid in ["12-ab", "12_ab", "/../../x", "a b\n\0é", "x.slice"] {
            let path = name("/").pod(uid).path(driver);
            assert_eq!(path.parent().unwrap(), name("/").path(driver));
            let folder = path.file_name().unwrap().to_str().unwrap();
            assert_eq!(name("/").pod_uid(folder, driver).as_deref(), Some(uid));
        }
        for other in ["burstable", "kubepods-burstable.slice", "other-pod1.slice", "pod.6"] {
            assert_eq!(name("/").pod_uid(other, driver), None);
        }
    }
}

#[test]
fn v1_hierarchies_may_be_co_mounted_covered_or_missing() {
    let tree = Tree::new();
    let cpu = ("/cpu,cpuacct", "cgroup", "cpu,cpuacct");
    let (memory, tmpfs) = (("/memory", "cgroup", "memory"), ("", "tmpfs", "mode=755"));
    let layout =
        tree.layout(&[("", "cgroup2", ""), tmpfs, cpu, memory, ("/unified", "cgroup2", "")]).unwrap();
    assert!(!layout.is_v2());
    assert_eq!(layout.cpu_accounting_dir("a".as_ref()), tree.0.path().join("cpu,cpuacct/a"));
    assert_eq!(layout.optional_dir("pids", "a".as_ref()), None);
    assert_eq!(layout.all_dirs("a".as_ref()).count(), 3);

    assert!(matches!(tree.layout(&[cpu, memory, tmpfs]), Err(Error::NotMounted(_))));
    let cpuset = ("/cpuset", "cgroup", "cpuset");
    assert!(matches!(tree.layout(&[cpuset, memory]), Err(Error::MissingController("cpu"))));
    assert!(tree.layout(&[cpu]).unwrap_err().to_string().contains("cgroup_enable=memory"));
    tree.put("cgroup.controllers", "cpuset cpu io pids\n");
    assert!(matches!(tree.layout(&[("", "cgroup2", "")]), Err(Error::MissingController("memory"))));
}

#[test]
fn v2_limits_are_written_read_and_lifted() {
    let tree =
        Tree::v2(&["kubepods", "kubepods/burstable", "kubepods/besteffort", "kubepods/burstable/poda"]);
    let cgroups = tree.cgroups(None);
    cgroups.set_up(&Limits { memory: Some(1 << 30), ..Limits::default() }).unwrap();
    assert_eq!(tree.get("cgroup.subtree_control"), "+cpu +cpuset +memory +pids +hugetlb");
    assert_eq!(tree.get("kubepods/memory.max"), "1073741824");
    assert_eq!(tree.get("kubepods/hugetlb.2MB.max"), "");
    assert_eq!(tree.get("kubepods/besteffort/cpu.weight"), "1");

    let pod = || {
        ["cpu.weight", "cpu.max", "memory.max", "pids.max", "hugetlb.2MB.max", "hugetlb.1GB.max"]
            .map(|file| tree.get(&format!("kubepods/burstable/poda/{file}")))
    };
    tree.put("kubepods/burstable/cgroup.subtree_control", "cpuset cpu pids\n");
    cgroups.ensure_pod(Qos::Burstable, "a", &limits()).unwrap();
    assert_eq!(tree.get("kubepods/burstable/cgroup.subtree_control"), "+memory +hugetlb");
    assert_eq!(pod(), ["39", "12300 100000", "67108864", "100", "4194304", "0"]);
    assert_eq!(tree.get("kubepods/burstable/poda/cgroup.subtree_control"), "");
    let read = cgroups.pod_limits(Qos::Burstable, "a").unwrap();
    assert_eq!(read.v2_weight(), 39);
    assert_eq!(read, Limits { cpu_shares: Some(999), ..limits() });
    cgroups.ensure_pod(Qos::Burstable, "a", &Limits::default()).unwrap();
    assert_eq!(pod(), ["100", "max 100000", "max", "max", "0", "0"]);
    assert_eq!(cgroups.pod_uids().unwrap(), ["a"]);

    assert!(!cgroups.has_swap_accounting());
    tree.put("kubepods/memory.swap.max", "max");
    assert!(cgroups.has_swap_accounting());
    assert_eq!(cgroups.swap_usage("/kubepods/pod1"), None);
    tree.put("kubepods/pod1/memory.swap.current", "9");
    tree.put("kubepods/pod1/c/memory.swap.current", "7");
    assert_eq!(cgroups.swap_usage("/kubepods/pod1"), Some((9, vec![("c".to_owned(), 7)])));
}

#[test]
fn only_a_containers_root_cgroup_is_evacuated() {
    let tree = Tree::v2(&["kubepods", "kubepods/poda"]);
    tree.put("cgroup.procs", "7\n0\n");
    tree.put("init/cgroup.procs", "");
    tree.cgroups(None).ensure_pod(Qos::Guaranteed, "a", &limits()).unwrap();
    assert_eq!(tree.get("init/cgroup.procs"), "");
    tree.put("cgroup.type", "domain\n");
    tree.cgroups(None).ensure_pod(Qos::Guaranteed, "a", &limits()).unwrap();
    assert_eq!(tree.get("init/cgroup.procs"), "7");
}

#[test]
fn v2_usage_with_and_without_memory_current() {
    let tree = Tree::v2(&[]);
    tree.put("cpu.stat", "usage_usec 5\nuser_usec 3\n");
    tree.put("memory.stat", "anon_thp 1\nanon 100\nfile 50\ninactive_file 30\npgfault 9\npgmajfault 2\n");
    let cgroups = tree.cgroups(None);
    let expected = Usage {
        cpu_nanos: 5000,
        memory_bytes: 150,
        working_set_bytes: 120,
        rss_bytes: 100,
        page_faults: 9,
        major_page_faults: 2,
    };
    assert_eq!(cgroups.node_usage().unwrap(), expected);
    tree.put("memory.current", "20\n");
    assert_eq!(cgroups.node_usage().unwrap(), Usage { memory_bytes: 20, working_set_bytes: 0, ..expected });
    assert!(cgroups.pods_usage().unwrap_err().is_not_found());
}

const SLICE: &str = "kubepods.slice/kubepods-poda_b.slice";

#[test]
fn a_slice_is_started_updated_and_stopped() {
    let tree = Tree::v2(&["kubepods.slice", "template"]);
    let script = format!("case $8 in Start*) mv template {SLICE};; Stop*) rm {SLICE}/*;; esac");
    let cgroups = tree.cgroups(tree.busctl(&script));
    assert_eq!(cgroups.pod_parent(Qos::Guaranteed, "a-b"), format!("/{SLICE}"));
    cgroups.ensure_pod(Qos::Guaranteed, "a-b", &limits()).unwrap();
    cgroups.ensure_pod(Qos::Guaranteed, "a-b", &limits()).unwrap();
    assert_eq!(tree.get(&format!("{SLICE}/cpu.max")), "13000 100000");
    cgroups.ensure_pod(Qos::Guaranteed, "a-b", &Limits { memory: None, ..limits() }).unwrap();
    assert_eq!(cgroups.pod_uids().unwrap(), ["a-b"]);
    cgroups.remove_pod("a-b").unwrap();
    assert!(cgroups.pod_uids().unwrap().is_empty());

    let common = "CPUAccounting b true MemoryAccounting b true TasksAccounting b true CPUWeight t 39 \
                  CPUQuotaPerSecUSec t 130000 MemoryMax t";
    let unit = "kubepods-poda_b.slice";
    let expected = format!(
        "StartTransientUnit ssa(sv)a(sa(sv)) {unit} replace 8 {common} 67108864 TasksMax t 100 \
         DefaultDependencies b false 0\n\
         SetUnitProperties sba(sv) {unit} true 7 {common} 18446744073709551615 TasksMax t 100\n\
         StopUnit ss {unit} replace\n"
    );
    assert_eq!(tree.get("calls"), expected);
}

#[test]
fn a_loaded_slice_is_taken_over_and_a_refusal_is_reported() {
    let tree = Tree::v2(&["kubepods.slice", "template"]);
    let ensure =
        |script: &str| tree.cgroups(tree.busctl(script)).ensure_pod(Qos::Guaranteed, "a-b", &limits());
    let error = ensure("echo Access denied >&2; exit 1").unwrap_err().to_string();
    assert!(error.contains("StartTransientUnit of kubepods-poda_b.slice failed: Access denied"), "{error}");
    ensure(&format!("case $8 in StartTransientUnit) exit 1;; StartUnit) mv template {SLICE};; esac"))
        .unwrap();
    assert_eq!(tree.get(&format!("{SLICE}/memory.max")), "67108864");
}

#[test]
fn both_versions_give_the_same_stats_and_none_for_a_missing_cgroup() {
    let pressure = "some avg10=0.00 total=9000\nfull avg10=0.00 total=8000\n";
    let (v1, v2) = (Tree::new(), Tree::v2(&[]));
    for (file, text) in [
        (
            "cpu.stat",
            "user_usec 30000\nsystem_usec 10000\nnr_periods 7\nnr_throttled 5\nthrottled_usec 2000\n",
        ),
        ("memory.stat", "file_mapped 11\nfile 12\n"),
        ("memory.swap.current", "13\n"),
        ("memory.events", "max 14\noom 1\noom_kill 2\n"),
        ("io.stat", "7:0 8:16 rbytes=512 wbytes=4096 rios=1 wios=3 dbytes=0 dios=0\n7:1 \n"),
        ("io.pressure", pressure),
    ] {
        v2.put(&format!("pod/crio-abc.scope/{file}"), text);
    }
    v2.put("pod/crio-conmon-abc.scope/cpu.stat", "");
    for (hierarchy, file, text) in [
        ("cpu", "cpu.stat", "nr_periods 7\nnr_throttled 5\nthrottled_time 2000000\n"),
        ("cpu", "cpuacct.stat", "user 3\nsystem 1\n"),
        (
            "memory",
            "memory.stat",
            "total_cache 12\ntotal_mapped_file 11\ntotal_swapcached 1\ntotal_swap 13\n",
        ),
        ("memory", "memory.failcnt", "14\n"),
        ("memory", "memory.oom_control", "oom_kill_disable 0\noom_kill 2\n"),
        ("blkio", "blkio.throttle.io_serviced_recursive", "8:16 Read 1\n8:16 Write 3\nTotal 4\n"),
        ("blkio", "blkio.throttle.io_service_bytes_recursive", "8:16 Read 512\n8:16 Write 4096\n"),
        ("unified", "io.pressure", pressure),
    ] {
        v1.put(&format!("{hierarchy}/pod/abc/{file}"), text);
    }
    let layout = v1.layout(&[
        ("/unified", "cgroup2", "nsdelegate"),
        ("/cpu", "cgroup", "cpu,cpuacct"),
        ("/memory", "cgroup", "memory"),
        ("/blkio", "cgroup", "blkio"),
    ]);
    let millis = |millis| Some(std::time::Duration::from_millis(millis));
    let expected = Stats {
        periods: Some(7),
        throttled_periods: Some(5),
        throttled: millis(2),
        user: millis(30),
        system: millis(10),
        mapped_file_bytes: Some(11),
        cache_bytes: Some(12),
        swap_bytes: Some(13),
        limit_hits: Some(14),
        oom_kills: Some(2),
        io: [("8:16".to_owned(), DeviceIo { reads: 1, writes: 3, read_bytes: 512, written_bytes: 4096 })]
            .into(),
        io_pressure: Pressure { some: millis(9), full: millis(8) },
        ..Stats::default()
    };
    for cgroups in [Cgroups::new(layout.unwrap(), None, "/").unwrap(), v2.cgroups(None)] {
        assert_eq!(cgroups.stats(&cgroups.container_path("/pod", "abc").unwrap()), expected);
        assert_eq!(cgroups.stats("/gone"), Stats::default());
    }
}
