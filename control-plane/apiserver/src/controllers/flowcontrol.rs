//! Keeps priority and fairness as its objects say, and the objects as they should be.
//!
//! Every server follows them for itself; what is written of them may be written by several.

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

/// Pause after a fault.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Pause between repairs: servers of two releases, which want different things, would hardly do anything
/// else.
const ENSURE_INTERVAL: Duration = Duration::from_secs(60);

/// What is wrong with an object that servers look after.
#[derive(Debug, PartialEq)]
enum Drift {
    /// It is not there, and should be as this one.
    Missing(Value),
    /// It differs from this one.
    Changed(Value),
    /// This one says that servers look after it, and they know nothing of it.
    Unknown(Value),
}

/// The objects, as far as they are known now.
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
    tracing::warn!(%error, "cannot follow priority levels and flow schemas; it is tried again");
    tokio::time::sleep(RETRY_PAUSE).await;
}

impl ApiServer {
    /// Looks after priority and fairness for as long as it is polled.
    pub(crate) async fn run_flowcontrol_controller(&self) {
        // What counts must not wait for what is written.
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

    /// Lets requests in as the objects say.
    async fn apply_flowcontrol_config(&self) -> Result<Infallible> {
        let mut known = ConfigWatch::begin(self).await?;
        loop {
            let (levels, schemas) = known.all();
            self.flow_control.configure(&levels, &schemas);
            known.changed().await?;
        }
    }

    /// Keeps the objects as they should be.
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
                    // One that cannot be repaired keeps no other waiting.
                    if let Err(error) = self.repair(plural, drift).await {
                        tracing::warn!(%error, plural, "cannot repair an object; it is tried again");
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

    /// Says of every schema whether its level is there; answers false where that could not be written.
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
                // What is gone needs no word about it.
                Err(error) if error.code() != 404 => {
                    tracing::warn!(%error, name, "cannot say of a flow schema whether it leads to a level");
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

/// Whether an object says that servers look after it; none where it says nothing of it.
fn autoupdate_spec(object: &Value) -> Option<bool> {
    let said = object.pointer("/metadata/annotations").and_then(|all| all.get(AUTOUPDATE))?.as_str()?;
    match said.to_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

/// What is wrong with the objects of a resource.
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

/// Makes an object as it should be, unless users have taken it over.
fn restore(object: &mut Value, wanted: &Value) {
    let is_new = object::at(object, "metadata.generation").is_some_and(|generation| generation == 1);
    let said = autoupdate_spec(object);
    let autoupdate = flows::is_mandatory(object::text(wanted, "metadata.name")) || said.unwrap_or(is_new);
    if said != Some(autoupdate) {
        object["metadata"]["annotations"][AUTOUPDATE] = autoupdate.to_string().into();
    }
    if autoupdate {
        let mut spec = wanted["spec"].clone();
        // How many seats are laid by for exempt requests is for users to say.
        if let Some(own) = object["spec"].get("exempt") {
            spec["exempt"] = own.clone();
        }
        object["spec"] = spec;
    }
}

/// Says of a schema whether its level is there.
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

    /// The levels of a new cluster, as they are kept.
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
        // Without a word about it, it is the users' if they have changed it.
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
