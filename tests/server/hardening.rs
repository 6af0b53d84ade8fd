//! A server that is configured as K3s's CIS hardening guide says: each setting has its effect.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_test_support::Scratch;
use skiff_testbed::{Cluster, Options, require};

use crate::api::{good, run};
use crate::hosts::{Host, Lab, eventually};

const AES: &str = "ECDHE-ECDSA-AES256-GCM-SHA384";
const CHACHA: &str = "ECDHE-ECDSA-CHACHA20-POLY1305";
const ONLY_AES: &str =
    "tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";

/// A script that succeeds if a TLS 1.2 handshake with this suite does.
fn handshake(port: u16, suite: &str) -> String {
    format!("openssl s_client -connect 127.0.0.1:{port} -tls1_2 -cipher {suite} </dev/null")
}

fn shakes_hands(host: &Host, suite: &str) -> bool {
    host.command("sh").args(["-c", &handshake(6443, suite)]).output().expect("sh runs").status.success()
}

/// Replaces a file of the host at once; answers its path.
fn write(host: &Host, name: &str, content: &Value) -> String {
    let (path, new) = (host.dir.join(name), host.dir.join("new"));
    fs::write(&new, content.to_string()).and_then(|()| fs::rename(&new, &path)).expect("a file");
    path.display().to_string()
}

/// The bytes of an object in the store.
fn stored(host: &Host, key: &str) -> String {
    host.etcdctl(&format!("get /registry/{key} --print-value-only")).expect("a read")
}

fn admission(host: &Host, more: &[Value]) -> String {
    let pod_security = json!({ "name": "PodSecurity", "configuration": {
        "apiVersion": "pod-security.admission.config.k8s.io/v1beta1", "kind": "PodSecurityConfiguration",
        "defaults": { "enforce": "restricted", "enforce-version": "latest", "warn": "restricted" },
        "exemptions": { "usernames": [], "runtimeClasses": [], "namespaces": ["kube-system"] },
    } });
    let plugins = [&[pod_security], more].concat();
    let file = json!({ "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": plugins });
    write(host, "psa.yaml", &file)
}

#[test]
fn the_control_plane_is_hardened_by_its_config_file() {
    let scratch = Scratch::new("hardening");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let policy =
        json!({ "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{ "level": "Metadata" }] });
    let audit = host.dir.join("logs/audit.log");
    let arguments = json!([
        "enable-admission-plugins=NodeRestriction,EventRateLimit,AlwaysPullImages",
        format!("admission-control-config-file={}", admission(&host, &[])),
        format!("audit-policy-file={}", write(&host, "audit.yaml", &policy)),
        format!("audit-log-path={}", audit.display()),
        "audit-log-maxage=7",
        "audit-log-maxbackup=3",
        "audit-log-maxsize=50",
        "service-account-extend-token-expiration=false",
        "profiling=false",
        "authorization-mode=Node,RBAC",
        ONLY_AES,
    ]);
    host.configure(&format!("secrets-encryption: true\nkube-apiserver-arg: {arguments}"));
    host.configure("kube-controller-manager-arg: [terminated-pod-gc-threshold=1]");
    host.start(&[]);
    host.ready();
    assert!(!host.log().contains("no effect"), "{}", host.log());
    assert!(shakes_hands(&host, AES) && !shakes_hands(&host, CHACHA));

    good(&host, "create secret generic s --from-literal=k=v", "");
    assert!(stored(&host, "secrets/default/s").starts_with("k8s:enc:aesgcm:v1:"));
    eventually("the audit log has the request", || {
        let log = fs::read_to_string(&audit).unwrap_or_default();
        require(
            log.lines().any(|line| line.contains(r#""create""#) && line.contains("/default/secrets")),
            &log,
        )
    });

    eventually("a root pod is refused", || {
        let (_, said) = run(&host, "run root --image=i:1", "");
        require(said.contains(r#"violates PodSecurity "restricted:latest""#), &said)
    });
    let system = |line: &str| good(&host, &format!("-n kube-system {line}"), "");
    eventually("kube-system takes pods", || {
        require(run(&host, "-n kube-system get sa default", "").0, "not yet")
    });
    for name in ["a", "b"] {
        let policy =
            system(&format!("run {name} --image=i:1 -o jsonpath={{.spec.containers[0].imagePullPolicy}}"));
        assert_eq!(policy, "Always");
    }
    let bound = "create token default --duration=3607s --bound-object-kind=Pod --bound-object-name=a";
    let claims = system(bound).split('.').nth(1).expect("a JWT").to_owned();
    let claims = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(claims).expect("base64");
    let claims: Value = serde_json::from_slice(&claims).expect("JSON");
    assert_eq!(
        claims["exp"].as_i64().zip(claims["iat"].as_i64()).map(|(end, start)| end - start),
        Some(3607)
    );
    system(r#"patch pod a b --subresource=status -p {"status":{"phase":"Failed"}}"#);
    eventually("one terminated pod is left", || {
        let pods = system("get pods --selector=run -o name");
        require(pods.lines().count() == 1, &pods)
    });

    host.stop();
    let limits = json!({ "name": "EventRateLimit", "configuration": {
        "apiVersion": "eventratelimit.admission.k8s.io/v1alpha1", "kind": "Configuration",
        "limits": [{ "type": "Namespace", "qps": 1, "burst": 1 }],
    } });
    admission(&host, &[limits]);
    fs::create_dir(host.dir.join("config.yaml.d")).expect("a folder");
    let more = json!({ "kube-apiserver-arg+": ["tls-min-version=VersionTLS13"] });
    write(&host, "config.yaml.d/tls.yaml", &more);
    host.start(&[]);
    host.ready();
    assert!(!shakes_hands(&host, AES));
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": { "generateName": "e" },
        "involvedObject": { "namespace": "default" },
    });
    let events = json!({ "apiVersion": "v1", "kind": "List", "items": vec![event; 20] });
    let (_, said) = run(&host, "create -f -", &events.to_string());
    assert!(said.contains("limit reached on type Namespace"), "{said}");
}

fn encryption(host: &Host, providers: &[&str]) -> String {
    let provider = |name: &&str| json!({ *name: { "keys": [{ "name": "k", "secret": STANDARD.encode([name.as_bytes()[0]; 32]) }] } });
    let providers: Vec<Value> = providers.iter().map(provider).collect();
    let resources = json!([{ "resources": ["secrets", "configmaps"], "providers": providers }]);
    let file = json!({ "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources });
    write(host, "keys.yaml", &file)
}

#[test]
fn an_encryption_configuration_is_added_rotated_and_restored() {
    let scratch = Scratch::new("hardening");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.start(&["--secrets-encryption"]);
    host.ready();
    good(&host, "create secret generic old --from-literal=k=v", "");
    good(&host, "create configmap old --from-literal=k=v", "");
    host.stop();

    let file = encryption(&host, &["aescbc"]);
    host.configure(&format!(
        "kube-apiserver-arg: [encryption-provider-config={file}, encryption-provider-config-automatic-reload=true]"
    ));
    host.start(&[]);
    host.ready();
    good(&host, "create configmap new --from-literal=k=v", "");
    assert!(stored(&host, "configmaps/default/new").starts_with("k8s:enc:aescbc:v1:k:"));
    let objects = "get secret/old configmap/old configmap/new -o json";
    let values = |host: &Host| good(host, &objects.replace("json", "jsonpath={..data.k}"), "");
    assert_eq!(values(&host), "dg== v v");
    assert!(host.log().contains("objects are stored unencrypted"), "{}", host.log());

    encryption(&host, &["secretbox", "aescbc"]);
    eventually("objects that are replaced unchanged move to the new key", || {
        good(&host, "replace -f -", &good(&host, objects, ""));
        let keys = ["secrets/default/old", "configmaps/default/old", "configmaps/default/new"];
        require(keys.iter().all(|key| stored(&host, key).starts_with("k8s:enc:secretbox:v1:k:")), "not all")
    });
    let snapshot = host.dir.join("snapshot").display().to_string();
    host.etcdctl(&format!("snapshot save {snapshot}")).expect("a snapshot");
    good(&host, "delete configmap new", "");
    host.stop();
    let restored = host.skiff(&["server", "--cluster-reset", "--cluster-reset-restore-path", &snapshot]);
    assert!(restored.status.success(), "{restored:?}");
    host.start(&[]);
    host.ready();
    assert_eq!(values(&host), "dg== v v");
}

#[test]
fn a_setting_that_cannot_be_kept_stops_the_start_before_anything_is_made() {
    let scratch = Scratch::new("hardening");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let kms = format!("--kube-apiserver-arg=encryption-provider-config={}", encryption(&host, &["kms"]));
    for (flag, part) in [
        (kms.as_str(), "invalid EncryptionConfiguration"),
        ("--kube-apiserver-arg=authorization-mode=Webhook", "requires authorization-webhook-config-file"),
        ("--kube-apiserver-arg=enable-admission-plugins=PodSecurityPolicy", "PodSecurityPolicy"),
        ("--kube-apiserver-arg=authentication-config=missing.yaml", "missing.yaml"),
        ("--kube-controller-manager-arg=cluster-signing-duration=1h", "cluster-signing-duration is refused"),
    ] {
        host.start(&[flag]);
        let (code, log) = host.ended();
        assert!(code == Some(1) && log.contains(part), "{flag}: {log}");
        assert!(!host.server_dir().exists(), "{flag}");
    }
}

#[test]
fn the_kubelet_is_hardened_by_its_flags() {
    let kubelet_args = &[ONLY_AES, "streaming-connection-idle-timeout=3s", "pod-max-pids=123"];
    let cluster = Cluster::start(
        Path::new(env!("CARGO_BIN_EXE_skiff")),
        Options { kubelet_args, ..Options::default() },
    );
    let node = cluster.server();
    let host = &node.host;
    assert!(!node.log().contains("no effect"), "{}", node.log());
    assert!(
        host.try_script(&handshake(10250, AES)).is_ok()
            && host.try_script(&handshake(10250, CHACHA)).is_err()
    );
    let ns = cluster.namespace("hardening");
    let pod = ns.run_pod("box", "containers: [{}]");
    let cgroups = host.cgroups().into_iter().filter(|dir| dir.ends_with(format!("pod{}", pod.uid())));
    let limits: Vec<String> =
        cgroups.filter_map(|dir| fs::read_to_string(dir.join("pids.max")).ok()).collect();
    assert_eq!(limits, ["123\n"]);
    let mut silent = ns.kubectl().start("exec box", Some("echo started; sleep 9999"));
    silent.expect("started");
    silent.finish();

    // The tunables are the machine's, and only read: which way it goes is not the test's to choose.
    let tuned = host.try_script(
        "cd /proc/sys; test \"$(cat vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops | xargs)\" \
         = '1 0 10 1'",
    );
    node.end("TERM");
    let before = node.log().len();
    node.start_with(&["--protect-kernel-defaults"]);
    let expected = if tuned.is_ok() { "starting the kubelet" } else { "requires different kernel tunables" };
    eventually(expected, || require(node.log()[before..].contains(expected), node.log()));
}

/// A webhook on the host that allows every review; returns its kubeconfig and the bodies that it gets.
fn webhook(host: &Host, runtime: &tokio::runtime::Runtime) -> (String, mpsc::Receiver<String>) {
    let (sender, bodies) = mpsc::channel();
    let router: axum::Router = axum::Router::new().fallback(move |body: String| {
        let _ = sender.send(body);
        std::future::ready(r#"{"status":{"allowed":true}}"#)
    });
    let listener = host.inside(|| std::net::TcpListener::bind("127.0.0.1:8000")).expect("a port");
    listener.set_nonblocking(true).expect("a socket");
    runtime.spawn(async move {
        axum::serve(tokio::net::TcpListener::from_std(listener).expect("a socket"), router).await
    });
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{ "name": "c", "context": { "cluster": "hook" } }],
        "clusters": [{ "name": "hook", "cluster": { "server": "http://127.0.0.1:8000" } }],
    });
    (write(host, "webhook.yaml", &kubeconfig), bodies)
}

#[test]
fn a_server_uses_outside_keys_webhooks_and_a_watchdog() {
    let scratch = Scratch::new("hardening");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (kubeconfig, bodies) = webhook(&host, &runtime);
    let issue =
        "openssl req -x509 -key key -subj /CN=a -addext subjectAltName=DNS:api.test -out new; mv new crt";
    host.script(&format!("openssl genrsa -out key 2048; {issue}"));
    let rbac = json!({ "type": "RBAC", "name": "rbac" });
    let mut authorization = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration", "authorizers": [rbac],
    });
    let rules = json!([{ "level": "Metadata", "users": ["system:admin"] }]);
    let policy = json!({ "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules });
    let arguments = json!([
        format!("authorization-config={}", write(&host, "authorization.yaml", &authorization)),
        format!("audit-policy-file={}", write(&host, "audit.yaml", &policy)),
        format!("audit-webhook-config-file={kubeconfig}"),
        "audit-webhook-batch-max-wait=1h",
        "service-account-signing-key-file=key",
        "tls-sni-cert-key=crt,key",
    ]);
    host.configure(&format!("kube-apiserver-arg: {arguments}"));
    let path = scratch.path().join("notify");
    let manager = UnixDatagram::bind(&path).expect("a socket");
    manager.set_read_timeout(Some(Duration::from_secs(90))).expect("a socket");
    host.set("NOTIFY_SOCKET", path.display().to_string());
    host.set("WATCHDOG_USEC", "3600000000".to_owned());
    host.start(&[]);
    let mut state = [0; 10];
    while &state != b"WATCHDOG=1" {
        manager.recv(&mut state).expect("the watchdog is fed");
    }
    host.ready();

    let handshake =
        "openssl s_client -connect 127.0.0.1:6443 -servername api.test </dev/null 2>/dev/null || true";
    let is_served = || host.script(handshake).contains(host.script("cat crt").trim());
    assert!(is_served());
    host.script(issue);
    eventually("the new certificate is served", || require(is_served(), "not yet"));

    good(&host, "create serviceaccount own", "");
    let token = good(&host, "create token own", "");
    let (signed, signature) = token.rsplit_once('.').expect("a JWT");
    let sign =
        format!("printf %s {signed} | openssl dgst -sha256 -sign key | basenc -w0 --base64url | tr -d =");
    assert_eq!(host.script(&sign).trim(), signature);

    assert!(run(&host, "--as=jane get namespaces", "").1.contains("Forbidden"));
    authorization["authorizers"] = json!([rbac, { "type": "Webhook", "name": "hook", "webhook": {
        "timeout": "30s", "failurePolicy": "Deny", "subjectAccessReviewVersion": "v1",
        "connectionInfo": { "type": "KubeConfigFile", "kubeConfigFile": kubeconfig },
    } }]);
    write(&host, "authorization.yaml", &authorization);
    eventually("the added webhook allows the request", || {
        let (succeeded, said) = run(&host, "--as=jane get namespaces", "");
        require(succeeded, &said)
    });

    good(&host, "get serviceaccounts --selector=last-request", "");
    host.stop();
    eventually("the unfinished batch was sent at shutdown", || {
        require(
            bodies.try_iter().any(|body| body.contains("EventList") && body.contains("last-request")),
            "not yet",
        )
    });
}

#[test]
fn only_an_allowed_front_proxy_names_users_and_its_certificate_is_nobody() {
    let scratch = Scratch::new("front-proxy");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    host.start(&["--kube-apiserver-arg=requestheader-allowed-names=gate"]);
    host.ready();
    let tls = host.server_dir().join("tls").display().to_string();
    host.script("openssl ecparam -genkey -name prime256v1 -noout -out key");
    for (ca, subject, header, expected) in [
        ("request-header-ca", "/CN=gate", "x-remote-user", json!("jane")),
        ("request-header-ca", "/CN=other", "x-remote-user", json!(401)),
        ("request-header-ca", "/O=system:masters/CN=gate", "x-other", json!(401)),
        ("client-ca", "/CN=gate", "x-remote-user", json!("gate")),
        ("server-ca", "/O=system:masters/CN=gate", "x-remote-user", json!(401)),
        ("server-ca", "/O=system:nodes/CN=system:node:a", "x-other", json!("no handshake")),
    ] {
        let reply = host.script(&format!(
            "openssl req -new -key key -subj {subject} | openssl x509 -req -CA {tls}/{ca}.crt -CAkey {tls}/{ca}.key -set_serial 1 -out crt
             curl -sS --cacert {tls}/server-ca.crt --cert ./crt --key key -H '{header}: jane' -H 'content-type: application/json' \
             -d '{{}}' https://127.0.0.1:6443/apis/authentication.k8s.io/v1/selfsubjectreviews \
             || echo '{{\"code\": \"no handshake\"}}'"
        ));
        let reply: Value = serde_json::from_str(&reply).expect("JSON");
        assert_eq!(
            reply.pointer("/status/userInfo/username").unwrap_or(&reply["code"]),
            &expected,
            "{ca} {subject}"
        );
    }
}
