use serde_json::json;
use skiff_kube::core::Volume;
use skiff_kube::meta::ObjectMeta;

use super::*;
use crate::testing::{assert_errors, create, create_with, update, update_subresource, yaml};

const VOLUME: &str = "{apiVersion: v1, kind: PersistentVolume, metadata: {name: v},
    spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /data}}}";
const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c},
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}";

fn volumes(text: &str) -> Vec<Volume> {
    let mut volumes: Vec<Volume> = serde_json::from_value(yaml(&format!("[{text}]"))).unwrap();
    volumes.iter_mut().for_each(set_volume_defaults);
    volumes
}

fn stored(object: &str, change: &str) -> String {
    create_with(object, change).object.to_string()
}

#[test]
fn pod_volumes_are_validated() {
    let claim = "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}";
    let ephemeral = format!("{{name: a, ephemeral: {{volumeClaimTemplate: {{{claim}}}}}}}");
    let pod = ObjectMeta { name: Some("p".into()), ..Default::default() };
    for (text, expected) in [
        ("{name: a}, {name: b, image: {reference: x}}", ""),
        ("{name: a}, {name: a}", "[1].name: Duplicate"),
        ("{name: a, emptyDir: {}, downwardAPI: {}}", "[0].downwarAPI: Forbidden"),
        ("{name: a, emptyDir: {sizeLimit: '-1'}}", "[0].emptyDir.sizeLimit: Forbidden"),
        (
            "{name: a, hostPath: {path: /a/../b, type: dir}}",
            "[0].hostPath.path: Invalid; [0].hostPath.type: NotSupported",
        ),
        (
            "{name: a, secret: {defaultMode: 644}}",
            "[0].secret.secretName: Required; [0].secret.defaultMode: Invalid",
        ),
        (
            "{name: a, configMap: {name: c, items: [{key: k, path: ..data}]}}",
            "[0].configMap.items[0].path: Invalid",
        ),
        (
            "{name: a, downwardAPI: {items: [{path: /p}]}}",
            "[0].downwardAPI.path: Invalid; [0].downwardAPI: Required",
        ),
        (
            "{name: a, projected: {sources: [{secret: {name: s, items: [{key: a, path: p}, {key: b, path: p}]}}]}}",
            "[0].projected: Invalid",
        ),
        (
            "{name: a, projected: {sources: [{serviceAccountToken: {path: t, expirationSeconds: 599}}]}}",
            "[0].projected.sources[0].serviceAccountToken.expirationSeconds: Invalid",
        ),
        ("{name: a, gcePersistentDisk: {}}", "[0].persistentDisk.pdName: Required"),
        ("{name: a, iscsi: {targetPortal: t, iqn: 'iqn.2001-04.com.example:disk'}}", ""),
        (
            "{name: a, iscsi: {targetPortal: t, iqn: iqn.x, lun: 256}}",
            "[0].iscsi.iqn: Invalid; [0].iscsi.lun: Invalid",
        ),
        ("{name: a, image: {}}", "[0].image.reference: Required"),
        ("{name: a, ephemeral: {}}", "[0].ephemeral.volumeClaimTemplate: Required"),
        (
            &ephemeral.replace("spec:", "metadata: {name: x}, spec:"),
            "[0].ephemeral.volumeClaimTemplate.metadata.name: Forbidden",
        ),
        (
            &format!("{}, {{name: b, persistentVolumeClaim: {{claimName: p-a}}}}", ephemeral),
            "[1].persistentVolumeClaim.claimName: Invalid",
        ),
    ] {
        let mut errors = ErrorList::default();
        validate_volumes(&volumes(text), Some(&pod), &Path::default(), &mut errors);
        let found: Vec<_> = errors.iter().map(|error| format!("{}: {:?}", error.field, error.kind)).collect();
        assert_eq!(found.join("; "), expected, "{text}");
    }
}

#[test]
fn overlapping_paths_are_warned_about() {
    let items = ["a/b", "a-b", "a/", "ab"].map(|path| format!("{{key: k, path: {path}}}")).join(", ");
    let text =
        format!("{{name: v, secret: {{secretName: s, items: [{items}]}}}}, {{name: g, gitRepo: {{}}}}");
    let expected = [
        "spec.volumes[1].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
        r#"volume "v" (Secret "s"): overlapping paths: "a" with "a/b""#,
    ];
    assert_eq!(volume_warnings(&volumes(&text), &Path::new("spec")), expected);

    let items = ["{key: k, path: a}"; 1000].join(", ");
    let many = volumes(&format!("{{name: v, configMap: {{name: c, items: [{items}]}}}}"));
    assert_eq!(volume_warnings(&many, &Path::new("spec")).len(), skiff_apimachinery::limits::CAUSES);
}

#[test]
fn persistent_volumes_are_validated() {
    assert_errors(
        VOLUME,
        &[
            (
                "{spec: {accessModes: [ReadWriteOnce, ReadWriteOncePod]}}",
                "spec.accessModes: FieldValueForbidden",
            ),
            (
                "{spec: {capacity: null}}",
                "spec.capacity: FieldValueRequired; spec.capacity: FieldValueNotSupported",
            ),
            ("{spec: {capacity: {storage: '0'}}}", "spec.capacity[storage]: FieldValueInvalid"),
            ("{spec: {hostPath: null}}", "spec: FieldValueRequired"),
            ("{spec: {nfs: {server: s, path: /}}}", "spec.nfs: FieldValueForbidden"),
            ("{spec: {hostPath: null, local: {path: /a}}}", "spec.nodeAffinity: FieldValueRequired"),
            (
                "{spec: {hostPath: null, csi: {driver: Example.com}}}",
                "spec.csi.volumeHandle: FieldValueRequired",
            ),
            ("{spec: {volumeAttributesClassName: fast}}", "spec.csi: FieldValueRequired"),
            (
                "{spec: {hostPath: {path: /./}, persistentVolumeReclaimPolicy: Recycle}}",
                "spec.persistentVolumeReclaimPolicy: FieldValueForbidden",
            ),
        ],
    );
}

#[test]
fn a_volume_keeps_its_source_and_affinity() {
    let affinity = |key: &str| {
        let term = json!({"matchExpressions": [{"key": key, "operator": "Exists"}]});
        json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}}).to_string()
    };
    let (beta, ga) = (affinity("beta.kubernetes.io/os"), affinity("kubernetes.io/os"));
    assert_eq!(update(VOLUME, &beta).errors, [""; 0]);
    assert_eq!(update(&stored(VOLUME, &beta), &ga).errors, [""; 0]);
    assert_eq!(update(&stored(VOLUME, &ga), &beta).errors, ["nodeAffinity: FieldValueInvalid"]);
    let moved = update(VOLUME, "{spec: {capacity: {storage: 2Gi}, hostPath: {path: /other}}}");
    assert_eq!(moved.errors, ["spec.persistentvolumesource: FieldValueForbidden"]);
}

#[test]
fn a_change_of_phase_is_timed() {
    let then = "2020-01-01T00:00:00Z";
    let mut volume = create(VOLUME).object;
    assert!(volume["status"]["lastPhaseTransitionTime"].is_string());
    volume["status"]["lastPhaseTransitionTime"] = then.into();
    let time = |change| {
        update_subresource(&volume.to_string(), change, Subresource::Status).object["status"]["lastPhaseTransitionTime"].take()
    };
    assert_eq!(time("{status: {lastPhaseTransitionTime: null}}"), then);
    assert!(time("{status: {phase: Bound}}").as_str().unwrap() > then);
}

#[test]
fn claims_are_validated() {
    assert_errors(
        CLAIM,
        &[
            ("{spec: {accessModes: null}}", "spec.accessModes: FieldValueRequired"),
            ("{spec: {resources: null}}", "spec.resources[storage]: FieldValueRequired"),
            ("{spec: {storageClassName: Fast}}", "spec.storageClassName: FieldValueInvalid"),
            ("{spec: {volumeMode: block}}", "spec.volumeMode: FieldValueNotSupported"),
            (
                "{spec: {dataSource: {apiGroup: x.io, kind: K, name: a}, dataSourceRef: {apiGroup: x.io, kind: K, name: b}}}",
                "spec: FieldValueInvalid",
            ),
        ],
    );
    let status = "{status: {allocatedResources: {cpu: '1'}, capacity: {storage: '-1'}}}";
    assert_eq!(
        update_subresource(CLAIM, status, Subresource::Status).errors,
        ["status.capacity[storage]: FieldValueInvalid", "status.allocatedResources: FieldValueNotSupported"]
    );
}

#[test]
fn data_sources_are_mirrored_or_dropped() {
    let spec = |change| create_with(CLAIM, change).object["spec"].take();
    assert_eq!(
        spec("{spec: {dataSource: {kind: PersistentVolumeClaim, name: a}}}")["dataSourceRef"]["name"],
        "a"
    );
    assert_eq!(
        spec("{spec: {dataSourceRef: {apiGroup: x.io, kind: K, name: a}}}")["dataSource"]["name"],
        "a"
    );
    assert_eq!(spec("{spec: {dataSource: {apiGroup: x.io, kind: K, name: a}}}"), spec("{}"));
    assert_eq!(spec("{spec: {dataSourceRef: {apiGroup: x.io, kind: K, name: a, namespace: b}}}"), spec("{}"));
}

#[test]
fn a_claim_changes_only_by_binding_and_expansion() {
    let bound =
        CLAIM.replace("spec: {", "status: {phase: Bound, capacity: {storage: 1Gi}}, spec: {volumeName: v, ");
    let unmirrored = CLAIM.replace("spec: {", "spec: {dataSource: {kind: Secret, name: s}, ");
    let annotated =
        CLAIM.replace("name: c", "name: c, annotations: {volume.beta.kubernetes.io/storage-class: a}");
    let size = |size: &str| format!("{{spec: {{resources: {{requests: {{storage: '{size}'}}}}}}}}");
    let immutable = "spec: FieldValueForbidden";
    for (claim, change, expected) in [
        (CLAIM, "{spec: {volumeName: v, storageClassName: s}}", ""),
        (CLAIM, &size("2147483648"), ""),
        (CLAIM, &size("3Gi"), immutable),
        (&bound, &size("3Gi"), ""),
        (&bound, &size("1500Mi"), ""),
        (&bound, &size("1Gi"), "spec.resources.requests.storage: FieldValueForbidden"),
        (&bound, "{spec: {volumeAttributesClassName: fast}}", ""),
        (&bound, "{spec: {volumeName: w}}", immutable),
        (&unmirrored, "{metadata: {labels: {a: b}}}", ""),
        (&unmirrored, "{spec: {accessModes: [ReadOnlyMany]}}", immutable),
        (&annotated, "{metadata: {annotations: null}, spec: {storageClassName: a}}", ""),
        (&annotated, "{spec: {storageClassName: b}}", immutable),
    ] {
        assert_eq!(update(claim, change).errors.join("; "), expected, "{change}");
    }
}
