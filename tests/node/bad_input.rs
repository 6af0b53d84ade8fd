//! Each fault shows with upstream's reason in status and events, and the pod recovers when its cause goes.
//! The full disk is in [`crate::eviction`].

use skiff_testbed::{BUSYBOX, Image, Node, eventually, require, text};

use crate::shared::{SHARED, assert_contains, scenario};

#[test]
fn a_missing_image() {
    let ns = scenario("missing-image");
    let name = format!("{}/late:1", SHARED.registry.host());
    ns.create_pod("box", &format!("containers: [{{image: '{name}'}}]"));
    assert_contains(&ns.wait_reason("box", "ErrImagePull"), "not found");
    assert_contains(
        &ns.wait_reason("box", "ImagePullBackOff"),
        &format!("Back-off pulling image \"{name}\""),
    );
    ns.wait_event("box", "Failed", &format!("Failed to pull image \"{name}\""));
    ns.wait_event("box", "BackOff", "Back-off pulling image");
    assert_eq!(ns.pod("box").phase(), "Pending");

    SHARED.registry.push(&Image::busybox(&name));
    assert_eq!(ns.wait_ready("box").restarts("main"), 0);
}

#[test]
fn an_invalid_image_name() {
    let ns = scenario("image-name");
    ns.create_pod("box", "containers: [{image: 'images.test/Not::Valid'}]");
    assert_contains(&ns.wait_reason("box", "InvalidImageName"), "images.test/Not::Valid");
    ns.patch("pods/box", &format!("spec: {{containers: [{{name: main, image: '{BUSYBOX}'}}]}}"));
    ns.wait_ready("box");
}

#[test]
fn a_missing_config_map_of_a_volume() {
    let ns = scenario("missing-volume");
    let spec = "
        volumes: [{name: config, configMap: {name: late}}]
        containers: [{serve: cat /config/key, volumeMounts: [{name: config, mountPath: /config}]}]";
    ns.create_pod("box", spec);
    let message = r#"MountVolume.SetUp failed for volume "config" : configmap "late" not found"#;
    ns.wait_event("box", "FailedMount", message);
    ns.wait_reason("box", "ContainerCreating");
    assert_eq!(ns.pod("box").phase(), "Pending");

    ns.create_object("ConfigMap", "late", r#"data: {key: "arrived\n"}"#);
    ns.wait_log("box", "main", "arrived");
}

#[test]
fn a_missing_config_map_or_key_of_a_variable() {
    let ns = scenario("missing-variable");
    let spec = "containers: [{serve: echo $WORD, env: [{name: WORD, valueFrom: {configMapKeyRef: {name: late, key: key}}}]}]";
    ns.create_pod("box", spec);
    assert_eq!(ns.wait_reason("box", "CreateContainerConfigError"), r#"configmap "late" not found"#);
    ns.wait_event("box", "Failed", r#"Error: configmap "late" not found"#);

    ns.create_object("ConfigMap", "late", "data: {other: value}");
    ns.wait_event("box", "Failed", &format!("couldn't find key key in ConfigMap {}/late", ns.name));
    ns.patch("configmaps/late", "data: {key: arrived}");
    ns.wait_log("box", "main", "arrived");
}

#[test]
fn a_missing_command() {
    let ns = scenario("missing-command");
    let container =
        "containers: [{command: [/host/program], volumeMounts: [{name: host, mountPath: /host}]}]";
    ns.create_pod("once", &format!("restartPolicy: Never\n{}\n{container}", ns.host_volume()));
    ns.create_pod("box", &format!("{}\n{container}", ns.host_volume()));
    let pod = ns.wait_ended("once");
    let end = pod.terminated("main");
    assert_eq!(
        (pod.phase(), text(&end["reason"]), end["exitCode"].as_i64()),
        ("Failed", "StartError", Some(128))
    );
    assert_contains(text(&end["message"]), "/host/program");
    assert_contains(&ns.wait_reason("box", "RunContainerError"), "no such file or directory");
    ns.wait_event("box", "Failed", "/host/program");

    let script =
        r"printf '#!/bin/sh\necho arrived; exec sleep 1000000\n' > draft; chmod +x draft; mv draft program";
    ns.node.host.script(&format!("cd {}; {script}", ns.host_dir()));
    ns.wait_log("box", "main", "arrived");
}

#[test]
fn a_sub_path_that_leaves_its_volume_by_a_link() {
    let ns = scenario("sub-path-link");
    let (host, dir) = (&ns.node.host, ns.host_dir());
    host.script(&format!("mkdir -p {dir} {dir}-outside; ln -s {dir}-outside {dir}/link"));
    for (name, sub_path) in [("last", "link"), ("middle", "link/below")] {
        let mount = format!("{{name: host, mountPath: /data, subPath: {sub_path}}}");
        ns.create_pod(name, &format!("{}\ncontainers: [{{volumeMounts: [{mount}]}}]", ns.host_volume()));
    }
    for name in ["last", "middle"] {
        let message = ns.wait_reason(name, "CreateContainerConfigError");
        assert_contains(&message, r#"for volumeMount "host" of container "main""#);
        ns.wait_event(name, "Failed", &message);
    }
    assert_eq!(host.list(&format!("{dir}-outside")), Vec::<String>::new());

    // The kubelet creates what is missing.
    host.script(&format!("rm {dir}/link"));
    for name in ["last", "middle"] {
        ns.wait_ready(name);
    }
}

#[test]
fn a_sub_path_expression_that_leaves_its_volume() {
    let ns = scenario("sub-path-expr");
    ns.create_object("ConfigMap", "config", "data: {PART: ../outside}");
    let spec = "
        volumes: [{name: data, emptyDir: {}}]
        containers: [{envFrom: [{configMapRef: {name: config}}], volumeMounts: [{name: data, mountPath: /data, subPathExpr: $(PART)}]}]";
    ns.create_pod("box", spec);
    assert_contains(&ns.wait_reason("box", "CreateContainerConfigError"), "must not contain '..'");
    ns.patch("configmaps/config", "data: {PART: inside}");
    ns.wait_ready("box");
}

#[test]
fn a_damaged_image_archive() {
    let ns = scenario("damaged-archive");
    let image = Image::busybox("images.test/damaged:1").file("/version", "whole\n");
    let (path, archive) = (Node::archive_path(&image), image.archive());
    ns.node.host.write(&path, &archive[..archive.len() / 2]);
    eventually("the log names the archive", || require(ns.node.log().contains(&path), &path));
    ns.create_pod(
        "box",
        "containers: [{image: 'images.test/damaged:1', imagePullPolicy: Never, serve: cat /version}]",
    );
    let message = r#"Container image "images.test/damaged:1" is not present with pull policy of Never"#;
    assert_eq!(ns.wait_reason("box", "ErrImageNeverPull"), message);
    ns.wait_event("box", "ErrImageNeverPull", message);

    // It holds up no other archive.
    let other = Image::busybox("images.test/undamaged:1");
    ns.node.add_image(&other);
    ns.node.wait_for_image(other.name());
    ns.node.add_image(&image);
    ns.wait_log("box", "main", "whole");
}
