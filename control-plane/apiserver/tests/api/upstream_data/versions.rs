//! Objects in the versions that earlier releases of Kubernetes stored.

use serde_json::{Value, json};
use skiff_apiserver::error::Result;
use skiff_apiserver::object;
use skiff_apiserver::resource::Registry;
use skiff_apiserver::storage::Stored;
use skiff_schema::decode::Document;
use skiff_schema::{FieldValidation, Gvk, Schemas, protobuf};
use skiff_store::pb::mvccpb::KeyValue;

/// The protobuf of an object in `wire`'s format, in an envelope that names the object's own version.
fn stored(object: &Value, wire: &str) -> Vec<u8> {
    let gvk = Gvk::of(wire, object::text(object, "kind"));
    let schema = Schemas::builtin().get(&gvk.group, &gvk.version, &gvk.kind).unwrap();
    let document = Document::of(object::ordered(object.clone(), wire, &gvk.kind));
    let (mut normal, _) = document.decode(schema, FieldValidation::Ignore).unwrap();
    normal["apiVersion"] = object["apiVersion"].clone();
    protobuf::encode(&normal, schema).unwrap()
}

fn try_read(api_version: &str, plural: &str, value: Vec<u8>) -> Result<Value> {
    let (registry, gvk) = (Registry::builtin(), Gvk::of(api_version, ""));
    let resource = registry.get(&gvk.group, &gvk.version, plural).unwrap();
    Stored::read(resource, &KeyValue { value: value.into(), mod_revision: 7, ..Default::default() })?.value()
}

#[track_caller]
fn read(api_version: &str, plural: &str, value: Vec<u8>) -> Value {
    let object = try_read(api_version, plural, value).unwrap();
    assert_eq!(object["apiVersion"], api_version);
    object
}

fn of(api_version: &str, kind: &str, spec: Value) -> Value {
    let mut object = json!({ "apiVersion": api_version, "kind": kind, "metadata": { "name": "a" } });
    object["spec"] = spec;
    object
}

#[test]
fn a_crd_from_before_v1_keeps_unknown_fields_and_its_only_version() {
    let spec = json!({
        "group": "example.com", "version": "v3", "scope": "Cluster", "names": { "plural": "as", "kind": "A" },
        "subresources": { "status": {} },
        "conversion": { "strategy": "Webhook", "webhookClientConfig": { "url": "https://example.com" } },
    });
    let crd = of("apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", spec).to_string();
    let spec = read("apiextensions.k8s.io/v1", "customresourcedefinitions", crd.into())["spec"].take();
    let version = json!({ "name": "v3", "served": true, "storage": true, "subresources": { "status": {} } });
    assert_eq!((&spec["versions"], &spec["preserveUnknownFields"]), (&json!([version]), &json!(true)));
    let webhook =
        json!({ "clientConfig": { "url": "https://example.com" }, "conversionReviewVersions": ["v1beta1"] });
    assert_eq!(spec["conversion"]["webhook"], webhook);
}

#[test]
fn zero_shares_of_a_beta_priority_level_are_the_default_unless_annotated() {
    const V1: &str = "flowcontrol.apiserver.k8s.io/v1";
    let preserved = json!({ "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares": "" });
    for (shares, annotations, expected) in [(5, json!({}), 5), (0, json!({}), 30), (0, preserved, 0)] {
        let limited = json!({ "nominalConcurrencyShares": shares, "limitResponse": { "type": "Reject" } });
        let spec = json!({ "type": "Limited", "limited": limited });
        let mut level = of(&format!("{V1}beta3"), "PriorityLevelConfiguration", spec);
        level["metadata"]["annotations"] = annotations;
        let level = read(V1, "prioritylevelconfigurations", stored(&level, V1));
        assert_eq!(level["spec"]["limited"]["nominalConcurrencyShares"], expected);
        assert_eq!(level["metadata"].get("annotations"), None);
    }
}

#[test]
fn an_hpa_stored_as_v1_has_its_metrics() {
    let target = json!({ "kind": "Deployment", "name": "web" });
    let spec = json!({ "maxReplicas": 3, "scaleTargetRef": target, "targetCPUUtilizationPercentage": 55 });
    let hpa = stored(&of("autoscaling/v1", "HorizontalPodAutoscaler", spec), "autoscaling/v1");
    let hpa = read("autoscaling/v2", "horizontalpodautoscalers", hpa);
    assert_eq!(hpa["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 55);
}

#[test]
fn an_empty_selector_of_a_beta_budget_still_selects_nothing() {
    let budget = of("policy/v1beta1", "PodDisruptionBudget", json!({ "minAvailable": 1, "selector": {} }));
    let budget = read("policy/v1", "poddisruptionbudgets", stored(&budget, "policy/v1"));
    assert_eq!(budget["spec"]["selector"]["matchExpressions"][0]["operator"], "Exists");
}

#[test]
fn a_beta_endpoint_has_its_zone() {
    let topology = json!({ "topology.kubernetes.io/zone": "z", "kubernetes.io/hostname": "n" });
    let mut slice = of("discovery.k8s.io/v1beta1", "EndpointSlice", Value::Null);
    slice["endpoints"] =
        json!([{ "addresses": ["10.0.0.1"], "nodeName": "n", "deprecatedTopology": topology }]);
    let slice = read("discovery.k8s.io/v1", "endpointslices", stored(&slice, "discovery.k8s.io/v1"));
    let endpoint = json!({ "addresses": ["10.0.0.1"], "conditions": {}, "nodeName": "n", "zone": "z" });
    assert_eq!(slice["endpoints"], json!([endpoint]));
}

#[test]
fn devices_and_requests_of_v1beta1_keep_their_fields() {
    const BETA: &str = "resource.k8s.io/v1beta1";
    let attributes = json!({ "model": { "string": "x" } });
    let slice = of(
        BETA,
        "ResourceSlice",
        json!({ "devices": [{ "name": "d", "basic": { "attributes": attributes } }] }),
    );
    let slice = read("resource.k8s.io/v1", "resourceslices", stored(&slice, BETA));
    assert_eq!(slice["spec"]["devices"], json!([{ "name": "d", "attributes": attributes }]));

    let exactly = json!({ "deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 2 });
    let mut request = exactly.clone();
    request["name"] = "r".into();
    let claim = of(BETA, "ResourceClaim", json!({ "devices": { "requests": [request] } }));
    let claim = read("resource.k8s.io/v1", "resourceclaims", stored(&claim, BETA));
    assert_eq!(claim["spec"]["devices"]["requests"], json!([{ "name": "r", "exactly": exactly }]));
}

#[test]
fn a_service_from_before_dual_stack_has_its_family() {
    let service = stored(&of("v1", "Service", json!({ "clusterIP": "10.43.0.9" })), "v1");
    let spec = read("v1", "services", service)["spec"].take();
    assert_eq!((&spec["clusterIPs"], &spec["ipFamilies"]), (&json!(["10.43.0.9"]), &json!(["IPv4"])));
}

#[test]
fn a_beta_webhook_has_the_defaults_of_its_version() {
    const V1: &str = "admissionregistration.k8s.io/v1";
    let mut configuration = of(&format!("{V1}beta1"), "ValidatingWebhookConfiguration", Value::Null);
    configuration["webhooks"] = json!([{ "name": "a.example.com", "failurePolicy": "Fail" }]);
    let webhook =
        read(V1, "validatingwebhookconfigurations", stored(&configuration, V1))["webhooks"][0].take();
    let fields = ["failurePolicy", "matchPolicy", "timeoutSeconds", "admissionReviewVersions"];
    assert_eq!(json!(fields.map(|field| &webhook[field])), json!(["Fail", "Exact", 30, ["v1beta1"]]));
}

/// A protobuf field of under 128 bytes.
fn field(number: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&[number << 3 | 2, i8::try_from(body.len()).unwrap().unsigned_abs()], &body[..]].concat()
}

/// An Ingress with a numbered port, a named port and a resource as its backends, as protobuf and as JSON.
fn beta_ingress(api_version: &str) -> [Vec<u8>; 2] {
    let numbered = field(1, &[&field(1, &[b"web"]), &field(2, &[b"\x08\x00\x10\x50\x1a\x00"])]);
    let named = field(2, &[&field(1, &[b"api"]), &field(2, &[b"\x08\x01\x10\x00\x1a\x04http"])]);
    let bucket = field(3, &[&field(2, &[b"Bucket"]), &field(3, &[b"b"])]);
    let resource = field(2, &[&field(1, &[]), &field(2, &[b"\x08\x00\x10\x00\x1a\x00"]), &bucket]);
    let paths = [field(1, &[&field(1, &[b"/a"]), &named]), field(1, &[&resource, &field(3, &[b"Exact"])])];
    let rule = field(3, &[&field(1, &[b"h"]), &field(2, &[&field(1, &[&paths.concat()])])]);
    let spec = field(2, &[&numbered, &field(3, &[&field(1, &[b"bare"]), &field(2, &[])]), &rule]);
    let type_meta = field(1, &[&field(1, &[api_version.as_bytes()]), &field(2, &[b"Ingress"])]);
    let raw = field(2, &[&field(1, &[&field(1, &[b"a"])]), &spec]);
    let paths = json!([
        { "path": "/a", "backend": { "serviceName": "api", "servicePort": "http" } },
        { "pathType": "Exact", "backend": { "servicePort": 0, "resource": { "kind": "Bucket", "name": "b" } } },
    ]);
    let rules = json!([{ "host": "bare" }, { "host": "h", "http": { "paths": paths } }]);
    let spec = json!({ "backend": { "serviceName": "web", "servicePort": 80 }, "rules": rules });
    [[b"k8s\0", &type_meta[..], &raw].concat(), of(api_version, "Ingress", spec).to_string().into()]
}

#[test]
fn a_beta_ingress_keeps_its_backends() {
    for value in ["extensions/v1beta1", "networking.k8s.io/v1beta1"].into_iter().flat_map(beta_ingress) {
        let spec = read("networking.k8s.io/v1", "ingresses", value)["spec"].take();
        assert_eq!(spec["defaultBackend"], json!({ "service": { "name": "web", "port": { "number": 80 } } }));
        assert_eq!(spec["rules"][0], json!({ "host": "bare" }));
        let paths = &spec["rules"][1]["http"]["paths"];
        let backend = json!({ "service": { "name": "api", "port": { "name": "http" } } });
        assert_eq!(
            paths[0],
            json!({ "path": "/a", "pathType": "ImplementationSpecific", "backend": backend })
        );
        assert_eq!(paths[1]["pathType"], "Exact");
        assert_eq!(paths[1]["backend"]["resource"]["name"], "b");
        assert_eq!(paths[1]["backend"].get("service"), None);
    }
}

#[test]
fn a_version_without_a_conversion_is_unreadable_and_never_served_as_another() {
    for value in beta_ingress("networking.k8s.io/v1alpha1") {
        let error = try_read("networking.k8s.io/v1", "ingresses", value).unwrap_err();
        assert!(error.is_unreadable() && error.to_string().contains("networking.k8s.io/v1alpha1"), "{error}");
    }
}
