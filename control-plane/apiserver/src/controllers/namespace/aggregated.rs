//! Empties namespaces of what other programs keep in them.

use axum::http::Method;
use serde_json::Value;

use crate::aggregation::Remote;
use crate::auth::User;
use crate::error::Result;
use crate::server::ApiServer;

impl Remote {
    /// The resources of which it has objects in namespaces that can be deleted.
    fn cleared(&self) -> impl Iterator<Item = &str> {
        let does = |resource: &Value, verb: &str| {
            resource["verbs"].as_array().is_some_and(|verbs| verbs.contains(&verb.into()))
        };
        let cleared = self.resources.iter().filter(move |resource| {
            resource["namespaced"] == true && does(resource, "deletecollection") && does(resource, "list")
        });
        cleared.filter_map(|resource| resource["name"].as_str())
    }
}

impl ApiServer {
    /// Deletes what other programs have in a namespace; answers how much is left, by resource.
    ///
    /// # Errors
    /// One that has told of such objects does not answer. Who never told of any is not waited for: metrics, say.
    pub(crate) async fn clear_remotes(&self, namespace: &str) -> Result<Vec<(String, i64)>> {
        let remotes = self.remotes.borrow().clone();
        let mut left = Vec::new();
        for remote in remotes.iter() {
            for name in remote.cleared() {
                let path = format!("{}/namespaces/{namespace}/{name}", remote.path());
                if self.count_objects(&path).await? == 0 {
                    continue;
                }
                self.ask(&User::server(), Method::DELETE, &path).await?;
                let count = self.count_objects(&path).await?;
                left.extend((count > 0).then(|| (format!("{name}.{}", remote.group), count)));
            }
        }
        Ok(left)
    }

    async fn count_objects(&self, path: &str) -> Result<i64> {
        let found = self.ask(&User::server(), Method::GET, &format!("{path}?limit=1")).await?;
        let seen = found["items"].as_array().map_or(0, Vec::len);
        let more = found["metadata"]["remainingItemCount"].as_i64().unwrap_or(0);
        Ok(i64::try_from(seen).unwrap_or(i64::MAX).saturating_add(more.max(0)))
    }
}
