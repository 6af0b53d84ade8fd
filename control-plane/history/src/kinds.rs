//! Maps storage keys to resources, and kubectl's names of kinds to keys. Upstream: client-go's `restmapper`.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use serde_json::Value;
use skiff_apiserver::object::{flag, text};
use skiff_apiserver::resource::columns::PrinterColumn;
use skiff_apiserver::resource::{Registry, Resource};

use crate::Selector;
use crate::error::{Error, Result};

const ROOT: &str = "/registry/";

static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::builtin);

/// The storage versions of the built-in resources, by prefix.
static BUILTIN: LazyLock<HashMap<String, Arc<Resource>>> = LazyLock::new(|| {
    let stored = REGISTRY.iter().filter(|resource| resource.is_storage_version());
    stored.filter_map(|one| Some((one.storage.as_ref()?.prefix.clone(), one.clone()))).collect()
});

/// The parts of an object's storage key.
pub(crate) struct Key<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) builtin: Option<&'static Resource>,
    pub(crate) group: &'a str,
    pub(crate) resource: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
}

impl<'a> Key<'a> {
    /// `None` for the key of anything else, or of a kind that Kubernetes has removed.
    pub(crate) fn parse(key: &'a str) -> Option<Key<'a>> {
        let path = key.strip_prefix(ROOT)?;
        let (first, rest) = path.split_once('/')?;
        let (prefix, rest) = match BUILTIN.contains_key(first) {
            true => (first, rest),
            false => {
                let (second, rest) = rest.split_once('/')?;
                (&path[..first.len() + 1 + second.len()], rest)
            }
        };
        let builtin = BUILTIN.get(prefix).map(|resource| &**resource);
        let (group, resource) = match builtin {
            Some(resource) => (resource.group.as_str(), resource.plural.as_str()),
            None => prefix.split_once('/').filter(|(group, _)| group.contains('.'))?,
        };
        let (namespace, name) = rest.split_once('/').unwrap_or(("", rest));
        Some(Key { prefix, builtin, group, resource, namespace, name })
    }
}

struct Kind {
    prefix: String,
    group: String,
    versions: Vec<String>,
    /// Plural, singular, kind and short names.
    names: Vec<String>,
    categories: Vec<String>,
    namespaced: bool,
    /// Those of a CRD.
    columns: Vec<PrinterColumn>,
}

impl Kind {
    /// Takes `NAME`, `NAME.GROUP` and `NAME.VERSION.GROUP`.
    fn is_named(&self, typed: &str) -> bool {
        let (name, group) = typed.split_once('.').unwrap_or((typed, self.group.as_str()));
        let has_version = |version: &String| group == format!("{version}.{}", self.group);
        self.names.iter().any(|own| own.eq_ignore_ascii_case(name))
            && (group == self.group || self.versions.iter().any(has_version))
    }
}

/// The known kinds, in order of precedence.
pub(crate) struct Kinds(Vec<Kind>);

impl Kinds {
    pub(crate) fn builtin() -> Kinds {
        let kinds = REGISTRY.iter().filter_map(|resource| {
            let names = [&resource.plural, &resource.singular].into_iter().chain(&resource.short_names);
            Some(Kind {
                prefix: resource.storage.as_ref()?.prefix.clone(),
                group: resource.group.clone(),
                versions: vec![resource.version.clone()],
                names: names.cloned().collect(),
                categories: resource.categories.clone(),
                namespaced: resource.namespaced,
                columns: Vec::new(),
            })
        });
        Kinds(kinds.collect())
    }

    pub(crate) fn add_crd(&mut self, crd: &Value) {
        let (spec, names) = (&crd["spec"], &crd["spec"]["names"]);
        let list = |field: &str| -> Vec<String> {
            let items = names[field].as_array().into_iter().flatten();
            items.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let versions = spec["versions"].as_array().map(Vec::as_slice).unwrap_or_default();
        let stored = versions.iter().find(|version| flag(version, "storage"));
        let own = ["plural", "singular", "kind"].map(|field| text(names, field).to_owned());
        self.0.push(Kind {
            prefix: format!("{}/{}", text(spec, "group"), text(names, "plural")),
            group: text(spec, "group").to_owned(),
            versions: versions.iter().map(|version| text(version, "name").to_owned()).collect(),
            names: own.into_iter().chain(list("shortNames")).collect(),
            categories: list("categories"),
            namespaced: text(spec, "scope") == "Namespaced",
            columns: stored.map(PrinterColumn::of_version).unwrap_or_default(),
        });
    }

    /// The printer columns of a custom resource.
    pub(crate) fn columns(&self, prefix: &str) -> &[PrinterColumn] {
        let kind = self.0.iter().find(|kind| kind.prefix == prefix);
        kind.map(|kind| kind.columns.as_slice()).unwrap_or_default()
    }

    /// The kind of this name, or else those of this category.
    fn find(&self, typed: &str) -> Result<Vec<&Kind>> {
        let found = match self.0.iter().find(|kind| kind.is_named(typed)) {
            Some(kind) => vec![kind],
            None => self.0.iter().filter(|kind| kind.categories.iter().any(|own| own == typed)).collect(),
        };
        if found.is_empty() { Err(Error::UnknownKind(typed.to_owned())) } else { Ok(found) }
    }

    pub(crate) fn filter(&self, selectors: &[Selector]) -> Result<Filter> {
        let mut patterns = Vec::new();
        for Selector { kind, name, namespace } in selectors {
            let Some(typed) = kind else {
                let namespaces = Some("namespaces".to_owned());
                patterns.push(Pattern { prefix: namespaces, namespace: None, name: namespace.clone() });
                patterns.push(Pattern { prefix: None, namespace: namespace.clone(), name: name.clone() });
                continue;
            };
            for typed in typed.split(',') {
                patterns.extend(self.find(typed)?.into_iter().map(|kind| Pattern {
                    prefix: Some(kind.prefix.clone()),
                    namespace: if kind.namespaced { namespace.clone() } else { Some(String::new()) },
                    name: name.clone(),
                }));
            }
        }
        Ok(Filter { patterns, hidden: &["events"] })
    }
}

/// `None` matches anything.
struct Pattern {
    prefix: Option<String>,
    namespace: Option<String>,
    name: Option<String>,
}

/// A set of storage keys.
pub(crate) struct Filter {
    patterns: Vec<Pattern>,
    /// Prefixes that match only where a pattern names them.
    pub(crate) hidden: &'static [&'static str],
}

impl Filter {
    pub(crate) fn matches(&self, key: &str) -> bool {
        let Some(key) = Key::parse(key) else { return false };
        self.patterns.iter().any(|Pattern { prefix, namespace, name }| {
            namespace.as_deref().is_none_or(|namespace| namespace == key.namespace)
                && name.as_deref().is_none_or(|name| name == key.name)
                && prefix.as_deref().map_or(!self.hidden.contains(&key.prefix), |own| own == key.prefix)
        })
    }

    /// If it matches a single key, the namespace of that; empty for a cluster-scoped object.
    pub(crate) fn single_namespace(&self) -> Option<&str> {
        match &self.patterns[..] {
            [Pattern { prefix: Some(_), namespace, name: Some(_) }] => namespace.as_deref(),
            _ => None,
        }
    }

    /// A prefix of all keys that it matches.
    pub(crate) fn key_prefix(&self) -> String {
        match self.patterns.first().and_then(|first| first.prefix.as_ref()) {
            Some(prefix) if self.patterns.iter().all(|one| one.prefix.as_ref() == Some(prefix)) => {
                format!("{ROOT}{prefix}/")
            }
            _ => ROOT.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_the_keys_of_their_objects() {
        for (target, key, expected) in [
            (Some("svc/a"), "services/specs/shop/a", true),
            (Some("svc/a"), "services/specs/shop/ab", false),
            (Some("svc"), "services/endpoints/shop/a", false),
            (Some("Node/a"), "minions/a", true),
            (Some("cm,deployments.v1.apps"), "deployments/shop/a", true),
            (Some("all"), "pods/shop/a", true),
            (Some("events.events.k8s.io"), "events/shop/a", true),
            (None, "events/shop/a", false),
            (None, "namespaces/shop", true),
            (None, "example.com/widgets/shop/a", true),
            (None, "example.com/regions/shop", false),
            (None, "pods/shop2/a", false),
            (None, "masterleases/shop/a", false),
        ] {
            let filter = Kinds::builtin().filter(&[Selector::parse(target, Some("shop")).unwrap()]).unwrap();
            let key = format!("{ROOT}{key}");
            assert_eq!(filter.matches(&key), expected, "{target:?} {key}");
            assert!(!expected || key.starts_with(&filter.key_prefix()));
        }
        assert!(matches!(Kinds::builtin().find("pods.apps"), Err(Error::UnknownKind(_))));
        for target in ["", "cm/", "/a", "cm/a/b"] {
            assert!(Selector::parse(Some(target), None).is_err(), "{target}");
        }
    }
}
