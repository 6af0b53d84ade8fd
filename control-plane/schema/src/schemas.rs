//! The registry of schemas by group, version and kind. Upstream: `runtime.Scheme`.

use crate::types::{List, ListKind, Object, Scalar, Type};
use crate::validate::Node;
use crate::{builtin, custom};
use serde_json::Value;
use skiff_apimachinery::limits::Meter;
use std::sync::{Arc, LazyLock};
use std::{fmt, mem};

/// A group, a version and a kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Gvk {
    /// The group; empty for the core one.
    pub group: String,
    /// The version.
    pub version: String,
    /// The kind.
    pub kind: String,
}

impl Gvk {
    /// From its parts.
    pub fn new(group: &str, version: &str, kind: &str) -> Self {
        Self { group: group.into(), version: version.into(), kind: kind.into() }
    }

    /// From an object's `apiVersion` and `kind`.
    pub fn of(api_version: &str, kind: &str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Self::new(group, version, kind)
    }

    /// `v1`, `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }
}

/// As upstream's errors have it; the core group is empty: `/v1, Kind=Pod`.
impl fmt::Display for Gvk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}, Kind={}", self.group, self.version, self.kind)
    }
}

/// What one kind looks like.
#[derive(Clone, Debug)]
pub struct Schema {
    /// Which kind it is.
    pub gvk: Gvk,
    /// The type of its objects.
    pub root: Type,
    /// What users wrote of a custom resource: its `openAPIV3Schema`.
    pub(crate) source: Option<Arc<Value>>,
    /// The `listKind` of its CRD.
    pub(crate) list_kind: Option<String>,
}

/// Why a custom resource's schema cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {reason}")]
pub struct SchemaError {
    /// Where: `openAPIV3Schema.properties[spec].items`.
    pub path: String,
    /// What is wrong.
    pub reason: String,
}

impl Schema {
    /// Compiles the `openAPIV3Schema` of a custom resource.
    pub fn custom(gvk: Gvk, open_api_v3_schema: &Value) -> Result<Self, SchemaError> {
        let root = custom::compile(&gvk, open_api_v3_schema)?;
        Ok(Self { gvk, root, source: Some(Arc::new(open_api_v3_schema.clone())), list_kind: None })
    }

    /// The same with the `listKind` of its CRD.
    #[must_use]
    pub fn with_list_kind(self, list_kind: Option<String>) -> Self {
        Self { list_kind, ..self }
    }

    /// The kind of its list: `PodList` of `Pod`.
    pub fn list_kind(&self) -> String {
        self.list_kind.clone().unwrap_or_else(|| format!("{}List", self.gvk.kind))
    }

    /// Fills in the defaults that a custom resource's schema names, and prunes nulls, on writing and on reading.
    /// Built-in kinds have rules of their own, which are not in their schemas: nothing happens.
    pub fn fill_defaults(&self, object: &mut Value) {
        // Where this stops early the object is beyond the limits, and a write of it is refused.
        let added = Meter::object();
        let pruned =
            self.source.as_ref().map_or(Ok(()), |source| custom::prune_nulls(object, Node(source), &added));
        let _ = pruned.and_then(|()| custom::fill(object, &self.root, &added));
    }

    /// The schema of the kind's list.
    pub fn list(&self) -> Self {
        let gvk = Gvk { kind: self.list_kind(), ..self.gvk.clone() };
        if let Some(known) = Schemas::builtin().get(&gvk.group, &gvk.version, &gvk.kind) {
            return (**known).clone();
        }
        let items = List { items: self.root.clone(), kind: ListKind::Atomic, wrapped: false };
        let fields = vec![
            custom::field("apiVersion", Type::Scalar(Scalar::String), false),
            custom::field("kind", Type::Scalar(Scalar::String), false),
            custom::field("metadata", custom::metadata("PodList"), false),
            custom::field("items", Type::List(Arc::new(items)), true),
        ];
        let package = self.object().and_then(|object| object.name.rsplit_once('.'));
        let name = package.map_or_else(String::new, |(package, _)| format!("{package}.{}", gvk.kind));
        Self {
            gvk,
            root: Type::Object(Object::new(name, fields, Vec::new()).into()),
            source: None,
            list_kind: None,
        }
    }

    /// The type of its objects, unless they may be anything.
    pub fn object(&self) -> Option<&Object> {
        match &self.root {
            Type::Object(object) => Some(object),
            _ => None,
        }
    }
}

/// All kinds of a server.
#[derive(Debug)]
pub struct Schemas {
    /// Sorted.
    kinds: Vec<Arc<Schema>>,
    /// Kinds of every group, sorted.
    common: Vec<Arc<Schema>>,
}

static BUILTIN: LazyLock<Schemas> = LazyLock::new(|| {
    let (mut common, mut kinds) = (Vec::new(), Vec::new());
    for mut schema in builtin::load() {
        if schema.gvk.group != "*" {
            kinds.push(schema);
            continue;
        }
        let gvk = &mut Arc::make_mut(&mut schema).gvk;
        let kind = mem::take(&mut gvk.kind);
        *gvk = Gvk { group: String::new(), version: "v1".into(), kind };
        common.push(schema);
    }
    kinds.sort_by(|a, b| a.gvk.cmp(&b.gvk));
    common.sort_by(|a, b| a.gvk.cmp(&b.gvk));
    Schemas { kinds, common }
});

impl Schemas {
    /// The built-in kinds of Kubernetes 1.36, of every group and version.
    pub fn builtin() -> &'static Schemas {
        &BUILTIN
    }

    /// The schema of a kind. Kinds that belong to every group (`DeleteOptions`, `WatchEvent`,
    /// `Status`) are found in each.
    pub fn get(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<Schema>> {
        let wanted = (group, version, kind);
        let found = self.kinds.binary_search_by(|schema| {
            let gvk = &schema.gvk;
            (gvk.group.as_str(), gvk.version.as_str(), gvk.kind.as_str()).cmp(&wanted)
        });
        match found {
            Ok(at) => Some(&self.kinds[at]),
            Err(_) => self.common.iter().find(|schema| schema.gvk.kind == kind),
        }
    }

    /// All kinds; first those of every group, then the others, sorted by group, version and kind.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Schema>> {
        self.common.iter().chain(&self.kinds)
    }
}
