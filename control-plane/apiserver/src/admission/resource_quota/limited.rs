//! `limitedResources`: resources that require a covering quota.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/resourcequota/apis/resourcequota`.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use crate::admission::config::{ConfigKind, Invalid};
use crate::quota::{self, ScopeRequirement, Usage};
use crate::resource::Resource;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(in crate::admission) struct ResourceQuotaConfig {
    limited_resources: Vec<LimitedResource>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct LimitedResource {
    api_group: String,
    resource: String,
    /// Substrings of resource names.
    match_contains: Vec<String>,
    match_scopes: Vec<ScopeRequirement>,
}

impl ConfigKind for ResourceQuotaConfig {
    const VERSIONS: &'static [(&'static str, &'static str)] = &[
        ("apiserver.config.k8s.io/v1", "ResourceQuotaConfiguration"),
        ("resourcequota.admission.k8s.io/v1beta1", "Configuration"),
        ("resourcequota.admission.k8s.io/v1alpha1", "Configuration"),
    ];

    fn check(&self) -> Result<(), Invalid> {
        for (index, limited) in self.limited_resources.iter().enumerate() {
            if limited.resource.is_empty() {
                return Err(Invalid::new(format!("limitedResources[{index}].resource"), "is required"));
            }
            if let Some(scope) = limited.match_scopes.iter().find(|scope| !scope.is_known()) {
                let why = format!("the scope or the operator is unknown in {scope}");
                return Err(Invalid::new(format!("limitedResources[{index}].matchScopes"), why));
            }
        }
        Ok(())
    }
}

impl ResourceQuotaConfig {
    pub(super) fn is_empty(&self) -> bool {
        self.limited_resources.is_empty()
    }

    /// Why the quotas of a namespace do not cover an object with this usage, if they must.
    pub(super) fn uncovered(
        &self,
        quotas: &[Value],
        resource: &Resource,
        object: &Value,
        usage: &Usage,
    ) -> Option<String> {
        let own = || {
            let all = self.limited_resources.iter();
            all.filter(|limited| limited.api_group == resource.group && limited.resource == resource.plural)
        };
        let is_limited =
            |name: &str| own().flat_map(|limited| &limited.match_contains).any(|part| name.contains(part));
        let has_quota = |name: &str| {
            quotas.iter().any(|quota| {
                !quota["spec"]["hard"][name].is_null() && quota::concerns(quota, resource, object)
            })
        };
        let used = usage.iter().filter(|(_, amount)| **amount > 0).map(|(name, _)| name.as_str());
        let names: Vec<&str> = used.filter(|name| is_limited(name) && !has_quota(name)).collect();
        if !names.is_empty() {
            return Some(format!("insufficient quota to consume: {}", names.join(",")));
        }
        let item = quota::item(resource, object);
        let matches = |scope: &ScopeRequirement| scope.matches(&item);
        let covered: BTreeSet<String> = quotas
            .iter()
            .flat_map(|quota| quota::scopes(quota).0)
            .filter(matches)
            .map(|scope| scope.scope_name)
            .collect();
        let limited = self.limited_resources.iter().flat_map(|limited| &limited.match_scopes);
        let scopes: Vec<String> = limited
            .filter(|scope| matches(scope) && !covered.contains(&scope.scope_name))
            .map(ToString::to_string)
            .collect();
        (!scopes.is_empty())
            .then(|| format!("insufficient quota to match these scopes: [{}]", scopes.join(" ")))
    }
}
