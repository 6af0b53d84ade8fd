//! Validates a CustomResourceDefinition (CRD), and turns each served version into a [`Resource`].
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/validation`.

use std::sync::Arc;

use serde_json::{Value, json};
use skiff_schema::validate::Rules;
use skiff_schema::{Gvk, Schema, Schemas};

use super::columns::{self, Path, human, shown};
use super::{ALL_VERBS, Names, Resource, SelectableField, Storage, Strategy, Subresource, SubresourceKind};
use crate::client_config::WebhookClientConfig;
use crate::error::Cause;
use crate::object;

/// Maximum `selectableFields` of one version.
const MAX_SELECTABLE_FIELDS: usize = 8;

/// One version of a CustomResourceDefinition.
#[derive(Debug)]
pub struct Custom {
    /// Its structural schema.
    pub schema: Arc<Schema>,
    rules: Rules,
    /// The rules of `x-kubernetes-validations`.
    expressions: Option<skiff_cel::Rules>,
    /// The schema has defaults, which also apply on read.
    pub has_defaults: bool,
    /// Its `additionalPrinterColumns`.
    pub columns: Vec<PrinterColumn>,
    /// Its scale subresource.
    pub scale: Option<Scale>,
    /// The CRD's conversion strategy.
    pub(crate) conversion: Conversion,
}

/// The conversion strategy of a CRD.
#[derive(Debug)]
pub(crate) enum Conversion {
    /// `None`: only `apiVersion` changes.
    Names,
    /// `Webhook`.
    Webhook(WebhookClientConfig),
}

impl Conversion {
    fn read(definition: &Value) -> Conversion {
        let given = &definition["spec"]["conversion"];
        match given["strategy"] == "Webhook" {
            true => Conversion::Webhook(WebhookClientConfig::read(&given["webhook"]["clientConfig"])),
            false => Conversion::Names,
        }
    }

    /// Validates `spec.conversion`.
    fn problems(given: &Value) -> Vec<Cause> {
        let field = |name: &str| format!("spec.conversion.{name}");
        let webhook = &given["webhook"];
        match object::text(given, "strategy") {
            "" | "None" if webhook.is_null() => Vec::new(),
            "" | "None" => {
                let why = "should not be set when strategy is not set to Webhook";
                vec![Cause::forbidden(field("webhook"), why)]
            }
            "Webhook" if !webhook["clientConfig"].is_object() => {
                let why = "required when strategy is set to Webhook";
                vec![Cause::required(field("webhook.clientConfig"), why)]
            }
            "Webhook" => {
                let mut problems =
                    WebhookClientConfig::problems(&webhook["clientConfig"], &field("webhook.clientConfig"));
                let mut versions = webhook["conversionReviewVersions"].as_array().into_iter().flatten();
                if !versions.any(|version| version == "v1") {
                    let (field, given) =
                        (field("webhook.conversionReviewVersions"), &webhook["conversionReviewVersions"]);
                    problems.push(Cause::invalid(field, given, "must include at least one of v1"));
                }
                problems
            }
            other => vec![Cause::unsupported(field("strategy"), other, &["None", "Webhook"])],
        }
    }
}

/// The field paths of a CRD's scale subresource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scale {
    /// `specReplicasPath`.
    pub wanted: String,
    /// `statusReplicasPath`.
    pub has: String,
    /// `labelSelectorPath`; empty if unset.
    pub selector: String,
}

/// An entry of `additionalPrinterColumns`.
#[derive(Debug, Clone)]
pub struct PrinterColumn {
    name: String,
    kind: String,
    format: String,
    description: String,
    priority: i64,
    path: Path,
}

impl PrinterColumn {
    fn read(column: &Value) -> Option<PrinterColumn> {
        let text = |field: &str| object::text(column, field).to_owned();
        Some(PrinterColumn {
            name: text("name"),
            kind: text("type"),
            format: text("format"),
            description: text("description"),
            priority: column["priority"].as_i64().unwrap_or(0),
            path: Path::parse(object::text(column, "jsonPath"))?,
        })
    }

    fn age() -> PrinterColumn {
        let column = json!({ "name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp" });
        // This constant path is valid.
        PrinterColumn::read(&column).unwrap_or_else(|| unreachable!("the path of an age"))
    }

    /// Its `TableColumnDefinition`.
    #[must_use]
    pub fn definition(&self) -> Value {
        json!({
            "name": self.name,
            "type": self.kind,
            "format": self.format,
            "description": self.description,
            "priority": self.priority,
        })
    }

    /// The cell for an object; `now` is a Unix time.
    #[must_use]
    pub fn cell(&self, value: &Value, now: i64) -> Value {
        let found = self.path.find(value);
        match (found.as_slice(), self.kind.as_str()) {
            ([], _) => Value::Null,
            ([time], "date") => match object::time(&json!({ "t": time }), "t") {
                Some(then) => human(now - then).into(),
                None => "<unknown>".into(),
            },
            ([one], "string") => shown(one).into(),
            ([one], _) => (*one).clone(),
            (many, _) => many.iter().map(|one| shown(one)).collect::<Vec<_>>().join(",").into(),
        }
    }
}

impl Custom {
    /// Validates an object by the schema and the CEL rules; `old` is set for an update.
    #[must_use]
    pub fn validate(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        let wrong = self.rules.check(object, old).into_iter();
        let causes: Vec<Cause> = wrong
            .map(|wrong| Cause {
                reason: wrong.problem.reason(),
                message: wrong.problem.to_string(),
                field: wrong.field,
            })
            .collect();
        // CEL rules assume that the object conforms to the schema.
        let Some(rules) = self.expressions.as_ref().filter(|_| causes.is_empty()) else { return causes };
        let broken = rules.check(object, old).into_iter();
        broken
            .map(|broken| Cause {
                message: match broken.reason {
                    "FieldValueForbidden" => format!("Forbidden: {}", broken.message),
                    "FieldValueRequired" => format!("Required value: {}", broken.message),
                    "FieldValueDuplicate" => format!("Duplicate value: {:?}", broken.kind),
                    _ => format!("Invalid value: {:?}: {}", broken.kind, broken.message),
                },
                reason: broken.reason,
                field: broken.field,
            })
            .collect()
    }

    /// Parses one version of a CRD.
    fn read(definition: &Value, version: &Value) -> Result<Custom, (String, String)> {
        let text = |path| object::text(definition, path);
        let gvk = Gvk::new(text("spec.group"), object::text(version, "name"), text("spec.names.kind"));
        let none = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        let schema = version["schema"].get("openAPIV3Schema").unwrap_or(&none);
        let wrong = |error: skiff_schema::SchemaError| (error.path, error.reason);
        let columns = version["additionalPrinterColumns"].as_array().filter(|columns| !columns.is_empty());
        let columns = match columns {
            Some(columns) => columns.iter().filter_map(PrinterColumn::read).collect(),
            None => vec![PrinterColumn::age()],
        };
        let scale = version["subresources"].get("scale").filter(|scale| scale.is_object()).map(|scale| {
            let path = |field: &str| object::text(scale, field).trim_start_matches('.').to_owned();
            Scale {
                wanted: path("specReplicasPath"),
                has: path("statusReplicasPath"),
                selector: path("labelSelectorPath"),
            }
        });
        Ok(Custom {
            schema: Arc::new(Schema::custom(gvk, schema).map_err(wrong)?),
            rules: Rules::new(schema).map_err(wrong)?,
            expressions: skiff_cel::Rules::read(schema)
                .map_err(|(path, why)| (format!("openAPIV3Schema.{path}"), why))?,
            has_defaults: schema.to_string().contains("\"default\":"),
            columns,
            scale,
            conversion: Conversion::read(definition),
        })
    }
}

/// Why a CRD may not use this group. The group is its storage prefix: without a dot, or with a built-in group, its
/// keys would collide with those of other objects.
fn misplaced(group: &str, plural: &str) -> Option<(&'static str, String)> {
    let builtin = || Schemas::builtin().iter().any(|schema| schema.gvk.group == group);
    match () {
        () if !group.contains('.') => {
            Some(("spec.group", "should be a domain with at least one dot".to_owned()))
        }
        () if builtin() => Some(("spec.group", "is a group of built-in resources".to_owned())),
        () => Names::Label.problem(plural).map(|problem| ("spec.names.plural", problem)),
    }
}

/// The resources of a CRD, one for each served version. Versions that fail to parse are skipped.
#[must_use]
pub(crate) fn resources(definition: &Value) -> Vec<Resource> {
    let spec = &definition["spec"];
    if misplaced(object::text(spec, "group"), object::text(spec, "names.plural")).is_some() {
        return Vec::new();
    }
    let versions = spec["versions"].as_array().map_or(&[][..], Vec::as_slice);
    let kept = versions.iter().find(|version| object::flag(version, "storage"));
    let Some(kept) = kept.map(|version| object::text(version, "name")) else { return Vec::new() };
    let served = versions.iter().filter(|version| object::flag(version, "served"));
    served.filter_map(|version| resource(definition, version, kept)).collect()
}

fn resource(definition: &Value, version: &Value, kept: &str) -> Option<Resource> {
    let custom = Custom::read(definition, version).ok()?;
    let (spec, names) = (&definition["spec"], &definition["spec"]["names"]);
    let (group, plural) = (object::text(spec, "group"), object::text(names, "plural"));
    let list = |field: &str| {
        let list = names[field].as_array().into_iter().flatten().filter_map(Value::as_str);
        list.map(str::to_owned).collect()
    };
    let mut subresources = Vec::new();
    for (name, part) in [("status", SubresourceKind::Status), ("scale", SubresourceKind::Scale)] {
        if version["subresources"].get(name).is_some_and(|part| !part.is_null()) {
            subresources.push(Subresource { name, part });
        }
    }
    Some(Resource {
        group: group.to_owned(),
        version: object::text(version, "name").to_owned(),
        kind: object::text(names, "kind").to_owned(),
        plural: plural.to_owned(),
        singular: object::text(names, "singular").to_owned(),
        short_names: list("shortNames"),
        categories: list("categories"),
        namespaced: spec["scope"] == "Namespaced",
        verbs: ALL_VERBS.to_vec(),
        subresources,
        storage: Some(Storage {
            prefix: format!("{group}/{plural}"),
            api_version: format!("{group}/{kept}"),
        }),
        fields: selectable(version).map(|path| field(path.trim_start_matches('.'))).collect(),
        columns: columns::NAMED,
        strategy: Strategy { counted: true, ..Strategy::PLAIN },
        custom: Some(Arc::new(custom)),
    })
}

/// The `selectableFields` of a version.
fn selectable(version: &Value) -> impl Iterator<Item = &str> {
    let fields = version["selectableFields"].as_array().into_iter().flatten();
    fields.map(|field| object::text(field, "jsonPath"))
}

fn field(path: &str) -> SelectableField {
    SelectableField { name: path.to_owned().into(), path: path.to_owned().into(), default: "" }
}

/// Validates `selectableFields`: each must be a scalar in the schema.
fn check_selectable(version: &Value, place: &str) -> Vec<Cause> {
    let paths: Vec<&str> = selectable(version).collect();
    let mut causes = Vec::new();
    if paths.len() > MAX_SELECTABLE_FIELDS {
        let message = format!("Too many: {}: must have at most {MAX_SELECTABLE_FIELDS} items", paths.len());
        causes.push(Cause { reason: "FieldValueTooMany", message, field: place.to_owned() });
    }
    for (index, path) in paths.iter().enumerate() {
        let mut schema = &version["schema"]["openAPIV3Schema"];
        let names = path.strip_prefix('.').unwrap_or_default().split('.');
        names.for_each(|name| schema = &schema["properties"][name]);
        let why = match object::text(schema, "type") {
            _ if paths[..index].contains(path) => "is specified twice",
            "string" | "boolean" | "integer" => continue,
            "" => "is an invalid path: does not refer to a valid field",
            _ => "is an invalid path: must refer to a field of type string, boolean or integer",
        };
        causes.push(Cause::invalid(format!("{place}[{index}].jsonPath"), &(*path).into(), why));
    }
    causes
}

/// Validates a CRD.
pub(super) fn check(definition: &Value, old: Option<&Value>) -> Vec<Cause> {
    let (spec, names) = (&definition["spec"], &definition["spec"]["names"]);
    let (group, plural) = (object::text(spec, "group"), object::text(names, "plural"));
    let mut causes = Vec::new();
    for (field, value) in [
        ("spec.group", group),
        ("spec.names.plural", plural),
        ("spec.names.kind", object::text(names, "kind")),
    ] {
        if value.is_empty() {
            causes.push(Cause::required(field, ""));
        }
    }
    if let Some((field, why)) = misplaced(group, plural).filter(|_| causes.is_empty()) {
        causes.push(Cause::invalid(field, &object::text(definition, field).into(), why));
    }
    let (name, expected) = (object::text(definition, "metadata.name"), format!("{plural}.{group}"));
    if name != expected {
        causes.push(Cause::invalid(
            "metadata.name",
            &name.into(),
            "must be spec.names.plural+\".\"+spec.group",
        ));
    }
    let scope = object::text(spec, "scope");
    if !matches!(scope, "Namespaced" | "Cluster") {
        causes.push(Cause::unsupported("spec.scope", scope, &["Cluster", "Namespaced"]));
    }
    for field in ["group", "scope"] {
        if old.is_some_and(|old| old["spec"][field] != spec[field]) {
            causes.push(Cause::invalid(format!("spec.{field}"), &spec[field], "field is immutable"));
        }
    }
    causes.extend(Conversion::problems(&spec["conversion"]));
    let versions = spec["versions"].as_array().map_or(&[][..], Vec::as_slice);
    if versions.iter().filter(|version| object::flag(version, "storage")).count() != 1 {
        let why = "must have exactly one version marked as storage version";
        causes.push(Cause::invalid("spec.versions", &spec["versions"], why));
    }
    for (index, version) in versions.iter().enumerate() {
        for (number, column) in
            version["additionalPrinterColumns"].as_array().into_iter().flatten().enumerate()
        {
            if PrinterColumn::read(column).is_none() {
                let field = format!("spec.versions[{index}].additionalPrinterColumns[{number}].jsonPath");
                causes.push(Cause::invalid(field, &column["jsonPath"], "is not a valid field path"));
            }
        }
        causes.extend(check_selectable(version, &format!("spec.versions[{index}].selectableFields")));
        let place = format!("spec.versions[{index}].schema");
        if !version["schema"]["openAPIV3Schema"].is_object() {
            causes.push(Cause::required(format!("{place}.openAPIV3Schema"), "schemas are required"));
        } else if let Err((path, why)) = Custom::read(definition, version) {
            causes.push(Cause {
                reason: "FieldValueInvalid",
                message: why,
                field: format!("{place}.{path}"),
            });
        }
    }
    causes
}

/// Prepares a new CRD: defaults its names and adds the finalizer that deletes its objects first.
pub(super) fn prepare(definition: &mut Value) {
    let names = &mut definition["spec"]["names"];
    let kind = object::text(names, "kind").to_owned();
    for (field, value) in [("singular", kind.to_lowercase()), ("listKind", format!("{kind}List"))] {
        if names[field].as_str().is_none_or(str::is_empty) {
            names[field] = value.into();
        }
    }
    let mut finalizers = object::finalizers(definition);
    if !finalizers.iter().any(|finalizer| finalizer == CLEANUP) {
        finalizers.push(CLEANUP.to_owned());
    }
    definition["metadata"]["finalizers"] = json!(finalizers);
}

/// The finalizer that holds a CRD until its objects are deleted.
pub(crate) const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

// Former names.
impl Custom {
    #[doc(hidden)]
    #[must_use]
    pub fn check(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        self.validate(object, old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition() -> Value {
        json!({
            "metadata": { "name": "trains.example.com" },
            "spec": {
                "group": "example.com", "scope": "Namespaced", "names": { "plural": "trains", "kind": "Train" },
                "versions": [{
                    "name": "v1", "served": true, "storage": true,
                    "schema": { "openAPIV3Schema": { "type": "object", "properties": {
                        "spec": { "type": "object", "properties": { "cars": { "type": "integer", "minimum": 1, "default": 3 } } },
                    } } },
                    "subresources": { "status": {}, "scale": { "specReplicasPath": ".spec.cars", "statusReplicasPath": ".status.cars" } },
                    "additionalPrinterColumns": [{ "name": "Cars", "type": "integer", "jsonPath": ".spec.cars" }],
                }],
            },
        })
    }

    #[test]
    fn a_definition_becomes_a_resource() {
        let mut definition = definition();
        prepare(&mut definition);
        assert!(check(&definition, None).is_empty());
        let all = resources(&definition);
        let [trains] = all.as_slice() else { panic!("{all:?}") };
        assert_eq!(
            (trains.singular.as_str(), trains.subresources.len(), trains.is_plain()),
            ("train", 2, false)
        );
        let custom = trains.custom.as_ref().unwrap();
        assert_eq!(custom.columns[0].cell(&json!({ "spec": { "cars": 5 } }), 0), 5);
        let wrong = custom.validate(&json!({ "spec": { "cars": 0 } }), None);
        assert_eq!(wrong[0].field, "spec.cars");
    }

    /// Its objects would be the secrets of a namespace.
    #[test]
    fn a_crd_cannot_use_the_storage_prefix_of_other_objects() {
        for (group, plural) in
            [("secrets", "kube-system"), ("services", "specs"), ("apiextensions.k8s.io", "x")]
        {
            let mut definition = definition();
            definition["metadata"]["name"] = format!("{plural}.{group}").into();
            definition["spec"]["group"] = group.into();
            definition["spec"]["names"]["plural"] = plural.into();
            let causes = check(&definition, None);
            assert!(causes.iter().any(|cause| cause.field == "spec.group"), "{group}: {causes:?}");
            assert!(resources(&definition).is_empty(), "{group}");
        }
    }

    #[test]
    fn what_is_wrong_with_a_definition_is_named() {
        let fields = |change: fn(&mut Value)| {
            let mut definition = definition();
            change(&mut definition);
            check(&definition, Some(&self::definition()))
                .into_iter()
                .map(|cause| cause.field)
                .collect::<Vec<_>>()
        };
        assert_eq!(fields(|d| d["metadata"]["name"] = "x".into()), ["metadata.name"]);
        assert_eq!(fields(|d| d["spec"]["scope"] = "Cluster".into()), ["spec.scope"]);
        let conversion = |d: &mut Value| {
            let webhook =
                json!({ "clientConfig": { "url": "http://a" }, "conversionReviewVersions": ["v2"] });
            d["spec"]["conversion"] = json!({ "strategy": "Webhook", "webhook": webhook });
        };
        let place = |field: &str| format!("spec.conversion.webhook.{field}");
        assert_eq!(fields(conversion), [place("clientConfig.url"), place("conversionReviewVersions")]);
        assert_eq!(fields(|d| d["spec"]["versions"][0]["storage"] = false.into()), ["spec.versions"]);
        let schema =
            |d: &mut Value| d["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["type"] = "strange".into();
        assert!(fields(schema)[0].starts_with("spec.versions[0].schema.openAPIV3Schema"));
        let selectable = |d: &mut Value| {
            let paths =
                [".spec.cars", ".spec", ".spec.color", ".spec.cars"].map(|path| json!({ "jsonPath": path }));
            d["spec"]["versions"][0]["selectableFields"] = json!(paths);
        };
        let place = |index| format!("spec.versions[0].selectableFields[{index}].jsonPath");
        assert_eq!(fields(selectable), [place(1), place(2), place(3)]);
    }
}
