//! Adds to the chosen objects what they cannot return without.

use std::collections::{BTreeSet, HashSet};

use skiff_kube::ObjectKey;
use skiff_kube::api::apps::v1::StatefulSet;
use skiff_kube::core::{Namespace, Service};

use crate::rules::{self, Policy};
use crate::{Saved, helm, stateful_sets, volumes};

/// More objects to read at the same point of the history. There may be none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Query {
    /// The plural name with the group, such as `deployments.apps`.
    pub resource: &'static str,
    /// `None` for all, and for a cluster-scoped resource.
    pub namespace: Option<String>,
    /// `None` for all.
    pub name: Option<String>,
}

/// As [`Query`], for any kind. One that the history does not know has no objects.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Lookup {
    /// Kinds as kubectl names them, separated by commas.
    pub kind: String,
    /// `None` for all. A cluster-scoped kind ignores it.
    pub namespace: Option<String>,
    /// `None` for all.
    pub name: Option<String>,
}

impl From<Query> for Lookup {
    fn from(Query { resource, namespace, name }: Query) -> Lookup {
        Lookup { kind: resource.to_owned(), namespace, name }
    }
}

/// The objects of a restore.
pub struct Selection(pub(crate) Vec<(Saved, Policy)>);

impl Selection {
    pub(crate) fn wanted(&self) -> impl Iterator<Item = &Saved> {
        self.0.iter().filter(|(_, policy)| !matches!(policy, Policy::Skip(_))).map(|(saved, _)| saved)
    }

    /// What was not chosen is never changed back.
    pub(crate) fn require(&mut self, mut objects: Vec<Saved>) {
        let identity = |saved: &Saved| (saved.resource.qualified_name(), saved.key.clone());
        let mut known: HashSet<_> = self.0.iter().map(|(saved, _)| identity(saved)).collect();
        objects.retain(|saved| known.insert(identity(saved)));
        self.0.extend(objects.into_iter().map(|saved| (saved, Policy::Create)));
    }
}

/// Adds the data that StatefulSets and custom resources own, and the namespaces, CRDs and volumes of all. An object
/// that was asked for `by_name` is never left out.
///
/// # Errors
/// Those of `read`.
pub async fn select<E>(
    objects: Vec<Saved>,
    by_name: bool,
    read: impl AsyncFn(Vec<Query>) -> Result<Vec<Saved>, E>,
) -> Result<Selection, E> {
    let has_selector = |saved: &&Saved| {
        saved
            .typed::<Service>()
            .and_then(|service| service.spec?.selector)
            .is_some_and(|labels| !labels.is_empty())
    };
    let selecting: HashSet<ObjectKey> =
        objects.iter().filter(has_selector).map(|saved| saved.key.clone()).collect();
    let is_whole_namespace = objects.iter().any(Saved::is::<Namespace>);
    let with_policy = |saved: Saved| {
        let policy = if by_name { Policy::Restore } else { rules::policy(&saved, &selecting) };
        (saved, policy)
    };
    let mut selection = Selection(objects.into_iter().map(with_policy).collect());

    if !is_whole_namespace {
        let owners = || selection.wanted().filter(|owner| !rules::owned_data(owner).is_empty());
        let mut queries = BTreeSet::new();
        for owner in owners() {
            let namespace = owner.resource.namespaced.then(|| owner.key.namespace.clone());
            for &resource in rules::owned_data(owner) {
                queries.insert(Query { resource, namespace: namespace.clone(), name: None });
            }
        }
        let uids: HashSet<String> = owners().map(|owner| owner.metadata.uid.clone()).collect();
        let mut owned = read(queries.into_iter().collect()).await?;
        let sets: Vec<StatefulSet> = selection.wanted().filter_map(Saved::typed).collect();
        owned.retain(|saved| {
            let is_owned = saved.metadata.owners().iter().any(|owner| uids.contains(&owner.uid));
            is_owned && !helm::is_transient(saved)
                || sets.iter().any(|set| stateful_sets::is_claim_of(set, saved))
        });
        selection.require(owned);
    }

    let mut queries = BTreeSet::new();
    for saved in selection.wanted() {
        let crd = saved.resource.group.contains('.').then(|| saved.resource.qualified_name());
        let needs = [
            ("namespaces", saved.resource.namespaced.then(|| saved.key.namespace.clone())),
            ("customresourcedefinitions.apiextensions.k8s.io", crd),
            ("persistentvolumes", volumes::volume_of(saved)),
        ];
        let needs = needs.into_iter().filter(|(_, name)| name.is_some());
        queries.extend(needs.map(|(resource, name)| Query { resource, namespace: None, name }));
    }
    selection.require(read(queries.into_iter().collect()).await?);
    Ok(selection)
}
