//! The APIService controller: registers the local groups and versions, and checks the availability of aggregated
//! APIs.
//!
//! Each server runs its own checks, since it may reach a backend that another cannot.
//!
//! Upstream: `k8s.io/kube-aggregator/pkg/controllers`.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::{StreamExt, stream};
use prometheus::{IntCounterVec, IntGaugeVec, Opts};
use serde_json::{Value, json};
use skiff_metrics::{counters, register};
use tokio::time::Instant;

use crate::aggregation::{ApiService, ApiServices, Backend, LocalApi, local_apis};
use crate::client_config::WebhookClientConfig;
use crate::engine::{Change, DeleteOptions};
use crate::error::Result;
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::Resource;
use crate::server::ApiServer;
use crate::storage::Stored;
use crate::webhook::Unreachable;

const GROUP: &str = "apiregistration.k8s.io";
/// Delay before restarting after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The interval between availability checks: of an available APIService, and of an unavailable one.
const CHECK_INTERVAL: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(2));
/// Timeout of a discovery request.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent availability checks.
const CONCURRENCY: usize = 16;
/// Marks an APIService as managed by the server: continuously (`true`), or only at startup (`onstart`).
const AUTOMANAGED_LABEL: &str = "kube-aggregator.kubernetes.io/automanaged";
/// The ConfigMap from which aggregated API servers configure request-header authentication.
const AUTHENTICATION_CONFIG_MAP: &str = "extension-apiserver-authentication";

static UNAVAILABLE: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "Whether an APIService is unavailable (1) or available (0), by name.";
    register(IntGaugeVec::new(Opts::new("aggregator_unavailable_apiservice", help), &["name"]))
});
static BECAME_UNAVAILABLE: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "How often an available APIService became unavailable, by name and reason.";
    counters("aggregator_unavailable_apiservice_total", help, &["name", "reason"])
});

/// The time of the next check and the last result, by APIService name.
type Availability = HashMap<String, (Instant, ApiService)>;

impl ApiServer {
    /// Runs the APIService controller until dropped.
    pub(crate) async fn run_apiservice_controller(&self) {
        // Until then the APIServices of the CRDs look stale.
        self.wait_for_crds().await;
        if !*self.crds_loaded.borrow() {
            return;
        }
        loop {
            let Err(error) = self.watch_api_services().await else { return };
            tracing::warn!(%error, "APIService controller failed; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn watch_api_services(&self) -> Result<()> {
        let of = self.target(GROUP, "apiservices", "", "")?.resource;
        let cache = self.engine.caches.of(&of)?;
        let (_, revision) = cache.objects("").await?;
        let mut changes = cache.watch(revision);
        let (mut served, mut proxy) = (self.served.subscribe(), self.proxy.subscribe());
        let mut in_process = self.in_process.subscribe();
        let mut known = Availability::new();
        loop {
            let all = cache.all();
            // A failed write must not block the availability checks.
            let (published, registered) = futures::join!(self.publish_authentication_config(), async {
                let registered = self.register_local(&of, &all).await;
                // Readiness does not wait for the ConfigMap, whose write a webhook may hold up.
                self.api_services_registered.send_replace(true);
                registered
            });
            let again = registered.and(published).err().map(|error| {
                tracing::warn!(%error, "failed to register local APIServices or publish extension-apiserver-authentication; retrying");
                Instant::now() + CHECK_INTERVAL.1
            });
            self.check_availability(&of, &all, &mut known).await;
            self.api_services_loaded.store(true, Ordering::Release);
            let due = known.values().map(|(due, _)| *due).chain(again).chain(self.retired_cas.due()).min();
            tokio::select! {
                batch = changes.next() => drop(batch?),
                changed = served.changed() => if changed.is_err() { return Ok(()) },
                changed = proxy.changed() => if changed.is_err() { return Ok(()) },
                changed = in_process.changed() => if changed.is_err() { return Ok(()) },
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Publishes the `extension-apiserver-authentication` ConfigMap.
    async fn publish_authentication_config(&self) -> Result<()> {
        let Some(proxy) = self.proxy.borrow().clone() else { return Ok(()) };
        let proxy = self.retired_cas.added_to(proxy);
        let others = self.authenticator.front_proxy_names().iter().filter(|name| **name != proxy.name);
        let names: Vec<&String> = [&proxy.name].into_iter().chain(others).collect();
        let map = json!({
            "metadata": { "name": AUTHENTICATION_CONFIG_MAP },
            "data": {
                "client-ca-file": proxy.clients,
                "requestheader-allowed-names": json!(names).to_string(),
                "requestheader-client-ca-file": proxy.authorities,
                "requestheader-extra-headers-prefix": "[\"X-Remote-Extra-\"]",
                "requestheader-group-headers": "[\"X-Remote-Group\"]",
                "requestheader-uid-headers": "[\"X-Remote-Uid\"]",
                "requestheader-username-headers": "[\"X-Remote-User\"]",
            },
        });
        self.ensure_config_map(&RequestContext::server(), "kube-system", map).await
    }

    /// Creates an APIService for each locally served group and version, and deletes stale automanaged ones.
    async fn register_local(&self, of: &Arc<Resource>, all: &[Arc<Stored>]) -> Result<()> {
        let mut wanted = local_api_services(&self.registry());
        for stored in all {
            let name = stored.name();
            let is_served = wanted.remove(name).is_some();
            let service = stored.value()?;
            if service["spec"]["service"].is_object() || stored.is_deleting() {
                continue;
            }
            let target = Target::new(of, "", name);
            if !is_served && stored.label(AUTOMANAGED_LABEL) == Some("true") {
                ignore(
                    &[404, 409],
                    self.engine.delete(&RequestContext::server(), &target, &DeleteOptions::default()).await,
                )?;
            } else {
                self.set_available_condition(
                    &target,
                    &service,
                    Ok(("Local", "Local APIServices are always available")),
                )
                .await?;
            }
        }
        for service in wanted.into_values() {
            ignore(&[409], self.engine.create(&RequestContext::server(), of, "", service).await)?;
        }
        Ok(())
    }

    /// Runs the checks that are due, and publishes the results for routing and discovery.
    async fn check_availability(&self, of: &Arc<Resource>, all: &[Arc<Stored>], known: &mut Availability) {
        let now = Instant::now();
        let services = all.iter().filter(|stored| !stored.is_deleting());
        let installed = self.in_process.borrow().clone();
        let services = services
            .filter_map(|stored| Some((stored, ApiService::read(&stored.value().ok()?, &installed)?)));
        let mut services: HashMap<&str, (&Arc<Stored>, ApiService)> = services
            .filter(|(_, api_service)| {
                self.registry.of(&api_service.group, &api_service.version).next().is_none()
            })
            .map(|(stored, api_service)| (stored.name(), (stored, api_service)))
            .collect();
        // These need no check, and so no timer.
        let in_process = services.extract_if(|_, (_, one)| matches!(one.backend, Backend::InProcess(_)));
        let in_process: Vec<ApiService> = in_process.map(|(_, (_, api_service))| api_service).collect();
        known.retain(|name, _| services.contains_key(name.as_str()));
        let asked = services.into_values().filter_map(|(stored, mut api_service)| {
            let Backend::Service(endpoint) = api_service.backend.clone() else { return None };
            if let Some((due, before)) = known.get(stored.name()) {
                // A status update by another server triggers no check: two servers would loop forever.
                if *due > now && before.has_same_backend(&api_service) {
                    return None;
                }
                // Keep the last discovery document until a new one arrives.
                (api_service.resources, api_service.document) =
                    (before.resources.clone(), before.document.clone());
                api_service.aggregated.clone_from(&before.aggregated);
            }
            Some(self.check_api_service(of, stored, api_service, endpoint))
        });
        let asked: Vec<_> =
            stream::iter(asked.collect::<Vec<_>>()).buffer_unordered(CONCURRENCY).collect().await;
        for (name, api_service) in asked {
            let pause = if api_service.is_available { CHECK_INTERVAL.0 } else { CHECK_INTERVAL.1 };
            known.insert(name, (Instant::now() + pause, api_service));
        }
        let api_services = ApiServices::new(
            known.values().map(|(_, api_service)| api_service.clone()).chain(in_process).collect(),
        );
        self.api_services.send_if_modified(|served| {
            let differs = **served != api_services;
            if differs {
                record_availability(served, &api_services);
                *served = Arc::new(api_services);
            }
            differs
        });
    }

    /// Fetches a backend's discovery document and updates its `Available` condition.
    async fn check_api_service(
        &self,
        of: &Arc<Resource>,
        stored: &Stored,
        mut api_service: ApiService,
        endpoint: WebhookClientConfig,
    ) -> (String, ApiService) {
        let path = api_service.path();
        let discovery = self
            .webhook_client
            .discover(&self.engine.caches, &endpoint, &mut api_service, DISCOVERY_TIMEOUT)
            .await;
        api_service.is_available = discovery.is_ok();
        if discovery.is_ok() {
            let documents = self
                .webhook_client
                .get(&self.engine.caches, &endpoint, "/openapi/v3", DISCOVERY_TIMEOUT)
                .await;
            let document = documents
                .ok()
                .and_then(|all| all["paths"][&path[1..]]["serverRelativeURL"].as_str().map(str::to_owned));
            // The URL is served through this server, so it must stay within the APIService's own path.
            api_service.document = document.filter(|url| url.starts_with(&format!("/openapi/v3{path}")));
        }
        let state = match &discovery {
            Ok(_) => Ok(("Passed", "all checks passed")),
            Err(why) => Err(why),
        };
        let target = Target::new(of, "", stored.name());
        let said = match stored.value() {
            Ok(service) => self.set_available_condition(&target, &service, state).await,
            Err(error) => Err(error),
        };
        if let Err(error) = said {
            tracing::warn!(%error, name = stored.name(), "failed to update the APIService's Available condition");
        }
        (stored.name().to_owned(), api_service)
    }

    /// Sets the `Available` condition if it changed.
    async fn set_available_condition(
        &self,
        target: &Target,
        service: &Value,
        state: Result<(&str, &str), &Unreachable>,
    ) -> Result<()> {
        let (status, reason, message) = match state {
            Ok((reason, message)) => ("True", reason, message),
            Err(why) => ("False", why.reason, why.message.as_str()),
        };
        let conditions = service["status"]["conditions"].as_array().into_iter().flatten();
        let before = conditions.clone().find(|condition| condition["type"] == "Available");
        let is_said = |condition: &Value| condition["status"] == status && condition["reason"] == reason;
        if before.is_some_and(is_said) {
            return Ok(());
        }
        if status == "False" && before.is_some_and(|condition| condition["status"] == "True") {
            BECAME_UNAVAILABLE.with_label_values(&[target.name.as_str(), reason]).inc();
        }
        let since = before.filter(|condition| condition["status"] == status);
        let since = since.map(|condition| condition["lastTransitionTime"].clone());
        let condition = json!({
            "type": "Available",
            "status": status,
            "lastTransitionTime": since.unwrap_or_else(|| object::timestamp(object::now()).into()),
            "reason": reason,
            "message": message,
        });
        let change = Change::edit(move |service| {
            service["status"] = json!({ "conditions": [condition] });
            Ok(())
        });
        ignore(
            &[404, 409],
            self.engine
                .update(&RequestContext::server(), &target.clone().with_subresource("status"), &change)
                .await,
        )
    }
}

fn record_availability(old: &ApiServices, new: &ApiServices) {
    let name = |service: &ApiService| format!("{}.{}", service.version, service.group);
    for gone in old.iter().filter(|service| new.of(&service.group, &service.version).is_none()) {
        let _ = UNAVAILABLE.remove_label_values(&[name(gone)]);
    }
    for service in new.iter() {
        UNAVAILABLE.with_label_values(&[name(service)]).set((!service.is_available).into());
    }
}

/// The local APIServices, by name.
fn local_api_services(registry: &crate::resource::Registry) -> HashMap<String, Value> {
    let mut own = HashMap::new();
    for LocalApi { group, version, is_custom, priority: (ahead, rank) } in local_apis(registry) {
        if group == GROUP {
            continue;
        }
        let name = format!("{version}.{group}");
        let managed = if is_custom { "true" } else { "onstart" };
        let mut spec = json!({ "version": version, "groupPriorityMinimum": ahead, "versionPriority": rank });
        if !group.is_empty() {
            spec["group"] = group.into();
        }
        let service =
            json!({ "metadata": { "name": name, "labels": { AUTOMANAGED_LABEL: managed } }, "spec": spec });
        own.insert(name, service);
    }
    own
}

/// Ignores the status codes that mean another server got there first.
fn ignore<T>(codes: &[u16], done: Result<T>) -> Result<()> {
    match done {
        Err(error) if codes.contains(&error.code()) => Ok(()),
        done => done.map(drop),
    }
}
