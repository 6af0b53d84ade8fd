//! Keeps an `APIService` for every group and version that this server serves, and learns of those that others do.
//!
//! Every server asks for itself whether a program answers: it may reach it where another one does not.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::{StreamExt, stream};
use prometheus::{IntGaugeVec, Opts};
use serde_json::{Value, json};
use skiff_store::metrics::register;
use tokio::time::Instant;

use crate::aggregation::{Remote, Remotes};
use crate::engine::{Change, DeleteOptions};
use crate::error::Result;
use crate::object;
use crate::request::{Target, Writer};
use crate::resource::Resource;
use crate::server::ApiServer;
use crate::storage::Stored;
use crate::webhook::Unreachable;

const GROUP: &str = "apiregistration.k8s.io";
/// Pause after a fault.
const PAUSE: Duration = Duration::from_secs(1);
/// Time until a program is asked again: one that answers, and one that does not.
const AGAIN: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(2));
/// How long it may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// Programs that are asked at a time.
const AT_ONCE: usize = 16;
/// Says who keeps an `APIService`: the server, as long as it is served (`true`), or from its start on.
const MANAGED: &str = "kube-aggregator.kubernetes.io/automanaged";
/// What programs need to believe this server.
const AUTHENTICATION: &str = "extension-apiserver-authentication";

static UNAVAILABLE: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    let help = "APIServices whose program does not answer (1), by name.";
    register(IntGaugeVec::new(Opts::new("aggregator_unavailable_apiservice", help), &["name"]))
});

/// What is known of the programs, by the names of their `APIService`s, and when each is to be asked again.
type Known = HashMap<String, (Instant, Remote)>;

impl ApiServer {
    /// Looks after the APIs that are served, for as long as it is polled.
    pub(crate) async fn tend_apis(&self) {
        loop {
            let Err(error) = self.follow_apis().await else { return };
            tracing::warn!(%error, "cannot look after the APIs that are served; it is tried again");
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn follow_apis(&self) -> Result<()> {
        let of = self.target(GROUP, "apiservices", "", "")?.resource;
        let cache = self.engine.caches.of(&of)?;
        let (_, revision) = cache.objects("").await?;
        let mut changes = cache.follow(revision);
        let (mut served, mut proxy) = (self.served.subscribe(), self.proxy.subscribe());
        let mut known = Known::new();
        loop {
            let all = cache.all();
            // What cannot be written keeps nobody from being served.
            let kept = match self.tell_authorities().await {
                Ok(()) => self.register_own(&of, &all).await,
                error => error,
            };
            let again = kept.err().map(|error| {
                tracing::warn!(%error, "cannot write yet which APIs there are; it is tried again");
                Instant::now() + AGAIN.1
            });
            self.ask_programs(&of, &all, &mut known).await;
            let due = known.values().map(|(due, _)| *due).chain(again).min();
            tokio::select! {
                followed = changes.next() => drop(followed?),
                changed = served.changed() => if changed.is_err() { return Ok(()) },
                changed = proxy.changed() => if changed.is_err() { return Ok(()) },
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    /// Publishes what programs need to know this server as their proxy.
    async fn tell_authorities(&self) -> Result<()> {
        let Some(proxy) = self.proxy.borrow().clone() else { return Ok(()) };
        let map = json!({
            "metadata": { "name": AUTHENTICATION },
            "data": {
                "client-ca-file": proxy.clients,
                "requestheader-allowed-names": json!([proxy.name]).to_string(),
                "requestheader-client-ca-file": proxy.authorities,
                "requestheader-extra-headers-prefix": "[\"X-Remote-Extra-\"]",
                "requestheader-group-headers": "[\"X-Remote-Group\"]",
                "requestheader-uid-headers": "[\"X-Remote-Uid\"]",
                "requestheader-username-headers": "[\"X-Remote-User\"]",
            },
        });
        self.keep_map("kube-system", map).await
    }

    /// Sees to it that what is served here has an `APIService`, and what is not has none of ours.
    async fn register_own(&self, of: &Arc<Resource>, all: &[Arc<Stored>]) -> Result<()> {
        let mut wanted = own(&self.registry());
        for stored in all {
            let name = stored.name();
            let is_served = wanted.remove(name).is_some();
            let service = stored.value()?;
            if service["spec"]["service"].is_object() || stored.is_deleting() {
                continue;
            }
            let target = Target::new(of, "", name);
            if !is_served && stored.label(MANAGED) == Some("true") {
                ignore(
                    &[404, 409],
                    self.engine.delete(&Writer::server(), &target, &DeleteOptions::default()).await,
                )?;
            } else {
                self.say(&target, &service, Ok(("Local", "Local APIServices are always available"))).await?;
            }
        }
        for service in wanted.into_values() {
            ignore(&[409], self.engine.create(&Writer::server(), of, "", service).await)?;
        }
        Ok(())
    }

    /// Asks the programs that it is time for, and serves what they serve.
    async fn ask_programs(&self, of: &Arc<Resource>, all: &[Arc<Stored>], known: &mut Known) {
        let now = Instant::now();
        let services = all.iter().filter(|stored| !stored.is_deleting());
        let services = services.filter_map(|stored| Some((stored, Remote::read(&stored.value().ok()?)?)));
        let services: HashMap<&str, (&Arc<Stored>, Remote)> = services
            .filter(|(_, remote)| self.registry.of(&remote.group, &remote.version).next().is_none())
            .map(|(stored, remote)| (stored.name(), (stored, remote)))
            .collect();
        known.retain(|name, _| {
            let stays = services.contains_key(name.as_str());
            if !stays {
                let _ = UNAVAILABLE.remove_label_values(&[name]);
            }
            stays
        });
        let asked = services.into_values().filter_map(|(stored, mut remote)| {
            if let Some((due, before)) = known.get(stored.name()) {
                // What others say of it is no reason to ask again: two servers would never end.
                if *due > now && before.is_at_the_place_of(&remote) {
                    return None;
                }
                // What it said before counts until it says something else.
                (remote.resources, remote.document) = (before.resources.clone(), before.document.clone());
            }
            Some(self.ask_program(of, stored, remote))
        });
        let asked: Vec<_> = stream::iter(asked.collect::<Vec<_>>()).buffer_unordered(AT_ONCE).collect().await;
        for (name, remote) in asked {
            let pause = if remote.is_there { AGAIN.0 } else { AGAIN.1 };
            UNAVAILABLE.with_label_values(&[&name]).set((!remote.is_there).into());
            known.insert(name, (Instant::now() + pause, remote));
        }
        let remotes = Remotes::new(known.values().map(|(_, remote)| remote.clone()).collect());
        self.remotes.send_if_modified(|served| {
            let differs = **served != remotes;
            if differs {
                *served = Arc::new(remotes);
            }
            differs
        });
    }

    /// Asks a program what it serves, and says in its `APIService` whether it did answer.
    async fn ask_program(&self, of: &Arc<Resource>, stored: &Stored, mut remote: Remote) -> (String, Remote) {
        let path = remote.path();
        let told = self.caller.get(&self.engine.caches, &remote.endpoint, &path, PATIENCE).await;
        remote.is_there = told.is_ok();
        if let Ok(told) = &told {
            remote.resources = told["resources"].as_array().cloned().unwrap_or_default();
            let documents =
                self.caller.get(&self.engine.caches, &remote.endpoint, "/openapi/v3", PATIENCE).await;
            let document = documents
                .ok()
                .and_then(|all| all["paths"][&path[1..]]["serverRelativeURL"].as_str().map(str::to_owned));
            // It leads back to here: no other path is this program's.
            remote.document = document.filter(|url| url.starts_with(&format!("/openapi/v3{path}")));
        }
        let state = match &told {
            Ok(_) => Ok(("Passed", "all checks passed")),
            Err(why) => Err(why),
        };
        let target = Target::new(of, "", stored.name());
        let said = match stored.value() {
            Ok(service) => self.say(&target, &service, state).await,
            Err(error) => Err(error),
        };
        if let Err(error) = said {
            tracing::warn!(%error, name = stored.name(), "cannot say whether an API is there");
        }
        (stored.name().to_owned(), remote)
    }

    /// Says in an `APIService` whether it can be used, where it does not say so yet.
    async fn say(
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
            self.engine.update(&Writer::server(), &target.clone().below("status"), &change).await,
        )
    }
}

/// The `APIService`s of what a server serves itself, by their names.
fn own(registry: &crate::resource::Registry) -> HashMap<String, Value> {
    let mut own = HashMap::new();
    for (place, (group, versions)) in (0_i64..).zip(registry.groups()) {
        for (rank, version) in (1_i64..).zip(versions.iter().rev()) {
            let is_custom = registry.of(group, version).any(|resource| resource.custom.is_some());
            if group == GROUP {
                continue;
            }
            let name = format!("{version}.{group}");
            let (managed, ahead, rank) = match is_custom {
                true => ("true", 1_000, 100),
                false => ("onstart", 18_000 - 100 * place, 15 * rank),
            };
            let mut spec =
                json!({ "version": version, "groupPriorityMinimum": ahead, "versionPriority": rank });
            if !group.is_empty() {
                spec["group"] = group.into();
            }
            let service =
                json!({ "metadata": { "name": name, "labels": { MANAGED: managed } }, "spec": spec });
            own.insert(name, service);
        }
    }
    own
}

/// Somebody else may be faster: with these codes nothing is left to do.
fn ignore<T>(codes: &[u16], done: Result<T>) -> Result<()> {
    match done {
        Err(error) if codes.contains(&error.code()) => Ok(()),
        done => done.map(drop),
    }
}
