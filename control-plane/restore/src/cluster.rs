//! The requests of a restore.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::{Client, Error, Method, Request, escape};
use tokio::time::{Instant, sleep};

use crate::fields::items;
use crate::saved::{Saved, resource};

/// How long deletions may take to finish, and a CRD to be established.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often a write is tried that races with another writer.
const MAX_ATTEMPTS: u32 = 10;

pub(crate) struct Cluster(pub(crate) Arc<dyn Client>);

impl Cluster {
    async fn send(&self, request: Request) -> Result<Value, Error> {
        Ok(serde_json::from_slice(&self.0.send(request).await?)?)
    }

    /// `None` if the object or its resource does not exist.
    pub(crate) async fn optional(&self, request: Request) -> Result<Option<Value>, Error> {
        match self.send(request).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    pub(crate) async fn get(&self, saved: &Saved) -> Result<Option<Value>, Error> {
        self.optional(saved.resource.get(&saved.key, "")).await
    }

    /// The resource of a kind, if that is served.
    pub(crate) async fn discover(&self, api_version: &str, kind: &str) -> Result<Option<ApiResource>, Error> {
        let path = match api_version.split_once('/') {
            Some((group, version)) => format!("/apis/{}/{}", escape(group), escape(version)),
            None => format!("/api/{}", escape(api_version)),
        };
        let list = self.optional(Request::get(path)).await?.unwrap_or_default();
        Ok(items(&list["resources"]).iter().filter(|entry| entry["kind"] == kind).find_map(|entry| {
            let plural = entry["name"].as_str().filter(|name| !name.contains('/'))?;
            Some(resource(api_version, kind, plural, entry["namespaced"] == true))
        }))
    }

    /// The object once it is gone or no longer in a state, or else at the deadline.
    pub(crate) async fn wait_while(
        &self,
        saved: &Saved,
        deadline: Instant,
        state: impl Fn(&Value) -> bool,
    ) -> Result<Option<Value>, Error> {
        loop {
            match self.get(saved).await? {
                Some(live) if state(&live) && Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                live => return Ok(live),
            }
        }
    }

    pub(crate) async fn create(&self, saved: &Saved, object: &Value) -> Result<(), Error> {
        self.0
            .send(saved.resource.create(&saved.key.namespace, object.to_string().into_bytes()))
            .await
            .map(drop)
    }

    /// Replaces the object with what `change` makes of it, if anything. Upstream: `retry.RetryOnConflict`.
    pub(crate) async fn modify(
        &self,
        saved: &Saved,
        change: impl Fn(&Value) -> Result<Option<Value>, crate::Error>,
    ) -> Result<(), crate::Error> {
        let (get, mut attempt) = (saved.resource.get(&saved.key, ""), 1);
        loop {
            let Some(object) = change(&self.send(get.clone()).await?)? else { return Ok(()) };
            let put = Request { method: Method::PUT, body: object.to_string().into_bytes(), ..get.clone() };
            match self.0.send(put).await {
                Err(error) if error.is_conflict() && attempt < MAX_ATTEMPTS => sleep(POLL_INTERVAL).await,
                result => return result.map(drop).map_err(crate::Error::Api),
            }
            attempt += 1;
        }
    }
}
