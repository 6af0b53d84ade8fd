//! Keeps a copy on the host of each object of a kind. Upstream: `k3k-kubelet/controller/syncer`.

use std::convert::Infallible;

use async_trait::async_trait;
use skiff_kube::informer::Informer;
use skiff_kube::{Api, Object, ObjectKey, Patch, Selector};

use super::translate::{inner_key, is_copy_of, update_metadata};
use super::{Context, Refusal, Settings};
use crate::Error;
use crate::reconciler::{self, Queue, Reconciled, delete, modify, synced};

const WORKERS: usize = 2;

/// A kind that is copied.
#[async_trait]
pub(super) trait Copied: Object {
    /// For a kind that holds data: a finalizer on the inner object, which alone deletes the copy. An object that is
    /// merely absent may have been lost with the inner datastore, and the next of its name adopts the copy.
    const FINALIZER: Option<&'static str> = None;

    /// The copies to try, in order, until the host takes one as valid; none if the object is not copied.
    fn to_host(&self, settings: &Settings) -> Result<Vec<Self>, Refusal>;

    /// Brings the mutable fields of a copy up to date, but for its metadata.
    fn update(&mut self, desired: &Self);

    /// Whether a copy differs in what cannot be changed.
    fn must_be_replaced(&self, _desired: &Self) -> bool {
        false
    }

    /// Tells the inner object what has become of its copy.
    async fn report(&self, _context: &Context, _copy: Option<&Self>) -> Result<(), Error> {
        Ok(())
    }
}

pub(super) struct Syncer<K> {
    inner: Informer<K>,
    host: Informer<K>,
    queue: Queue,
}

fn updated<K: Copied>(copy: &K, desired: &K) -> K {
    let mut copy = copy.clone();
    update_metadata(copy.metadata_mut(), desired.meta());
    copy.update(desired);
    copy
}

impl<K: Copied> Syncer<K> {
    pub(super) fn start(context: &Context) -> Syncer<K> {
        let queue = reconciler::queue();
        Syncer {
            inner: reconciler::watch(Api::<K>::all(&context.inner), Selector::default(), &queue, |inner| {
                [inner.key()]
            }),
            host: reconciler::watch(context.on_host(), context.copies(), &queue, inner_key),
            queue,
        }
    }

    /// Before this, every copy would seem to be an orphan.
    pub(super) async fn synced(&self) {
        tokio::join!(synced(&self.inner), synced(&self.host));
    }

    pub(super) async fn run(&self, context: &Context) -> Infallible {
        self.synced().await;
        reconciler::work(K::KIND, &self.queue, WORKERS, |key| Box::pin(self.reconcile(context, key))).await
    }

    /// False while an object that is to be copied has no copy, or an outdated one.
    pub(super) fn is_current(&self, settings: &Settings, key: &ObjectKey) -> bool {
        let desired = self.inner.get(key).and_then(|inner| inner.to_host(settings).ok()?.into_iter().next());
        let Some(desired) = desired else { return true };
        self.host
            .get(&desired.key())
            .is_some_and(|copy| Patch::between(&*copy, &updated(&*copy, &desired)).is_none())
    }

    async fn reconcile(&self, context: &Context, key: ObjectKey) -> Reconciled {
        let copy = self.host.get(&context.settings.host_key(&key));
        let Some(inner) = self.inner.get(&key) else {
            if let Some(copy) = copy.filter(|_| K::FINALIZER.is_none()) {
                delete(&context.host, &*copy).await?;
            }
            return Ok(None);
        };
        let candidates = inner.to_host(&context.settings).unwrap_or_else(|refusal| {
            context.refuse(&inner.reference(), &refusal);
            Vec::new()
        });
        if let Some(finalizer) = K::FINALIZER {
            if inner.is_deleting() {
                return finalize(context, &*inner, finalizer).await.map(|()| None);
            }
            let is_copied = !candidates.is_empty() || copy.is_some();
            if is_copied && !inner.has_finalizer(finalizer) {
                let add = |inner: &mut K| {
                    inner.metadata_mut().finalizers.get_or_insert_default().push(finalizer.to_owned());
                };
                // The change brings the next reconcile.
                return modify(&context.inner, &*inner, "", add).await.map(|_| None);
            }
        }
        let is_unwanted = |copy: &K| {
            candidates.first().map_or(K::FINALIZER.is_none(), |desired| copy.must_be_replaced(desired))
        };
        // Its deletion brings the next reconcile.
        if let Some(copy) = copy.as_deref().filter(|copy| copy.is_deleting() || is_unwanted(copy)) {
            return delete(&context.host, copy).await.map(|()| None);
        }
        let mut written = Ok(None);
        for desired in &candidates {
            written = match copy.as_deref() {
                Some(copy) => {
                    modify(&context.host, copy, "", |copy| *copy = updated(copy, desired)).await.map(Some)
                }
                None => context.on_host().create(desired).await.map(Some).map_err(Error::from),
            };
            if !matches!(&written, Err(Error::Api(error)) if error.code() == Some(422)) {
                break;
            }
        }
        let written = written.inspect_err(|error| context.report_host_error(&*inner, error))?;
        inner.report(context, written.as_ref()).await.map(|()| None)
    }
}

/// Deletes the copy of a terminating object once no other finalizer holds that, and then lets it go.
async fn finalize<K: Copied>(context: &Context, inner: &K, finalizer: &str) -> Result<(), Error> {
    if !matches!(inner.meta().finalizers.as_deref(), Some([last]) if last == finalizer) {
        return Ok(());
    }
    // The informer may not have a new copy yet.
    let name = context.settings.host_name(inner.namespace(), inner.name());
    let copy = context.on_host::<K>().get_optional(&name).await?;
    if let Some(copy) = copy.filter(|copy| is_copy_of(copy, inner)) {
        delete(&context.host, &copy).await?;
    }
    modify(&context.inner, inner, "", |inner| inner.metadata_mut().finalizers = None).await.map(drop)
}

impl Context {
    /// Lets the user know why the host does not take a copy, as for its quota.
    pub(super) fn report_host_error(&self, inner: &impl Object, error: &Error) {
        if !error.is_race() {
            self.recorder.warning(&inner.reference(), "FailedSync", format!("the host refused it: {error}"));
        }
    }
}
