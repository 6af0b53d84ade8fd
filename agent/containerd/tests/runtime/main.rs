//! The real containerd, runc and CNI plugins under the configuration that Skiff writes.

mod host;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::mpsc;

use host::{sh, wait_until};
use skiff_containerd::{Config, Containerd, Error};
use skiff_cri::{Cri, pb};
use skiff_network::PodNetwork;
use skiff_test_support::wait::{ensure, expect_eq, expect_that};

async fn start(config: &Config) -> Containerd {
    let containerd = Containerd::start(config.clone()).await.unwrap_or_else(|error| panic!("{error}"));
    containerd.images_imported().await;
    containerd
}

fn pid() -> String {
    sh("cat /run/skiff/containerd/containerd.pid")
}

/// `None` if the image is not there.
async fn is_pinned(cri: &Cri, name: &str) -> Option<bool> {
    let image = cri.image_status(name).await.unwrap()?;
    if !is_containerd_1() {
        return Some(image.pinned);
    }
    // Its CRI may not know of pins.
    let pinned = sh(r#"ctr images list --quiet 'labels."io.cri-containerd.pinned"==pinned'"#);
    Some(image.repo_tags.iter().any(|tag| pinned.contains(tag)))
}

/// What tests/needs.txt falls back to.
fn is_containerd_1() -> bool {
    sh("ctr --version").replace(" v", " ").contains(" 1.")
}

async fn set_up_network(containerd: &Containerd, pod_cidrs: &[&str]) -> PodNetwork {
    let pod_cidrs = pod_cidrs.iter().map(|cidr| cidr.parse().unwrap()).collect();
    let mut config =
        skiff_network::Config::new(containerd.cni_conf_dir(), containerd.cni_bin_dir().into(), pod_cidrs);
    config.node_ips = vec!["192.0.2.1".parse().unwrap()];
    config.ipv6_masquerade = true;
    let network = PodNetwork::set_up(&config).await.unwrap();
    let is_ready = |condition: &pb::RuntimeCondition| condition.r#type == "NetworkReady" && condition.status;
    wait_until("the network is ready", async || {
        let conditions = containerd.cri().status().await.unwrap().status.unwrap().conditions;
        expect_that(conditions, |conditions| conditions.iter().any(is_ready))
    })
    .await;
    network
}

/// Gives the sandbox's id and addresses.
async fn run_sandbox(cri: &Cri, name: &str) -> (String, Vec<String>) {
    let metadata =
        pb::PodSandboxMetadata { name: name.into(), uid: name.into(), namespace: "test".into(), attempt: 0 };
    let config = pb::PodSandboxConfig {
        metadata: Some(metadata),
        port_mappings: vec![pb::PortMapping { container_port: 80, host_port: 8080, ..Default::default() }],
        linux: Some(pb::LinuxPodSandboxConfig { cgroup_parent: host::cgroup_parent(), ..Default::default() }),
        ..Default::default()
    };
    let id = cri.run_sandbox(config, "").await.unwrap();
    let network = cri.sandbox_status(&id).await.unwrap().network.unwrap();
    (id, [network.ip].into_iter().chain(network.additional_ips.into_iter().map(|more| more.ip)).collect())
}

#[tokio::test]
async fn a_sandbox_gets_an_address_and_outlives_containerd() {
    let Some(config) = host::enter() else { return };
    let containerd = start(&config).await;
    assert!(matches!(Containerd::start(config.clone()).await, Err(Error::InUse(_))));
    let cri = containerd.cri();
    let network = set_up_network(&containerd, &["10.42.0.0/24"]).await;
    let (sandbox, addresses) = run_sandbox(&cri, "first").await;
    assert_eq!(addresses, ["10.42.0.2"]);
    assert!(sh("ip link show cni0").contains("mtu 1400"));
    assert!(sh("nft list table ip skiff").contains("ip saddr 10.42.0.0/24 masquerade"));
    let pause = sh("pidof pause");
    let is_ready = async || {
        expect_that(cri.sandbox_status(&sandbox).await, |status| {
            status.as_ref().is_ok_and(|status| status.state == 0)
        })
        .map(drop)
    };

    let killed = pid();
    sh(&format!("kill -KILL {killed}"));
    wait_until("containerd is back", async || {
        ensure(pid() != killed, "the killed process is listed")?;
        is_ready().await
    })
    .await;
    containerd.stop().await;
    assert!(cri.version().await.is_err());

    // What an agent without setpriv leaves behind when it is killed.
    sh(&format!(
        "containerd --config {}/etc/containerd/config.toml --address {} >/dev/null 2>&1 &
         echo $! >/run/skiff/containerd/containerd.pid",
        config.agent_dir.display(),
        config.socket().display()
    ));
    wait_until("the orphan serves", is_ready).await;
    let orphan = pid();
    let containerd = start(&config).await;
    assert!(pid() != orphan && sh("pidof containerd") == pid());
    wait_until("the sandbox is found again", is_ready).await;
    assert_eq!(sh("pidof pause"), pause);
    cri.remove_sandbox(&sandbox).await.unwrap();

    drop(network);
    // The bridge still has the old address.
    let _network = set_up_network(&containerd, &["10.43.0.0/24", "fd43::/64"]).await;
    wait_until("pods get addresses of the new ranges", async || {
        let (sandbox, addresses) = run_sandbox(&cri, "second").await;
        cri.remove_sandbox(&sandbox).await.unwrap();
        expect_eq(addresses, ["10.43.0.2", "fd43::2"])
    })
    .await;
    assert!(
        !sh("ip address show cni0; nft list table ip skiff; nft list table ip6 skiff").contains("10.42.")
    );
}

#[tokio::test]
async fn archives_are_imported_pinned_skipped_and_unpinned() {
    let Some(mut config) = host::enter() else { return };
    config.airgap_extra_registries = vec!["extra.test".into()];
    let containerd = start(&config).await;
    let (cri, failures) = (containerd.cri(), containerd.image_failures());
    let pause = cri.list_images().await.unwrap().remove(0);
    assert_eq!(is_pinned(&cri, &pause.id).await, Some(true));
    assert!(pause.repo_tags[0].starts_with("localhost/skiff/pause:"), "{pause:?}");

    // An image in Docker's form, under a short name.
    sh(r#"mkdir /var/lib/app; cd /var/lib/app; echo hello >file; tar cf layer.tar file
        printf '{"architecture":"%s","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
            "$(dpkg --print-architecture)" "$(sha256sum layer.tar | cut -c 1-64)" >config.json
        echo '[{"Config":"config.json","RepoTags":["app:1"],"Layers":["layer.tar"]}]' >manifest.json
        tar czf ../app.tgz layer.tar config.json manifest.json"#);
    let (whole, path) = (fs::read("/var/lib/app.tgz").unwrap(), config.images_dir().join("App.TGZ"));
    let garbage = config.images_dir().join("0-garbage.tar");
    fs::write(&garbage, vec![b'x'; 1 << 20]).unwrap();
    fs::write(&path, &whole[..whole.len() / 2]).unwrap();
    wait_until("both have failed", async || {
        expect_that(failures.borrow().clone(), |failures| failures.len() == 2)
    })
    .await;
    assert!(failures.borrow()[&path].starts_with("cannot read it"), "{failures:?}");
    assert!(failures.borrow()[&garbage].contains("invalid tar header"), "{failures:?}");
    fs::write(&path, &whole).unwrap();
    wait_until("the archive has recovered", async || {
        expect_that(failures.borrow().clone(), |failures| !failures.contains_key(&path))
    })
    .await;
    for name in ["app:1", "extra.test/library/app:1"] {
        assert_eq!(is_pinned(&cri, name).await, Some(true), "{name}");
    }
    fs::remove_file(&garbage).unwrap();
    wait_until("no failure is left", async || {
        expect_that(failures.borrow().clone(), |failures| failures.is_empty())
    })
    .await;

    // An import would set the label again.
    let label = "ctr images label docker.io/library/app:1";
    sh(&format!("{label} io.cri-containerd.pinned=untouched"));
    containerd.stop().await;
    let containerd = start(&config).await;
    assert!(sh(&format!("{label} other=label")).contains("untouched"));
    wait_until("CRI is reachable", async || cri.version().await.map_err(|error| error.to_string())).await;
    cri.remove_image("app:1").await.unwrap();
    containerd.stop().await;
    let containerd = start(&config).await;
    let cri = containerd.cri();
    assert_eq!(is_pinned(&cri, "app:1").await, Some(true));

    cri.remove_image("app:1").await.unwrap();
    fs::write(config.images_dir().join(".wake"), "").unwrap();
    wait_until("the image is back", async || expect_eq(is_pinned(&cri, "app:1").await, Some(true))).await;

    fs::remove_file(&path).unwrap();
    wait_until("the image is unpinned", async || expect_eq(is_pinned(&cri, "app:1").await, Some(false)))
        .await;
    fs::write(config.images_dir().join("list.txt"), "\u{feff}# mine\r\napp:1\r\n").unwrap();
    wait_until("the list has pinned it", async || expect_eq(is_pinned(&cri, "app:1").await, Some(true)))
        .await;

    cri.remove_image(&pause.id).await.unwrap();
    wait_until("the sandbox image is back", async || expect_eq(is_pinned(&cri, &pause.id).await, Some(true)))
        .await;
}

#[tokio::test]
async fn pulls_go_to_the_mirror_with_its_credentials() {
    let Some(mut config) = host::enter() else { return };
    config.disable_default_registry_endpoint = true;
    // A registry that asks for a password and has nothing.
    let listener = TcpListener::bind("127.0.0.1:5000").unwrap();
    let (seen, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let request = lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n");
            let status = if request.contains("Authorization") { "404 Not Found" } else { "401 Unauthorized" };
            seen.send(request).unwrap();
            let headers = "WWW-Authenticate: Basic realm=\"test\"\r\nContent-Length: 0\r\nConnection: close";
            let _ = write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\n\r\n");
        }
    });
    let containerd = start(&config).await;
    let cri = containerd.cri();

    let registries = r#"
mirrors:
  "*": {endpoint: ["127.0.0.1:5000"], rewrite: {"(.*)": "cache/$1"}}
  named.test: {endpoint: ["http://127.0.0.1:5000/first", "http://127.0.0.1:5000"]}
  rules.test: {endpoint: ["http://127.0.0.1:5000"], rewrite: {"^x/(.*)": "y/z/$1"}}
configs:
  "https://not.a.host/v1/": {auth: {username: other}}
  "127.0.0.1:5000": {auth: {username: me, password: s3cret}}
"#;
    fs::write(&config.private_registry, registries).unwrap();
    let hosts = config.agent_dir.join("etc/containerd/certs.d/rules.test/hosts.toml");
    wait_until("the mirrors are written", async || ensure(hosts.exists(), format_args!("no {hosts:?}")))
        .await;
    for (image, path) in [
        ("any.test/a:1", "/v2/cache/a/manifests/1"),
        ("named.test/b:1", "/first/b/manifests/1"),
        ("rules.test/x/d:1", "/v2/y/z/d/manifests/1"),
        ("rules.test/e:1", "/v2/e/manifests/1"),
        ("named.test/c:1", "/v2/c/manifests/1"),
    ] {
        wait_until(path, async || {
            let spec = pb::ImageSpec { image: image.into(), ..Default::default() };
            cri.pull_image(pb::PullImageRequest { image: Some(spec), ..Default::default() })
                .await
                .unwrap_err();
            let is_wanted =
                |request: &String| request.contains(path) && request.contains("Basic bWU6czNjcmV0");
            let mut seen = Vec::new();
            let found = requests
                .try_iter()
                .inspect(|request| seen.push(request.clone()))
                .any(|request| is_wanted(&request));
            ensure(found, format_args!("{seen:?}"))
        })
        .await;
    }
    assert!(!fs::read_to_string(config.log_file()).unwrap().contains("s3cret"));
}

#[tokio::test]
async fn drop_ins_are_merged_and_a_broken_one_is_the_reason_given() {
    let Some(config) = host::enter() else { return };
    let drop_ins = config.agent_dir.join("etc/containerd/config.toml.d");
    fs::create_dir_all(&drop_ins).unwrap();
    fs::write(drop_ins.join("own.toml"), "not TOML").unwrap();
    let error = Containerd::start(config.clone()).await.unwrap_err().to_string();
    assert!(error.contains("own.toml: invalid TOML in line 1"), "{error}");
    let own = "version = 2\n[plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.own]\n\
               runtime_type = \"io.containerd.runc.v2\"\n";
    fs::write(drop_ins.join("own.toml"), own).unwrap();
    let containerd = start(&config).await;
    let cri = containerd.cri();
    // It does not report its handlers, and has no version 3.
    if is_containerd_1() {
        return;
    }
    let has_handlers = async |names: &[&str]| {
        let handlers = cri.status().await.map(|status| status.runtime_handlers).unwrap_or_default();
        expect_that(handlers, |handlers| {
            names.iter().all(|name| handlers.iter().any(|handler| handler.name == *name))
        })
    };
    has_handlers(&["own", "runc"]).await.unwrap();

    // As the installer of a runtime does it under K3s.
    let template = "{{ template \"base\" . }}\n[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.new]\n\
                    runtime_type = 'io.containerd.runc.v2'\n";
    fs::write("/var/lib/rancher/k3s/agent/etc/containerd/config-v3.toml.tmpl", template).unwrap();
    sh(&format!("kill {}", pid()));
    wait_until("the template applies", async || has_handlers(&["new", "own", "runc"]).await).await;
    let _network = set_up_network(&containerd, &["10.42.0.0/24"]).await;
    cri.remove_sandbox(&run_sandbox(&cri, "first").await.0).await.unwrap();
    sh("ctr --address /run/k3s/containerd/containerd.sock version; cd /var/lib/rancher/k3s
        ls data/cni/bridge data/current/bin/bridge agent/etc/cni/net.d/*.conflist");
}
