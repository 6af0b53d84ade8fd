use serde_json::json;

use crate::Subresource::Status;
use crate::testing::{assert_errors, create, create_with, update, update_subresource};

const CLAIM: &str = "{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: c},
    spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu}}]}}}";
const SLICE: &str = "{apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: s},
    spec: {driver: example.com, nodeName: node, pool: {name: a/b, resourceSliceCount: 1}}}";
const DEVICE: &str = "driver: example.com, pool: p, device: d";

#[test]
fn device_classes() {
    let selector =
        |expression: &str| json!({"spec": {"selectors": [{"cel": {"expression": expression}}]}}).to_string();
    assert_errors(
        "{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: c}}",
        &[
            (&selector("device.driver == 'example.com'"), ""),
            (&selector("device.driver =="), "spec.selectors[0].cel.expression: FieldValueInvalid"),
            (&selector("device.driver"), "spec.selectors[0].cel.expression: FieldValueInvalid"),
            ("{spec: {selectors: [{}]}}", "spec.selectors[0].cel: FieldValueRequired"),
            (
                "{spec: {config: [{opaque: {driver: d}}]}}",
                "spec.config[0].opaque.parameters: FieldValueRequired",
            ),
            ("{spec: {extendedResourceName: gpu}}", "spec.extendedResourceName: FieldValueInvalid"),
        ],
    );
}

#[test]
fn claims() {
    let devices = |fields: &str| format!("{{spec: {{devices: {{{fields}}}}}}}");
    let alternatives = "requests: [{name: a, firstAvailable: [{name: b, deviceClassName: c}]}]";
    assert_errors(
        CLAIM,
        &[
            (&devices("requests: [{name: a}]"), "spec.devices.requests[0]: FieldValueRequired"),
            (
                &devices(
                    "requests: [{name: a, exactly: {deviceClassName: c, allocationMode: All, count: 2}}]",
                ),
                "spec.devices.requests[0].exactly.count: FieldValueInvalid",
            ),
            (
                &devices(&format!("requests: [{}]", ["{}"; 33].join(", "))),
                "spec.devices.requests: FieldValueTooMany",
            ),
            (
                &devices(&format!(
                    "{alternatives}, constraints: [{{requests: [a, a/b, a/c], matchAttribute: x.io/numa}}]"
                )),
                "spec.devices.constraints[0].requests[2]: FieldValueInvalid",
            ),
            (
                &devices("constraints: [{matchAttribute: numa}]"),
                "spec.devices.constraints[0].matchAttribute: FieldValueInvalid",
            ),
        ],
    );
    let exact = json!({"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 1});
    assert_eq!(create(CLAIM).object["spec"]["devices"]["requests"][0]["exactly"], exact);
    assert_eq!(update(CLAIM, &devices(alternatives)).errors, ["spec: FieldValueInvalid"]);
}

#[test]
fn the_status_of_a_claim_follows_its_allocation() {
    let allocation =
        |request| format!("allocation: {{devices: {{results: [{{request: {request}, {DEVICE}}}]}}}}");
    let write =
        |claim: &str, status: &str| update_subresource(claim, &format!("{{status: {{{status}}}}}"), Status);
    let reported = format!("devices: [{{{DEVICE}}}]");
    assert_eq!(write(CLAIM, &reported).errors, ["status.devices[0]: FieldValueInvalid"]);
    assert_eq!(
        write(CLAIM, "reservedFor: [{resource: pods, name: p, uid: u}]").errors,
        ["status.reservedFor: FieldValueForbidden"]
    );
    assert_eq!(
        write(CLAIM, &allocation("cpu")).errors,
        ["status.allocation.devices.results[0].request: FieldValueInvalid"]
    );

    let allocated = write(CLAIM, &format!("{}, {reported}", allocation("gpu")));
    assert_eq!(allocated.errors, [""; 0]);
    let allocated = allocated.object.to_string();
    assert_eq!(write(&allocated, &allocation("cpu")).errors, ["status.allocation: FieldValueInvalid"]);
    let released = write(&allocated, "allocation: null");
    assert_eq!((released.errors.len(), &released.object["status"]), (0, &json!({})));
}

#[test]
fn slices() {
    let device = |fields: &str| format!("{{spec: {{devices: [{{name: d, {fields}}}]}}}}");
    let range = |range: &str| {
        let policy = format!("{{default: '2', validRange: {{{range}}}}}");
        device(&format!(
            "allowMultipleAllocations: true, capacity: {{c: {{value: '8', requestPolicy: {policy}}}}}"
        ))
    };
    let step = "spec.devices[0].capacity[c].requestPolicy.validRange.step: FieldValueInvalid";
    assert_errors(
        SLICE,
        &[
            ("{spec: {nodeName: null}}", "spec: FieldValueRequired"),
            ("{spec: {allNodes: true}}", "spec: FieldValueInvalid"),
            ("{spec: {devices: [{name: d}, {name: d}]}}", "spec.devices[1]: FieldValueDuplicate"),
            (&device("attributes: {a-b: {int: 1}}"), "spec.devices[0].attributes: FieldValueInvalid"),
            (
                &device("attributes: {v: {version: v1}}"),
                "spec.devices[0].attributes[v].version: FieldValueInvalid",
            ),
            (&device("attributes: {l: {ints: [1]}}"), "spec.devices[0].attributes[l]: FieldValueInvalid"),
            (&device("allNodes: true"), "spec.devices[0]: FieldValueInvalid"),
            (
                &device("bindingConditions: [a]"),
                "spec.devices[0].bindingFailureConditions: FieldValueInvalid",
            ),
            (&range("min: '0', step: '2'"), ""),
            (&range("min: '1', step: '2'"), step),
            (&range("min: '1', step: '0'"), step),
            (&range(""), "spec.devices[0].capacity[c].requestPolicy.validRange.min: FieldValueRequired"),
        ],
    );
    let tainted = create_with(SLICE, &device("taints: [{key: k, effect: None}]"));
    assert!(tainted.object["spec"]["devices"][0]["taints"][0]["timeAdded"].is_string());
    assert_eq!(update(SLICE, "{spec: {nodeName: other}}").errors, ["spec.nodeName: FieldValueInvalid"]);
}
