//! Adopts orphans that match an owner's selector and releases dependents that no longer do, by their
//! ownerReference. Upstream: `controller.BaseControllerRefManager`.

use serde::Deserialize;
use skiff_kube::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use skiff_kube::api::batch::v1::Job;
use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::ReplicationController;
use skiff_kube::labels::Selector;
use skiff_kube::meta::{LabelSelector, ObjectMeta};
use skiff_kube::ownership::{controller_of, controller_ref};
use skiff_kube::{Cached, Error, Lister, Object, ObjectKey, WatchEvent};

/// A kind that finds its dependents by `spec.selector`.
pub(crate) trait Owner: Object {
    /// The selector of an object that is not decoded.
    fn cached_selector(owner: &Cached<Self>) -> Result<Selector, Error> {
        Selector::new(&spec_selector(owner)?)
    }
}

impl Owner for DaemonSet {}
impl Owner for Deployment {}
impl Owner for Job {}
impl Owner for ReplicaSet {}
impl Owner for StatefulSet {}

impl Owner for ReplicationController {
    fn cached_selector(owner: &Cached<Self>) -> Result<Selector, Error> {
        Ok(Selector::from_set(&spec_selector(owner)?))
    }
}

fn spec_selector<K, S: Default + for<'a> Deserialize<'a>>(owner: &Cached<K>) -> Result<S, Error> {
    #[derive(Deserialize)]
    struct Partial<S> {
        spec: Option<Spec<S>>,
    }
    #[derive(Deserialize)]
    struct Spec<S> {
        selector: Option<S>,
    }
    Ok(owner.project::<Partial<S>>()?.spec.and_then(|spec| spec.selector).unwrap_or_default())
}

/// The selector in a spec, where the kind has a [`LabelSelector`].
pub(crate) fn selector_of(selector: Option<&LabelSelector>) -> Result<Selector, Error> {
    selector.map_or_else(|| Ok(Selector::default()), Selector::new)
}

/// Adds a finalizer, unless it is there.
pub(crate) fn add_finalizer(metadata: &mut ObjectMeta, finalizer: &str) {
    let finalizers = metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|other| other == finalizer) {
        finalizers.push(finalizer.to_owned());
    }
}

/// One owner, for one reconcile.
pub(crate) struct ControllerRefManager<'a, O> {
    context: &'a ReconcileContext,
    owners: &'a Lister<O>,
    owner: &'a O,
    selector: Selector,
    /// What an adopted object gets, besides the ownerReference.
    finalizer: Option<&'static str>,
}

impl<'a, O: Object> ControllerRefManager<'a, O> {
    /// An empty selector is refused: the owner would adopt everything.
    pub(crate) fn new(
        context: &'a ReconcileContext,
        owners: &'a Lister<O>,
        owner: &'a O,
        selector: Selector,
    ) -> Result<Self, Error> {
        if selector.is_empty() {
            return Err(Error::bad_request("the selector is empty, and would select everything"));
        }
        Ok(ControllerRefManager { context, owners, owner, selector, finalizer: None })
    }

    /// Adds a finalizer to each object that it adopts.
    pub(crate) fn with_finalizer(self, finalizer: &'static str) -> Self {
        ControllerRefManager { finalizer: Some(finalizer), ..self }
    }

    /// The owner's dependents of a kind, after adopting and releasing.
    pub(crate) async fn claim<K: Object>(&self, lister: &Lister<K>) -> Result<Vec<Cached<K>>, Error> {
        self.claim_named(lister, &|_| true).await
    }

    /// The same, for an owner whose dependents must also have certain names.
    pub(crate) async fn claim_named<K: Object>(
        &self,
        lister: &Lister<K>,
        is_member: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<Cached<K>>, Error> {
        let matches =
            |object: &Cached<K>| self.selector.matches(|key| object.label(key)) && is_member(object.name());
        let (mut claimed, mismatched): (Vec<_>, Vec<_>) =
            lister.controlled_by(self.owner.uid()).into_iter().partition(matches);
        self.context.report_scan(claimed.len());
        if self.owner.is_deleting() {
            return Ok(claimed);
        }
        let mut result = Ok(());
        for object in mismatched {
            result = result.and(self.release(lister, &object).await);
        }
        let mut orphans = lister.select(self.owner.namespace(), &self.selector);
        orphans.retain(|object| object.controller().is_none() && !object.is_deleting() && matches(object));
        if !orphans.is_empty() {
            self.recheck_deletion_timestamp().await?;
        }
        for orphan in orphans {
            match self.adopt(lister, &orphan).await {
                Ok(adopted) => claimed.extend(adopted.then_some(orphan)),
                Err(error) => result = result.and(Err(error)),
            }
        }
        result.map(|()| claimed)
    }

    /// An owner that is being deleted must not adopt, even if the cache does not show that yet.
    async fn recheck_deletion_timestamp(&self) -> Result<(), Error> {
        let key = self.owner.key();
        let live = self.context.get_live(self.owners, &key).await?;
        match live.uid() == self.owner.uid() && !live.is_deleting() {
            true => Ok(()),
            false => Err(Error::conflict(format!("{} {key} is being deleted or was replaced", O::KIND))),
        }
    }

    async fn adopt<K: Object>(&self, lister: &Lister<K>, orphan: &Cached<K>) -> Result<bool, Error> {
        let (orphan, reference) = (&orphan.decode()?, controller_ref(self.owner));
        let adopted = self.context.modify(lister, orphan, |object| {
            // The cache may not show yet that this owner has adopted it.
            if controller_of(object.meta()).is_some_and(|controller| controller.uid != reference.uid) {
                return Err(Error::conflict("another controller has adopted it"));
            }
            let owners = object.metadata_mut().owner_references.get_or_insert_default();
            owners.retain(|owner| owner.uid != reference.uid);
            owners.push(reference.clone());
            if let Some(finalizer) = self.finalizer {
                add_finalizer(object.metadata_mut(), finalizer);
            }
            Ok(())
        });
        match adopted.await {
            Err(error) if error.is_not_found() || error.is_conflict() => Ok(false),
            result => result.map(|_| true),
        }
    }

    async fn release<K: Object>(&self, lister: &Lister<K>, dependent: &Cached<K>) -> Result<(), Error> {
        let dependent = &dependent.decode()?;
        let released = self.context.modify(lister, dependent, |object| {
            if let Some(owners) = &mut object.metadata_mut().owner_references {
                owners.retain(|owner| owner.uid != self.owner.uid());
            }
            Ok(())
        });
        match released.await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}

/// The keys of a dependent's old and new controller, if they are of the kind `O`.
pub(crate) fn controller_keys<O: Object, K>(event: &WatchEvent<K>) -> Vec<ObjectKey> {
    let key = |object: &Cached<K>| {
        let controller = object.controller().filter(|controller| controller.kind == O::KIND)?;
        Some(ObjectKey::new(object.namespace(), controller.name))
    };
    let mut keys: Vec<ObjectKey> = event.objects().filter_map(key).collect();
    keys.dedup();
    keys
}

/// The owners to reconcile after an event of a dependent: its controllers, or those that could adopt an orphan.
pub(crate) fn owner_keys<O: Owner, K>(owners: &Lister<O>, event: &WatchEvent<K>) -> Vec<ObjectKey> {
    let mut keys = controller_keys::<O, K>(event);
    if let Some(orphan) = event.new.as_ref().filter(|object| object.controller().is_none()) {
        let selects = |selector: Selector| !selector.is_empty() && selector.matches(|key| orphan.label(key));
        let candidates = owners.list(orphan.namespace());
        keys.extend(
            candidates.iter().filter(|owner| O::cached_selector(owner).is_ok_and(selects)).map(Cached::key),
        );
    }
    keys
}
