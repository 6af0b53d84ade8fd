//! Pulls, pull secrets, `registries.yaml` and image archives.

use skiff_testbed::{Image, Node, Registry};

use crate::shared::{SHARED, assert_contains, scenario};

/// A pod that prints the file `/version` of an image.
fn print_version(image: &str, policy: &str) -> String {
    format!("containers: [{{image: '{image}', imagePullPolicy: {policy}, script: cat /version}}]")
}

#[test]
fn the_pull_policy_decides_whether_a_moved_tag_is_seen() {
    let ns = scenario("pull-policy");
    let name = format!("{}/moving:1", SHARED.registry.host());
    SHARED.registry.push(&Image::busybox(&name).file("/version", "old"));
    assert_eq!(ns.output_of("first", &print_version(&name, "IfNotPresent")), "old");
    ns.wait_event("first", "Pulling", &format!("Pulling image \"{name}\""));
    ns.wait_event("first", "Pulled", &format!("Successfully pulled image \"{name}\""));

    SHARED.registry.push(&Image::busybox(&name).file("/version", "new"));
    assert_eq!(ns.output_of("cached", &print_version(&name, "IfNotPresent")), "old");
    assert_eq!(ns.output_of("always", &print_version(&name, "Always")), "new");
}

#[test]
fn a_private_image_needs_the_right_pull_secret() {
    let ns = scenario("pull-secret");
    let (registry, user) = (SHARED.registry.host(), Registry::USER);
    let name = format!("{registry}/private/app:1");
    SHARED.registry.push(&Image::busybox(&name).file("/version", "private"));
    for (secret, password) in [("wrong", "not-the-password"), ("right", Registry::PASSWORD)] {
        let flags =
            format!("--docker-server={registry} --docker-username={user} --docker-password={password}");
        ns.kubectl().ok(&format!("create secret docker-registry {secret} {flags}"));
    }
    let spec = |secrets: &str| format!("imagePullSecrets: [{secrets}]\n{}", print_version(&name, "Always"));
    for (pod, secrets) in [("without", ""), ("wrong", "{name: wrong}")] {
        ns.create_pod(pod, &spec(secrets));
        assert_contains(&ns.wait_reason(pod, "ErrImagePull"), &name);
    }
    assert_eq!(ns.output_of("both", &spec("{name: wrong}, {name: right}")), "private");
    assert!(!ns.node.log().contains(Registry::PASSWORD), "the password is in the log");
}

#[test]
fn registries_yaml_names_a_mirror_and_its_credentials() {
    let ns = scenario("mirror");
    for name in ["mirror.test/public/app:1", "mirror.test/private/app:1"] {
        SHARED.mirror.push(&Image::busybox(name).file("/version", name));
        assert_eq!(ns.output_of(name.split('/').nth(1).unwrap(), &print_version(name, "Always")), name);
    }
}

#[test]
fn a_compressed_archive_is_imported_while_the_node_runs() {
    let ns = scenario("archive");
    let image = Image::busybox("docker.io/library/airgap:1").file("/version", "imported");
    ns.node.host.write("/run/airgap.tar", image.archive());
    // Written in place, as a copy would be.
    ns.node.host.script(&format!("gzip -1 < /run/airgap.tar > {}.gz", Node::archive_path(&image)));
    ns.node.wait_for_image(image.name());
    assert_eq!(ns.output_of("box", &print_version("airgap:1", "Never")), "imported");
}
