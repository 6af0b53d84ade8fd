//! Turns each served version of a CustomResourceDefinition (CRD) into a [`Resource`].
//!
//! Upstream: `crdHandler` in `k8s.io/apiextensions-apiserver/pkg/apiserver`.

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_kube::conditions;
use skiff_schema::{Gvk, Schema, SchemaError};
use skiff_strategy::apiextensions::v1::{CustomResourceDefinitionNames, CustomResourceDefinitionStatus};
use skiff_strategy::apiextensions::{Crd, CrdSpec, CrdVersion, CustomResourceValidator, is_builtin_group};

use super::columns::{self, PrinterColumn};
use super::{
    ALL_VERBS, Registry, Resource, SelectableField, Storage, Strategy, Subresource, SubresourceKind,
};
use crate::client_config::WebhookClientConfig;
use crate::error::{Cause, Error, Result};
use crate::object;

/// The finalizer that holds a terminating CRD until its objects are deleted.
pub(crate) const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";
/// The condition of a CRD whose objects are being deleted.
pub(crate) const TERMINATING: &str = "Terminating";

/// One version of a CustomResourceDefinition.
#[derive(Debug)]
pub struct Custom {
    /// Its structural schema.
    pub schema: Arc<Schema>,
    validator: CustomResourceValidator,
    /// The schema has defaults, which also apply to objects that are stored in this version.
    pub has_defaults: bool,
    /// Its `additionalPrinterColumns`.
    pub columns: Vec<PrinterColumn>,
    /// Its scale subresource.
    pub scale: Option<Scale>,
    /// The warning that each request gets, if the version is deprecated.
    pub deprecation_warning: Option<String>,
    /// The CRD's conversion strategy.
    pub(crate) conversion: Conversion,
    /// The CRD's `spec.preserveUnknownFields`, which only one that was created through `v1beta1` can have.
    pub(super) preserves_unknown_fields: bool,
    /// The schemas of all versions of the CRD.
    pub(super) schemas: Arc<[Arc<Schema>]>,
    /// The CRD's versions that are not served; admission rules that name them still match.
    pub(super) unserved: Vec<Arc<Resource>>,
    /// The CRD is being deleted. It is set in place, since replacing the resource would end its watches.
    pub(crate) terminating: AtomicBool,
    /// The CRD has changed or is gone; only requests in flight still use this.
    pub(crate) replaced: AtomicBool,
}

/// The conversion strategy of a CRD.
#[derive(Debug)]
pub(crate) enum Conversion {
    /// `None`: only `apiVersion` changes.
    Names,
    /// `Webhook`, with the first of its `conversionReviewVersions` that is known.
    Webhook(WebhookClientConfig, &'static str),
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

impl Custom {
    /// Validates an object; `old` is set for an update.
    #[must_use]
    pub fn validate(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        self.validate_write(object, old, None).errors.into_iter().map(Cause::from).collect()
    }

    /// Validates any write, metadata included.
    pub(super) fn validate_write(
        &self,
        object: &Value,
        old: Option<&Value>,
        part: Option<SubresourceKind>,
    ) -> skiff_strategy::Validated {
        match (old, part) {
            (Some(old), Some(SubresourceKind::Status)) => self.validator.validate_status(object, old),
            _ => self.validator.validate(object, old),
        }
    }

    fn new(
        spec: &CrdSpec,
        version: &CrdVersion,
        names: &CustomResourceDefinitionNames,
    ) -> Result<Custom, SchemaError> {
        let anything = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        let schema = version.root().map_or(&anything, |root| root.0);
        let path = |path: &str| path.trim_start_matches('.').to_owned();
        let conversion = spec.conversion.as_ref().filter(|conversion| conversion.strategy == "Webhook");
        let preserves_unknown_fields = spec.preserve_unknown_fields == Some(true);
        let mut source = schema.clone();
        if preserves_unknown_fields {
            preserve_unknown_fields(&mut source);
        }
        if let Some((root, fields)) = source.as_object_mut().zip(version.selectable_fields.as_ref()) {
            let fields = fields.iter().map(|field| json!({ "fieldPath": path(&field.json_path) }));
            root.insert("x-kubernetes-selectable-fields".to_owned(), fields.collect());
        }
        let compile = |source| Schema::custom(Gvk::new(&spec.group, &version.name, &names.kind), source);
        // A schema from `v1beta1` need not be structural. It then only validates.
        let compiled = match compile(&source) {
            Err(_) if preserves_unknown_fields => compile(&anything)?,
            compiled => compiled?,
        };
        Ok(Custom {
            schema: Arc::new(compiled.with_list_kind(names.list_kind.clone())),
            validator: CustomResourceValidator::new(schema, version.scale())?,
            has_defaults: version
                .root()
                .is_some_and(|root| root.descendants().any(|node| node.has("default"))),
            columns: PrinterColumn::of_version(&json!(version.fields)),
            scale: version.scale().map(|scale| Scale {
                wanted: path(&scale.spec_replicas_path),
                has: path(&scale.status_replicas_path),
                selector: path(scale.label_selector_path.as_deref().unwrap_or_default()),
            }),
            deprecation_warning: deprecation_warning(spec, version),
            conversion: conversion.map_or(Conversion::Names, |conversion| {
                let webhook = json!(conversion.webhook);
                let mut accepted = webhook["conversionReviewVersions"].as_array().into_iter().flatten();
                let known = accepted
                    .find_map(|accepted| ["v1", "v1beta1"].into_iter().find(|known| accepted == known));
                Conversion::Webhook(
                    WebhookClientConfig::read(&webhook["clientConfig"]),
                    known.unwrap_or("v1"),
                )
            }),
            preserves_unknown_fields,
            schemas: Arc::default(),
            unserved: Vec::new(),
            terminating: AtomicBool::new(false),
            replaced: AtomicBool::new(false),
        })
    }
}

/// Turns off pruning in every object of a schema.
fn preserve_unknown_fields(schema: &mut Value) {
    let is_object = schema["type"] == "object";
    let Some(keywords) = schema.as_object_mut() else { return };
    if is_object {
        keywords.insert("x-kubernetes-preserve-unknown-fields".to_owned(), true.into());
    }
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("properties", Value::Object(properties)) => {
                properties.values_mut().for_each(preserve_unknown_fields)
            }
            ("items" | "additionalProperties", schema) => preserve_unknown_fields(schema),
            _ => {}
        }
    }
}

fn deprecation_warning(spec: &CrdSpec, version: &CrdVersion) -> Option<String> {
    version.deprecated.filter(|deprecated| *deprecated)?;
    version.deprecation_warning.clone().or_else(|| {
        let name = |version: &CrdVersion| format!("{}/{} {}", spec.group, version.name, spec.names.kind);
        let current =
            spec.versions.iter().flatten().filter(|other| other.served && other.deprecated != Some(true));
        let best = current.min_by_key(|other| version_priority(&other.name));
        let better = best.filter(|best| version_priority(&best.name) < version_priority(&version.name));
        let advice = better.map(|better| format!("; use {}", name(better))).unwrap_or_default();
        Some(format!("{} is deprecated{advice}", name(version)))
    })
}

/// The sort key for Kubernetes version priority: `v2`, `v1`, `v1beta1`, `v1alpha1`.
pub(crate) fn version_priority(version: &str) -> impl Ord + use<> {
    let number = |text: &str| text.parse::<u32>().unwrap_or(0);
    let rest = version.strip_prefix('v').unwrap_or_default();
    let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (major, stage) = rest.split_at(digits);
    let (stage, minor) = match stage {
        "" if !major.is_empty() => (0, 0),
        _ if stage.starts_with("beta") && !major.is_empty() => (1, number(&stage[4..])),
        _ if stage.starts_with("alpha") && !major.is_empty() => (2, number(&stage[5..])),
        _ => (3, 0),
    };
    (stage, Reverse((number(major), minor)), version.to_owned())
}

/// Whether a CRD's group and plural are a storage prefix of their own. A stored CRD may never have been validated.
fn has_own_prefix(spec: &CrdSpec) -> bool {
    let is_label = skiff_apimachinery::validation::dns1123_label(&spec.names.plural).is_empty();
    is_label && spec.group.contains('.') && !has_builtin(spec, |builtin| builtin.plural == spec.names.plural)
}

/// Whether a CRD's group has such a built-in resource.
fn has_builtin(spec: &CrdSpec, matches: impl Fn(&Resource) -> bool) -> bool {
    is_builtin_group(&spec.group)
        && Registry::builtin().iter().any(|builtin| builtin.group == spec.group && matches(builtin))
}

/// The resources of a CRD under its accepted names, one for each served version whose schema compiles.
pub(crate) fn resources(crd: &Crd, names: &CustomResourceDefinitionNames) -> Vec<Resource> {
    let spec = &crd.spec;
    let versions = spec.versions.iter().flatten();
    let compiled: Vec<_> =
        versions.filter_map(|version| Some((version, compile(spec, version, names)?))).collect();
    let schemas: Arc<[_]> = compiled.iter().map(|(_, custom)| custom.schema.clone()).collect();
    // A built-in group version hides that of a CRD.
    let (served, unserved): (Vec<_>, Vec<_>) = compiled.into_iter().partition(|(version, _)| {
        version.served && !has_builtin(spec, |builtin| builtin.version == version.name)
    });
    let build = |(version, custom): (&CrdVersion, Custom), unserved| {
        build(spec, version, names, Custom { schemas: schemas.clone(), unserved, ..custom })
    };
    let unserved: Vec<_> =
        unserved.into_iter().filter_map(|one| build(one, Vec::new())).map(Arc::new).collect();
    served.into_iter().filter_map(|one| build(one, unserved.clone())).collect()
}

/// The resource of one version, served or not.
pub(crate) fn resource(
    spec: &CrdSpec,
    version: &CrdVersion,
    names: &CustomResourceDefinitionNames,
) -> Option<Resource> {
    build(spec, version, names, compile(spec, version, names)?)
}

fn compile(spec: &CrdSpec, version: &CrdVersion, names: &CustomResourceDefinitionNames) -> Option<Custom> {
    let (group, plural) = (&spec.group, &spec.names.plural);
    Custom::new(spec, version, names)
        .inspect_err(|error| tracing::warn!(%error, group, plural, version = version.name, "failed to compile the schema of a CustomResourceDefinition; the version is not served"))
        .ok()
}

fn build(
    spec: &CrdSpec,
    version: &CrdVersion,
    names: &CustomResourceDefinitionNames,
    custom: Custom,
) -> Option<Resource> {
    let storage =
        spec.versions.iter().flatten().find(|version| version.storage).filter(|_| has_own_prefix(spec))?;
    let (group, plural) = (&spec.group, &spec.names.plural);
    let subresources = [
        version.has_status().then_some(Subresource { name: "status", part: SubresourceKind::Status }),
        version.scale().map(|_| Subresource { name: "scale", part: SubresourceKind::Scale }),
    ];
    let fields = version.selectable_fields.iter().flatten().map(|field| {
        let path = field.json_path.trim_start_matches('.');
        SelectableField { name: path.to_owned().into(), path: path.to_owned().into(), default: "" }
    });
    Some(Resource {
        group: group.clone(),
        version: version.name.clone(),
        kind: names.kind.clone(),
        plural: plural.clone(),
        singular: names.singular.clone().unwrap_or_default(),
        short_names: names.short_names.clone().unwrap_or_default(),
        categories: names.categories.clone().unwrap_or_default(),
        namespaced: spec.scope == "Namespaced",
        verbs: ALL_VERBS.to_vec(),
        subresources: subresources.into_iter().flatten().collect(),
        storage: Some(Storage {
            prefix: format!("{group}/{plural}"),
            api_version: format!("{group}/{}", storage.name),
        }),
        fields: fields.collect(),
        columns: columns::NAMED,
        strategy: Strategy::COUNTED,
        custom: Some(Arc::new(custom)),
    })
}

impl Resource {
    pub(crate) fn list_kind(&self) -> String {
        self.custom.as_ref().map_or_else(|| format!("{}List", self.kind), |custom| custom.schema.list_kind())
    }

    /// Whether its CRD has changed or is gone.
    pub(crate) fn is_replaced(&self) -> bool {
        self.custom.as_ref().is_some_and(|custom| custom.replaced.load(Ordering::Acquire))
    }

    /// Refuses to create a custom resource whose CRD is terminating.
    pub(crate) fn check_crd_is_live(&self, name: &str) -> Result<()> {
        match self.custom.as_ref().is_some_and(|custom| custom.terminating.load(Ordering::Acquire)) {
            true => Err(Error::forbidden(
                self,
                name,
                "create not allowed while custom resource definition is terminating",
            )),
            false => Ok(()),
        }
    }

    /// A CRD as its first deletion leaves it: terminating, with the [`CLEANUP`] finalizer. `None` for other objects.
    pub(crate) fn terminating_crd(&self, live: &Value) -> Result<Option<Value>> {
        if self.builtin() != "CustomResourceDefinition"
            || !object::text(live, "metadata.deletionTimestamp").is_empty()
        {
            return Ok(None);
        }
        let (mut crd, mut finalizers) = (live.clone(), object::finalizers(live));
        if !finalizers.iter().any(|finalizer| finalizer == CLEANUP) {
            finalizers.push(CLEANUP.to_owned());
        }
        object::set(&mut crd, "deletionTimestamp", Some(object::timestamp(object::now()).into()))?;
        object::set(&mut crd, "finalizers", Some(finalizers.into()))?;
        let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
        let mut status = CustomResourceDefinitionStatus::deserialize(&crd["status"]).unwrap_or_default();
        conditions::set(&mut status.conditions, TERMINATING, "True", "InstanceDeletionPending", message);
        crd["status"] = json!(status);
        crate::scheme::normalize(crd, &*self.schema()?).map(Some)
    }
}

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

    fn served(group: &str, plural: &str) -> Vec<Resource> {
        let crd = json!({ "spec": {
            "group": group, "scope": "Namespaced", "names": { "plural": plural, "kind": "Train" },
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": { "openAPIV3Schema": { "type": "object", "properties": {
                    "spec": { "type": "object", "properties": { "cars": { "type": "integer", "minimum": 1, "default": 3 } } },
                } } },
                "subresources": { "status": {}, "scale": { "specReplicasPath": ".spec.cars", "statusReplicasPath": ".status.cars" } },
                "additionalPrinterColumns": [{ "name": "Cars", "type": "integer", "jsonPath": ".spec.cars" }],
            }, { "name": "v1beta1", "served": true, "deprecated": true }, { "name": "v2" }],
        } });
        let crd: Crd = serde_json::from_value(crd).unwrap();
        resources(&crd, &crd.spec.names)
    }

    #[test]
    fn each_served_version_becomes_a_resource() {
        let all = served("example.com", "trains");
        let [v1, beta] = all.as_slice() else { panic!("{all:?}") };
        assert_eq!((v1.subresources.len(), v1.is_plain()), (2, true));
        let custom = v1.custom.as_ref().unwrap();
        assert_eq!(custom.columns[0].cell(&json!({ "spec": { "cars": 5 } }), 0), 5);
        let causes = custom.validate(&json!({ "metadata": { "name": "a" }, "spec": { "cars": 0 } }), None);
        assert_eq!((causes[0].field.as_str(), &custom.deprecation_warning), ("spec.cars", &None));
        assert_eq!(
            beta.custom.as_ref().unwrap().deprecation_warning.as_deref(),
            Some("example.com/v1beta1 Train is deprecated; use example.com/v1 Train")
        );
    }

    /// Its objects would be the secrets of a namespace.
    #[test]
    fn a_crd_cannot_use_the_storage_prefix_of_other_objects() {
        for (group, plural) in [
            ("secrets", "kube-system"),
            ("services", "specs"),
            ("apiextensions.k8s.io", "customresourcedefinitions"),
        ] {
            assert!(served(group, plural).is_empty(), "{group}");
        }
    }

    #[test]
    fn versions_sort_by_priority() {
        let mut versions = ["v1alpha1", "foo", "v1", "v10", "v2beta2", "v1beta1", "v2", "v1beta3"];
        versions.sort_by_cached_key(|version| version_priority(version));
        assert_eq!(versions, ["v10", "v2", "v1", "v2beta2", "v1beta3", "v1beta1", "v1alpha1", "foo"]);
    }
}
