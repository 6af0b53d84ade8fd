//! Environment variables, commands, `/etc/hosts` and `resolv.conf`.

use skiff_testbed::{eventually, require, text};

use crate::shared::{assert_contains, assert_lines, scenario};

#[track_caller]
fn assert_has_lines(output: &str, expected: &[&str]) {
    for line in expected {
        assert!(output.lines().any(|found| found == *line), "no line {line:?} in:\n{output}");
    }
}

#[test]
fn variables_come_from_config_maps_and_secrets() {
    let ns = scenario("env");
    ns.create_object("ConfigMap", "config", "data: {COLOR: blue, SIZE: large}");
    ns.create_object("Secret", "secret", "stringData: {WORD: 'two words'}");
    let spec = "
        containers:
        - command: [env]
          envFrom:
          - {configMapRef: {name: config}}
          - {secretRef: {name: secret}, prefix: SECRET_}
          - {configMapRef: {name: absent, optional: true}}
          env:
          - {name: SIZE, value: small}
          - {name: FROM_MAP, valueFrom: {configMapKeyRef: {name: config, key: SIZE}}}
          - {name: FROM_SECRET, valueFrom: {secretKeyRef: {name: secret, key: WORD}}}
          - {name: OPTIONAL, valueFrom: {secretKeyRef: {name: secret, key: absent, optional: true}}}";
    let output = ns.output_of("box", spec);
    let expected =
        ["COLOR=blue", "SIZE=small", "SECRET_WORD=two words", "FROM_MAP=large", "FROM_SECRET=two words"];
    assert_has_lines(&output, &expected);
    assert_has_lines(&output, &["PATH=/bin", "HOSTNAME=box"]);
    assert!(!output.contains("OPTIONAL"), "{output}");
}

#[test]
fn references_expand_in_values_command_and_args() {
    let ns = scenario("expansion");
    let spec = r"
        containers:
        - command: [$(PROGRAM), '%s\n']
          args: [$(BOTH), $$(FIRST), $(UNKNOWN), $(EARLY)]
          env:
          - {name: PROGRAM, value: printf}
          - {name: EARLY, value: $(FIRST)}
          - {name: FIRST, value: one}
          - {name: BOTH, value: $(FIRST) and $(FIRST)}";
    assert_lines(&ns.output_of("box", spec), &["one and one", "$(FIRST)", "$(UNKNOWN)", "$(FIRST)"]);
    assert_eq!(ns.output_of("args", "containers: [{args: [pwd], workingDir: /www}]"), "/www\n");
}

#[test]
fn the_downward_api_gives_fields_and_resources() {
    let ns = scenario("downward");
    let spec = r#"
        containers:
        - command: [env]
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: 1250m, memory: 64Mi}}
          env:
          - {name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
          - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          - {name: UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
          - {name: LABEL, valueFrom: {fieldRef: {fieldPath: "metadata.labels['pod']"}}}
          - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
          - {name: ACCOUNT, valueFrom: {fieldRef: {fieldPath: spec.serviceAccountName}}}
          - {name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
          - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          - {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
          - {name: MILLICORES, valueFrom: {resourceFieldRef: {resource: requests.cpu, divisor: 1m}}}
          - {name: MIB, valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}}"#;
    let output = ns.output_of("box", spec);
    let pod = ns.history.saw("box", "with an address", |change| !change.pod.ip().is_empty()).pod;
    assert_has_lines(
        &output,
        &["NAME=box", "LABEL=box", "ACCOUNT=default", "CPUS=2", "MILLICORES=10", "MIB=64"],
    );
    for (name, value) in [
        ("NAMESPACE", &*ns.name),
        ("UID", pod.uid()),
        ("NODE", &ns.node.name()),
        ("HOST_IP", &ns.node.host.address()),
        ("POD_IP", pod.ip()),
    ] {
        assert_has_lines(&output, &[&format!("{name}={value}")]);
    }
}

#[test]
fn services_have_variables() {
    let ns = scenario("service-env");
    let service = ns.create_object("Service", "my-db", "spec: {ports: [{name: sql, port: 5432}]}");
    let address = text(&service["spec"]["clusterIP"]);
    // The kubelet may learn of a pod before it learns of the service.
    let mut attempts = 0;
    let output = eventually("a pod has the variables", || {
        attempts += 1;
        let output = ns.output_of(&format!("linked-{attempts}"), "containers: [{command: [env]}]");
        require(output.contains("MY_DB"), &output).map(|()| output)
    });
    let (host, port) = (format!("MY_DB_SERVICE_HOST={address}"), format!("MY_DB_PORT=tcp://{address}:5432"));
    assert_has_lines(
        &output,
        &[&host, &port, "MY_DB_SERVICE_PORT_SQL=5432", "MY_DB_PORT_5432_TCP_PROTO=tcp"],
    );

    let output = ns.output_of("unlinked", "{enableServiceLinks: false, containers: [{command: [env]}]}");
    assert_has_lines(&output, &["KUBERNETES_SERVICE_HOST=10.43.0.1", "KUBERNETES_SERVICE_PORT=443"]);
    assert!(!output.contains("MY_DB"), "{output}");
}

#[test]
fn the_hosts_file_is_managed() {
    let ns = scenario("hosts");
    let spec =
        "{hostname: mine, subdomain: group, hostAliases: [{ip: 192.0.2.1, hostnames: [one.test, two.test]}]}";
    let pod = ns.run_pod("box", spec);
    let output = ns.exec("box", "cat /etc/hosts; hostname");
    assert!(output.starts_with("# Kubernetes-managed hosts file.\n"), "{output}");
    let own = format!("{}\tmine.group.{}.svc.cluster.local\tmine", pod.ip(), ns.name);
    assert_has_lines(&output, &["127.0.0.1\tlocalhost", &own, "192.0.2.1\tone.test\ttwo.test", "mine"]);

    let output = ns.output_of("on-host", "{hostNetwork: true, containers: [{command: [cat, /etc/hosts]}]}");
    assert_contains(&output, &ns.node.host.read("/etc/hosts").unwrap());
}

#[test]
fn resolv_conf_follows_the_dns_policy() {
    let ns = scenario("dns");
    let search = format!("search {}.svc.cluster.local svc.cluster.local cluster.local lab.test", ns.name);
    let of_cluster = ["nameserver 10.43.0.10", "options ndots:5", &search];
    let of_node = ["nameserver 10.77.0.254", "search lab.test"];
    let own = "dnsPolicy: None, dnsConfig: {nameservers: [192.0.2.53], searches: [own.test], options: [{name: ndots, value: '2'}]}";
    for (name, fields, expected) in [
        ("cluster-first", "dnsPolicy: ClusterFirst", &of_cluster[..]),
        ("default", "dnsPolicy: Default", &of_node),
        ("host", "hostNetwork: true", &of_node),
        ("host-cluster-first", "hostNetwork: true, dnsPolicy: ClusterFirstWithHostNet", &of_cluster),
        ("none", own, &["nameserver 192.0.2.53", "options ndots:2", "search own.test"]),
    ] {
        let output =
            ns.output_of(name, &format!("{{{fields}, containers: [{{command: [sort, /etc/resolv.conf]}}]}}"));
        assert_lines(&output, expected);
    }
}

#[test]
fn an_init_container_leaves_variables_in_a_file() {
    let ns = scenario("env-file");
    let spec = r#"
        volumes: [{name: config, emptyDir: {}}]
        initContainers:
        - {name: init, script: echo "WORD='two words'" > /config/env, volumeMounts: [{name: config, mountPath: /config}]}
        containers:
        - script: echo $FROM_FILE
          env: [{name: FROM_FILE, valueFrom: {fileKeyRef: {volumeName: config, path: env, key: WORD}}}]"#;
    assert_eq!(ns.output_of("box", spec), "two words\n");
}
