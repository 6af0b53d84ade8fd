//! The configuration controller of API Priority and Fairness: applies FlowSchemas and PriorityLevelConfigurations,
//! sets the `Dangling` condition, and maintains the default objects.
//!
//! Every server runs it; its writes are idempotent.
//!
//! Upstream: `apf_controller.go` in `k8s.io/apiserver/pkg/util/flowcontrol`, and
//! `pkg/registry/flowcontrol/ensurer`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::bootstrap_policy::flowcontrol::{self as flows, AUTOUPDATE, GROUP, LEVELS, SCHEMAS};
use crate::cache::{Cache, CacheWatcher};
use crate::engine::{Change, DeleteOptions};
use crate::error::{Error, Result};
use crate::object;
use crate::request::RequestContext;
use crate::server::ApiServer;

/// Delay before restarting after an error.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Minimum interval between repairs, so that servers of two releases with different defaults do not fight in a
/// tight loop.
const ENSURE_INTERVAL: Duration = Duration::from_secs(60);

/// How an object differs from the bootstrap configuration.
#[derive(Debug, PartialEq)]
enum Drift {
    /// This default object does not exist.
    Missing(Value),
    /// The stored object differs from this default.
    Changed(Value),
    /// This object is marked for auto-update, but is not among the defaults.
    Unknown(Value),
}

/// The caches and watchers of both resources.
struct ConfigWatch {
    levels: (Arc<Cache>, CacheWatcher),
    schemas: (Arc<Cache>, CacheWatcher),
}

impl ConfigWatch {
    async fn begin(server: &ApiServer) -> Result<ConfigWatch> {
        Ok(ConfigWatch {
            levels: list_and_watch(server, LEVELS).await?,
            schemas: list_and_watch(server, SCHEMAS).await?,
        })
    }

    /// All levels and all schemas that can be read.
    fn all(&self) -> (Vec<Value>, Vec<Value>) {
        let values = |cache: &Cache| cache.all().iter().filter_map(|object| object.value().ok()).collect();
        (values(&self.levels.0), values(&self.schemas.0))
    }

    async fn changed(&mut self) -> Result<()> {
        tokio::select! {
            batch = self.levels.1.next() => batch.map(drop),
            batch = self.schemas.1.next() => batch.map(drop),
        }
    }
}

async fn list_and_watch(server: &ApiServer, plural: &str) -> Result<(Arc<Cache>, CacheWatcher)> {
    let cache = server.engine.caches.of(&server.target(GROUP, plural, "", "")?.resource)?;
    let (_, revision) = cache.objects("").await?;
    Ok((cache.clone(), cache.watch(revision)))
}

async fn pause(error: Error) {
    tracing::warn!(%error, "failed to watch PriorityLevelConfigurations and FlowSchemas; retrying");
    tokio::time::sleep(RETRY_PAUSE).await;
}

impl ApiServer {
    /// Runs the API Priority and Fairness controller until dropped.
    pub(crate) async fn run_flowcontrol_controller(&self) {
        // Applying the configuration must not wait for writes.
        let follow = async {
            loop {
                let Err(error) = self.apply_flowcontrol_config().await;
                pause(error).await;
            }
        };
        let keep = async {
            loop {
                let Err(error) = self.ensure_flowcontrol_config().await;
                pause(error).await;
            }
        };
        futures::join!(follow, keep);
    }

    /// Reconfigures flow control whenever the objects change.
    async fn apply_flowcontrol_config(&self) -> Result<Infallible> {
        let mut known = ConfigWatch::begin(self).await?;
        loop {
            let (levels, schemas) = known.all();
            self.flow_control.configure(&levels, &schemas);
            known.changed().await?;
        }
    }

    /// Maintains the default objects and the `Dangling` conditions.
    async fn ensure_flowcontrol_config(&self) -> Result<Infallible> {
        let mut known = ConfigWatch::begin(self).await?;
        let mut next_repair = Instant::now();
        loop {
            let (levels, schemas) = known.all();
            let all_updated = self.update_dangling_conditions(&levels, &schemas).await;
            let drifts: Vec<_> = drifts(LEVELS, &levels).chain(drifts(SCHEMAS, &schemas)).collect();
            let waits = !all_updated || !drifts.is_empty();
            if !drifts.is_empty() && next_repair <= Instant::now() {
                next_repair = Instant::now() + ENSURE_INTERVAL;
                for (plural, drift) in drifts {
                    // One object that fails must not block the others.
                    if let Err(error) = self.repair(plural, drift).await {
                        tracing::warn!(%error, plural, "failed to restore a default flow-control object; retrying");
                    }
                }
            }
            tokio::select! {
                changed = known.changed() => changed?,
                () = tokio::time::sleep(ENSURE_INTERVAL), if waits => {}
            }
        }
    }

    async fn repair(&self, plural: &str, drift: Drift) -> Result<()> {
        let target = |object: &Value| self.target(GROUP, plural, "", object::text(object, "metadata.name"));
        match drift {
            Drift::Missing(wanted) => self.ensure(GROUP, plural, "", wanted).await.map(drop),
            Drift::Changed(wanted) => {
                let target = target(&wanted)?;
                let change = Change::edit(move |object| {
                    restore(object, &wanted);
                    Ok(())
                });
                self.engine.update(&RequestContext::server(), &target, &change).await.map(drop)
            }
            Drift::Unknown(object) => {
                let text = |path| object::text(&object, path).to_owned();
                let (uid, version) = (text("metadata.uid"), text("metadata.resourceVersion"));
                let options = DeleteOptions { uid, version, ..DeleteOptions::default() };
                self.engine.delete(&RequestContext::server(), &target(&object)?, &options).await.map(drop)
            }
        }
    }

    /// Updates the `Dangling` condition of every FlowSchema; returns false if a write failed.
    async fn update_dangling_conditions(&self, levels: &[Value], schemas: &[Value]) -> bool {
        let levels = levels.iter().map(|level| object::text(level, "metadata.name").to_owned());
        let levels: Arc<BTreeSet<String>> = Arc::new(levels.collect());
        let mut all_written = true;
        for schema in schemas {
            let mut updated = schema.clone();
            set_dangling_condition(&mut updated, &levels);
            if updated == *schema {
                continue;
            }
            let name = object::text(schema, "metadata.name");
            match self.update_dangling_condition(name, levels.clone()).await {
                // A deleted FlowSchema needs no condition.
                Err(error) if !error.is_not_found() => {
                    tracing::warn!(%error, name, "failed to update the FlowSchema's Dangling condition");
                    all_written = false;
                }
                _ => {}
            }
        }
        all_written
    }

    async fn update_dangling_condition(&self, name: &str, levels: Arc<BTreeSet<String>>) -> Result<()> {
        let target = self.target(GROUP, SCHEMAS, "", name)?.with_subresource("status");
        let change = Change::edit(move |schema| {
            set_dangling_condition(schema, &levels);
            Ok(())
        });
        self.engine.update(&RequestContext::server(), &target, &change).await.map(drop)
    }
}

/// The value of the `autoupdate-spec` annotation; `None` if it is absent or invalid.
fn autoupdate_spec(object: &Value) -> Option<bool> {
    let said = object.pointer("/metadata/annotations").and_then(|all| all.get(AUTOUPDATE))?.as_str()?;
    match said.to_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// Compares the objects of a resource with the defaults.
fn drifts<'a>(plural: &'a str, objects: &'a [Value]) -> impl Iterator<Item = (&'a str, Drift)> {
    let name = |object: &Value| object::text(object, "metadata.name").to_owned();
    let wanted = if plural == LEVELS { flows::levels() } else { flows::schemas() };
    let known: BTreeSet<String> = wanted.iter().map(name).collect();
    let wrong = wanted.into_iter().filter_map(move |wanted| {
        let Some(object) = objects.iter().find(|object| name(object) == name(&wanted)) else {
            return Some(Drift::Missing(wanted));
        };
        let mut restored = object.clone();
        restore(&mut restored, &wanted);
        (restored != *object).then_some(Drift::Changed(wanted))
    });
    let unknown = objects
        .iter()
        .filter(move |object| autoupdate_spec(object) == Some(true) && !known.contains(&name(object)));
    wrong.chain(unknown.cloned().map(Drift::Unknown)).map(move |drift| (plural, drift))
}

/// Restores the default spec, unless users have taken the object over.
fn restore(object: &mut Value, wanted: &Value) {
    let is_new = object::at(object, "metadata.generation").is_some_and(|generation| generation == 1);
    let said = autoupdate_spec(object);
    let autoupdate = flows::is_mandatory(object::text(wanted, "metadata.name")) || said.unwrap_or(is_new);
    if said != Some(autoupdate) {
        object["metadata"]["annotations"][AUTOUPDATE] = autoupdate.to_string().into();
    }
    if autoupdate {
        let mut spec = wanted["spec"].clone();
        // Users may set the shares of the exempt level.
        if let Some(own) = object["spec"].get("exempt") {
            spec["exempt"] = own.clone();
        }
        object["spec"] = spec;
    }
}

/// Sets `Dangling` by whether the FlowSchema's priority level exists.
fn set_dangling_condition(schema: &mut Value, levels: &BTreeSet<String>) {
    let level = object::text(schema, "spec.priorityLevelConfiguration.name");
    let (status, reason, end) = match levels.contains(level) {
        true => ("False", "Found", "and it exists"),
        false => ("True", "NotFound", "but there is no such object"),
    };
    let message =
        format!("This FlowSchema references the PriorityLevelConfiguration object named {level:?} {end}");
    let wanted = json!({
        "type": "Dangling",
        "status": status,
        "lastTransitionTime": object::timestamp(object::now()),
        "reason": reason,
        "message": message,
    });
    let conditions = &mut schema["status"]["conditions"];
    if !conditions.is_array() {
        *conditions = json!([]);
    }
    let Some(conditions) = conditions.as_array_mut() else { return };
    let is_same =
        |known: &Value| ["status", "reason", "message"].iter().all(|part| known[*part] == wanted[*part]);
    match conditions.iter_mut().find(|known| known["type"] == "Dangling") {
        Some(known) if is_same(known) => {}
        Some(known) => *known = wanted,
        None => conditions.push(wanted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The priority levels of a new cluster, as stored.
    fn autoupdate() -> Vec<Value> {
        let mut levels = flows::levels();
        levels.iter_mut().for_each(|level| level["metadata"]["generation"] = 1.into());
        levels
    }

    fn told(levels: &[Value]) -> Vec<String> {
        let name = |object: &Value| object::text(object, "metadata.name").to_owned();
        let tell = |(_, drift)| match drift {
            Drift::Missing(wanted) => format!("missing {}", name(&wanted)),
            Drift::Changed(wanted) => format!("changed {}", name(&wanted)),
            Drift::Unknown(object) => format!("unknown {}", name(&object)),
        };
        drifts(LEVELS, levels).map(tell).collect()
    }

    #[test]
    fn an_object_is_repaired_unless_users_took_it_over() {
        let mut levels = autoupdate();
        assert_eq!(told(&levels), Vec::<String>::new());
        for level in &mut levels {
            let (own, field) = match level["spec"]["type"].as_str() {
                Some("Exempt") => ("exempt", "nominalConcurrencyShares"),
                _ => ("limited", "lendablePercent"),
            };
            level["spec"][own][field] = 99.into();
        }
        levels[2]["metadata"]["annotations"][AUTOUPDATE] = "false".into();
        // Without the annotation, an object that users have changed is theirs.
        levels[3]["metadata"]["annotations"] = json!({});
        levels[4]["metadata"] = json!({ "name": "leader-election", "generation": 2 });
        levels[5]["metadata"]["name"] = "own".into();
        levels[6]["metadata"] = json!({ "name": "other", "generation": 1 });
        assert_eq!(
            told(&levels),
            [
                "changed catch-all",
                "changed node-high",
                "changed leader-election",
                "missing workload-high",
                "missing workload-low",
                "changed global-default",
                "unknown own"
            ]
        );
        restore(&mut levels[4], &autoupdate()[4]);
        assert_eq!(levels[4]["spec"]["limited"]["lendablePercent"], 99);
        assert_eq!(levels[4]["metadata"]["annotations"][AUTOUPDATE], "false");
    }
}
