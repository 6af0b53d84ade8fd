//! Deletes a terminating namespace's objects in aggregated APIs.

use axum::http::Method;
use serde_json::Value;

use super::Terminating;
use crate::aggregation::ApiService;
use crate::auth::User;
use crate::error::Result;
use crate::server::ApiServer;

impl ApiService {
    /// Its namespaced resources that support list and deletecollection.
    fn deletable_resources(&self) -> impl Iterator<Item = &str> {
        let does = |resource: &Value, verb: &str| {
            resource["verbs"].as_array().is_some_and(|verbs| verbs.contains(&verb.into()))
        };
        let deletable_resources = self.resources.iter().filter(move |resource| {
            resource["namespaced"] == true && does(resource, "deletecollection") && does(resource, "list")
        });
        deletable_resources.filter_map(|resource| resource["name"].as_str())
    }
}

impl ApiServer {
    /// Deletes a namespace's objects in aggregated APIs; returns the remaining counts by resource.
    ///
    /// # Errors
    /// A backend that advertised such resources is unavailable. One that never did, such as the metrics API, does
    /// not block the deletion.
    pub(super) async fn delete_aggregated_content(
        &self,
        terminating: &Terminating,
    ) -> Result<Vec<(String, i64)>> {
        let namespace = &terminating.target.name;
        let api_services = self.api_services.borrow().clone();
        let mut left = Vec::new();
        for api_service in api_services.iter() {
            for name in api_service.deletable_resources() {
                let path = format!("{}/namespaces/{namespace}/{name}", api_service.path());
                if self.count_objects(&path).await? == 0 {
                    continue;
                }
                self.check_terminating(terminating).await?;
                self.ask(&User::server(), Method::DELETE, &path).await?;
                let count = self.count_objects(&path).await?;
                left.extend((count > 0).then(|| (format!("{name}.{}", api_service.group), count)));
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
