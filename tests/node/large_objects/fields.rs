//! The lists, maps and strings of each kind, by the server's OpenAPI documents, and a valid object with each.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use skiff_testbed::{Api, eventually, items, pod_spec, text, yaml};

/// Kinds with their API paths and resources. The last two are what a pod or a chart can multiply.
const KINDS: [(&str, &str, &str); 8] = [
    ("Pod", "api/v1", "pods"),
    ("Service", "api/v1", "services"),
    ("EndpointSlice", "apis/discovery.k8s.io/v1", "endpointslices"),
    ("NetworkPolicy", "apis/networking.k8s.io/v1", "networkpolicies"),
    ("PersistentVolumeClaim", "api/v1", "persistentvolumeclaims"),
    ("HelmChart", "apis/helm.cattle.io/v1", "helmcharts"),
    ("Secret", "api/v1", "secrets"),
    ("ConfigMap", "api/v1", "configmaps"),
];
/// The samples of the differential test have the rarer fields. Their pods do not get as far as running.
const SAMPLES: [&str; 6] = [
    include_str!("../../differential/objects/pods-containers.yaml"),
    include_str!("../../differential/objects/pods-spec.yaml"),
    include_str!("../../differential/objects/storage-pods.yaml"),
    include_str!("../../differential/objects/storage-claims.yaml"),
    include_str!("../../differential/objects/network-services.yaml"),
    include_str!("../../differential/objects/network-networking.yaml"),
];
/// What the creator of an object cannot set.
const NOT_SETTABLE: [&str; 2] = ["status", "ephemeralContainers"];

/// The API path of an object's collection, also if its `kind` has grown.
pub(super) fn collection(namespace: &str, object: &Value) -> String {
    let own = text(&object["kind"]);
    let (_, api, resource) = KINDS.iter().find(|(kind, ..)| own.contains(kind)).expect("a known kind");
    format!("/{api}/namespaces/{namespace}/{resource}")
}

/// Lists of objects that are created together. Those for different slots do not compete for the node or its ports.
pub(super) fn scenes(slot: usize) -> Vec<Value> {
    let mut scenes =
        items(&yaml(&include_str!("scenes.yaml").replace("SLOT", &format!("{slot:02}")))).to_vec();
    for object in scenes.iter_mut().filter_map(Value::as_array_mut).flatten() {
        if object["kind"] == "Pod" {
            object["spec"] = pod_spec(&object["spec"].to_string());
        }
        let metadata = &mut object["metadata"];
        metadata["generateName"] = json!("a");
        metadata["labels"]["app"] = json!(format!("a{slot:02}"));
        metadata["annotations"] = json!({"a": "b"});
        metadata["finalizers"] = json!(["lab.test/a"]);
        // The garbage collector leaves what has an owner of an unknown kind.
        metadata["ownerReferences"] =
            json!([{"apiVersion": "lab.test/v1", "kind": "A", "name": "a", "uid": "a"}]);
    }
    let files = SAMPLES.map(|file| file.replace("example.com", "lab.test"));
    let samples = files.iter().flat_map(|file| file.split("\n---\n")).map(yaml).map(without_pulls);
    scenes.extend(
        samples.filter(|it| KINDS.iter().any(|(kind, ..)| it["kind"] == *kind)).map(|it| json!([it])),
    );
    scenes.iter_mut().for_each(|scene| move_ports(scene, 200 + 10 * slot as u64));
    scenes
}

/// Gives host ports, and their container ports, one of the ten numbers from `first`.
fn move_ports(value: &mut Value, first: u64) {
    if let Some(port) = value["hostPort"].as_u64() {
        value["hostPort"] = json!(first + port % 10);
        value["containerPort"] = value["hostPort"].clone();
    }
    match value {
        Value::Object(map) => map.values_mut().for_each(|value| move_ports(value, first)),
        Value::Array(list) => list.iter_mut().for_each(|value| move_ports(value, first)),
        _ => {}
    }
}

fn without_pulls(mut object: Value) -> Value {
    for list in ["/spec/initContainers", "/spec/containers"] {
        for container in object.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            container["imagePullPolicy"] = json!("Never");
        }
    }
    object
}

/// A list, map or string in a scene.
#[derive(Clone, Debug, Default)]
pub(super) struct Field {
    /// Such as `Pod.spec.containers[].env`, or `Pod.metadata.labels{}` for a value of that map.
    pub(super) name: String,
    pub(super) scene: usize,
    /// A JSON pointer, which begins with the object's index.
    pub(super) pointer: String,
}

impl Field {
    pub(super) fn object(&self) -> usize {
        self.pointer.split('/').nth(1).and_then(|index| index.parse().ok()).expect("an index")
    }

    fn child(&self, name: &str, key: &str) -> Field {
        let pointer = format!("{}/{}", self.pointer, key.replace('/', "~1"));
        Field { name: format!("{}{name}", self.name), scene: self.scene, pointer }
    }
}

/// The fields of some scenes.
#[derive(Default)]
pub(super) struct Survey {
    /// The first of each name.
    pub(super) fields: Vec<Field>,
    /// Properties of the types that were met, as `Type.property`, and those that some object sets.
    declared: BTreeSet<String>,
    set: BTreeSet<String>,
}

impl Survey {
    pub(super) fn of(api: &Api, scenes: &[Value]) -> Survey {
        let mut schemas = Map::new();
        for path in BTreeSet::from(KINDS.map(|(_, path, _)| path)) {
            let document = eventually("the schemas are served", || api.get(&format!("/openapi/v3/{path}")));
            schemas.extend(document["components"]["schemas"].as_object().expect("schemas").clone());
        }
        let mut survey = Survey::default();
        for (scene, objects) in scenes.iter().enumerate() {
            for (index, object) in items(objects).iter().enumerate() {
                let kind = text(&object["kind"]);
                let (_, schema) =
                    schemas.iter().find(|(name, _)| name.ends_with(&format!(".{kind}"))).expect(kind);
                let root = Field { name: kind.to_owned(), scene, pointer: format!("/{index}") };
                survey.visit(&schemas, (kind, schema), object, root);
            }
        }
        survey
    }

    /// The properties that no object sets, other than numbers and booleans.
    pub(super) fn missing(&self) -> Vec<&str> {
        self.declared.difference(&self.set).map(String::as_str).collect()
    }

    fn visit(
        &mut self,
        schemas: &Map<String, Value>,
        (name, schema): (&str, &Value),
        value: &Value,
        at: Field,
    ) {
        if let Some(reference) = schema["$ref"].as_str().or(schema["allOf"][0]["$ref"].as_str()) {
            let last = |separator| reference.rsplit(separator).next().unwrap_or_default();
            return self.visit(schemas, (last('.'), &schemas[last('/')]), value, at);
        }
        if let Some(properties) = schema["properties"].as_object() {
            for (key, property) in properties {
                if NOT_SETTABLE.contains(&key.as_str())
                    || matches!(text(&property["type"]), "integer" | "boolean")
                {
                    continue;
                }
                let name = format!("{name}.{key}");
                if let Some(value) = value.get(key) {
                    self.visit(schemas, (&name, property), value, at.child(&format!(".{key}"), key));
                    self.set.insert(name.clone());
                }
                self.declared.insert(name);
            }
            return;
        }
        match value {
            Value::Array(list) if !list.is_empty() => {
                for (index, item) in list.iter().enumerate() {
                    self.visit(schemas, (name, &schema["items"]), item, at.child("[]", &index.to_string()));
                }
            }
            Value::Object(map) if !map.is_empty() => {
                let values = &schema["additionalProperties"];
                for (key, item) in map {
                    let suffix = if values.is_null() { format!(".{key}") } else { "{}".to_owned() };
                    self.visit(schemas, (name, values), item, at.child(&suffix, key));
                }
            }
            Value::String(_) => {}
            _ => return,
        }
        if self.fields.iter().all(|field| field.name != at.name) {
            self.fields.push(at);
        }
    }
}
