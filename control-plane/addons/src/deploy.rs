//! One file: from its text to the cluster.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use skiff_apiserver::engine::Target;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::object;
use tokio::io::AsyncReadExt;

use super::belonging::{self, KINDS, Kinds, LABEL, NAMESPACE};
use super::folder::File;
use super::{GROUP, PATIENCE, manifest};
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Tools, Work, exactly, uid};

/// The longest file.
const MAX_BYTES: u64 = 64 << 20;

/// A file that is to be brought to the cluster.
pub(super) struct Deployment<'a> {
    pub(super) tools: &'a Tools,
    pub(super) addons: &'a Lister,
    pub(super) file: &'a File,
    /// Also where the cluster has this text already.
    pub(super) anew: bool,
}

impl Deployment<'_> {
    /// Does it. What goes wrong is told by events too.
    pub(super) async fn run(&self) -> Result<()> {
        let work = Work::new(self.tools, "deploy");
        let addon = self.addon(&work).await?;
        let path = self.file.path.display().to_string();
        let told = |reason: &'static str, what: &str, problem: String| {
            work.warn(&addon, reason, format!("{what} manifest at {path:?} failed: {problem}"));
            Error::internal(problem)
        };
        let text = read(&self.file.path).await;
        if self.file.disabled {
            let parsed = parse(text.unwrap_or_default()).await;
            return self.remove(&work, &addon, &parsed.unwrap_or_default()).await;
        }
        let text = text.map_err(|problem| told("ReadManifestFailed", "Read", problem))?;
        let checksum: String = Sha256::digest(&text).iter().map(|byte| format!("{byte:02x}")).collect();
        if !self.anew && object::text(&addon, "spec.checksum") == checksum {
            return Ok(());
        }
        let objects = parse(text).await.map_err(|problem| told("ParseManifestFailed", "Parse", problem))?;
        work.tell(&addon, "ApplyingManifest", format!("Applying manifest at {path:?}"));
        let applied = self.apply(&work, &addon, &objects).await;
        applied.map_err(|error| told("ApplyManifestFailed", "Applying", error.to_string()))?;
        self.note(&work, &addon, checksum, &manifest::kinds(&objects)).await?;
        work.tell(&addon, "AppliedManifest", format!("Applied manifest at {path:?}"));
        work.settle().await
    }

    fn key(&self) -> Key {
        Key::new(NAMESPACE, self.file.addon())
    }

    /// What the cluster knows of the file. It is there before anything else: events are about it.
    async fn addon(&self, work: &Work) -> Result<Value> {
        if let Some(known) = self.addons.get(&self.key()) {
            return known.value();
        }
        let source = self.file.path.display().to_string();
        let addon = json!({
            "apiVersion": format!("{GROUP}/v1"),
            "kind": "Addon",
            "metadata": { "name": self.file.addon(), "namespace": NAMESPACE },
            "spec": { "source": source, "checksum": "" },
        });
        match work.create(self.addons, NAMESPACE, addon).await {
            // Another server has such a file too.
            Err(error) if error.code() == 409 => {
                self.tools.client.get(&self.addons.target(&self.key())).await
            }
            made => made,
        }
    }

    /// Sees to it that the objects are there, and none that the file had before.
    async fn apply(&self, work: &Work, addon: &Value, objects: &[Value]) -> Result<()> {
        let mut kept = HashSet::new();
        let mut problems = Vec::new();
        let defined =
            |kind: &str| objects.iter().any(|object| object::text(object, "spec.names.kind") == kind);
        for object in objects {
            // What was only just defined is served in a moment.
            let patience = if defined(object::text(object, "kind")) { PATIENCE } else { Duration::ZERO };
            match self.apply_one(object, patience).await {
                Ok(target) => drop(kept.insert(place(&target))),
                Err((name, error)) => problems.push(format!("{name}: {error}")),
            }
        }
        // What could not be applied may be there: nothing goes before all is clear.
        if !problems.is_empty() {
            return Err(Error::internal(problems.join("; ")));
        }
        self.prune(work, addon, manifest::kinds(objects), &kept).await
    }

    /// Applies an object. What went wrong comes with the name of the object.
    async fn apply_one(
        &self,
        object: &Value,
        patience: Duration,
    ) -> std::result::Result<Target, (String, Error)> {
        let text = |field| object::text(object, field);
        let (version, kind, name) = (text("apiVersion"), text("kind"), text("metadata.name"));
        let shown = |error| (format!("{kind} {name}"), error);
        let client = &self.tools.client;
        let resource = client.resource_within(version, kind, patience).await.ok_or_else(|| {
            let why = format!("no matches for kind {kind:?} in version {version:?}");
            shown(Error::new(404, "NotFound", why))
        })?;
        let namespace = match (resource.namespaced, text("metadata.namespace")) {
            (false, _) => "",
            (true, "") => "default",
            (true, namespace) => namespace,
        };
        let target = Target::new(&resource, namespace, name);
        let mut object = object.clone();
        belonging::mark(&mut object, self.file.addon()).map_err(shown)?;
        client.apply(&target, object).await.map_err(shown)?;
        Ok(target)
    }

    /// Deletes what belongs to the file but is not among `kept`.
    async fn prune(&self, work: &Work, addon: &Value, mut kinds: Kinds, kept: &HashSet<Place>) -> Result<()> {
        let own = belonging::hash(self.file.addon());
        let before = addon["metadata"]["annotations"][KINDS].as_str().unwrap_or_default();
        kinds.extend(belonging::read_kinds(before));
        kinds.sort();
        kinds.dedup();
        for (version, kind) in kinds {
            // Of what is not served any more there is nothing left.
            let Some(resource) = self.tools.client.resource_of(&version, &kind) else { continue };
            let all = Lister { cache: self.tools.client.cache(&resource)?, resource };
            let (objects, _) = all.cache.objects("").await?;
            for stored in objects.iter().filter(|stored| stored.label(LABEL) == Some(&own)) {
                let key = Key::of(stored);
                if !stored.is_deleting() && !kept.contains(&place(&all.target(&key))) {
                    tracing::info!(kind, object = %key, addon = self.file.addon(), "deleting what a manifest does not have any more");
                    work.delete(&all, &key, exactly(uid(&stored.value()?))).await?;
                }
            }
        }
        Ok(())
    }

    async fn note(&self, work: &Work, addon: &Value, checksum: String, kinds: &Kinds) -> Result<()> {
        let (source, kinds) = (self.file.path.display().to_string(), belonging::write_kinds(kinds));
        let note = move |addon: &mut Value| {
            addon["spec"] = json!({ "source": source, "checksum": checksum });
            addon["metadata"]["annotations"][KINDS] = kinds.clone().into();
            Ok(())
        };
        work.edit(self.addons, &self.key(), uid(addon), note).await.map(drop)
    }

    /// Deletes the file's objects, the file, and its `Addon`: the component is not wanted.
    async fn remove(&self, work: &Work, addon: &Value, objects: &[Value]) -> Result<()> {
        let path = &self.file.path;
        work.tell(
            addon,
            "DeletingManifest",
            format!("Deleting manifest at {:?}", path.display().to_string()),
        );
        self.prune(work, addon, manifest::kinds(objects), &HashSet::new()).await?;
        match tokio::fs::remove_file(path).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Error::internal(format!("cannot delete {}: {error}", path.display())));
            }
            _ => {}
        }
        work.delete(self.addons, &self.key(), exactly(uid(addon))).await?;
        work.settle().await
    }
}

/// Which object it is, in whatever version: group, resource, namespace, name.
type Place = (String, String, String, String);

fn place(target: &Target) -> Place {
    let resource = &target.resource;
    (resource.group.clone(), resource.plural.clone(), target.namespace.clone(), target.name.clone())
}

async fn read(path: &Path) -> std::result::Result<String, String> {
    let file = tokio::fs::File::open(path).await.map_err(|error| error.to_string())?;
    // The size that a file claims may be wrong, or grow.
    let mut bytes = Vec::new();
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).await.map_err(|error| error.to_string())?;
    if bytes.len() as u64 > MAX_BYTES {
        return Err(format!("the file is longer than {MAX_BYTES} bytes"));
    }
    String::from_utf8(bytes).map_err(|error| error.to_string())
}

async fn parse(text: String) -> std::result::Result<Vec<Value>, String> {
    tokio::task::spawn_blocking(move || manifest::parse(&text)).await.map_err(|error| error.to_string())?
}
