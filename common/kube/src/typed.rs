//! Typed requests for one kind. Upstream: `client-go/gentype`.

use std::marker::PhantomData;
use std::sync::Arc;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use crate::meta::{DeleteOptions, ListMeta};
use crate::{ByteStream, Client, Error, Method, Object, Request};

pub(crate) const JSON: &str = "application/json";
/// What is escaped in a path segment or a query value.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// The objects of a kind, in one namespace or all.
pub struct Api<K> {
    client: Arc<dyn Client>,
    /// The path of the collection.
    path: String,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Api<K> {
    fn clone(&self) -> Self {
        Api { client: self.client.clone(), path: self.path.clone(), kind: PhantomData }
    }
}

/// Which objects a list or a watch is of.
#[derive(Clone, Debug, Default)]
pub struct Selector {
    /// A label selector; empty for all.
    pub labels: String,
    /// A field selector; empty for all.
    pub fields: String,
}

impl Selector {
    /// The objects whose field has a value.
    pub fn field(path: &str, value: &str) -> Selector {
        let value = value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
        Selector { labels: String::new(), fields: format!("{path}={value}") }
    }

    /// The one object with a name.
    pub fn name(name: &str) -> Selector {
        Selector::field("metadata.name", name)
    }

    fn query(&self) -> String {
        let parts = [("labelSelector", &self.labels), ("fieldSelector", &self.fields)];
        let parts = parts.iter().filter(|(_, value)| !value.is_empty());
        parts.map(|(name, value)| format!("{name}={}&", escape(value))).collect()
    }
}

/// The objects at one resourceVersion.
#[derive(Debug)]
pub struct List<K> {
    /// Where a watch goes on.
    pub resource_version: String,
    /// The objects.
    pub items: Vec<K>,
}

/// A change to an object.
#[derive(Clone, Debug)]
pub enum Patch {
    /// A JSON merge patch.
    Merge(Value),
    /// A strategic merge patch.
    Strategic(Value),
}

impl Patch {
    /// What makes `new` of `old`, and applies only to the UID and resourceVersion of `old`. Unlike an update it
    /// keeps fields that this client does not know. `None` where they are the same.
    pub fn between<K: Object>(old: &K, new: &K) -> Option<Patch> {
        let value = |object: &K| serde_json::from_slice(&object.encode()).unwrap_or_default();
        let mut patch = difference(&value(old), value(new))?;
        patch["metadata"]["uid"] = json!(old.meta().uid);
        patch["metadata"]["resourceVersion"] = json!(old.meta().resource_version);
        Some(Patch::Merge(patch))
    }

    pub(crate) fn request(&self, path: String) -> Request {
        let (content_type, body) = match self {
            Patch::Merge(body) => ("application/merge-patch+json", body),
            Patch::Strategic(body) => ("application/strategic-merge-patch+json", body),
        };
        Request { method: Method::PATCH, path, content_type, body: body.to_string().into_bytes() }
    }
}

/// The merge patch from one value to another.
fn difference(old: &Value, new: Value) -> Option<Value> {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let removed = old.keys().filter(|key| !new.contains_key(*key));
            let mut patch: Map<_, _> = removed.map(|key| (key.clone(), Value::Null)).collect();
            for (key, value) in new {
                if let Some(change) = difference(old.get(&key).unwrap_or(&Value::Null), value) {
                    patch.insert(key, change);
                }
            }
            (!patch.is_empty()).then_some(Value::Object(patch))
        }
        (old, new) => (*old != new).then_some(new),
    }
}

/// The path of a resource's objects, in a namespace or in all.
pub(crate) fn collection_path(api_version: &str, namespace: &str, plural: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    match namespace {
        "" => format!("/{root}/{api_version}/{plural}"),
        namespace => format!("/{root}/{api_version}/namespaces/{}/{plural}", escape(namespace)),
    }
}

/// Escapes a path segment or a query value.
pub fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

impl<K: Object> Api<K> {
    /// A cluster-scoped kind, or a namespaced one in all namespaces.
    pub fn all(client: &Arc<dyn Client>) -> Api<K> {
        Api::namespaced(client, "")
    }

    /// The kind in a namespace.
    pub fn namespaced(client: &Arc<dyn Client>, namespace: &str) -> Api<K> {
        let path = collection_path(K::API_VERSION, namespace, K::URL_PATH_SEGMENT);
        Api { client: client.clone(), path, kind: PhantomData }
    }

    fn path_of(&self, name: &str) -> String {
        format!("{}/{}", self.path, escape(name))
    }

    async fn send(
        &self,
        method: Method,
        path: String,
        content_type: &'static str,
        body: Vec<u8>,
    ) -> Result<K, Error> {
        Ok(K::decode(&self.client.send(Request { method, path, content_type, body }).await?)?)
    }

    /// Reads an object.
    pub async fn get(&self, name: &str) -> Result<K, Error> {
        self.send(Method::GET, self.path_of(name), JSON, Vec::new()).await
    }

    /// Reads an object that may not exist.
    pub async fn get_optional(&self, name: &str) -> Result<Option<K>, Error> {
        match self.get(name).await {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Lists the newest state.
    pub async fn list(&self, selector: &Selector) -> Result<List<K>, Error> {
        self.list_with(selector, K::decode).await
    }

    /// The same with another decoder for the items.
    pub(crate) async fn list_with(
        &self,
        selector: &Selector,
        decode: fn(&[u8]) -> serde_json::Result<K>,
    ) -> Result<List<K>, Error> {
        #[derive(Deserialize)]
        struct Raw<'a> {
            metadata: ListMeta,
            #[serde(borrow)]
            items: Option<Vec<&'a RawValue>>,
        }
        let path = format!("{}?{}", self.path, selector.query());
        let body = self.client.send(Request::get(path)).await?;
        let Raw { metadata, items } = serde_json::from_slice(&body)?;
        let items = items.iter().flatten().map(|item| decode(item.get().as_bytes()));
        Ok(List {
            resource_version: metadata.resource_version.unwrap_or_default(),
            items: items.collect::<Result<_, _>>()?,
        })
    }

    /// Watches the changes after a resourceVersion, with bookmarks, for so many seconds.
    pub(crate) async fn watch(
        &self,
        selector: &Selector,
        after: &str,
        seconds: u64,
    ) -> Result<ByteStream, Error> {
        let (path, selector, after) = (&self.path, selector.query(), escape(after));
        let options = format!("watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}");
        self.client.watch(format!("{path}?{selector}{options}&resourceVersion={after}")).await
    }

    /// Creates an object.
    pub async fn create(&self, object: &K) -> Result<K, Error> {
        self.send(Method::POST, self.path.clone(), JSON, object.encode()).await
    }

    /// Replaces an object.
    pub async fn update(&self, object: &K) -> Result<K, Error> {
        self.send(Method::PUT, self.path_of(object.name()), JSON, object.encode()).await
    }

    /// Patches an object.
    pub async fn patch(&self, name: &str, patch: &Patch) -> Result<K, Error> {
        self.patch_at(self.path_of(name), patch).await
    }

    /// Patches the status of an object.
    pub async fn patch_status(&self, name: &str, patch: &Patch) -> Result<K, Error> {
        self.patch_at(format!("{}/status", self.path_of(name)), patch).await
    }

    /// The same without decoding the response.
    pub async fn send_status_patch(&self, name: &str, patch: &Patch) -> Result<(), Error> {
        let request = patch.request(format!("{}/status", self.path_of(name)));
        self.client.send(request).await.map(drop)
    }

    async fn patch_at(&self, path: String, patch: &Patch) -> Result<K, Error> {
        Ok(K::decode(&self.client.send(patch.request(path)).await?)?)
    }

    /// Deletes an object.
    pub async fn delete(&self, name: &str, options: &DeleteOptions) -> Result<(), Error> {
        let body = serde_json::to_vec(options)?;
        let request = Request { method: Method::DELETE, path: self.path_of(name), content_type: JSON, body };
        self.client.send(request).await.map(drop)
    }
}

impl Api<crate::api::authentication::v1::TokenRequest> {
    /// The subresource `token` of a service account; `create` asks for a token.
    pub fn service_account_token(client: &Arc<dyn Client>, namespace: &str, name: &str) -> Self {
        let path = format!("/api/v1/namespaces/{}/serviceaccounts/{}/token", escape(namespace), escape(name));
        Api { client: client.clone(), path, kind: PhantomData }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::{ConfigMap, Pod};
    use crate::testing::{FakeServer, object};

    #[test]
    fn a_patch_holds_the_difference_and_both_preconditions() {
        let meta = json!({"name": "a", "uid": "u", "resourceVersion": "7"});
        let old: Pod =
            object(json!({"metadata": meta, "status": {"phase": "Pending", "reason": "x", "podIP": "p"}}));
        let new: Pod = object(json!({"metadata": meta, "status": {"phase": "Running", "podIP": "p"}}));
        assert!(Patch::between(&old, &old).is_none());
        let Some(Patch::Merge(patch)) = Patch::between(&old, &new) else { panic!("no merge patch") };
        let preconditions = json!({"uid": "u", "resourceVersion": "7"});
        assert_eq!(patch, json!({"metadata": preconditions, "status": {"phase": "Running", "reason": null}}));
    }

    #[tokio::test]
    async fn names_stay_in_their_segment_and_their_selector() {
        let (client, mut server) = FakeServer::start();
        let api = Api::<ConfigMap>::namespaced(&client, "a/b");
        tokio::spawn(async move { (api.get("x/../y?z").await, api.list(&Selector::name("a,b=c&d")).await) });
        let get = server.request().await;
        assert_eq!(get.request.path, "/api/v1/namespaces/a%2Fb/configmaps/x%2F..%2Fy%3Fz");
        get.fail(404, "NotFound");
        let path = server.request().await.request.path;
        assert!(path.ends_with("?fieldSelector=metadata.name%3Da%5C%2Cb%5C%3Dc%26d&"), "{path}");
    }

    #[tokio::test]
    async fn the_response_to_a_sent_status_patch_is_not_decoded() {
        let (client, mut server) = FakeServer::start();
        let (api, patch) = (Api::<Pod>::namespaced(&client, "a"), Patch::Merge(json!({})));
        let sent = tokio::spawn(async move { api.send_status_patch("p", &patch).await });
        let pending = server.request().await;
        assert_eq!(pending.request.path, "/api/v1/namespaces/a/pods/p/status");
        pending.answer(json!("no pod"));
        assert_eq!(sent.await.unwrap(), Ok(()));
    }
}
