//! Security contexts, sysctls and namespaces.

use skiff_test_support::needs::{self, Need};
use skiff_testbed::{Image, text};

use crate::shared::{SHARED, assert_contains, assert_lines, scenario};

#[test]
fn the_container_overrides_the_user_and_groups_of_the_pod() {
    let ns = scenario("users");
    let spec = "
        securityContext: {runAsUser: 1000, runAsGroup: 2000, supplementalGroups: [3000]}
        containers:
        - {script: id -u; id -G}
        - {name: own, script: id -u; id -g, securityContext: {runAsUser: 1001, runAsGroup: 2001}}";
    assert_lines(&ns.output_of("box", spec), &["1000", "2000 3000"]);
    assert_lines(&ns.log("box", "own").unwrap(), &["1001", "2001"]);
}

#[test]
fn run_as_non_root_is_checked_against_the_image() {
    let ns = scenario("non-root");
    let spec = |user: &str| {
        let image = Image::busybox(&format!("{}/user-{user}:1", SHARED.registry.host())).user(user);
        SHARED.registry.push(&image);
        format!(
            "{{securityContext: {{runAsNonRoot: true}}, containers: [{{image: '{}', script: id -u}}]}}",
            image.name()
        )
    };
    ns.create_pod("root", "securityContext: {runAsNonRoot: true}");
    ns.create_pod("named", &spec("nobody"));
    assert_eq!(ns.output_of("numbered", &spec("1234")), "1234\n");
    let message = |pod| ns.wait_reason(pod, "CreateContainerConfigError");
    assert_contains(&message("root"), "container has runAsNonRoot and image will run as root");
    assert_contains(&message("named"), "image has non-numeric user (nobody), cannot verify user is non-root");
}

#[test]
fn restrictions_and_privileges_reach_the_process() {
    let ns = scenario("privileges");
    let spec = "
        containers:
        - script: &report |
            grep -E '^(CapEff|NoNewPrivs|Seccomp):' /proc/self/status
            touch /new 2> /dev/null && echo writable root || echo read-only root
            grep -q ' /proc/sys proc ro' /proc/mounts && echo read-only sysctls
            grep -q -E ' /(proc/keys|sys/firmware) ' /proc/mounts && echo masked paths
            ip link add bridge0 type bridge 2> /dev/null && echo administers the network
            true
        - name: restricted
          script: *report
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            seccompProfile: {type: RuntimeDefault}
            capabilities: {drop: [ALL], add: [NET_BIND_SERVICE]}
        - {name: privileged, script: *report, securityContext: {privileged: true}}";
    let default = ns.output_of("box", spec);
    for part in ["NoNewPrivs:\t0", "writable root\nread-only sysctls\nmasked paths\n"] {
        assert_contains(&default, part);
    }
    assert!(!default.contains("administers"), "{default}");
    let expected = [
        "CapEff:\t0000000000000400",
        "NoNewPrivs:\t1",
        "Seccomp:\t2",
        "read-only root",
        "read-only sysctls",
        "masked paths",
    ];
    assert_lines(&ns.log("box", "restricted").unwrap(), &expected);
    assert_contains(&ns.log("box", "privileged").unwrap(), "writable root\nadministers the network\n");
}

#[test]
fn safe_and_allowed_sysctls_are_set_and_others_refused() {
    let ns = scenario("sysctls");
    let spec = "
        securityContext:
          sysctls: [{name: net.ipv4.ip_local_port_range, value: 20000 30000}, {name: net/core/somaxconn, value: '777'}]
        containers: [{script: cd /proc/sys/net; cat ipv4/ip_local_port_range core/somaxconn}]";
    assert_lines(&ns.output_of("allowed", spec), &["20000\t30000", "777"]);

    ns.create_pod("forbidden", "securityContext: {sysctls: [{name: net.ipv4.tcp_syn_retries, value: '3'}]}");
    let pod = ns.wait_ended("forbidden");
    assert_eq!((pod.phase(), text(&pod["status"]["reason"])), ("Failed", "SysctlForbidden"));
    assert_contains(
        text(&pod["status"]["message"]),
        r#"forbidden sysctl: "net.ipv4.tcp_syn_retries" not allowlisted"#,
    );
}

#[test]
fn namespaces_are_shared_as_the_spec_says() {
    let ns = scenario("namespaces");
    let script = "for kind in pid ipc; do readlink /proc/self/ns/$kind; done";
    let of_host = ns.node.host.script(script);
    let of_pod = |name: &str, fields: &str| {
        let spec = format!(
            "{{{fields}, containers: [{{serve: '{script}; echo end'}}, {{name: other, serve: '{script}; echo end'}}]}}"
        );
        ns.run_pod(name, &spec);
        ["main", "other"].map(|container| ns.wait_log(name, container, "end"))
    };
    // Whether the PID namespace and the IPC namespace are the same.
    let same = |a: &str, b: &str| a.lines().zip(b.lines()).take(2).map(|(a, b)| a == b).collect::<Vec<_>>();

    let [main, other] = of_pod("apart", "hostPID: false");
    assert_eq!([same(&main, &other), same(&main, &of_host)], [[false, true], [false, false]]);
    let [main, other] = of_pod("together", "shareProcessNamespace: true");
    assert_eq!([same(&main, &other), same(&main, &of_host)], [[true, true], [false, false]]);
    let [main, _] = of_pod("on-host", "hostPID: true, hostIPC: true");
    assert_eq!(same(&main, &of_host), [true, true]);
}

#[test]
fn root_in_a_user_namespace_is_another_user_on_the_node() {
    needs::require(Need::Containerd2);
    let ns = scenario("user-namespace");
    let spec = "
        hostUsers: false
        volumes: [{name: data, emptyDir: {}}]
        containers:
        - serve: touch /data/file; stat -c %u /data/file; cat /proc/self/uid_map
          volumeMounts: [{name: data, mountPath: /data}]";
    let ranges = ["first", "second"].map(|name| {
        ns.create_pod(name, spec);
        let output = ns.wait_log(name, "main", "65536\n");
        let ["0", "0", first, "65536"] = output.split_whitespace().collect::<Vec<_>>()[..] else {
            panic!("{output}")
        };
        first.parse::<u32>().unwrap()
    });
    assert!(ranges[0] != ranges[1] && !ranges.contains(&0), "{ranges:?}");
}
