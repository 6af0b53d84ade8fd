//! The Kubernetes API as an unmodified kubectl sees it.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use skiff_test_support::needs::Need;
use skiff_test_support::{Scratch, tools};

use crate::hosts::{Host, Lab};

const DEPLOYMENT: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - name: web
        image: nginx:1
";

fn kubectl(host: &Host) -> Command {
    let mut command = host.command(tools::kubectl().to_str().expect("its path"));
    command.env("HOME", &host.dir).env("KUBECONFIG", host.server_dir().join("cred/admin.kubeconfig"));
    command
}

/// Runs a command to its end; answers whether it succeeded, and all that it said.
pub(super) fn run(host: &Host, line: &str, input: &str) -> (bool, String) {
    let mut command = kubectl(host);
    command.args(line.split(' ')).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("kubectl starts");
    child.stdin.take().expect("its input").write_all(input.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("kubectl ends");
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).trim().to_owned())
}

/// What a command says that must succeed.
#[track_caller]
pub(super) fn good(host: &Host, line: &str, input: &str) -> String {
    let (succeeded, said) = run(host, line, input);
    assert!(succeeded, "kubectl {line}: {said}");
    said
}

#[test]
fn kubectl_finds_a_kubernetes() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.start(&[]);
    host.ready();
    let namespaces = good(&host, "get ns -o name", "");
    for name in ["default", "kube-node-lease", "kube-public", "kube-system"] {
        assert!(namespaces.contains(&format!("namespace/{name}")), "{namespaces}");
    }
    let services = good(&host, "get services", "");
    assert!(
        services.starts_with("NAME ") && services.contains("kubernetes   ClusterIP   10.43.0.1 "),
        "{services}"
    );
    assert!(good(&host, "version", "").contains("Server Version: v1.36"));
    assert!(good(&host, "get --raw /readyz?verbose", "").ends_with("readyz check passed"));
    assert!(good(&host, "api-resources", "").contains("deployments"));
    assert!(good(&host, "explain deployment.spec.replicas", "").contains("replicas <integer>"));
    assert_eq!(good(&host, "auth can-i create pods", ""), "yes");
    let (_, refused) = run(&host, "auth can-i create pods --as=jane", "");
    assert!(refused.starts_with("no"), "{refused}");

    let applied = |line: &str, input: &str| good(&host, &format!("apply {line}-f -"), input);
    assert_eq!(applied("", DEPLOYMENT), "deployment.apps/web created");
    assert_eq!(applied("", DEPLOYMENT), "deployment.apps/web unchanged");
    assert_eq!(applied("", &DEPLOYMENT.replace("nginx:1", "nginx:2")), "deployment.apps/web configured");
    assert_eq!(
        good(&host, "get deploy web -o jsonpath={.spec.template.spec.containers[0].image}", ""),
        "nginx:2"
    );
    // What kubectl applied by itself is its own on the server too; not so for others.
    assert_eq!(applied("--server-side ", DEPLOYMENT), "deployment.apps/web serverside-applied");
    let other = DEPLOYMENT.replace("nginx:1", "nginx:3");
    let (taken, said) = run(&host, "apply --server-side --field-manager=other -f -", &other);
    assert!(!taken && said.contains("1 conflict: conflict with \"kubectl\": .spec.template"), "{said}");
    assert_eq!(
        applied("--server-side --field-manager=other --force-conflicts ", &other),
        "deployment.apps/web serverside-applied"
    );
    assert_eq!(good(&host, "scale deploy web --replicas=3", ""), "deployment.apps/web scaled");
    let (known, said) = run(&host, "apply -f -", &DEPLOYMENT.replace("replicas", "replicsa"));
    assert!(!known && said.contains("unknown field \"spec.replicsa\""), "{said}");

    assert_eq!(good(&host, "create configmap a --from-literal=k=v", ""), "configmap/a created");
    let mut watching = kubectl(&host);
    watching
        .args(["get", "configmap", "a", "-w", "-o", "jsonpath={.data.k}{\"\\n\"}"])
        .stdout(Stdio::piped());
    let mut watching = watching.spawn().expect("kubectl starts");
    let mut lines = BufReader::new(watching.stdout.take().expect("its output")).lines();
    let mut line = || lines.next().expect("it goes on").expect("a line");
    assert_eq!(line(), "v");
    assert_eq!(good(&host, "patch configmap a -p {\"data\":{\"k\":\"w\"}}", ""), "configmap/a patched");
    assert_eq!(line(), "w");
    watching.kill().expect("end it");
    watching.wait().expect("it has ended");

    assert_eq!(good(&host, "create ns a", ""), "namespace/a created");
    good(&host, "-n a create secret generic s --from-literal=k=v", "");
    assert!(good(&host, "delete ns a", "").starts_with("namespace \"a\" deleted"));
    assert!(good(&host, "delete deploy web", "").starts_with("deployment.apps \"web\" deleted"));
    let (found, said) = run(&host, "get deploy web", "");
    assert!(!found && said == "Error from server (NotFound): deployments.apps \"web\" not found", "{said}");

    // Events share a lease, which may vanish.
    let event = "apiVersion: v1\nkind: Event\nmetadata: {generateName: e-}\ninvolvedObject: {}";
    good(&host, "create -f -", event);
    for lease in host.etcdctl("lease list").expect("the leases").lines().skip(1) {
        host.etcdctl(&format!("lease revoke {lease}")).expect("it is revoked");
    }
    good(&host, "create -f -", event);

    // All of it is in the store, where other tools look for it.
    let keys = host.etcdctl("get /registry/configmaps/default/ --prefix --keys-only").expect("the keys");
    assert!(keys.contains("/registry/configmaps/default/a"), "{keys}");
    host.stop();
    host.start(&[]);
    host.ready();
    assert!(good(&host, "get configmap a", "").contains("a      1"));
}

/// A node that says it is well. Nothing runs on it: [`serve`] says what a kubelet would.
const NODE: &str = "\
apiVersion: v1
kind: Node
metadata: {name: n1}
status:
  allocatable: {cpu: '4', memory: 4Gi, pods: '110'}
  conditions: [{type: Ready, status: 'True'}]
";

/// Runs a command to its end, and meanwhile says of all pods that they run.
#[track_caller]
fn serve(host: &Host, line: &str) -> String {
    let mut command = kubectl(host);
    let mut child = command.args(line.split(' ')).stdout(Stdio::piped()).spawn().expect("kubectl starts");
    while child.try_wait().expect("look at it").is_none() {
        let path = "jsonpath={range .items[?(@.spec.nodeName)]}{.metadata.name}={.status.phase} {end}";
        let mut pods = kubectl(host);
        let pods = pods.args(["get", "pods", "-o", path]).output().expect("kubectl starts").stdout;
        let pods = String::from_utf8(pods).expect("text");
        for pod in pods.split_whitespace().filter_map(|pod| pod.strip_suffix("=Pending")) {
            let status = r#"{"status":{"phase":"Running","conditions":[{"type":"Ready","status":"True"}]}}"#;
            // It may be gone by then.
            run(host, &format!("patch pod {pod} --subresource=status -p {status}"), "");
        }
    }
    let output = child.wait_with_output().expect("kubectl ends");
    let said = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    assert!(output.status.success(), "kubectl {line}: {said}");
    said
}

#[test]
fn kubectl_rolls_out_and_back() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    // The node sends no heartbeats.
    host.start(&["--kube-controller-manager-arg=node-monitor-grace-period=1h"]);
    host.ready();
    assert_eq!(good(&host, "apply -f -", NODE), "node/n1 created");
    good(&host, "apply -f -", DEPLOYMENT);
    let done = "deployment \"web\" successfully rolled out";
    let status = "rollout status deploy web --timeout=300s";
    assert!(serve(&host, status).ends_with(done));
    let all = good(&host, "get nodes,deploy,rs,pods -o name", "");
    let count = |kind: &str| all.lines().filter(|line| line.starts_with(kind)).count();
    assert_eq!((count("node/"), count("replicaset.apps/web-"), count("pod/web-")), (1, 1, 2), "{all}");

    assert_eq!(good(&host, "set image deploy web web=nginx:2", ""), "deployment.apps/web image updated");
    assert!(serve(&host, status).ends_with(done));
    let history = good(&host, "rollout history deploy web", "");
    let revisions: Vec<&str> = history.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert!(revisions.ends_with(&["1", "2"]), "{history}");
    assert!(good(&host, "rollout undo deploy web", "").starts_with("deployment.apps/web rolled back"));
    assert!(serve(&host, status).ends_with(done));
    let image = "get deploy web -o jsonpath={.spec.template.spec.containers[0].image}";
    assert_eq!(good(&host, image, ""), "nginx:1");

    assert_eq!(good(&host, "expose deploy web --port=80", ""), "service/web exposed");
    let described = good(&host, "describe deploy web", "");
    assert!(
        described.contains("ScalingReplicaSet") && described.contains("NewReplicaSetAvailable"),
        "{described}"
    );
    assert!(good(&host, "get events", "").contains("Successfully assigned default/web-"));
    assert!(good(&host, "drain n1 --dry-run=server", "").contains("node/n1 cordoned"));
    let metrics = good(&host, "get --raw /metrics", "");
    for metric in [
        "apiserver_request_total{",
        "scheduler_schedule_attempts_total{profile=\"default-scheduler\",result=\"scheduled\"}",
        "workqueue_work_duration_seconds_count{name=",
    ] {
        assert!(metrics.contains(metric), "{metric} is not exported");
    }
    let (found, said) = run(&host, "top nodes", "");
    assert!(!found && said.contains("metrics not available yet"), "the node has no kubelet: {said}");

    // Kept or taken along, as is wanted. Pods that run end when their node says so.
    good(&host, "delete deploy web --cascade=orphan", "");
    assert!(good(&host, "get rs -o name", "").contains("replicaset.apps/web-"));
    good(&host, "delete pods --all --grace-period=0 --force", "");
    good(&host, "delete rs --all --cascade=foreground --wait=false", "");
    let gone = "wait --for=delete rs -l app=web --timeout=300s";
    while !good(&host, "get pods -o name", "").is_empty() {
        good(&host, "delete pods --all --grace-period=0 --force", "");
    }
    good(&host, gone, "");
}

#[test]
fn kubectl_changes_and_compares_objects() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.set("KUBE_EDITOR", "sed -i s/replicas:.2/replicas:\\ 4/".to_owned());
    host.start(&[]);
    host.ready();
    good(&host, "apply -f -", DEPLOYMENT);
    let replicas = || good(&host, "get deploy web -o jsonpath={.spec.replicas}", "");
    assert_eq!(good(&host, "edit deploy web", ""), "deployment.apps/web edited");
    assert_eq!(replicas(), "4");
    for (kind, patch, count) in [
        ("json", r#"[{"op":"replace","path":"/spec/replicas","value":5}]"#, "5"),
        ("merge", r#"{"spec":{"replicas":6}}"#, "6"),
        ("strategic", r#"{"spec":{"replicas":7}}"#, "7"),
    ] {
        let line = format!("patch deploy web --type={kind} -p {patch}");
        assert_eq!(good(&host, &line, ""), "deployment.apps/web patched");
        // kubectl compares the response with an earlier read, so a status update in between counts as a change.
        good(
            &host,
            &format!("wait deploy/web --for=jsonpath={{.status.replicas}}={count} --timeout=90s"),
            "",
        );
        assert_eq!(good(&host, &line, ""), "deployment.apps/web patched (no change)");
        assert_eq!(replicas(), count);
    }
    assert_eq!(good(&host, "label deploy web tier=front", ""), "deployment.apps/web labeled");
    assert_eq!(good(&host, "get deploy -l tier=front -o name", ""), "deployment.apps/web");
    assert_eq!(good(&host, "label deploy web tier-", ""), "deployment.apps/web unlabeled");
    assert_eq!(good(&host, "annotate deploy web note=hello", ""), "deployment.apps/web annotated");

    let (same, said) = run(&host, "diff -f -", DEPLOYMENT);
    assert!(!same && said.contains("-  replicas: 7") && said.contains("+  replicas: 2"), "{said}");
    let three = DEPLOYMENT.replace("replicas: 2", "replicas: 3");
    assert_eq!(
        good(&host, "apply --dry-run=server -f -", &three),
        "deployment.apps/web configured (server dry run)"
    );
    assert_eq!(replicas(), "7");
    let odd = "{apiVersion: v1, kind: ConfigMap, metadata: {name: odd}, data: {a: b}, date: {}}";
    let (made, said) = run(&host, "create --validate=strict -f -", odd);
    assert!(!made && said.contains("strict decoding error: unknown field \"date\""), "{said}");
    let made = good(&host, "create --validate=warn -f -", odd);
    assert!(
        made.contains("configmap/odd created") && made.contains("Warning: unknown field \"date\""),
        "{made}"
    );

    let fields = good(&host, "explain deployment.spec --recursive", "");
    assert!(fields.contains("maxSurge\t<IntOrString>") && fields.contains("replicas\t<integer>"), "{fields}");
    let rights = good(&host, "auth can-i --list", "");
    assert!(rights.starts_with("Resources ") && rights.contains("*.*"), "{rights}");
    let token = good(&host, "create token default --duration=10m", "");
    assert_eq!(token.split('.').count(), 3, "{token}");
    let own = format!(
        "--kubeconfig=/dev/null --server=https://127.0.0.1:6443 --insecure-skip-tls-verify --token={token}"
    );
    let (known, said) = run(&host, &format!("{own} auth whoami"), "");
    assert!(known && said.contains("system:serviceaccount:default:default"), "{said}");
    assert_eq!(
        good(&host, "wait --for=jsonpath={.data.a}=b configmap/odd", ""),
        "configmap/odd condition met"
    );
    let all = good(&host, "get nodes,ns,all -A", "");
    assert!(all.contains("namespace/kube-system ") && all.contains("deployment.apps/web "), "{all}");
}

/// A file that is there before the server, in its folder of manifests.
const MANIFEST: &str = "\
apiVersion: v1
kind: ConfigMap
metadata: {name: hello}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: crew}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: Group, name: crew}]
";

/// Makes a user by a request for a certificate, as Kubernetes' own pages tell to, and lets him in
/// by what a manifest says of his groups.
#[test]
fn a_user_with_a_certificate_may_what_a_manifest_says() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let manifests = host.server_dir().join("manifests");
    std::fs::create_dir_all(&manifests).expect("a folder");
    std::fs::write(manifests.join("crew.yaml"), MANIFEST).expect("a manifest");
    host.start(&[]);
    host.ready();
    let (key, request) = (host.dir.join("jane.key"), host.dir.join("jane.csr"));
    let made = Command::new(Need::OpenSsl.program("openssl"))
        .args(["req", "-new", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=jane/O=guests/O=crew"])
        .args(["-keyout".as_ref(), key.as_os_str(), "-out".as_ref(), request.as_os_str()])
        .output()
        .expect("openssl runs");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let request = STANDARD.encode(std::fs::read(request).expect("the request"));
    let wanted = format!(
        "apiVersion: certificates.k8s.io/v1\nkind: CertificateSigningRequest\nmetadata: {{name: jane}}\nspec:\n  \
         request: {request}\n  signerName: kubernetes.io/kube-apiserver-client\n  usages: [client auth]\n"
    );
    good(&host, "apply -f -", &wanted);
    let (asked, said) = run(&host, "certificate approve jane --as=joe --as-group=system:authenticated", "");
    assert!(!asked && said.contains("Forbidden"), "{said}");
    assert!(good(&host, "certificate approve jane", "").ends_with("jane approved"));
    good(&host, "wait --for=jsonpath={.status.certificate} csr/jane --timeout=60s", "");
    let certificate = good(&host, "get csr jane -o jsonpath={.status.certificate}", "");
    let file = host.dir.join("jane.crt");
    std::fs::write(&file, STANDARD.decode(certificate).expect("base64")).expect("a file");
    assert!(good(&host, "get csr", "").contains("Approved,Issued"));

    good(&host, "wait --for=create rolebinding/crew --timeout=60s", "");
    let own = format!("--client-certificate={} --client-key={}", file.display(), key.display());
    let jane = |line: &str| {
        let plain = "--kubeconfig=/dev/null --server=https://127.0.0.1:6443 --insecure-skip-tls-verify";
        run(&host, &format!("{plain} {own} {line}"), "")
    };
    let (known, said) = jane("auth whoami");
    assert!(known && said.contains("jane") && said.contains("[guests crew system:authenticated]"), "{said}");
    let (sees, said) = jane("get configmap hello -o name");
    assert!(sees && said == "configmap/hello", "{said}");
    let (sees, said) = jane("get secrets");
    assert!(!sees && said.contains("Forbidden"), "{said}");
    let addons = good(&host, "get addons -n kube-system", "");
    assert!(addons.contains("crew") && addons.contains("server/manifests/crew.yaml"), "{addons}");
}

#[test]
fn secrets_stay_readable_while_their_keys_are_replaced() {
    let scratch = Scratch::new("encryption");
    let lab = Lab::new(scratch.path());
    let hosts = crate::cluster_with(&lab, 3, "secrets-encryption: true", &[]);
    let stored = || hosts[0].etcdctl("get /registry/secrets/ --prefix").expect("the secrets");
    let encrypt = |word: &str| {
        let data = hosts[0].dir.join("data").display().to_string();
        let output = hosts[0].skiff(&["secrets-encrypt", word, "--data-dir", &data]);
        let said = [output.stdout, output.stderr].concat();
        let said = String::from_utf8_lossy(&said).into_owned();
        assert!(output.status.success(), "{word}: {said}");
        said
    };
    let write = |name: &str, through: &Host, read_from: &Host| {
        good(through, &format!("create secret generic {name} --from-literal=k=hunter2"), "");
        let found = good(read_from, &format!("get secret {name} -o jsonpath={{.data.k}}"), "");
        assert_eq!(found, STANDARD.encode("hunter2"));
    };
    write("first", &hosts[0], &hosts[1]);
    let raw = stored();
    assert!(raw.contains("k8s:enc:aesgcm:v1:key1:") && !raw.contains(&STANDARD.encode("hunter2")), "{raw}");

    let replaced = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        for (writer, reader) in [(1, 2), (2, 0)] {
            let (write, replaced, hosts) = (&write, &replaced, &hosts);
            scope.spawn(move || {
                for number in 0..500 {
                    let ends = replaced.load(std::sync::atomic::Ordering::Acquire);
                    write(&format!("w{writer}-{number}"), &hosts[writer], &hosts[reader]);
                    if ends {
                        return;
                    }
                }
            });
        }
        let said = encrypt("rotate-keys");
        replaced.store(true, std::sync::atomic::Ordering::Release);
        assert!(said.contains("reencrypt_finished") && said.contains("*      AES-GCM   key2"), "{said}");
    });
    let raw = stored();
    assert!(raw.contains("aesgcm:v1:key2:") && !raw.contains("aesgcm:v1:key1:"), "{raw}");
    assert!(encrypt("disable").starts_with("Encryption Status: Disabled"));
    assert!(!stored().contains("k8s:enc:"));
    assert_eq!(good(&hosts[2], "get secret first -o jsonpath={.data.k}", ""), STANDARD.encode("hunter2"));
}
