//! A driver that is missing, refuses or hangs.

use skiff_testbed::csi::Method::{Publish, Stage, Unpublish, Unstage};
use skiff_testbed::csi::{Code, Fault, Identity};
use skiff_testbed::{eventually, expect_eq, text, yaml};

use super::sidecars::{ALL, STORAGE, Storage, pod};
use crate::shared::cluster;

#[test]
fn a_driver_that_hangs_or_is_missing_is_named_and_holds_up_no_other_volume() {
    let (ns, late_ns) = (cluster().namespace("csi-hang"), cluster().namespace("csi-late"));
    let storage = Storage::install(&ns, "attachRequired: false", ALL);
    let late = Storage::unregistered(&late_ns, "attachRequired: false", ALL);
    storage.driver.inject(Publish, "stuck", Fault::HangAfter);
    for (storage, name) in [(&storage, "stuck"), (&late, "waits"), (&late, "leaves")] {
        storage.provision(name, "Filesystem", "");
        storage.ns.create_pod(name, &pod(name, ""));
    }
    storage.driver.wait_hanging(&["stuck"]);
    storage.provision("other", "Filesystem", "");
    ns.run_pod("other", &pod("other", ""));
    ns.delete_pod("other");
    ns.wait_event(
        "stuck",
        "FailedMount",
        &format!("CSI driver {} has not answered NodePublishVolume", ns.name),
    );

    // The driver fails the test if NodeUnpublishVolume comes before it has answered.
    ns.api.delete(&ns.path("pods/stuck"));
    let missing = format!("driver name {} not found in the list of registered CSI drivers", late_ns.name);
    late_ns.wait_event("leaves", "FailedMount", &missing);
    late_ns.delete_pod("leaves");
    late.driver.register(Identity::default()).unwrap();
    late_ns.wait_ready("waits");
    late_ns.delete_pod("waits");

    storage.driver.heal();
    ns.wait_deleted("stuck");
    storage.assert_released("stuck");
}

#[test]
fn only_a_call_that_may_have_taken_effect_is_undone() {
    let ns = cluster().namespace("csi-refuse");
    let storage = Storage::install(&ns, "attachRequired: false", ALL);
    ns.create_object("Secret", "login", "stringData: {password: correct-horse}");
    let cases = [("refused", Code::InvalidArgument), ("uncertain", Code::DeadlineExceeded)];
    for (name, code) in cases {
        storage.driver.inject(Stage, name, Fault::Fail(code));
        storage.provision(
            name,
            "Filesystem",
            &format!("nodeStageSecretRef: {{namespace: {}, name: login}}", ns.name),
        );
        ns.create_pod(name, &pod(name, ""));
    }
    for (name, code) in cases {
        let cause = format!("CSI driver {}: NodeStageVolume: rpc error: code = {code:?}", ns.name);
        let event = ns.wait_event(name, "FailedMount", &cause);
        assert!(text(&event["message"]).ends_with(r#"{"password": "***"}"#), "{event}");
    }
    let page = ns.api.raw(&format!("{}/proxy/metrics", ns.node.path())).unwrap();
    for (code, call) in [("OK", "NodeGetInfo"), ("InvalidArgument", "NodeStageVolume")] {
        let series = format!(
            r#"csi_operations_seconds_count{{driver_name="{}",grpc_status_code="{code}",method_name="/csi.v1.Node/{call}""#,
            ns.name
        );
        assert!(page.contains(&series), "{series}");
    }
    ns.delete_pod("refused");
    assert!(storage.driver.calls().iter().all(|call| call.method == Stage));

    storage.driver.inject(Unpublish, "uncertain", Fault::Fail(Code::Internal));
    ns.api.delete(&ns.path("pods/uncertain"));
    ns.wait_event("uncertain", "FailedUnmount", "NodeUnpublishVolume");
    storage.driver.heal();
    ns.wait_deleted("uncertain");
    assert_eq!(storage.driver.calls_of(Unstage, "uncertain").len(), 1);
    cases.iter().for_each(|(name, _)| storage.assert_released(name));
    assert!(!ns.node.log().contains("correct-horse"));
}

#[test]
fn when_a_driver_stops_attaching_only_mounted_volumes_keep_their_attachments() {
    let ns = cluster().namespace("csi-unattach");
    let storage = Storage::install(&ns, "attachRequired: true", ALL);
    for name in ["mounted", "waiting"] {
        storage.provision(name, "Filesystem", "");
        ns.create_pod(name, &pod(name, ""));
    }
    storage.attach("mounted");
    ns.wait_ready("mounted");
    let unanswered = storage.attachment("waiting");
    eventually("both are in use", || expect_eq(storage.in_use()?, ["mounted", "waiting"]));

    ns.api.delete(&format!("{STORAGE}/csidrivers/{}", ns.name));
    let spec = "{attachRequired: false, requiresRepublish: true}";
    let replacement = yaml(&format!("{{metadata: {{name: {}}}, spec: {spec}}}", ns.name));
    ns.api.create(&format!("{STORAGE}/csidrivers"), &replacement);
    ns.wait_ready("waiting");
    eventually("its attachment is gone", || ns.api.absent(&unanswered));
    eventually("the other is republished", || {
        expect_eq(storage.driver.calls_of(Publish, "mounted").len() > 1, true)
    });
    ns.delete_pod("waiting");
    assert_eq!(storage.in_use().unwrap(), ["mounted"]);
    ns.delete_pod("mounted");
    storage.assert_released("mounted");
}

#[test]
fn a_read_write_once_pod_volume_is_held_until_it_is_unpublished() {
    let ns = cluster().namespace("csi-single");
    let storage = Storage::install(&ns, "attachRequired: false", ALL);
    storage.provision("data", "Filesystem", "");
    storage.wait_claim("data", "is bound", |status| status["phase"] == "Bound");
    let volume = format!("/api/v1/persistentvolumes/{}", storage.pv("data"));
    ns.api.patch(&volume, &yaml("spec: {accessModes: [ReadWriteOncePod]}"));
    ns.run_pod("first", &pod("data", ""));
    storage.driver.inject(Unpublish, "data", Fault::Fail(Code::Internal));
    ns.api.delete(&ns.path("pods/first"));
    ns.wait_event("first", "FailedUnmount", "NodeUnpublishVolume");

    ns.create_pod("second", &pod("data", ""));
    ns.wait_event("second", "FailedMount", "ReadWriteOncePod access mode and is already in use");
    assert_eq!(storage.driver.calls_of(Publish, "data").len(), 1);
    storage.driver.heal();
    ns.wait_ready("second");
    ns.delete_pod("second");
}
