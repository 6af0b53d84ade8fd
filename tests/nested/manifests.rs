//! Manifests and command lines as k3k's users write them.

use skiff_testbed::{BUSYBOX, Session, eventually, expect_eq, require, text};

use crate::{HOST, SKIFF, delete, get, output, run_web};

fn cluster(name: &str, spec: &str) -> String {
    format!("{{apiVersion: k3k.io/v1beta1, kind: Cluster, metadata: {{name: {name}}}, spec: {{{spec}}}}}")
}

#[test]
fn a_manifest_for_k3k_works_and_k3kcli_reaches_it() {
    let guest = HOST.guest("manifests", "sample");
    let host = guest.on_host();
    host.ok("create namespace manifests");
    host.apply("{apiVersion: v1, kind: Secret, metadata: {name: extras}, stringData: {extra.yaml: '{apiVersion: v1, kind: Namespace, metadata: {name: extra}}'}}");
    let spec = "version: v1.33.1-k3s1, serverArgs: [--write-kubeconfig-mode=777], tlsSANs: [api.example.test], \
                addons: [{secretRef: extras}], sync: {storageClasses: {enabled: true}, ingresses: {enabled: true}}";
    host.apply(&cluster("sample", &format!("{spec}, expose: {{loadBalancer: {{serverPort: 7443}}}}")));
    guest.wait_phase("Ready");
    let warning = skiff_testbed::condition(&guest.object().unwrap(), "SpecWarning")["message"].clone();
    assert!(text(&warning).starts_with("spec.version: v1.33.1-k3s1 is a release of K3s"), "{warning}");

    // With the host's kubeconfig in ~/.kube/config.
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".kube")).unwrap();
    std::fs::copy(HOST.cluster.kubeconfig(), home.path().join(".kube/config")).unwrap();
    std::os::unix::fs::symlink(SKIFF, home.path().join("k3kcli")).unwrap();
    let k3kcli = |line: &str| {
        let mut command = HOST.command(&home.path().join("k3kcli"));
        Session::start(command.env_remove("KUBECONFIG").env("HOME", home.path()).args(line.split(' ')))
            .finish()
    };
    eventually("the load balancer has an address", || {
        let service = get(host, "service k3k-sample-service")?;
        require(service["status"]["loadBalancer"]["ingress"].is_array(), &service["status"])
    });
    assert!(k3kcli("--debug cluster list -n manifests").ok().contains("sample"));
    let said = k3kcli("kubeconfig generate sample -n manifests --cn ada --org dev,ops");
    assert!(said.stderr.contains(":7443;"), "{}", said.stderr);
    let kubectl = guest.kubectl();
    let user = eventually("it answers", || {
        output(kubectl, "auth whoami -o jsonpath={.status.userInfo['username','groups']}")
    });
    assert_eq!(user, r#"ada ["dev","ops","system:authenticated"]"#);
    assert!(kubectl.run("get secrets").stderr.contains("Forbidden"));

    k3kcli("kubeconfig generate sample -n manifests").ok();
    eventually("the add-on and the host's StorageClass are there", || {
        output(kubectl, "get namespace/extra storageclass/local-path")
    });
    kubectl.ok("create ingress web --rule web.example.test/=web:80");
    run_web(kubectl, BUSYBOX, "sample", "");
    let node = HOST.cluster.server().host.address();
    eventually("the host's Traefik serves the tenant's Ingress", || {
        let mut curl = HOST.cluster.lab.command("curl");
        curl.args(["-sS", "-m", "5", "-H", "Host: web.example.test", &format!("http://{node}")]);
        expect_eq(Session::start(&mut curl).finish().stdout, "sample\n")
    });

    host.apply(&cluster("sample", &format!("{spec}, expose: {{ingress: {{}}}}")));
    guest.wait_phase("Ready");
    k3kcli(&format!("kubeconfig generate sample -n manifests --kubeconfig-server {node}")).ok();
    eventually("Traefik passes the client's certificate through", || output(kubectl, "get secrets"));

    host.apply(&cluster("sample", &format!("{spec}, expose: {{ingress: {{ingressClassName: nginx}}}}")));
    guest.wait_phase("Ready");
    let ingress = get(host, "ingress k3k-sample-ingress").unwrap();
    assert_eq!(ingress["spec"]["rules"][0]["host"], "api.example.test");
    assert_eq!(ingress["metadata"]["annotations"]["nginx.ingress.kubernetes.io/ssl-passthrough"], "true");
    delete(&guest);
}

#[test]
fn what_is_not_honoured_is_refused_by_name() {
    let guest = HOST.guest("refused", "bad");
    let host = guest.on_host();
    host.ok("create namespace refused");
    for (spec, message) in [
        ("serverAffinity: {nodeAfinity: {}}", "spec.serverAffinity.nodeAfinity: unknown field"),
        ("sync: {priorityClasses: {enabled: true}}", "spec.sync.priorityClasses: is not supported"),
        ("serverArgs: [--data-dir=/tmp]", "spec.serverArgs: --data-dir is not supported"),
    ] {
        host.apply(&cluster("bad", spec));
        let found = guest.wait_phase("Failed");
        assert!(found.starts_with(message), "{found}");
    }
    assert_eq!(guest.host_pods("server").unwrap().len(), 0);
    for (patch, message) in [
        (r#"{"mode":"virtual"}"#, "mode is immutable"),
        (r#"{"serviceCIDR":"10.9.0.0/16"}"#, "serviceCIDR is immutable"),
    ] {
        let refused = host.run(&format!(r#"patch clusters.k3k.io bad --type merge -p {{"spec":{patch}}}"#));
        assert!(refused.stderr.contains(message), "{}", refused.stderr);
    }
    assert!(guest.cli("create", "").stderr.contains("exists already"));
    assert!(
        HOST.cli("create other -n refused --cluster-cidr 10.9.0.0/16").stderr.contains("spec.clusterCIDR")
    );
    HOST.cli("delete --all -n refused").ok();
    eventually("nothing of it is left", || expect_eq(crate::leftovers(&guest)?.len(), 0));
}

#[test]
fn a_cluster_has_the_cas_and_the_token_that_it_is_given() {
    // The host's own, with their files saved as Windows does.
    let (server, certs) = (&HOST.cluster.server().host, tempfile::tempdir().unwrap());
    std::fs::create_dir(certs.path().join("etcd")).unwrap();
    for file in skiff_control_plane::pki::shared_files() {
        let text = server.read(&format!("/var/lib/skiff/server/tls/{file}")).unwrap();
        std::fs::write(certs.path().join(file), format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    }
    let flags = format!(
        "--token chosen-token --custom-certs {} --persistence-type ephemeral",
        certs.path().display()
    );
    let guest = HOST.create("custom", "own", &flags);
    let ca = |kubectl| {
        eventually("the CA is published", || get(kubectl, "configmap kube-root-ca.crt"))["data"].take()
    };
    assert_eq!(ca(guest.kubectl()), ca(guest.on_host()));
    let opens = |token| {
        guest.on_host().run(&format!("exec k3k-own-server-0 -- skiff token list --token {token}")).code == 0
    };
    assert!(opens("chosen-token") && !opens("other-token"));
    delete(&guest);
}
