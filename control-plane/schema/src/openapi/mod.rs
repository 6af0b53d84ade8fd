//! The OpenAPI documents served to clients. Upstream: `k8s.io/kube-openapi`.
//!
//! They contain what kubectl needs: fields, list merge strategies, and each resource's operations and
//! parameters. The data of built-in kinds has no field descriptions, so only metadata fields are described
//! here; the API server adds upstream's. Custom resources use the descriptions in their CRD.

mod definitions;
mod operations;
mod protobuf;
mod published;

use crate::{Schema, Schemas};
use definitions::Definitions;
use operations::Paths;
pub use protobuf::binary;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// What is served below one path.
#[derive(Clone, Debug)]
pub struct Resource {
    /// The name in paths: `pods`, `pods/status`.
    pub name: String,
    /// Whether its objects lie in namespaces.
    pub namespaced: bool,
    /// What can be done with it, as discovery says it: `get`, `list`, `create`, ...
    pub verbs: Vec<String>,
    /// The schema of its objects.
    pub schema: Arc<Schema>,
}

/// Which version of OpenAPI a document has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    /// Swagger 2.0.
    V2,
    /// OpenAPI 3.0.
    V3,
}

impl Version {
    /// A reference to a definition.
    fn reference(self, name: &str) -> Value {
        let place = if self == Version::V2 { "definitions" } else { "components/schemas" };
        json!({ "$ref": format!("#/{place}/{name}") })
    }
}

/// The OpenAPI v3 document of a group and version: `/openapi/v3/apis/<group>/<version>`.
pub fn v3(group: &str, version: &str, resources: &[Resource]) -> Value {
    let (paths, schemas) = parts(Version::V3, resources.iter().map(|resource| (group, version, resource)));
    json!({
        "openapi": "3.0.0",
        "info": { "title": "Kubernetes", "version": "v1.36.0" },
        "paths": paths,
        "components": { "schemas": schemas },
    })
}

/// The OpenAPI v2 document of everything: `/openapi/v2`. A resource lies in the group and version
/// of its schema; one whose parts have kinds of other groups comes before them, with its own.
pub fn v2(resources: &[Resource]) -> Value {
    let mut place = ("", "");
    let placed = resources.iter().map(|resource| {
        if !resource.name.contains('/') {
            place = (resource.schema.gvk.group.as_str(), resource.schema.gvk.version.as_str());
        }
        (place.0, place.1, resource)
    });
    let (paths, definitions) = parts(Version::V2, placed);
    json!({
        "swagger": "2.0",
        "info": { "title": "Kubernetes", "version": "v1.36.0" },
        "paths": paths,
        "definitions": definitions,
    })
}

/// The paths of resources, and the definitions that they need.
fn parts<'a>(
    version: Version,
    resources: impl Iterator<Item = (&'a str, &'a str, &'a Resource)>,
) -> (Paths, Map<String, Value>) {
    let mut definitions = Definitions::new(version);
    for kind in ["APIResourceList", "DeleteOptions", "Status"] {
        if let Some(schema) = Schemas::builtin().get("", "v1", kind) {
            definitions.add(schema);
        }
    }
    let mut paths = Paths::new();
    for (group, group_version, resource) in resources {
        let object = definitions.add(&resource.schema);
        let list = if resource.verbs.iter().any(|verb| verb == "list") {
            definitions.add(&resource.schema.list())
        } else {
            object.clone()
        };
        operations::add(&mut paths, version, (group, group_version), resource, &object, &list);
    }
    (paths, definitions.finish())
}
