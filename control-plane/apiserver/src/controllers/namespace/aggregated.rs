//! Deletes a terminating namespace's objects in aggregated APIs.

use serde_json::{Value, json};
use skiff_kube::{Method, Request, escape};

use super::remaining::RemainingContent;
use crate::aggregation::ApiService;
use crate::controllers::content::{Deletions, MAX_LISTED, Terminating};
use crate::error::Result;
use crate::object;
use crate::server::ApiServer;

/// These store nothing, whoever serves them.
const METRICS_GROUPS: [&str; 3] = ["metrics.k8s.io", "custom.metrics.k8s.io", "external.metrics.k8s.io"];

fn supports(resource: &Value, verb: &str) -> bool {
    resource["verbs"].as_array().is_some_and(|verbs| verbs.contains(&verb.into()))
}

fn is_deletable(resource: &Value) -> bool {
    resource["namespaced"] == true
        && !object::text(resource, "name").contains('/')
        && supports(resource, "list")
        && (supports(resource, "deletecollection") || supports(resource, "delete"))
}

impl ApiService {
    /// Its resources are unknown if it has not answered since this server started.
    fn may_have_content(&self) -> bool {
        match self.resources.is_empty() {
            true => !METRICS_GROUPS.contains(&self.group.as_str()),
            false => self.resources.iter().any(is_deletable),
        }
    }
}

fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

fn deletion(path: String, uid: Option<&str>) -> Request {
    let options =
        json!({ "propagationPolicy": "Background", "preconditions": uid.map(|uid| json!({ "uid": uid })) });
    Request { method: Method::DELETE, body: options.to_string().into_bytes(), ..Request::get(path) }
}

impl ApiServer {
    /// Deletes a namespace's objects in aggregated APIs, and records what may be left.
    pub(super) async fn delete_aggregated_content(
        &self,
        terminating: &Terminating,
        remaining: &mut RemainingContent,
    ) {
        let api_services = self.api_services.borrow().clone();
        for api_service in api_services.iter() {
            if !api_service.is_available {
                if api_service.may_have_content() {
                    remaining.add_unavailable(format!("{}/{}", api_service.group, api_service.version));
                }
                continue;
            }
            let resources: Vec<_> =
                api_service.resources.iter().filter(|resource| is_deletable(resource)).collect();
            for resource in resources {
                let plural = object::text(resource, "name");
                let path = format!(
                    "{}/namespaces/{}/{}",
                    api_service.path(),
                    terminating.target.name,
                    escape(plural)
                );
                let name = format!("{plural}.{}", api_service.group);
                match self.delete_aggregated_objects(terminating, resource, &path).await {
                    Ok(0) => {}
                    Ok(count) => remaining.keep(name, count),
                    Err(error) => remaining.add_error(&name, &error),
                }
            }
        }
    }

    /// Returns how many remain.
    async fn delete_aggregated_objects(
        &self,
        terminating: &Terminating,
        resource: &Value,
        path: &str,
    ) -> Result<i64> {
        let (user, at_once) = (terminating.ctx.user.clone(), supports(resource, "deletecollection"));
        let list = |limit: usize| self.ask(&user, Request::get(format!("{path}?limit={limit}")));
        let found = match list(if at_once { 1 } else { MAX_LISTED }).await {
            // Discovery may name what is not served.
            Err(error) if matches!(error.code(), 404 | 405) => return Ok(0),
            found => found?,
        };
        if items(&found).is_empty() {
            return Ok(0);
        }
        self.check_terminating(terminating).await?;
        if at_once {
            self.ask(&user, deletion(path.to_owned(), None)).await?;
        } else {
            let mut deletions = Deletions::default();
            for item in items(&found) {
                let path = format!("{path}/{}", escape(object::text(item, "metadata.name")));
                deletions.attempt(self.ask(&user, deletion(path, item["metadata"]["uid"].as_str()))).await;
            }
            deletions.result()?;
        }
        let left = list(1).await?;
        let more = left["metadata"]["remainingItemCount"].as_i64().unwrap_or(0);
        Ok(i64::try_from(items(&left).len()).unwrap_or(i64::MAX).saturating_add(more.max(0)))
    }
}
