//! The commands of `docs/undo.md`, as they are written, and the failures of `skiff history restore`.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};
use skiff_test_support::databases::certificates::Certificates;
use skiff_test_support::databases::{Disk, PostgresServer, give};
use skiff_test_support::docs::blocks;
use skiff_test_support::tools::{self, Finished};
use skiff_testbed::{Cluster, Image, Lab, Options, Session, eventually, expect_eq, items, require, text};

const NOTES: &str = "/api/v1/namespaces/notes";
const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

#[test]
fn a_namespace_and_an_edit_are_undone_on_three_servers() {
    let server = Server::start(Lab::start(), 3, None);
    server.bring_back_the_namespace();
    let stored = server.etcdctl("get /registry/secrets/notes/notes-tls --print-value-only");
    assert!(stored.starts_with("k8s:enc:"), "the Secret is not encrypted at rest");
    let output = server.undo_an_edit(Server::compact);
    assert!(output.contains(", from the archive on top of "), "{output}");
}

#[test]
fn a_namespace_and_an_edit_are_undone_on_postgresql() {
    let (lab, files) = (Lab::start(), Certificates::new("postgres"));
    let rules = "local all all scram-sha-256\nhost all all 10.77.0.0/24 scram-sha-256\n";
    std::fs::write(files.file("hba"), rules).unwrap();
    give(&files.file("hba"), "postgres");
    let hba = files.setting("hba_file", "hba");
    let postgres = lab.inside(|| PostgresServer::start_with(Disk::Relaxed, &["listen_addresses=*", &hba]));
    let endpoint = postgres.endpoint("skiff").replace("127.0.0.1", Lab::ADDRESS);
    let server = Server::start(lab, 1, Some(&endpoint));
    server.bring_back_the_namespace();
    server.undo_an_edit(|_| {});
    server.survive_failures();
    server.undo_helm();
    server.replace_a_claim();
}

/// A shell on the first server of a cluster.
struct Server(Cluster);

fn page() -> [String; 6] {
    blocks::<6>("undo.md").map(|lines| lines.join("\n"))
}

impl Server {
    fn start(lab: Lab, servers: u8, datastore_endpoint: Option<&str>) -> Server {
        let images = [Image::busybox("docker.io/library/busybox:1.37")];
        let options = Options {
            servers,
            datastore_endpoint,
            images: &images,
            server_args: &[
                "--secrets-encryption",
                "--etcd-snapshot-archive-interval=2s",
                "--local-storage-keep-deleted=72h",
            ],
            // However full the machine's disk is.
            kubelet_args: &["eviction-minimum-reclaim=nodefs.available=1Mi,imagefs.available=1Mi"],
            ..Options::default()
        };
        let cluster = Cluster::start_in(lab, crate::SKIFF.as_ref(), options);
        let bin = cluster.server().host.dir().join("bin");
        std::fs::create_dir_all(&bin).unwrap();
        std::os::unix::fs::symlink(crate::SKIFF, bin.join("skiff")).unwrap();
        std::os::unix::fs::symlink(tools::kubernetes("helm"), bin.join("helm")).unwrap();
        Server(cluster)
    }

    #[track_caller]
    fn run(&self, lines: &str) -> Finished {
        let mut shell = self.0.server().host.command("sh");
        shell.env("KUBECONFIG", "/var/lib/skiff/server/cred/admin.kubeconfig");
        shell.env("TOUR", Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/tour"));
        Session::start(shell.arg("-ec").arg(format!("PATH=$HOME/bin:$PATH; cd \"$TOUR\"\n{lines}"))).finish()
    }

    fn etcdctl(&self, line: &str) -> String {
        self.run(&format!(
            ". /var/lib/skiff/server/etcdctl.env; {} {line}",
            tools::oracle().etcdctl.display()
        ))
        .ok()
    }

    #[track_caller]
    fn get(&self, below: &str) -> Value {
        eventually(&format!("{below} exists"), || self.0.api.get(&format!("{NOTES}/{below}")))
    }

    /// The resourceVersions of CRDs, and of objects in other namespaces.
    fn others(&self) -> BTreeMap<String, Value> {
        let listed = self
            .run("kubectl get configmaps,secrets,services,serviceaccounts,notebooks,crds -A -o json")
            .ok();
        let listed: Value = serde_json::from_str(&listed).unwrap();
        let others =
            items(&listed["items"]).iter().filter(|object| object["metadata"]["namespace"] != "notes");
        let version = |object: &Value| {
            let metadata = &object["metadata"];
            let name = format!("{} {} {}", object["kind"], metadata["namespace"], metadata["name"]);
            (name, metadata["resourceVersion"].clone())
        };
        others.map(version).collect()
    }

    fn bring_back_the_namespace(&self) {
        let [install, delete, restore, check, ..] = page();
        self.run("kubectl create configmap edited; kubectl create configmap deleted").ok();
        self.run(&install).ok();
        let kept = || {
            [
                self.get("secrets/notes-tls")["data"].clone(),
                self.get("services/notes-first")["spec"].clone(),
                self.get("persistentvolumeclaims/data-notes-0")["spec"].clone(),
            ]
        };
        let before = kept();

        let plan = self.run(&delete).ok();
        assert!(
            plan.contains("with its kept data") && plan.contains("controlled by StatefulSet notes"),
            "{plan}"
        );
        let diff = self.run("skiff history restore -n notes --dry-run --diff").ok();
        assert!(diff.contains("tls.key") && !diff.contains(&text(&before[0]["tls.key"])[..60]), "{diff}");
        self.0.api.absent(NOTES).unwrap();
        // A restore of more than the namespace would undo these.
        self.run("kubectl label configmap edited newer=true; kubectl delete configmap deleted").ok();
        let others = self.others();

        self.run(&restore).ok();
        assert_eq!(kept(), before);
        let again = self.run(&restore).ok();
        assert!(again.contains("0 to create, 0 to update"), "{again}");
        let checked = self.run(&check).ok();
        assert!(checked.contains("first note") && checked.contains("REVISION: 2"), "{checked}");
        assert_eq!(self.others(), others);
    }

    fn undo_an_edit(&self, meanwhile: fn(&Server)) -> String {
        let [.., edit, undo] = page();
        let before = self.get("configmaps/notes");
        self.run(&edit).ok();
        meanwhile(self);
        let output = self.run(&undo).ok();
        assert!(output.contains("oops") && output.contains("kubectl-patch"), "{output}");
        assert_eq!(self.get("configmaps/notes")["data"], before["data"]);
        output
    }

    /// Compacts all changes so far, once this server has archived them.
    fn compact(&self) {
        let marker =
            self.run("kubectl create configmap marker -o 'jsonpath={.metadata.resourceVersion}'").ok();
        let revision: i64 = marker.trim().parse().unwrap();
        eventually("the edit is archived", || {
            let found = self.run("skiff etcd-snapshot get newest configmap/marker");
            require(found.code == 0, found.stderr)
        });
        self.etcdctl(&format!("compact {revision}"));
    }

    /// Runs a restore that must fail, and then the commands that it quotes.
    fn follow_remedy(&self, restore: &str, cause: &str) {
        let failed = self.run(restore);
        assert!(failed.code == 1 && failed.stderr.contains(cause), "{}{}", failed.stdout, failed.stderr);
        self.run(failed.stderr.split('`').nth(1).unwrap()).ok();
    }

    fn read_the_note(&self) {
        let ready = |pod: Value| expect_eq(text(&pod["status"]["phase"]), "Running");
        eventually("the pod runs", || ready(self.0.api.get(&format!("{NOTES}/pods/notes-0"))?));
        assert!(self.run("kubectl exec notes-0 -n notes -- cat /data/notes").ok().contains("first note"));
    }

    fn undo_helm(&self) {
        let last = |object: &str, verb: &str| {
            format!(
                "$(skiff history {object} -n notes | awk '$3 == \"{verb}\" {{last = $2}} END {{print last - 1}}')"
            )
        };
        // At both points Helm has already written its record, and at the second it has deleted objects.
        self.run("helm upgrade notes ./notes -n notes --set maxReplicas=1").ok();
        let point = self.run(&format!("echo {}", last("hpa/notes", "update"))).ok();
        let restore = format!("skiff history restore -n notes --yes --to-revision {point}");
        self.follow_remedy(&restore, "helm rollback notes 2 -n notes");
        self.run(&restore).ok();

        self.run("helm uninstall notes -n notes --keep-history").ok();
        eventually("the claim is gone", || {
            self.0.api.absent(&format!("{NOTES}/persistentvolumeclaims/data-notes-0"))
        });
        self.run(&format!(
            "skiff history restore -n notes --yes --to-revision {}",
            last("cm/notes", "delete")
        ))
        .ok();
        assert!(self.run("helm status notes -n notes").ok().contains("STATUS: deployed"));
        self.read_the_note();
        self.run("helm upgrade notes ./notes -n notes --set maxReplicas=1").ok();
    }

    fn replace_a_claim(&self) {
        let volume = || self.get("persistentvolumeclaims/data-notes-0")["spec"]["volumeName"].clone();
        let before = volume();
        self.run("kubectl delete -n notes pvc/data-notes-0 pod/notes-0 --wait=false").ok();
        eventually("the claim is replaced", || {
            require(![&before, &Value::Null].contains(&&volume()), "it is not")
        });
        self.follow_remedy("skiff history restore pvc/data-notes-0 -n notes --yes", "the StatefulSet notes");
        self.read_the_note();
    }

    fn survive_failures(&self) {
        let api = &self.0.api;
        self.run("kubectl create configmap refused -n notes; kubectl create secret generic fine -n notes")
            .ok();
        self.run(
            "skiff etcd-snapshot save --name before; kubectl delete -n notes configmap/refused secret/fine",
        )
        .ok();
        for (flags, cause) in [
            ("--to-time 2020-01-01T00:00:00Z --yes", "beyond the history"),
            ("--snapshot unknown --yes", "unknown"),
            ("--snapshot before", "--yes"),
        ] {
            let failed = self.run(&format!("skiff history restore -n notes {flags}"));
            let message = failed.stderr.replace("skiff history", "");
            assert!(failed.code == 1 && message.contains(cause), "{flags}: {message}");
            api.absent(&format!("{NOTES}/secrets/fine")).unwrap();
        }

        // It fails closed, since its Service does not exist.
        let webhook = json!({
            "name": "guard.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "notes", "name": "guard"}},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "notes"}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"], "operations": ["CREATE"]}],
        });
        let probe = || self.run("kubectl create configmap probe -n notes --dry-run=server").code;
        api.create(WEBHOOKS, &json!({"metadata": {"name": "guard"}, "webhooks": [webhook]}));
        eventually("the webhook refuses", || expect_eq(probe(), 1));
        let restore = "skiff history restore -n notes --snapshot before --yes -o json";
        let failed = self.run(restore);
        assert!(
            failed.code == 1 && failed.stderr.contains("configmap/refused in notes: "),
            "{}",
            failed.stderr
        );
        let report: Value = serde_json::from_str(&failed.stdout).unwrap();
        let errors: Vec<&str> =
            items(&report["steps"]).iter().filter_map(|step| step["error"].as_str()).collect();
        assert!(errors.len() == 1 && errors[0].contains("guard.example.com"), "{errors:?}");
        self.get("secrets/fine");

        api.delete(&format!("{WEBHOOKS}/guard"));
        eventually("the webhook is gone", || expect_eq(probe(), 0));
        self.run(restore).ok();
        self.get("configmaps/refused");
    }
}
