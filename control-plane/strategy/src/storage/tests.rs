use crate::Subresource;
use crate::testing::{assert_errors, create, create_with, update, update_subresource};

fn object(kind: &str, fields: &str) -> String {
    format!("{{apiVersion: storage.k8s.io/v1, kind: {kind}, metadata: {{name: a}}, {fields}}}")
}

#[test]
fn storage_classes() {
    let class = object("StorageClass", "provisioner: Example.com/disk");
    let term = |values| format!("{{matchLabelExpressions: [{{key: zone, values: [{values}]}}]}}");
    assert_errors(
        &class,
        &[
            ("{provisioner: null}", "provisioner: FieldValueRequired"),
            ("{reclaimPolicy: Recycle}", "reclaimPolicy: FieldValueNotSupported"),
            ("{volumeBindingMode: ''}", "volumeBindingMode: FieldValueNotSupported"),
            (
                &format!("{{allowedTopologies: [{}, {}]}}", term("a, b"), term("b, a")),
                "allowedTopologies[1].matchLabelExpressions: FieldValueDuplicate",
            ),
        ],
    );
    assert_eq!(create(&class).object["reclaimPolicy"], "Delete");
    let changed = update(&class, "{allowVolumeExpansion: true, parameters: {a: b}}");
    assert_eq!(changed.errors, ["parameters: FieldValueInvalid"]);
}

#[test]
fn volume_attributes_classes() {
    let class = object("VolumeAttributesClass", "driverName: d, parameters: {iops: '1'}");
    assert_errors(&class, &[("{parameters: null}", "parameters: FieldValueRequired")]);
    assert_eq!(update(&class, "{parameters: {iops: '2'}}").errors, ["parameters: FieldValueForbidden"]);
}

#[test]
fn csi_drivers() {
    let driver = object("CSIDriver", "spec: {}");
    assert_errors(
        &driver,
        &[
            ("{spec: {volumeLifecycleModes: [Inline]}}", "spec.volumeLifecycleModes: FieldValueNotSupported"),
            (
                "{spec: {tokenRequests: [{audience: a, expirationSeconds: 60}, {audience: a}]}}",
                "spec.tokenRequests[0].expirationSeconds: FieldValueInvalid; \
                 spec.tokenRequests[1].audience: FieldValueDuplicate",
            ),
            (
                "{spec: {serviceAccountTokenInSecrets: true}}",
                "spec.serviceAccountTokenInSecrets: FieldValueInvalid",
            ),
        ],
    );
    assert_eq!(create_with(&driver, "{spec: {tokenRequests: [{audience: a}]}}").warnings.len(), 1);
    let changed = update(&driver, "{spec: {attachRequired: false, podInfoOnMount: true}}");
    assert_eq!(changed.errors, ["spec.attachedRequired: FieldValueInvalid"]);
}

#[test]
fn a_node_driver_changes_only_its_allocatable_count() {
    let node = object("CSINode", "spec: {drivers: [{name: d, nodeID: i}]}");
    assert_errors(&node, &[("{spec: {drivers: [{name: e}]}}", "spec.drivers[0].nodeID: FieldValueRequired")]);
    assert_eq!(update(&node, "{spec: {drivers: [{name: d, allocatable: {count: 3}}]}}").errors, [""; 0]);
    assert_eq!(
        update(&node, "{spec: {drivers: [{name: d, nodeID: j}]}}").errors,
        ["spec.drivers: FieldValueInvalid"]
    );
}

#[test]
fn storage_capacities() {
    let capacity = object("CSIStorageCapacity", "storageClassName: c");
    assert_errors(&capacity, &[("{capacity: '-1'}", "capacity: FieldValueInvalid")]);
    assert_eq!(
        update(&capacity, "{capacity: 1Gi, nodeTopology: {}}").errors,
        ["nodeTopology: FieldValueInvalid"]
    );
}

#[test]
fn volume_attachments() {
    let attachment =
        object("VolumeAttachment", "spec: {attacher: d, nodeName: node, source: {persistentVolumeName: v}}");
    assert_errors(
        &attachment,
        &[
            ("{spec: {source: null}}", "spec.source: FieldValueRequired"),
            (
                "{spec: {source: {persistentVolumeName: null, inlineVolumeSpec:
                    {accessModes: [ReadWriteOnce], storageClassName: c, csi: {driver: d, volumeHandle: h}}}}}",
                "spec.source.inlineVolumeSpec.storageClassName: FieldValueForbidden",
            ),
        ],
    );
    assert_eq!(update(&attachment, "{spec: {nodeName: other}}").errors, ["spec: FieldValueInvalid"]);
    let status =
        update_subresource(&attachment, "{status: {attachError: {errorCode: -1}}}", Subresource::Status);
    assert_eq!(status.errors, ["status.attachError.errorCode: FieldValueInvalid"]);
}
