//! The commands of `docs/migrate-from-k3s.md`, on a host where upstream's kubelet and control plane run pods in K3s's
//! layout. `tests/takeover/host` has that host.

use skiff_test_support::tools::{kubernetes, oracle};
use skiff_testbed::{BUSYBOX, Host, Image, Lab, eventually, expect_eq, helm, require};

use crate::SKIFF;

const K3S: &str = "/var/lib/rancher/k3s";
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/takeover/host");
/// It names no version.
const CHART: &str = "{apiVersion: helm.cattle.io/v1, kind: HelmChart, metadata: {name: app, namespace: default}, \
                     spec: {chart: app, repo: 'http://10.77.0.1:8000'}}";
const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: new, annotations: \
                     {volume.kubernetes.io/selected-node: n1}}, spec: {storageClassName: local-path, accessModes: \
                     [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}";
/// Everything in the volumes of the pod db-0, through its Service.
const READ_ALL: &str = "kubectl exec ds/client -- sh -c 'for file in data/starts data/a part/a scratch/a secret/password \
                        settings; do timeout 5 wget -qO- 10.43.0.80/$file; done' | xargs";
const ALL: &str = "init init data part scratch secret settings";
const PODS: &str =
    "kubectl get pods -A -l 'app in (db, client, provisioner)' -o 'jsonpath={.items[*].metadata.uid}'";

/// The first `sh` block below a heading of the guide.
fn guide(heading: &str) -> &'static str {
    let (_, section) =
        include_str!("../../docs/migrate-from-k3s.md").split_once(&format!("\n## {heading}\n")).unwrap();
    section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0
}

/// A root shell on the host, with K3s's kubeconfig.
struct Shell(Host);

impl Shell {
    fn try_run(&self, script: &str) -> Result<String, String> {
        let script = format!("export PATH=/var/lib/bin:$PATH KUBECONFIG=/etc/rancher/k3s/k3s.yaml\n{script}");
        self.0.try_script(&script).map(|output| output.trim().to_owned())
    }

    #[track_caller]
    fn run(&self, script: &str) -> String {
        self.try_run(script).unwrap()
    }

    #[track_caller]
    fn wait(&self, script: &str, output: &str) {
        eventually(script, || expect_eq(self.try_run(script)?, output));
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let state = self.try_run("tail -n 20 ~/*.log /var/log/*.log; kubectl get pods,events -A || true");
            eprintln!("{}", state.unwrap_or_else(|error| error));
        }
    }
}

fn start_k3s(shell: &Shell) {
    let host = &shell.0;
    let sandbox = Image::busybox("docker.io/library/sandbox:1").entrypoint(&["sleep", "99999"]);
    host.write(&format!("{K3S}/agent/images/sandbox.tar"), sandbox.archive());
    host.write(&format!("{K3S}/agent/images/busybox.tar"), Image::busybox(BUSYBOX).archive());
    let spec =
        format!("spec: {{containers: [{{name: main, image: '{BUSYBOX}', command: [sleep, '9999']}}]}}");
    host.write(
        &format!("{K3S}/agent/pod-manifests/static.yaml"),
        format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: static}}\n{spec}"),
    );
    let [kubelet, etcd] =
        [kubernetes("kubelet"), oracle().etcd].map(|path| path.parent().unwrap().display().to_string());
    shell.run(&format!(
        "sh {FILES}/install.sh {kubelet} {etcd} {SKIFF} {} cgroup-root={} 'eviction-hard=nodefs.available<1Mi' \
            image-gc-high-threshold=100
        mkdir -p {K3S}/storage/pvc-1_default_data-db-0 {K3S}/server/manifests
        touch {K3S}/server/manifests/coredns.yaml.skip {K3S}/server/manifests/local-storage.yaml.skip
        systemctl start k3s",
        host.address(),
        host.cgroup_root()
    ));
    eventually("K3s has started", || host.read("/run/k3s-started"));
    shell.run(&format!("sed 's,IMAGE,\"{BUSYBOX}\",' {FILES}/workloads.yaml | kubectl create -f -"));
    shell.wait("kubectl get pods -A --no-headers | grep -c '1/1 *Running\\|Completed'", "6");
    shell.run(
        "kubectl exec db-0 -- sh -ec 'for name in data part scratch; do echo $name > /srv/$name/a; done'",
    );
}

/// Installs a chart as K3s would have before its repository got a newer version.
fn install_chart(shell: &Shell) {
    let template = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: app}\n\
                    data: {is: '{{ .Chart.Version }} {{ .Release.Revision }}'}";
    for version in ["1.0.0", "2.0.0"] {
        let archive = helm::chart("app", version, &[("templates/app.yaml", template)]);
        shell.0.write(&format!("/var/lib/charts/app-{version}.tgz"), archive);
    }
    shell.0.write(&format!("{K3S}/server/manifests/app.yaml"), format!("---\n{CHART}"));
    shell.0.write(&format!("{K3S}/agent/images/helm.tar"), helm::image().archive());
    shell.0.daemon("charts", &["busybox", "httpd", "-f", "-p", "8000", "-h", "/var/lib/charts"]);
    shell.run(&format!(
        "cd /var/lib/charts; helm repo index .; helm install app app-1.0.0.tgz
        kubectl create -f {K3S}/server/manifests/app.yaml"
    ));
}

#[test]
#[ignore = "run by make soak"]
fn the_pods_of_upstreams_kubelet_run_again_by_the_guide_soak() {
    let lab = Lab::start();
    let shell = Shell(lab.host(1, None));
    start_k3s(&shell);
    install_chart(&shell);
    let pods = shell.run(PODS);
    assert!(shell.try_run("skiff takeover --remove-k3s").unwrap_err().contains("no finished takeover"));

    let output = shell.run(guide("One server"));
    for note in [
        "default/app names no exact version, and stays at 1.0.0",
        "your CoreDNS in charge",
        "provisioner stays in charge",
    ] {
        assert!(output.contains(note), "{output}");
    }
    shell.wait(READ_ALL, ALL);
    shell.wait("kubectl exec static-n1 -- timeout 5 wget -qO- 10.43.0.10:53", "edited");

    let release = "kubectl get configmap app -o 'jsonpath={.data.is}'";
    shell.wait(release, "1.0.0 2");
    shell.run("kubectl annotate helmchart app helm.skiff.io/pinned-version-");
    shell.wait(release, "2.0.0 3");
    assert_eq!(shell.run(PODS), pods, "no controller has replaced its pods");

    let phase = "kubectl get pvc new -o 'jsonpath={.status.phase}'";
    shell.run(&format!("printf -- '---\\n{CLAIM}' | kubectl create -f -"));
    eventually("the claim is left alone", || {
        require(shell.0.log("skiff").contains("claims are left to"), "not yet")
    });
    assert_eq!(shell.run(phase), "Pending");
    shell.run("kubectl -n kube-system delete deployment local-path-provisioner");
    shell.wait(phase, "Bound");

    let restarts = "kubectl get pod db-0 -o 'jsonpath={.status.containerStatuses[0].containerID}'";
    let container = shell.run(restarts);
    let output = shell.run(guide("Remove K3s"));
    let left = shell.run(&format!("cd {K3S}; find . -type f ! -path './storage/*'; ls /var/lib/bin /etc/systemd/system | grep k3s || true"));
    assert_eq!(left, "./server/token", "{output}");
    shell.wait(READ_ALL, ALL);
    assert_eq!(shell.run(restarts), container);
    assert_eq!(shell.run("cat /var/log/once"), "ran", "a finished Job does not run again");
}
