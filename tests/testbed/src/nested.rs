//! A host cluster with the chart `skiff-clusters`, installed by the real Helm, and the clusters within it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use serde_json::Value;
use skiff_test_support::tools::{self, Finished};

use crate::{Cluster, Image, Kubectl, Options, Session, eventually, expect_eq, items, runtime_bin};

/// The chart's default.
pub const REPOSITORY: &str = "skiff.invalid/skiff";
/// Where the controller runs.
pub const NAMESPACE: &str = "skiff-system";
const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/charts/skiff-clusters");
const VERSION: &str = include_str!("../../../VERSION");
const RUNTIME: [&str; 8] =
    ["containerd", "containerd-shim-runc-v2", "ctr", "runc", "bridge", "host-local", "loopback", "portmap"];

/// The name of the image that the chart runs.
pub fn image_name() -> String {
    format!("{REPOSITORY}:{}", VERSION.trim().replace('+', "-"))
}

/// The binary under test with the tests' runtime, laid out as the image of a release.
fn image(skiff: &Path) -> Image {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let stripped = folder.path().join("skiff");
    Finished::from(Command::new("strip").arg("-o").arg(&stripped).arg(skiff).output().expect("strip runs"))
        .ok();
    let mut image = Image::busybox(&image_name()).installed("/usr/local/bin/skiff", &stripped);
    for program in RUNTIME {
        image = image.installed(&format!("/usr/local/lib/skiff/bin/{program}"), &runtime_bin().join(program));
    }
    image.installed("/usr/sbin/nft", "/usr/sbin/nft".as_ref())
}

/// The file name and the content of the image's archive; built once.
fn archive(skiff: &Path) -> &'static (&'static str, Vec<u8>) {
    static ARCHIVE: OnceLock<(&str, Vec<u8>)> = OnceLock::new();
    ARCHIVE.get_or_init(|| match std::env::var_os("SKIFF_TEST_IMAGE") {
        Some(path) => ("skiff.tar.zst", std::fs::read(path).expect("the file of SKIFF_TEST_IMAGE")),
        None => ("skiff.tar", image(skiff).archive()),
    })
}

/// A cluster that runs the controller.
#[derive(Debug)]
pub struct HostCluster {
    /// The host itself.
    pub cluster: Cluster,
    skiff: PathBuf,
}

impl HostCluster {
    /// Starts a cluster, and installs the chart.
    pub fn start(skiff: &Path, options: Options<'_>) -> HostCluster {
        let host = HostCluster { cluster: Cluster::start(skiff, options), skiff: skiff.to_owned() };
        let (file, content) = archive(skiff);
        host.cluster
            .nodes()
            .for_each(|node| node.host.write(&format!("/var/lib/skiff/agent/images/{file}"), content));
        host.cluster.nodes().for_each(|node| node.wait_for_image(&image_name()));
        let install =
            ["install", "clusters", CHART, "--create-namespace", "--namespace", NAMESPACE, "--wait"];
        Session::start(host.command(&tools::kubernetes("helm")).args(install)).finish().ok();
        host
    }

    /// Where commands run, and so where kubeconfigs are written.
    pub fn dir(&self) -> &Path {
        self.cluster.server().host.dir()
    }

    /// A program in the lab's network, as the host's administrator.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = self.cluster.lab.command(program);
        command.current_dir(self.dir()).env("HOME", self.dir()).env("KUBECONFIG", self.cluster.kubeconfig());
        command
    }

    /// Starts `skiff cluster`; `line` is split at spaces.
    pub fn start_cli(&self, line: &str) -> Session {
        Session::start(self.command(&self.skiff).arg("cluster").args(line.split_whitespace()))
    }

    /// Runs it to its end.
    #[track_caller]
    pub fn cli(&self, line: &str) -> Finished {
        self.start_cli(line).finish()
    }

    /// `skiff cluster create NAME --namespace NAMESPACE FLAGS`.
    #[track_caller]
    pub fn create(&self, namespace: &str, name: &str, flags: &str) -> Guest<'_> {
        let guest = self.guest(namespace, name);
        self.cli(&format!("create {name} --namespace {namespace} {flags}")).ok();
        guest
    }

    /// A cluster whose kubeconfig is, or will be, where the CLI writes it.
    pub fn guest(&self, namespace: &str, name: &str) -> Guest<'_> {
        let kubeconfig = self.dir().join(format!("{namespace}-{name}-kubeconfig.yaml"));
        Guest { host: self, namespace: namespace.to_owned(), name: name.to_owned(), kubeconfig }
    }
}

/// A cluster within the host.
#[derive(Debug)]
pub struct Guest<'a> {
    /// Its host.
    pub host: &'a HostCluster,
    /// Its namespace there.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its administrator's kubeconfig.
    pub kubeconfig: PathBuf,
}

impl Guest<'_> {
    /// kubectl in its namespace `default`.
    pub fn kubectl(&self) -> Kubectl<'_> {
        Kubectl { kubeconfig: Some(&self.kubeconfig), ..self.host.cluster.kubectl("default") }
    }

    /// kubectl in its namespace on the host.
    pub fn on_host(&self) -> Kubectl<'_> {
        self.host.cluster.kubectl(&self.namespace)
    }

    /// Runs a command of `skiff cluster` for it.
    #[track_caller]
    pub fn cli(&self, command: &str, flags: &str) -> Finished {
        self.host.cli(&format!("{command} {} --namespace {} {flags}", self.name, self.namespace))
    }

    /// Its Cluster object.
    pub fn object(&self) -> Result<Value, String> {
        self.host
            .cluster
            .api
            .get(&format!("/apis/k3k.io/v1beta1/namespaces/{}/clusters/{}", self.namespace, self.name))
    }

    /// Waits until the controller has found the newest spec to be in a phase; returns the message.
    #[track_caller]
    pub fn wait_phase(&self, phase: &str) -> String {
        eventually(&format!("{} is {phase}", self.name), || {
            let cluster = self.object()?;
            let ready = crate::condition(&cluster, "Ready");
            expect_eq(&ready["observedGeneration"], &cluster["metadata"]["generation"])?;
            crate::require(cluster["status"]["phase"] == phase, ready)?;
            Ok(crate::text(&ready["message"]).to_owned())
        })
    }

    /// Its pods of a component on the host: `server`, `agent`, `kubelet` or `workload`.
    pub fn host_pods(&self, component: &str) -> Result<Vec<crate::Pod>, String> {
        let selector = format!("k3k.io/clusterName%3D{},skiff.io/component%3D{component}", self.name);
        let list = self
            .host
            .cluster
            .api
            .get(&format!("/api/v1/namespaces/{}/pods?labelSelector={selector}", self.namespace))?;
        Ok(items(&list["items"]).iter().cloned().map(crate::Pod).collect())
    }
}

impl Drop for Guest<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let show = |kubectl: Kubectl<'_>, line: &str| {
            let Finished { stdout, stderr, .. } = kubectl.run(&format!("{line} --request-timeout=10s"));
            eprintln!("--- {}: kubectl {line}\n{stdout}{stderr}", self.name);
        };
        show(self.on_host(), "get clusters.k3k.io,pods,services,pvc,events -o wide");
        show(self.on_host(), &format!("logs --prefix --tail=25 -l cluster={}", self.name));
        show(self.host.cluster.kubectl(NAMESPACE), "logs --tail=25 deployment/skiff-cluster-controller");
        if self.kubeconfig.exists() {
            show(self.kubectl(), "get nodes,pods,services,pvc,events -A -o wide");
        }
    }
}
