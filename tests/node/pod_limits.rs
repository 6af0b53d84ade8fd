//! Pods whose lists would multiply the kubelet's work.

use serde_json::{Value, json};
use skiff_testbed::{BUSYBOX, items, text};

use crate::shared::{assert_contains, scenario};

#[test]
fn a_pod_beyond_a_limit_fails_alone_and_names_it() {
    let ns = scenario("pod-limits");
    let containers =
        |count| (0..count).map(|n| json!({"name": format!("c{n}"), "image": BUSYBOX})).collect::<Value>();
    let message = "257 containers exceed the limit of 256";
    ns.create_pod("many", &json!({"containers": containers(257)}).to_string());
    ns.wait_event("many", "PodLimitExceeded", message);
    assert_contains(text(&ns.wait_ended("many")["status"]["message"]), message);

    ns.create_object("ConfigMap", "large", &json!({"data": {"V": "x".repeat(100_000)}}).to_string());
    let repeated = |count| {
        let from: Value = (0..count)
            .map(|n| json!({"prefix": format!("P{n}"), "configMapRef": {"name": "large"}}))
            .collect();
        json!({"containers": [{"envFrom": from}]}).to_string()
    };
    ns.create_pod("too-large", &repeated(100));
    assert_contains(&ns.wait_reason("too-large", "CreateContainerConfigError"), "more than 8388608 bytes");
    ns.run_pod("large", &repeated(3));

    ns.patch(
        "pods/large/ephemeralcontainers",
        &json!({"spec": {"ephemeralContainers": containers(256)}}).to_string(),
    );
    ns.wait_event("large", "PodLimitExceeded", message);
    assert_eq!(ns.exec("large -c main", "echo ${#P2V}").trim(), "100000");
    ns.delete_pod("large");
}

#[test]
fn a_pod_whose_many_containers_end_at_once_is_deleted() {
    let ns = scenario("many-containers");
    let command = ["sh", "-c", "trap 'exit 0' TERM; sleep 1000000 & wait"];
    let containers: Value = (0..64).map(|n| json!({"name": format!("c{n}"), "command": command})).collect();
    ns.run_pod("many", &json!({"containers": containers}).to_string());
    let ended = ns.delete_pod("many");
    let codes =
        items(&ended["status"]["containerStatuses"]).iter().map(|it| &it["state"]["terminated"]["exitCode"]);
    assert_eq!(codes.collect::<Vec<_>>(), [&json!(0); 64]);
}

#[test]
fn a_path_that_would_block_runc_is_refused() {
    let (ns, long) = (scenario("long-paths"), format!("/{}", "a".repeat(99_999)));
    let limit = "has 100000 bytes, and exceeds the limit of 4096";
    let mount = json!({"volumeMounts": [{"name": "v", "mountPath": long}]});
    for (name, container, what) in [
        ("directory", json!({"workingDir": long}), "the working directory"),
        ("command", json!({"command": [long]}), "the first word of the command"),
        ("mount", mount, "a mount's path"),
        ("message", json!({"terminationMessagePath": long}), "a mount's path"),
    ] {
        let spec = json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {}}]});
        ns.create_pod(name, &spec.to_string());
        assert_eq!(ns.wait_reason(name, "CreateContainerConfigError"), format!("{what} {limit}"));
    }
    let sysctls = json!([{"name": "net.ipv4.tcp_syncookies", "value": long}]);
    ns.create_pod("sysctl", &json!({"securityContext": {"sysctls": sysctls}}).to_string());
    ns.wait_event("sysctl", "FailedCreatePodSandBox", limit);
}
