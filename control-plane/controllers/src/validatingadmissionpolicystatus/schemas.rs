//! The OpenAPI schemas of a policy's kinds. Upstream: `typesToCheck` in
//! `k8s.io/apiserver/pkg/admission/plugin/policy/validating`, and `k8s.io/apiserver/pkg/cel/openapi/resolver`.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use skiff_apimachinery::{limits, validation};
use skiff_kube::api::admissionregistration::v1::ValidatingAdmissionPolicySpec;
use skiff_kube::controller::ReconcileContext;
use skiff_kube::meta::APIResourceList;
use skiff_kube::{Error, Request};
use skiff_schema::Gvk;

/// The kinds that a policy is checked against.
const MAX_KINDS: usize = 10;
/// The group versions in which they are looked for.
const MAX_LOOKUPS: usize = 100;

/// A kind, and its schema without references.
pub(super) struct KindSchema {
    pub(super) gvk: Gvk,
    pub(super) schema: Value,
}

/// The kinds that a policy names without wildcards, sorted.
pub(super) async fn of_matched_kinds(
    context: &ReconcileContext,
    spec: &ValidatingAdmissionPolicySpec,
) -> Result<Vec<KindSchema>, Error> {
    let mut lookups = Vec::new();
    for rule in
        spec.match_constraints.iter().flat_map(|constraints| constraints.resource_rules.iter().flatten())
    {
        for group in rule.api_groups.iter().flatten() {
            let versions = rule.api_versions.iter().flatten().take(MAX_LOOKUPS - lookups.len());
            lookups.extend(
                versions.map(|version| (group, version, rule.resources.as_deref().unwrap_or_default())),
            );
        }
    }
    let mut gvks = Vec::new();
    for (group, version, resources) in lookups {
        let served: APIResourceList = get(context, "", group, version).await?;
        let matched = served
            .resources
            .iter()
            .filter(|served| !served.name.contains('/') && resources.contains(&served.name));
        gvks.extend(matched.map(|served| (group, version, served.kind.clone())));
    }
    gvks.sort();
    gvks.dedup();
    let mut kinds = Vec::new();
    for (group, version, kind) in gvks.into_iter().take(MAX_KINDS) {
        kinds.extend(resolve(context, Gvk::new(group, version, &kind)).await?);
    }
    Ok(kinds)
}

pub(super) async fn of_params(
    context: &ReconcileContext,
    spec: &ValidatingAdmissionPolicySpec,
) -> Result<Option<KindSchema>, Error> {
    match spec.param_kind.as_ref().and_then(|params| params.api_version.as_ref().zip(params.kind.as_ref())) {
        Some((api_version, kind)) => resolve(context, Gvk::of(api_version, kind)).await,
        None => Ok(None),
    }
}

/// The document of a group version; an empty one if that is not served.
async fn get<T: DeserializeOwned + Default>(
    context: &ReconcileContext,
    prefix: &str,
    group: &str,
    version: &str,
) -> Result<T, Error> {
    // A policy's groups and versions may be any strings, which must not become a path.
    let path = match group {
        _ if !validation::dns1123_label(version).is_empty() => return Ok(T::default()),
        "" => format!("{prefix}/api/{version}"),
        _ if validation::dns1123_subdomain(group).is_empty() => format!("{prefix}/apis/{group}/{version}"),
        _ => return Ok(T::default()),
    };
    match context.client().send(Request::get(path)).await {
        Ok(body) => Ok(serde_json::from_slice(&body).unwrap_or_default()),
        Err(error) if error.is_transient() => Err(error),
        Err(_) => Ok(T::default()),
    }
}

async fn resolve(context: &ReconcileContext, gvk: Gvk) -> Result<Option<KindSchema>, Error> {
    let document: Value = get(context, "/openapi/v3", &gvk.group, &gvk.version).await?;
    let components = &document["components"]["schemas"];
    let wanted = json!({ "group": gvk.group, "version": gvk.version, "kind": gvk.kind });
    let is_wanted = |schema: &&Value| {
        schema["x-kubernetes-group-version-kind"].as_array().is_some_and(|all| all.contains(&wanted))
    };
    let found = components.as_object().and_then(|all| all.values().find(is_wanted));
    let mut inliner = Inliner { components, open: Vec::new(), nodes_left: limits::VALUES };
    Ok(found.map(|schema| KindSchema { gvk, schema: inliner.inline(schema, 0) }))
}

/// Replaces references by their schemas, and keeps only the keywords that decide a CEL type.
struct Inliner<'a> {
    components: &'a Value,
    /// The references that enclose the current schema.
    open: Vec<&'a str>,
    nodes_left: usize,
}

impl<'a> Inliner<'a> {
    fn inline(&mut self, schema: &'a Value, depth: usize) -> Value {
        let reference = schema["$ref"].as_str().or(schema["allOf"][0]["$ref"].as_str());
        if self.nodes_left == 0
            || depth > limits::DEPTH
            || reference.is_some_and(|name| self.open.contains(&name))
        {
            return json!({ "type": "object" });
        }
        self.nodes_left -= 1;
        if let Some(name) = reference {
            self.open.push(name);
            let inlined =
                self.inline(&self.components[name.rsplit('/').next().unwrap_or_default()], depth + 1);
            self.open.pop();
            return inlined;
        }
        let mut inlined = json!({
            "type": schema["type"],
            "format": schema["format"],
            "x-kubernetes-embedded-resource": schema["x-kubernetes-embedded-resource"],
            "x-kubernetes-int-or-string": schema["x-kubernetes-int-or-string"] == true || schema["format"] == "int-or-string",
        });
        for keyword in
            ["items", "additionalProperties"].into_iter().filter(|keyword| schema[keyword].is_object())
        {
            inlined[keyword] = self.inline(&schema[keyword], depth + 1);
        }
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            inlined["properties"][name] = self.inline(property, depth + 1);
        }
        inlined
    }
}
