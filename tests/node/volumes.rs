//! configMap, secret, downwardAPI, projected, emptyDir, hostPath and image volumes, and subPath.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::{Value, json};
use skiff_test_support::needs::{self, Need};
use skiff_testbed::{Image, eventually, expect_eq};

use crate::shared::{SHARED, Scenario, assert_lines, scenario, wait_cleaned_up};

/// Waits, inside the pod `box`, until a shell condition holds.
#[track_caller]
fn wait_inside(ns: &Scenario, condition: &str) {
    ns.exec("box", &format!("until {condition}; do sleep 0.2; done"));
}

#[test]
fn config_maps_and_secrets_have_their_content_and_modes() {
    let ns = scenario("content");
    ns.create_object("ConfigMap", "config", "{data: {plain: text, other: more}, binaryData: {binary: AP8K}}");
    ns.create_object("Secret", "secret", "stringData: {word: hush}");
    let spec = "
        volumes:
        - {name: config, configMap: {name: config}}
        - {name: items, configMap: {name: config, defaultMode: 438, items: [{key: plain, path: a/b}, {key: other, path: c, mode: 256}]}}
        - {name: secret, secret: {secretName: secret, defaultMode: 288}}
        containers:
        - volumeMounts: [{name: config, mountPath: /config}, {name: items, mountPath: /items}, {name: secret, mountPath: /secret}]
          script: |
            for file in /config/plain /items/a/b /items/c /secret/word; do echo $(stat -L -c %a $file) $(cat $file); done
            xxd -p /config/binary; echo $(ls /items); readlink /config/plain; stat -f -c %T /secret
            touch /config/new 2> /dev/null || echo read-only";
    let expected = [
        "644 text",
        "666 text",
        "400 more",
        "440 hush",
        "00ff0a",
        "a c",
        "..data/plain",
        "tmpfs",
        "read-only",
    ];
    assert_lines(&ns.output_of("box", spec), &expected);
}

#[test]
fn updates_arrive_but_not_through_a_sub_path() {
    let ns = scenario("updates");
    ns.create_object("ConfigMap", "config", "data: {kept: old, dropped: old}");
    ns.create_object("Secret", "secret", "stringData: {word: old}");
    let spec = "
        volumes:
        - {name: config, configMap: {name: config}}
        - {name: secret, secret: {secretName: secret}}
        - {name: optional, configMap: {name: optional, optional: true}}
        - {name: downward, downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}
        containers:
        - volumeMounts:
          - {name: config, mountPath: /config}
          - {name: config, mountPath: /pinned, subPath: kept}
          - {name: secret, mountPath: /secret}
          - {name: optional, mountPath: /optional}
          - {name: downward, mountPath: /downward}";
    let pod = ns.run_pod("box", spec);
    assert_eq!(ns.exec("box", "ls /optional; cat /downward/labels"), "pod=\"box\"");

    ns.patch("configmaps/config", "data: {kept: new, dropped: null, added: new}");
    ns.patch("secrets/secret", "stringData: {word: new}");
    ns.create_object("ConfigMap", "optional", "data: {key: new}");
    wait_inside(&ns, "[ $(cat /config/kept /config/added /secret/word /optional/key)x = newnewnewnewx ]");
    wait_inside(&ns, "[ ! -L /config/dropped ]");
    assert_eq!(ns.exec("box", "cat /pinned"), "old");

    ns.api.delete(&ns.path("configmaps/optional"));
    ns.patch("pods/box", "metadata: {labels: {added: later}}");
    wait_inside(&ns, "[ ! -L /optional/key ] && grep -q added /downward/labels");
    assert_eq!(ns.exec("box", "cat /downward/labels"), "added=\"later\"\npod=\"box\"");
    assert_eq!(ns.delete_pod("box").restarts("main"), 0);
    wait_cleaned_up(ns.node, pod.uid());
}

#[test]
fn a_projected_volume_joins_its_sources_and_has_a_bound_token() {
    let ns = scenario("projected");
    ns.create_object("ConfigMap", "config", "data: {color: blue}");
    ns.create_object("Secret", "secret", "stringData: {word: hush}");
    let spec = "
        volumes:
        - name: all
          projected:
            sources:
            - configMap: {name: config}
            - secret: {name: secret}
            - downwardAPI: {items: [{path: mib, resourceFieldRef: {containerName: main, resource: limits.memory, divisor: 1Mi}}]}
            - serviceAccountToken: {path: token, audience: vault, expirationSeconds: 600}
        containers: [{resources: {limits: {memory: 64Mi}}, volumeMounts: [{name: all, mountPath: /all}]}]";
    let pod = ns.run_pod("box", spec);
    assert_eq!(ns.exec("box", "cd /all; cat color word mib"), "bluehush64");
    let token = ns.exec("box", "cat /all/token");
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1).expect("a JWT")).unwrap();
    let claims: Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(claims["aud"], json!(["vault"]));
    assert_eq!(claims["kubernetes.io"]["pod"], json!({"name": "box", "uid": pod.uid()}));

    // The default token, with the CA beside it, is good at the API server.
    let account =
        format!("/var/lib/kubelet/pods/{}/volumes/kubernetes.io~projected/kube-api-access-*", pod.uid());
    let url = format!("https://{}:6443/api", ns.cluster.server().host.address());
    let script = format!(
        r#"cd {account}; curl -sSf --cacert ca.crt -H "Authorization: Bearer $(cat token)" {url} > /dev/null"#
    );
    ns.node.host.script(&script);
    assert_eq!(ns.exec("box", "cat /var/run/secrets/kubernetes.io/serviceaccount/namespace"), ns.name);
}

#[test]
fn empty_dirs_are_shared_and_memory_is_limited() {
    let ns = scenario("empty-dir");
    let spec = "
        volumes: [{name: disk, emptyDir: {}}, {name: memory, emptyDir: {medium: Memory, sizeLimit: 4Mi}}]
        securityContext: {runAsUser: 1000}
        initContainers:
        - name: writer
          script: echo on disk > /disk/file; echo in memory > /memory/file
          volumeMounts: &mounts [{name: disk, mountPath: /disk}, {name: memory, mountPath: /memory}]
        containers:
        - volumeMounts: *mounts
          script: |
            cat /disk/file /memory/file; stat -c %a /disk; stat -f -c %T /memory
            echo $(( $(stat -f -c '%b * %S' /memory) ))";
    assert_lines(&ns.output_of("box", spec), &["on disk", "in memory", "777", "tmpfs", "4194304"]);
}

#[test]
fn fs_group_owns_the_volumes() {
    let ns = scenario("fs-group");
    ns.create_object("Secret", "secret", "stringData: {word: hush}");
    let spec = "
        securityContext: {runAsUser: 1000, runAsGroup: 1000, fsGroup: 2000}
        volumes: [{name: data, emptyDir: {}}, {name: secret, secret: {secretName: secret, defaultMode: 256}}]
        containers:
        - volumeMounts: [{name: data, mountPath: /data}, {name: secret, mountPath: /secret}]
          script: touch /data/new; stat -L -c '%a %u %g' /data /data/new /secret/word; id -G; cat /secret/word";
    assert_lines(
        &ns.output_of("box", spec),
        &["2777 0 2000", "644 1000 2000", "440 0 2000", "1000 2000", "hush"],
    );
}

#[test]
fn host_paths_are_checked_and_outlive_the_pod() {
    let ns = scenario("host-path");
    let (host, dir) = (&ns.node.host, ns.host_dir());
    let spec = format!(
        "
        volumes:
        - {{name: made, hostPath: {{path: {dir}/made, type: DirectoryOrCreate}}}}
        - {{name: file, hostPath: {{path: {dir}/file, type: File}}}}
        containers:
        - serve: cp /file /made/copy; touch /file 2> /dev/null || echo read-only
          volumeMounts: [{{name: made, mountPath: /made}}, {{name: file, mountPath: /file, readOnly: true}}]"
    );
    let pod = ns.create_pod("box", &spec);
    ns.wait_event("box", "FailedMount", &format!("hostPath type check failed: {dir}/file is not a file"));
    host.write(&format!("{dir}/file"), "of the host");
    ns.wait_log("box", "main", "read-only");
    ns.delete_pod("box");
    wait_cleaned_up(ns.node, pod.uid());
    assert_eq!(host.read(&format!("{dir}/made/copy")).unwrap(), "of the host");
}

#[test]
fn sub_paths_are_created_and_their_content_outlives_the_pod() {
    let ns = scenario("sub-path");
    let spec = format!(
        "
        {}
        containers:
        - script: echo fixed > /fixed/file; echo expanded > /expanded/file
          env: [{{name: POD, valueFrom: {{fieldRef: {{fieldPath: metadata.name}}}}}}]
          volumeMounts:
          - {{name: host, mountPath: /fixed, subPath: a/b}}
          - {{name: host, mountPath: /expanded, subPathExpr: pods/$(POD)}}",
        ns.host_volume()
    );
    ns.output_of("box", &spec);
    wait_cleaned_up(ns.node, ns.delete_pod("box").uid());
    let files = ns.node.host.script(&format!("cd {}; cat a/b/file pods/box/file", ns.host_dir()));
    assert_lines(&files, &["fixed", "expanded"]);
}

#[test]
fn an_image_is_pulled_and_mounted_read_only() {
    needs::require(Need::Containerd2);
    let ns = scenario("image-volume");
    let image =
        Image::busybox(&format!("{}/model:1", SHARED.registry.host())).file("/data/weights", "heavy\n");
    SHARED.registry.push(&image);
    let spec = format!(
        "
        volumes: [{{name: model, image: {{reference: '{}'}}}}]
        containers:
        - serve: cat /model/data/weights; touch /model/new 2> /dev/null || echo read-only
          volumeMounts: [{{name: model, mountPath: /model}}]",
        image.name()
    );
    ns.run_pod("box", &spec);
    eventually("it has read the volume", || expect_eq(ns.log("box", "main")?, "heavy\nread-only\n"));
}
