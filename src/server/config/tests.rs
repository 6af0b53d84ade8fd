use std::path::Path;

use super::cluster::{CRITICAL, CRITICAL_LISTS};
use super::*;
use crate::cli::Request;
use crate::cli::server::SERVER;

fn config(arguments: &[&str]) -> Result<Config, String> {
    let settings = Settings::parse_layers(&SERVER, arguments.iter().map(|a| (*a).to_owned()), []);
    match settings {
        Ok(Request::Run(settings)) => Config::from_settings(&settings),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn the_defaults_are_k3ss() {
    let config = config(&["--node-name=N1"]).expect("the defaults");
    assert_eq!(config.listen.to_string(), "https://0.0.0.0:6443");
    assert_eq!((config.node.as_str(), config.advertise_port), ("n1", 6443));
    assert_eq!(config.layout.token(), Path::new("/var/lib/skiff/server/token"));
    assert!(config.datastore.is_none() && config.server.is_none() && config.token.is_none());
}

#[test]
fn what_cannot_be_is_refused_and_secrets_are_not_shown() {
    for (wrong, part) in [
        (vec!["--cluster-reset-restore-path=x"], "needs --cluster-reset"),
        (vec!["--cluster-reset-new-id"], "needs --cluster-reset"),
        (vec!["--accept-datastore=yes"], "invalid epoch"),
        (vec!["--bump-revision=5"], "needs --cluster-reset"),
        (vec!["--cluster-reset", "--to-revision=5"], "--cluster-reset-restore-path"),
        (vec!["--cluster-reset", "--bump-revision=-5"], "must not be negative"),
        (
            vec!["--cluster-reset", "--disable-etcd", "--server=https://a", "--token=x"],
            "cannot be used with --disable-etcd",
        ),
        (vec!["--cluster-reset", "--datastore-endpoint=sqlite"], "--datastore-endpoint"),
        (
            vec![
                "--cluster-reset",
                "--cluster-reset-restore-path=x",
                "--to-revision=5",
                "--to-time=2026-01-31T03:00:00Z",
            ],
            "either",
        ),
        (vec!["--cluster-reset", "--cluster-reset-restore-path=x", "--to-time=yesterday"], "RFC 3339"),
        (vec!["--disable-apiserver", "--datastore-endpoint=postgres://u:hunter2@h/d"], "--disable-apiserver"),
        (vec!["--disable-etcd"], "--disable-etcd needs --server"),
        (vec!["--server=https://a", "--data-dir=/nonexistent"], "--token"),
        (vec!["--server=http://a", "--token=hunter2"], "--server"),
        (vec!["--token=abcdef.0123456789abcdef"], "bootstrap token"),
        (vec!["--token=hunter2 x"], "white space"),
        (vec!["--token=hunter2", "--token-file=x"], "either"),
        (vec!["--token-file=/nonexistent"], "--token-file"),
        (vec!["--node-ip=here"], "--node-ip"),
        (vec!["--bind-address=host"], "--bind-address"),
        (vec!["--certificate-lifetime=59s"], "--certificate-lifetime"),
        (vec!["--https-listen-port=0"], "--https-listen-port"),
        (vec!["--etcd-learner-timeout=1s"], "--etcd-learner-timeout"),
        (vec!["--etcd-dead-member-timeout=1s"], "--etcd-dead-member-timeout"),
        (vec!["--cluster-cidr=10.42.0.0/25"], "--cluster-cidr: \"10.42.0.0/25\" has no room for a node"),
        (vec!["--node-name=a_b"], "--node-name"),
        (vec!["--service-cidr=10.43.0.0/16,10.44.0.0/16"], "--service-cidr: cannot add \"10.44.0.0/16\""),
        (vec!["--service-node-port-range=9-1"], "--service-node-port-range"),
        (
            vec!["--cluster-cidr=10.42.0.0/16", "--service-cidr=fd00:43::/112"],
            "--cluster-cidr 10.42.0.0/16 and --service-cidr fd00:43::/112 are of different IP families",
        ),
        (vec!["--cluster-cidr=fd00:42::/56", "--node-ip=192.0.2.1"], "--node-ip 192.0.2.1 is IPv4"),
        (
            vec!["--service-cidr=10.96.0.0/12", "--advertise-address=fd00::1"],
            "--advertise-address fd00::1 is IPv6",
        ),
        (
            vec!["--disable-etcd", "--datastore-endpoint=http://a:2379", "--server=https://a"],
            "--disable-etcd",
        ),
        (vec!["--disable-etcd", "--disable-apiserver", "--server=https://a", "--token=x"], "nothing to do"),
        (
            vec!["--datastore-endpoint=http://a:1", "--etcd-snapshot-archive-interval=5s"],
            "only provides full snapshots",
        ),
        (vec!["--etcd-snapshot-schedule-cron=* * *"], "five fields"),
        (vec!["--etcd-snapshot-name=a/b"], "--etcd-snapshot-name"),
        (vec!["--etcd-snapshot-retention=-1"], "--etcd-snapshot-retention"),
        (vec!["--etcd-snapshot-compress", "--etcd-snapshot-compression=none"], "contradict"),
        (vec!["--etcd-snapshot-key-file=/nonexistent"], "/nonexistent"),
        (vec!["--etcd-s3", "--etcd-s3-secret-key=hunter2"], "--etcd-s3-bucket"),
        (vec!["--etcd-s3", "--etcd-s3-bucket=b", "--etcd-s3-secret-key=hunter2"], "access key"),
        (vec!["--etcd-s3", "--etcd-s3-config-secret=a/b"], "not a valid Secret name"),
        (vec!["--datastore-endpoint=http://a:port"], "host:port"),
        (vec!["--datastore-endpoint=https://a:2379"], "--datastore-cafile"),
        (vec!["--datastore-endpoint=http://a:2379", "--datastore-keyfile=k"], "certificate file"),
        (vec!["--rootless"], "--rootless is refused"),
    ] {
        let error = config(&wrong).err().unwrap_or_else(|| panic!("{wrong:?} was taken"));
        assert!(error.contains(part), "{wrong:?}: {error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}

/// The cluster CIDRs, the Service CIDRs, the DNS addresses and the listen address.
fn derived(arguments: &[&str]) -> String {
    let Config { cluster, listen, .. } = config(arguments).expect("good");
    format!(
        "{} {} {} {listen}",
        cluster.cluster.cluster_cidr, cluster.network.service_cidr, cluster.cluster.cluster_dns
    )
}

#[test]
fn the_defaults_follow_the_ip_families() {
    let dir = tempfile::tempdir().unwrap();
    let data_dir = format!("--data-dir={}", dir.path().display());
    for (flags, expected) in [
        ("--node-ip=192.0.2.1", "10.42.0.0/16 10.43.0.0/16 10.43.0.10 https://0.0.0.0:6443"),
        ("--node-ip=192.0.2.1,fd00::1", "10.42.0.0/16 10.43.0.0/16 10.43.0.10 https://[::]:6443"),
        ("--node-ip=fd00::1", "fd00:42::/56 fd00:43::/112 fd00:43::a https://[::]:6443"),
        ("--cluster-cidr=fd01::/48", "fd01::/48 fd00:43::/112 fd00:43::a https://[::]:6443"),
        ("--service-cidr=10.96.0.0/12", "10.42.0.0/16 10.96.0.0/12 10.96.0.10 https://0.0.0.0:6443"),
        (
            "--cluster-cidr=fd01::/48,10.1.0.0/16 --service-cidr=fd02::/112,10.2.0.0/16 --bind-address=fd00::1",
            "fd01::/48,10.1.0.0/16 fd02::/112,10.2.0.0/16 fd02::a,10.2.0.10 https://[fd00::1]:6443",
        ),
    ] {
        let arguments: Vec<&str> = flags.split(' ').chain([data_dir.as_str()]).collect();
        assert_eq!(derived(&arguments), expected, "{flags}");
    }
}

#[test]
fn a_cluster_keeps_the_default_family_that_it_has_run_with() {
    let dir = tempfile::tempdir().unwrap();
    let tls = Layout::new(dir.path()).tls();
    let serving = rcgen::generate_simple_self_signed(["10.43.0.1".to_owned()]).unwrap();
    std::fs::create_dir_all(&tls).unwrap();
    std::fs::write(tls.join("serving-kube-apiserver.crt"), serving.cert.pem()).unwrap();
    let arguments = ["--node-ip=fd00::1", &format!("--data-dir={}", dir.path().display())];
    assert_eq!(derived(&arguments), "10.42.0.0/16 10.43.0.0/16 10.43.0.10 https://[::]:6443");
    assert!(config(&arguments).unwrap().warnings.concat().contains("--node-ip fd00::1 is IPv6"));
    for (flags, warning) in [
        (["--cluster-cidr=10.42.0.0/16", "--service-cidr=fd00:43::/112"], "are of different IP families"),
        (["--cluster-cidr=fd00:42::/56", "--node-ip=192.0.2.1"], "--node-ip 192.0.2.1 is IPv4"),
        (["--cluster-cidr=10.42.0.0/16", "--service-cidr=10.43.0.0/16,fd00:43::/112"], "has no IPv6 CIDR"),
    ] {
        let warnings = config(&[flags[0], flags[1], arguments[1]]).unwrap().warnings;
        assert!(warnings.concat().contains(warning), "{warnings:?}");
    }
}

#[test]
fn servers_must_agree_on_the_primary_family() {
    let of = |pods: &str, services: &str| {
        config(&[&format!("--cluster-cidr={pods}"), &format!("--service-cidr={services}")])
            .expect("good")
            .settings
    };
    let ipv4_first = of("10.42.0.0/16,fd00:42::/56", "10.43.0.0/16,fd00:43::/112");
    let differences = of("fd00:42::/56,10.42.0.0/16", "fd00:43::/112,10.43.0.0/16").differences(&ipv4_first);
    assert_eq!(differences.iter().map(|one| &one.flag).collect::<Vec<_>>(), ["cluster-cidr", "service-cidr"]);
}

#[test]
fn roles_are_what_is_left() {
    let role = |arguments: &[&str]| config(arguments).expect("good").role;
    assert_eq!(role(&[]), Role::All);
    let rest = ["--disable-apiserver", "--disable-controller-manager", "--disable-scheduler"];
    assert_eq!(role(&rest), Role::Store);
    assert_eq!(role(&["--disable-etcd", "--server=https://a", "--token=x"]), Role::ControlPlane);
}

#[test]
fn every_setting_that_must_be_the_same_is_compared() {
    // Or it would follow --service-cidr.
    let of = |arguments: &[&str]| {
        config(&[&["--cluster-dns=10.43.0.10"], arguments].concat()).expect("good").settings
    };
    let plain = of(&[]);
    for flag in CRITICAL.iter().chain(CRITICAL_LISTS) {
        let other = match *flag {
            "flannel-backend" => "host-gw",
            "cluster-dns-provider" => "coredns",
            "egress-selector-mode" => "pod",
            "service-node-port-range" => "31000-32000",
            "disable" => "traefik",
            "cluster-cidr" | "service-cidr" => "10.99.0.0/16",
            "flannel-ipv6-masq" | "flannel-external-ip" | "embedded-registry" => "true",
            name if name.starts_with("disable-") => "true",
            _ => "other",
        };
        let differences = of(&[&format!("--{flag}={other}")]).differences(&plain);
        assert_eq!(differences.len(), 1, "{flag}");
        assert_eq!(differences[0].flag, *flag);
    }
}

/// Reads a config file.
fn from_file(text: &str) -> Config {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("config.yaml"), text).unwrap();
    let flags =
        [format!("--config={}/config.yaml", dir.path().display()), format!("-d={}", dir.path().display())];
    config(&[&flags[0], &flags[1]]).unwrap_or_else(|problem| panic!("{problem}:\n{text}"))
}

#[test]
fn files_that_k3s_starts_with_are_accepted_and_what_has_no_effect_is_named() {
    let cilium = "---\nflannel-backend: \"none\" # Cilium\ndocker: false\ndisable: [flannel, traefik, cordens]\n\
        disable-cloud-controller: true\ndisable-servicelb: true\nembedded-registry: true\netcd-expose-metrics: true\n\
        kube-controller-manager-arg: [bind-address=0.0.0.0]\nkube-scheduler-arg:\n  - bind-address=0.0.0.0\n\
        kube-apiserver-arg: [feature-gates=MixedProtocolLBService=true, anonymous-auth=true]\n";
    let database = "datastore-endpoint: postgres://u:p@h/d\nserver: https://lb:6443\ncluster-init: true\n\
        etcd-expose-metrics: true\nsupervisor-port: 9345\nwrite-kubeconfig-group: no such group\n";
    let template = "bind-address: \"\"\nwrite-kubeconfig-mode: \"\"\nnode-ip: \"\"\ntls-san: []\nserver: \"\"\n\
        datastore-cafile: /ca.pem\nhelm-controller-arg: [default-job-image=helm:1, threads=2]\n";
    for (text, named) in [
        (cilium, &["--disable flannel has", "did you mean coredns?", "key disable-servicelb"][..]),
        (
            database,
            &["--server has", "--cluster-init has", "--etcd-expose-metrics has", "--supervisor-port has"],
        ),
        (database, &["--write-kubeconfig-group has"]),
        (template, &["--datastore-cafile has", "--helm-controller-arg threads has"]),
    ] {
        for text in [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
            let warnings = from_file(&text).warnings.concat();
            assert!(named.iter().all(|name| warnings.contains(name)), "{warnings}");
        }
    }
    assert!(from_file(database).server.is_none());
    assert_eq!(from_file(template).addons.helm_job_image.as_deref(), Some("helm:1"));
    // Manifests are each server's own.
    let disabling = |names: &str| from_file(&format!("disable: {names}")).settings;
    assert!(disabling("traefik,mine").differences(&disabling("traefik")).is_empty());
}

#[test]
fn a_cni_with_its_own_policies_or_proxy_is_warned_of_the_built_in_dns() {
    for (text, warns) in [
        ("flannel-backend: none\ndisable-network-policy: true", true),
        ("flannel-backend: none\ndisable-kube-proxy: true", true),
        ("flannel-backend: none", false),
        ("disable-network-policy: true", false),
        ("flannel-backend: none\ndisable-network-policy: true\ncluster-dns-provider: coredns", false),
        ("flannel-backend: none\ndisable-network-policy: true\ncluster-dns-provider: builtin", false),
        ("flannel-backend: none\ndisable-network-policy: true\ndisable: [traefik, coredns]", false),
    ] {
        let warnings = from_file(text).warnings.concat();
        assert_eq!(warnings.contains("the built-in DNS has no pods"), warns, "{text}\n{warnings}");
    }
}

#[test]
fn a_mode_or_a_group_alone_selects_the_default_copy_of_the_kubeconfig() {
    let copy = |text| {
        let config = from_file(text);
        let (path, mode) = config.kubeconfig?;
        Some((
            format!("{} {mode:o}", path.display()),
            config.kubeconfig_copy.group,
            config.kubeconfig_copy.optional,
        ))
    };
    assert_eq!(copy(""), None);
    for mode in ["write-kubeconfig-mode: 644", "write-kubeconfig-mode: 0644", "write-kubeconfig-mode: '0644'"]
    {
        assert_eq!(copy(mode), Some(("/etc/skiff/skiff.yaml 644".to_owned(), None, true)));
    }
    assert_eq!(
        copy("write-kubeconfig-group: root"),
        Some(("/etc/skiff/skiff.yaml 600".to_owned(), Some(0), true))
    );
    assert_eq!(copy("write-kubeconfig: /a"), Some(("/a 600".to_owned(), None, false)));
}

#[test]
fn the_node_port_range_has_upstreams_forms_and_the_api_servers_flag_wins() {
    let ports = |flag| config(&["--service-node-port-range=100+9", flag]).unwrap().network.ranges.ports;
    assert_eq!(ports("--node-name=a"), 100..=109);
    assert_eq!(ports("--kube-apiserver-arg=service-node-port-range=0-65535"), 1..=65535);
}
