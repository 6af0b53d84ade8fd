//! Looks up the served resources by name or kind.
//!
//! Upstream: `meta.RESTMapper`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use super::{Resource, Subresource, table};

/// All resources that are served.
#[derive(Debug)]
pub struct Registry {
    /// In the order of discovery.
    resources: Vec<Arc<Resource>>,
    /// By group, version and name.
    by_name: HashMap<(String, String, String), Arc<Resource>>,
}

impl Registry {
    /// The built-in resources.
    #[must_use]
    pub fn builtin() -> Registry {
        Registry::new(table::all().into_iter().map(Arc::new).collect())
    }

    /// The built-in resources plus these custom resources.
    #[must_use]
    pub fn with(&self, custom: impl IntoIterator<Item = Arc<Resource>>) -> Registry {
        let builtin = self.resources.iter().filter(|resource| resource.custom.is_none()).cloned();
        Registry::new(builtin.chain(custom).collect())
    }

    pub(crate) fn new(resources: Vec<Arc<Resource>>) -> Registry {
        let key = |resource: &Arc<Resource>| {
            (resource.group.clone(), resource.version.clone(), resource.plural.clone())
        };
        let by_name = resources.iter().map(|resource| (key(resource), resource.clone())).collect();
        Registry { resources, by_name }
    }

    /// Looks up a resource by group, version and plural name.
    #[must_use]
    pub fn get(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Resource>> {
        self.by_name.get(&(group.to_owned(), version.to_owned(), plural.to_owned()))
    }

    /// Looks up a persisted resource by apiVersion and kind.
    #[must_use]
    pub fn of_kind(&self, api_version: &str, kind: &str) -> Option<&Arc<Resource>> {
        self.resources.iter().find(|resource| {
            resource.kind == kind && resource.storage.is_some() && resource.api_version() == api_version
        })
    }

    /// The other groups and versions of a resource's objects that have this subresource, including the versions that a
    /// CRD does not serve. Upstream: `EquivalentResourceMapper`.
    pub(crate) fn equivalents(&self, of: &Resource, part: Option<&Subresource>) -> Vec<Arc<Resource>> {
        let Some(storage) = &of.storage else { return Vec::new() };
        let all = self.resources.iter().chain(of.custom.iter().flat_map(|custom| &custom.unserved));
        all.filter(|other| other.storage.as_ref().is_some_and(|other| other.prefix == storage.prefix))
            .filter(|other| (&other.group, &other.version) != (&of.group, &of.version))
            .filter(|other| part.is_none_or(|part| other.subresources.contains(part)))
            .cloned()
            .collect()
    }

    /// All, in the order of discovery.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.resources.iter()
    }

    /// Each persisted resource once: in its storage version, or in the preferred one where that is not served.
    pub(crate) fn persisted(&self) -> impl Iterator<Item = &Arc<Resource>> {
        let storage_versions = self.iter().filter(|resource| resource.is_storage_version());
        let mut seen: HashSet<String> = storage_versions.map(|resource| resource.qualified()).collect();
        self.iter().filter(move |resource| {
            resource.is_storage_version() || resource.custom.is_some() && seen.insert(resource.qualified())
        })
    }

    /// The groups in the order of discovery, each with its versions, the preferred one first.
    #[must_use]
    pub fn groups(&self) -> Vec<(&str, Vec<&str>)> {
        let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
        for resource in &self.resources {
            let index = groups.iter().position(|(group, _)| *group == resource.group);
            let index = index.unwrap_or_else(|| {
                groups.push((&resource.group, Vec::new()));
                groups.len() - 1
            });
            let versions = &mut groups[index].1;
            if !versions.contains(&resource.version.as_str()) {
                versions.push(&resource.version);
            }
        }
        groups
    }

    /// The resources of a group and version.
    pub fn of<'a>(&'a self, group: &'a str, version: &'a str) -> impl Iterator<Item = &'a Arc<Resource>> {
        self.resources.iter().filter(move |resource| resource.group == group && resource.version == version)
    }
}

#[cfg(test)]
mod tests {
    use skiff_schema::Schemas;

    use super::*;

    #[test]
    fn every_kind_has_a_schema_and_no_two_resources_share_a_key() {
        let registry = Registry::builtin();
        let mut places = HashSet::new();
        for resource in registry.iter() {
            let schema = Schemas::builtin().get(&resource.group, &resource.version, &resource.kind);
            assert!(schema.is_some(), "{} has no schema", resource.kind);
            if let Some(storage) = resource.storage.as_ref().filter(|_| resource.is_storage_version()) {
                assert!(places.insert(storage.prefix.clone()), "{} is kept twice", storage.prefix);
            }
        }
        // The core group and 20 named groups.
        assert_eq!(registry.groups().len(), 21, "a group was lost or came");
    }
}
