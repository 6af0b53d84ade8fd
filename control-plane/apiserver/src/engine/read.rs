//! The verbs `get` and `list`, from storage or from the watch cache.
//!
//! Upstream: `Store.Get` and `Store.List`.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_store_api::pb::mvccpb::KeyValue;

use super::{Engine, Target, served, storage_prefix};
use crate::budget::RESPONSES;
use crate::cache::Lookup;
use crate::error::{Cause, Error, Result};
use crate::offload;
use crate::resource::Resource;
use crate::selector::Selector;
use crate::storage::{ContinueToken, Stored, key_prefix};

/// Page size for storage reads when a selector filters the results.
const SCAN_PAGE_SIZE: usize = 500;
/// A page of a paginated list ends at this fraction of the budget for responses, even below its `limit`.
const PAGE_DIVISOR: usize = 8;
/// A request for an object of this size waits at most so long for the watch cache to decode it.
const SHARED_DECODE_BYTES: usize = 512 << 10;
const SHARED_DECODE_WAIT: Duration = Duration::from_secs(1);

/// The combined meaning of `resourceVersion` and `resourceVersionMatch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceVersionMatch {
    /// The most recent state: a consistent read.
    Newest,
    /// Any state; served from the watch cache.
    Any,
    /// This revision or a newer one.
    NotOlderThan(i64),
    /// Exactly this revision.
    Exact(i64),
}

/// `metav1.ListOptions`.
#[derive(Debug, Clone)]
pub struct ListQuery {
    /// Namespace, label and field selectors.
    pub selector: Selector,
    /// Maximum number of items; 0 for no limit.
    pub limit: usize,
    /// The continue token of the previous page.
    pub after: String,
    /// The required resourceVersion.
    pub version: ResourceVersionMatch,
}

/// A list, or a page of it.
#[derive(Debug, Clone)]
pub struct Listed {
    /// The items, in key order.
    pub objects: Vec<Arc<Stored>>,
    /// The list's resourceVersion.
    pub revision: i64,
    /// The continue token; empty on the last page.
    pub next: String,
    /// `remainingItemCount`, if known.
    pub remaining: Option<i64>,
}

impl ListQuery {
    /// A consistent, unpaginated list.
    #[must_use]
    pub fn newest(selector: Selector) -> ListQuery {
        ListQuery { selector, limit: 0, after: String::new(), version: ResourceVersionMatch::Newest }
    }

    /// Parses `resourceVersion` and `resourceVersionMatch`.
    ///
    /// # Errors
    /// 400 for a malformed version; 422 for a forbidden combination.
    pub fn version(version: &str, matching: &str, limit: usize, after: &str) -> Result<ResourceVersionMatch> {
        let invalid = |cause| Err(Error::invalid_kind("meta.k8s.io", "ListOptions", "", &[cause]));
        let forbidden = |why| invalid(Cause::forbidden("resourceVersionMatch", why));
        if matching.is_empty() && !after.is_empty() {
            if matches!(version, "" | "0") {
                return Ok(ResourceVersionMatch::Newest);
            }
            ContinueToken::from_token(after)?;
            return Err(Error::bad_request("specifying resource version is not allowed when using continue"));
        }
        let revision = match version {
            "" => None,
            text => Some(parse_version(text)?),
        };
        match (matching, revision) {
            ("", None) => Ok(ResourceVersionMatch::Newest),
            ("", Some(0)) => Ok(ResourceVersionMatch::Any),
            // Legacy semantics: a resourceVersion with a limit means Exact.
            ("", Some(revision)) if limit > 0 => Ok(ResourceVersionMatch::Exact(revision)),
            ("", Some(revision)) => Ok(ResourceVersionMatch::NotOlderThan(revision)),
            (_, None) => forbidden("resourceVersionMatch is forbidden unless resourceVersion is provided"),
            _ if !after.is_empty() => {
                forbidden("resourceVersionMatch is forbidden when continue is provided")
            }
            ("Exact", Some(0)) => {
                forbidden("resourceVersionMatch \"Exact\" is forbidden for resourceVersion \"0\"")
            }
            ("Exact", Some(revision)) => Ok(ResourceVersionMatch::Exact(revision)),
            ("NotOlderThan", Some(0)) => Ok(ResourceVersionMatch::Any),
            ("NotOlderThan", Some(revision)) => Ok(ResourceVersionMatch::NotOlderThan(revision)),
            (other, _) => {
                invalid(Cause::unsupported("resourceVersionMatch", other, &["Exact", "NotOlderThan", ""]))
            }
        }
    }
}

/// A `resourceVersion` as a revision.
pub(crate) fn parse_version(text: &str) -> Result<i64> {
    let revision = text.parse::<u64>().ok().and_then(|revision| i64::try_from(revision).ok());
    revision.ok_or_else(|| {
        let cause = Cause::invalid("resourceVersion", &text.into(), "must be a number");
        Error::bad_request(format!("{}: {}", cause.field, cause.message))
    })
}

impl Engine {
    /// Reads an object; `stale` allows a serializable read.
    ///
    /// # Errors
    /// 404 if it does not exist; storage errors.
    pub async fn get(&self, target: &Target, stale: bool) -> Result<Stored> {
        self.get_shared(target, stale).await.map(Arc::unwrap_or_clone)
    }

    /// The same without a copy of what the watch cache holds.
    pub(crate) async fn get_shared(&self, target: &Target, stale: bool) -> Result<Arc<Stored>> {
        let resource = &target.resource;
        let kv = self.storage.get(storage_prefix(resource)?, &target.key(), stale).await?;
        let mut kv = kv.ok_or_else(|| Error::not_found(resource, &target.name))?;
        self.caches.to_served_version(resource, [&mut kv]).await?;
        self.wait_for_decoded(resource, std::slice::from_ref(&kv)).await;
        self.decode(resource, &target.key(), &kv)
    }

    /// The object that a write starts from, in the served version.
    pub(super) fn live(&self, target: &Target, kv: &KeyValue) -> Result<Value> {
        let stored = self.decode(&target.resource, &target.key(), kv)?;
        let object = skiff_apimachinery::value::from_slice(stored.json()).map_err(Error::internal)?;
        Ok(served(&target.resource, object))
    }

    /// Lets the watch cache finish large objects that were just written, which saves decoding them a second time.
    pub(super) async fn wait_for_decoded(&self, resource: &Resource, pairs: &[KeyValue]) {
        let newest =
            pairs.iter().filter(|kv| kv.value.len() >= SHARED_DECODE_BYTES).map(|kv| kv.mod_revision).max();
        if let Some(revision) = newest
            && resource.custom.is_none()
            && let Some(cache) = self.caches.filled(resource)
        {
            let _ = tokio::time::timeout(SHARED_DECODE_WAIT, cache.wait_for_revision(revision)).await;
        }
    }

    /// Decodes what storage returned for a key, unless the watch cache has decoded that revision already.
    fn decode(&self, resource: &Resource, key: &str, kv: &KeyValue) -> Result<Arc<Stored>> {
        // A CRD may have changed since its cache started, and the key that decrypted an object may be gone.
        let cache =
            (resource.custom.is_none() && kv.value.starts_with(b"{")).then(|| self.caches.filled(resource));
        match cache.flatten().and_then(|cache| cache.known(key)) {
            Some(cached) if cached.revision == kv.mod_revision => Ok(cached),
            other => Stored::read_after(resource, kv, other.as_deref()).map(Arc::new),
        }
    }

    /// Estimates the memory needed to update an object.
    pub(crate) async fn weight(&self, target: &Target) -> Result<usize> {
        let kv = self.storage.get(storage_prefix(&target.resource)?, &target.key(), true).await?;
        offload::weigh(&kv.unwrap_or_default().value, offload::weight).await
    }

    /// Lists objects, skipping unreadable ones.
    ///
    /// # Errors
    /// 410 if the revision is compacted; 504 if it is in the future; storage errors.
    pub async fn list(&self, resource: &Arc<Resource>, query: &ListQuery) -> Result<Listed> {
        self.list_reporting_unreadable(resource, query, &mut Vec::new()).await
    }

    /// As [`Engine::list`], and appends the keys of unreadable objects to `unreadable`, whatever the selector.
    pub(crate) async fn list_reporting_unreadable(
        &self,
        resource: &Arc<Resource>,
        query: &ListQuery,
        unreadable: &mut Vec<String>,
    ) -> Result<Listed> {
        if let Some((mut objects, revision)) = self.list_from_cache(resource, query).await? {
            if self.caches.has_unreadable() {
                unreadable.extend(self.caches.of(resource)?.unreadable(namespace(resource, &query.selector)));
            }
            objects.retain(|object| query.selector.matches(object));
            return Ok(Listed { objects, revision, next: String::new(), remaining: None });
        }
        let root = key_prefix(storage_prefix(resource)?);
        let key_of = |kv: &KeyValue| {
            String::from_utf8_lossy(kv.key.strip_prefix(root.as_bytes()).unwrap_or(&kv.key)).into_owned()
        };
        let revision = if let ResourceVersionMatch::Exact(revision) = query.version { revision } else { 0 };
        let mut position = match query.after.as_str() {
            "" => ContinueToken { start: String::new(), revision },
            token => ContinueToken::from_token(token)?,
        };
        let part = part_of(resource, &query.selector);
        let plain = query.selector.is_everything();
        let (mut objects, mut bytes, max_bytes) = (Vec::new(), 0, RESPONSES.size() / PAGE_DIVISOR);
        loop {
            let missing = query.limit.saturating_sub(objects.len());
            let wanted = match query.limit {
                0 => SCAN_PAGE_SIZE,
                _ if plain => missing,
                _ => SCAN_PAGE_SIZE.max(missing),
            };
            let mut page = self.storage.page(storage_prefix(resource)?, &part, &position, wanted).await?;
            self.caches.to_served_version(resource, &mut page.pairs).await?;
            self.wait_for_decoded(resource, &page.pairs).await;
            if let ResourceVersionMatch::NotOlderThan(asked) = query.version
                && page.revision < asked
            {
                return Err(Error::future_version(asked, page.revision));
            }
            let count = page.pairs.len();
            for (index, kv) in page.pairs.iter().enumerate() {
                let Ok(object) = self.decode(resource, &key_of(kv), kv) else {
                    unreadable.push(key_of(kv));
                    continue;
                };
                if !query.selector.matches(&object) {
                    continue;
                }
                // An object that the watch cache shares takes no further memory.
                if Arc::strong_count(&object) == 1 {
                    offload::hold(object.bytes())?;
                }
                bytes += object.bytes();
                objects.push(object);
                let is_last = index + 1 == count && page.next.is_none();
                if query.limit > 0 && (objects.len() == query.limit || bytes >= max_bytes) && !is_last {
                    let start = format!("{}\0", key_of(kv));
                    let next = ContinueToken { start, revision: page.revision }.token();
                    let left = page.left - i64::try_from(index + 1).unwrap_or(0);
                    let remaining = plain.then_some(left).filter(|left| *left > 0);
                    return Ok(Listed { objects, revision: page.revision, next, remaining });
                }
            }
            match page.next {
                Some(next) => position = next,
                None => {
                    return Ok(Listed {
                        objects,
                        revision: page.revision,
                        next: String::new(),
                        remaining: None,
                    });
                }
            }
        }
    }
}

impl Engine {
    /// The items of the one name or node that a query selects, if they fit its first page. From storage, every
    /// kubelet's lists would read all pods and nodes.
    async fn list_by_index(
        &self,
        resource: &Resource,
        query: &ListQuery,
    ) -> Result<Option<(Vec<Arc<Stored>>, i64)>> {
        let (key, node) = (single_key(resource, &query.selector), query.selector.node(resource));
        let lookup = key.as_deref().map(Lookup::Key).or(node.map(Lookup::Node));
        let Some(lookup) = lookup.filter(|_| query.after.is_empty()) else { return Ok(None) };
        let Some(cache) = self.caches.filled(resource) else { return Ok(None) };
        let revision = match query.version {
            ResourceVersionMatch::Exact(_) => return Ok(None),
            ResourceVersionMatch::Any => 1,
            ResourceVersionMatch::NotOlderThan(revision) => revision,
            ResourceVersionMatch::Newest => self.storage.revision().await?,
        };
        Ok(cache.look_up(revision, lookup).await.filter(|(objects, _)| {
            let bytes: usize = objects.iter().map(|object| object.bytes()).sum();
            query.limit == 0 || (objects.len() < query.limit && bytes < RESPONSES.size() / PAGE_DIVISOR)
        }))
    }

    /// The unfiltered items from the watch cache, if it can serve the query.
    async fn list_from_cache(
        &self,
        resource: &Arc<Resource>,
        query: &ListQuery,
    ) -> Result<Option<(Vec<Arc<Stored>>, i64)>> {
        if let Some(listed) = self.list_by_index(resource, query).await? {
            return Ok(Some(listed));
        }
        if query.limit > 0 && query.version != ResourceVersionMatch::Any || !query.after.is_empty() {
            return Ok(None);
        }
        let namespace = namespace(resource, &query.selector);
        let revision = match query.version {
            ResourceVersionMatch::Any => {
                let (objects, revision) = self.caches.of(resource)?.objects(namespace).await?;
                // As upstream, the limit is ignored. Only a list that is too large for one page is paginated.
                let sizes = objects
                    .iter()
                    .filter(|object| query.selector.matches(object))
                    .map(|object| object.bytes());
                let is_whole = query.limit == 0 || sizes.sum::<usize>() < RESPONSES.size() / PAGE_DIVISOR;
                return Ok(is_whole.then_some((objects, revision)));
            }
            ResourceVersionMatch::Exact(_) => return Ok(None),
            ResourceVersionMatch::Newest => None,
            ResourceVersionMatch::NotOlderThan(revision) => Some(revision),
        };
        // A single list does not start a watch cache.
        let Some(cache) = self.caches.filled(resource) else { return Ok(None) };
        let revision = match revision {
            Some(revision) => revision,
            None => self.storage.revision().await?,
        };
        Ok(cache.since(revision, namespace).await)
    }
}

/// The key prefix, within the resource, that a selector can match.
fn part_of(resource: &Resource, selector: &Selector) -> String {
    match namespace(resource, selector) {
        "" => String::new(),
        namespace => format!("{namespace}/"),
    }
}

/// The key of the only object that a selector can match.
fn single_key(resource: &Resource, selector: &Selector) -> Option<String> {
    let name = selector.name()?;
    (!resource.namespaced || !selector.namespace.is_empty()).then(|| part_of(resource, selector) + name)
}

/// The namespace of a selector; empty for all.
fn namespace<'a>(resource: &Resource, selector: &'a Selector) -> &'a str {
    if resource.namespaced { &selector.namespace } else { "" }
}
