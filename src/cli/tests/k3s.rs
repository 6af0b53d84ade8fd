use crate::cli::agent::AGENT;
use crate::cli::flag::Table;
use crate::cli::k3s::{GlobalFlags, VARIABLES};
use crate::cli::server::SERVER;
use crate::cli::snapshots::ETCD_SNAPSHOT;
use crate::cli::upkeep::{CERTIFICATE, ROTATE_CA, SECRETS_ENCRYPT, TOKEN};
use crate::cli::{Reader, Request, Settings};

/// Parses with this config file, named by `K3S_CONFIG_FILE`.
fn parse(reader: Reader, table: &'static Table, config: &str, line: &str, variables: &str) -> Settings {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), config).unwrap();
    let variables = format!("K3S_CONFIG_FILE={} {variables}", file.path().display());
    let variables = variables.split_whitespace().filter_map(|pair| pair.split_once('='));
    let variables = variables.map(|(name, text)| (name.to_owned(), text.to_owned()));
    match Settings::parse_layers_as(reader, table, line.split_whitespace().map(str::to_owned), variables) {
        Ok((Request::Run(settings), _)) => settings,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_variable_is_honoured_or_named_by_every_command() {
    for (reader, table) in [
        (Reader::Daemon, &SERVER),
        (Reader::Daemon, &AGENT),
        (Reader::Client, &ETCD_SNAPSHOT),
        (Reader::DataDirOnly, &TOKEN),
        (Reader::DataDirOnly, &CERTIFICATE),
        (Reader::DataDirOnly, &ROTATE_CA),
        (Reader::DataDirOnly, &SECRETS_ENCRYPT),
    ] {
        for (name, flag) in
            VARIABLES.iter().filter(|(_, flag)| *flag != "config").chain(&[("OTHER", "other")])
        {
            assert!(*flag == "other" || SERVER.find(flag).is_some(), "{flag}");
            let settings = parse(reader, table, "", "", &format!("K3S_{name}=1"));
            let named = format!("K3S_{name} has no effect");
            let is_named = settings.warnings.iter().any(|warning| warning.starts_with(&named));
            assert!(settings.given(flag) != is_named, "{} {name}: {:?}", table.command, settings.warnings);
        }
    }
}

#[test]
fn a_variable_yields_to_every_other_layer_and_is_then_named() {
    let server = |config, line, variables| {
        let settings = parse(Reader::Daemon, &SERVER, config, line, variables);
        assert!(!settings.warnings.concat().contains("hunter2"), "{:?}", settings.warnings);
        (settings.text("token").to_owned(), settings.warnings.concat())
    };
    assert_eq!(server("", "", "K3S_TOKEN=hunter2"), ("hunter2".to_owned(), String::new()));
    assert_eq!(server("token: hunter2", "", "K3S_TOKEN=hunter2"), ("hunter2".to_owned(), String::new()));
    for (config, line, variables, token, winner) in [
        ("token: a", "", "K3S_TOKEN=hunter2", "a", "key token in"),
        ("", "-t a", "K3S_TOKEN=hunter2", "a", "flag --t"),
        ("", "", "K3S_TOKEN=hunter2 SKIFF_TOKEN=a", "a", "SKIFF_TOKEN"),
        ("token-file: /a", "", "K3S_TOKEN=hunter2", "", "key token-file in"),
        ("", "", "K3S_TOKEN=hunter2 K3S_TOKEN_FILE=/a", "", "K3S_TOKEN_FILE"),
    ] {
        let (taken, warnings) = server(config, line, variables);
        assert!(
            taken == token && warnings.starts_with(&format!("K3S_TOKEN has no effect: {winner}")),
            "{warnings}"
        );
    }
    // K3s does not read it either.
    let hint = "K3S_NODE_IP has no effect on skiff server; use SKIFF_NODE_IP or --node-ip";
    assert_eq!(server("", "", "K3S_NODE_IP=192.0.2.1").1, hint);
}

#[test]
fn a_client_takes_its_part_of_the_servers_file_and_warns_only_of_its_own_flags() {
    let config =
        "data-dir: /d\nserver: https://joined\ntoken: old\ndebug: true\nnode-name: a\netcd-s3: true\nx: y";
    let token = parse(Reader::DataDirOnly, &TOKEN, config, "list", "SKIFF_DEBUG=true");
    assert!(token.text("data-dir") == "/d" && !token.given("server") && !token.given("token"));
    let snapshot = parse(Reader::Client, &ETCD_SNAPSHOT, config, "ls", "");
    assert!(snapshot.bool("etcd-s3") && snapshot.warnings.is_empty() && token.warnings.is_empty());
    let snapshot = parse(Reader::Client, &ETCD_SNAPSHOT, config, "ls --debug", "");
    assert_eq!(snapshot.warnings, ["--debug has no effect: the operation is logged by the server"]);
    let broken = parse(Reader::DataDirOnly, &TOKEN, "[", "generate", "");
    assert!(broken.warnings.concat().starts_with("ignoring the config file"), "{:?}", broken.warnings);
    let services = parse(Reader::DataDirOnly, &CERTIFICATE, "", "check -s admin --service etcd", "");
    assert_eq!(services.list("service"), ["admin", "etcd"]);
}

#[test]
fn every_flag_of_k3s_is_known() {
    let log = "debug config c log l alsologtostderr data-dir d";
    let node = "v vmodule token t token-file server s node-name with-node-id node-label node-taint node-ip i \
        node-external-ip node-internal-dns node-external-dns image-credential-provider-bin-dir \
        image-credential-provider-config selinux lb-server-port protect-kernel-defaults container-runtime-endpoint \
        default-runtime image-service-endpoint pause-image snapshotter private-registry nonroot-devices \
        disable-default-registry-endpoint airgap-extra-registry bind-address resolv-conf flannel-iface flannel-conf \
        flannel-cni-conf kubelet-arg kube-proxy-arg enable-pprof rootless prefer-bundled-bin docker vpn-auth \
        vpn-auth-file disable-apiserver-lb";
    let s3 = "s3 s3-endpoint s3-endpoint-ca s3-skip-ssl-verify s3-access-key s3-secret-key s3-session-token s3-bucket \
        s3-bucket-lookup-type s3-region s3-folder s3-retention s3-proxy s3-config-secret s3-insecure s3-timeout \
        snapshot-compress snapshot-retention";
    let etcd = s3.split(' ').map(|name| format!("etcd-{name} ")).collect::<String>() + "etcd-snapshot-dir";
    let server = "https-listen-port supervisor-port apiserver-port apiserver-bind-address advertise-address \
        advertise-port tls-san tls-san-security cluster-cidr service-cidr service-node-port-range cluster-dns \
        cluster-domain flannel-backend flannel-ipv6-masq flannel-external-ip egress-selector-mode servicelb-namespace \
        write-kubeconfig o write-kubeconfig-mode write-kubeconfig-group write-kubeconfig-name helm-job-image \
        helm-controller-arg agent-token agent-token-file cluster-init cluster-reset cluster-reset-restore-path \
        kube-apiserver-arg etcd-arg kube-controller-manager-arg kube-controller-arg kube-scheduler-arg \
        kube-cloud-controller-manager-arg kube-cloud-controller-arg kine-tls datastore-endpoint datastore-cafile \
        datastore-certfile datastore-keyfile etcd-expose-metrics etcd-disable-snapshots etcd-snapshot-name \
        etcd-snapshot-schedule-cron etcd-snapshot-reconcile-interval default-local-storage-path disable \
        disable-scheduler disable-cloud-controller disable-kube-proxy disable-network-policy disable-helm-controller \
        disable-apiserver disable-controller-manager disable-etcd disable-agent embedded-registry supervisor-metrics \
        system-default-registry secrets-encryption secrets-encryption-provider";
    for (table, names) in [
        (&SERVER, format!("{log} {node} {etcd} {server}")),
        (&AGENT, format!("{log} {node}")),
        (&ETCD_SNAPSHOT, format!("{log} {s3} {etcd} node-name etcd-token t etcd-server s dir name output o")),
        (
            &TOKEN,
            "data-dir d kubeconfig description groups ttl usages output o token t server s new-token".into(),
        ),
        (&CERTIFICATE, format!("{log} service s output o")),
        (&ROTATE_CA, "data-dir d server s path force".into()),
        (&SECRETS_ENCRYPT, "data-dir d token t server s output o force f skip".into()),
    ] {
        let unknown: Vec<&str> = names.split(' ').filter(|name| table.find(name).is_none()).collect();
        assert!(unknown.is_empty(), "{}: {unknown:?}", table.command);
    }
}

#[test]
fn global_flags_end_at_the_command() {
    let of = |line: &str| GlobalFlags::of(&line.split(' ').map(str::to_owned).collect::<Vec<_>>());
    let (data_dir, switches) = (Some("--data-dir=/a".to_owned()), vec!["--debug".to_owned()]);
    assert_eq!(
        of("-d /a --debug server --debug"),
        GlobalFlags { count: 3, data_dir: data_dir.clone(), switches }
    );
    assert_eq!(of("--data-dir=/a server"), GlobalFlags { count: 1, data_dir, switches: Vec::new() });
    for line in ["server -d /a", "--version", "-d"] {
        assert_eq!(of(line), GlobalFlags::default());
    }
}
