//! `skiff server` or `skiff agent` on a host.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use parking_lot::Mutex;

use crate::{Host, Image, Process, eventually};

/// Thresholds that the state of the machine's own disk and memory does not reach.
const KUBELET_ARGS: [&str; 3] = [
    "eviction-hard=memory.available<1Mi,nodefs.available<1Mi,imagefs.available<1Mi",
    "image-gc-high-threshold=100",
    "image-gc-low-threshold=99",
];

/// A host with Skiff on it, with its default folders.
#[derive(Debug)]
pub struct Node {
    /// The host.
    pub host: Host,
    skiff: PathBuf,
    arguments: Vec<String>,
    kubelet_args: Mutex<BTreeMap<String, String>>,
    pid: Mutex<Option<u32>>,
    started: Mutex<Instant>,
}

impl Node {
    /// The socket of its containerd.
    pub const CONTAINERD: &str = "/run/skiff/containerd/containerd.sock";

    /// The binary `skiff` with these arguments, not started yet.
    pub fn new(host: Host, skiff: &Path, arguments: Vec<String>) -> Node {
        let skiff = skiff.canonicalize().unwrap_or_else(|error| panic!("{}: {error}", skiff.display()));
        let started = Mutex::new(Instant::now());
        let node =
            Node { host, skiff, arguments, kubelet_args: Mutex::default(), pid: Mutex::default(), started };
        node.set_kubelet_args(&KUBELET_ARGS);
        node.set_kubelet_args(&[&format!("cgroup-root={}", node.host.cgroup_root())]);
        node
    }

    /// The name of its Node object.
    pub fn name(&self) -> String {
        self.host.name()
    }

    /// The API path of its Node object.
    pub fn path(&self) -> String {
        format!("/api/v1/nodes/{}", self.name())
    }

    /// Sets flags of the kubelet, as `name=value`, from the next start on.
    pub fn set_kubelet_args(&self, flags: &[&str]) {
        let flags = flags.iter().map(|flag| flag.split_once('=').expect("name=value"));
        self.kubelet_args.lock().extend(flags.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    /// The flags of its kubelet, as `name=value`.
    pub fn kubelet_args(&self) -> Vec<String> {
        self.kubelet_args.lock().iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Starts Skiff; it is not ready yet.
    pub fn start(&self) {
        self.start_with(&[]);
    }

    /// Starts Skiff with more flags, for this run.
    pub fn start_with(&self, flags: &[&str]) {
        let mut line = vec![self.skiff.display().to_string()];
        line.extend(self.arguments.iter().cloned());
        line.extend(flags.iter().map(|flag| (*flag).to_owned()));
        line.extend(self.kubelet_args().iter().map(|flag| format!("--kubelet-arg={flag}")));
        *self.started.lock() = Instant::now();
        let before = self.pid.lock().replace(self.host.daemon("skiff", &line));
        assert_eq!(before, None, "{} was started twice", self.name());
    }

    /// When Skiff was last started.
    pub fn started(&self) -> Instant {
        *self.started.lock()
    }

    /// Skiff's process id on the host. It must be running.
    #[track_caller]
    pub fn pid(&self) -> u32 {
        let pid = self.pid.lock().expect("it was started");
        assert!(self.host.runs(pid), "skiff on {} has ended", self.name());
        pid
    }

    /// Whether Skiff was started and has not ended.
    pub fn is_running(&self) -> bool {
        self.pid.lock().is_some_and(|pid| self.host.runs(pid))
    }

    /// Whether Skiff has ended by itself.
    pub fn has_exited(&self) -> bool {
        self.pid.lock().is_some_and(|pid| !self.host.runs(pid))
    }

    /// Sends Skiff a signal, such as `KILL`, and waits for its end.
    #[track_caller]
    pub fn end(&self, signal: &str) {
        self.host.end(self.pid(), signal);
        *self.pid.lock() = None;
        self.host.forget_crashes();
    }

    /// Kills Skiff. Unlike [`Node::end`], it counts towards a server's crash loop.
    #[track_caller]
    pub fn crash(&self) {
        self.host.end(self.pid(), "KILL");
        *self.pid.lock() = None;
    }

    /// Kills Skiff, containerd and the containers, and leaves what a reboot leaves of a node: its disk.
    #[track_caller]
    pub fn lose_all_but_the_disk(&self) {
        self.end("KILL");
        self.host.kill_processes();
        let volatile = ["/run/skiff/", "/run/netns", "/run/containerd/", "/var/lib/kubelet/"];
        let is_volatile = |mount: &&String| volatile.iter().any(|prefix| mount.starts_with(prefix));
        for mount in self.host.mounts().iter().rev().filter(is_volatile) {
            self.host.script(&format!("umount --lazy {mount}"));
        }
        self.host
            .script("rm -rf /run/skiff /run/netns /run/containerd; ip link delete cni0; nft flush ruleset");
    }

    /// What Skiff has logged, in all its runs.
    pub fn log(&self) -> String {
        self.host.log("skiff")
    }

    /// Waits until containerd runs.
    #[track_caller]
    pub fn containerd(&self) -> Process {
        eventually("containerd runs", || {
            let mut processes = self.host.processes().into_iter();
            processes
                .find(|process| process.program() == "containerd")
                .ok_or_else(|| "it does not".to_owned())
        })
    }

    /// Stops Skiff and runs containerd as it did; gives containerd's process id.
    pub fn containerd_without_skiff(&self) -> u32 {
        let containerd = self.containerd();
        let environment =
            self.host.read(&format!("/proc/{}/environ", containerd.pid)).expect("its environment");
        self.end("TERM");
        self.host.end(containerd.pid, "TERM");
        let mut line = vec!["env"];
        line.extend(environment.split_terminator('\0'));
        line.extend(containerd.arguments.iter().map(String::as_str));
        self.host.daemon("containerd", &line)
    }

    /// What `ctr` prints in the namespace of Kubernetes. `line` is read by a shell.
    pub fn ctr(&self, line: &str) -> Result<String, String> {
        self.host.try_script(&format!("ctr --address {} --namespace k8s.io {line}", Node::CONTAINERD))
    }

    /// Whether containerd has an image.
    pub fn has_image(&self, name: &str) -> Result<bool, String> {
        Ok(self.ctr("images list --quiet")?.lines().any(|line| line == name))
    }

    /// The path on the host of the archive that [`Node::add_image`] writes.
    pub fn archive_path(image: &Image) -> String {
        format!("/var/lib/skiff/agent/images/{}.tar", image.name().replace(['/', ':'], "_"))
    }

    /// Drops an image's archive where Skiff imports it from.
    pub fn add_image(&self, image: &Image) {
        self.host.write(&Node::archive_path(image), image.archive());
    }

    /// Waits until containerd has an image.
    #[track_caller]
    pub fn wait_for_image(&self, name: &str) {
        eventually(&format!("{} has {name}", self.name()), || {
            crate::require(self.has_image(name)?, "not yet")
        });
    }

    /// The folders, mounts, cgroups and containers of the pod with a UID.
    pub fn traces(&self, uid: &str) -> Result<Vec<String>, String> {
        let mut traces = self.host.mounts();
        for folder in ["/var/lib/kubelet/pods", "/var/log/pods"] {
            traces.extend(self.host.list(folder).iter().map(|name| format!("{folder}/{name}")));
        }
        traces.extend(self.host.cgroups().iter().map(|dir| dir.display().to_string()));
        traces.retain(|trace| trace.contains(uid));
        let containers =
            self.ctr(&format!(r#"containers list --quiet 'labels."io.kubernetes.pod.uid"=={uid}'"#))?;
        traces.extend(containers.lines().map(|id| format!("container {id}")));
        Ok(traces)
    }

    /// Prints the ends of the logs.
    pub fn print_logs(&self) {
        let containerd = self.host.read("/var/lib/skiff/agent/containerd/containerd.log").unwrap_or_default();
        for (program, log, count) in [("skiff", self.log(), 40), ("containerd", containerd, 10)] {
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(count)..].join("\n");
            eprintln!("--- {program} on {} ({})\n{tail}", self.name(), self.host.dir().display());
        }
    }
}
