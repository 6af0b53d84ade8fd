//! Reports volumes without a directory, and directories without a volume, as a restore leaves them. It deletes and
//! creates neither. It also drives [`crate::kept`].
//!
//! Every server runs it, without the Lease: it writes only when a Node's condition changes. Upstream's provisioner has
//! no counterpart; CSI has `external-health-monitor`.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use skiff_kube::core::{Node, ObjectReference, PersistentVolume};
use skiff_kube::recovery::recover;
use skiff_kube::{Backoff, Object, ObjectKey, conditions};
use skiff_local_path::api::{Entry, Operation, Response};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use crate::controller::Provisioner;
use crate::error::Failure;
use crate::nodes::{is_ready, unexpected};
use crate::objects::{self, VOLUME_NODE};

/// The types of the conditions, which are also the reasons of the events, and what their messages say.
const MISSING: (&str, &str) = (
    "VolumeDirectoryMissing",
    "These local-path volumes have lost their directory; restore the data, or delete their claims",
);
const ORPHANED: (&str, &str) = (
    "VolumeDirectoryOrphaned",
    "These local-path directories have no PersistentVolume; create one for the path, or delete the directory",
);
/// How often new Nodes are noticed. A finding must also last this long: a volume may be half created or deleted.
const TICK: Duration = Duration::from_secs(5);
/// How often a node is checked, without and with findings.
const INTERVAL: Duration = Duration::from_secs(600);
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
const MAX_CONCURRENT: usize = 16;
/// The most findings in a condition's message. The log has all of them.
const MAX_NAMED: usize = 10;

/// A volume or directory without its counterpart.
pub(crate) struct Finding {
    pub(crate) text: String,
    /// What gets the event.
    pub(crate) subjects: Vec<ObjectReference>,
}

/// Those of [`MISSING`] and of [`ORPHANED`].
pub(crate) type Findings = [Vec<Finding>; 2];

/// A local or hostPath volume, with its path.
type PathVolume = (PathBuf, PersistentVolume);

/// What the monitors of all nodes share.
pub(crate) struct Shared {
    /// False if local-path is disabled, and only kept directories are left to handle.
    reports: bool,
    slots: Semaphore,
    /// Decoded once for the nodes that are checked at about the same time.
    volumes: Mutex<Option<(Instant, Arc<[PathVolume]>)>>,
}

impl Provisioner {
    /// Runs until it is dropped.
    pub(crate) async fn monitor(&self, reports: bool) {
        let shared = &Shared { reports, slots: Semaphore::new(MAX_CONCURRENT), volumes: Mutex::default() };
        let (mut known, mut monitors) = (HashSet::<ObjectKey>::new(), FuturesUnordered::new());
        loop {
            for node in self.nodes.all() {
                if known.insert(node.key()) {
                    monitors.push(self.monitor_node(node.key(), shared));
                }
            }
            tokio::select! {
                Some(gone) = monitors.next() => {
                    known.remove(&gone);
                    self.keeping.lock().remove(&gone.name);
                }
                () = sleep(TICK) => *shared.volumes.lock() = None,
            }
        }
    }

    /// Returns the key when the Node is gone.
    async fn monitor_node(&self, key: ObjectKey, shared: &Shared) -> ObjectKey {
        let mut backoff = RETRY;
        while self.nodes.get(&key).is_some() {
            let slot = shared.slots.acquire().await;
            let checked =
                recover(async { Ok::<_, skiff_kube::Error>(self.check_node(&key, shared).await) }).await;
            drop(slot);
            let delay = match checked.unwrap_or_else(|error| Err(error.into())) {
                Ok(delay) => {
                    backoff.reset();
                    delay
                }
                Err(error) => {
                    tracing::debug!(node = key.name, %error, "failed to check local-path volumes; retrying");
                    backoff.jittered()
                }
            };
            self.sync_kept_until(&key, shared, Instant::now() + delay).await;
        }
        key
    }

    /// Between two checks, only a node that may have kept directories gets requests.
    async fn sync_kept_until(&self, key: &ObjectKey, shared: &Shared, deadline: Instant) {
        while Instant::now() + TICK < deadline {
            sleep(TICK).await;
            let is_keeping = self.keeping.lock().contains(&key.name);
            let node = if is_keeping { self.nodes.get_decoded(key).ok().flatten() } else { None };
            if let Some(node) = node.filter(is_ready)
                && let Err(error) = self.sync_kept(&node, shared).await
            {
                tracing::debug!(node = key.name, %error, "failed to check kept local-path directories; retrying");
            }
        }
        sleep_until(deadline).await;
    }

    /// Returns when to check again.
    async fn check_node(&self, key: &ObjectKey, shared: &Shared) -> Result<Duration, Failure> {
        let Some(node) = self.nodes.get_decoded(key)? else { return Ok(TICK) };
        if !shared.reports {
            return self.sync_kept(&node, shared).await.map(|_| INTERVAL);
        }
        let mut findings = self.find(&node, shared).await?;
        if findings.iter().any(|found| !found.is_empty()) {
            sleep(TICK).await;
            for (found, again) in findings.iter_mut().zip(self.find(&node, shared).await?) {
                found.retain(|finding| again.iter().any(|other| other.text == finding.text));
            }
        }
        self.report(key, MISSING, &findings[0]).await?;
        self.report(key, ORPHANED, &findings[1]).await?;
        Ok(if findings.iter().all(Vec::is_empty) { INTERVAL } else { RECHECK_INTERVAL })
    }

    pub(crate) async fn path_volumes(&self, shared: &Shared) -> Result<Arc<[PathVolume]>, Failure> {
        let recent = shared.volumes.lock().clone().filter(|(read, _)| read.elapsed() < TICK / 2);
        if let Some((_, volumes)) = recent {
            return Ok(volumes);
        }
        let mut volumes = Vec::new();
        for cached in self.volumes.snapshot().await?.0 {
            let volume = cached.decode()?;
            volumes.extend(objects::volume_path(&volume).map(Path::to_owned).map(|path| (path, volume)));
        }
        Ok(shared.volumes.lock().insert((Instant::now(), volumes.into())).1.clone())
    }

    async fn find(&self, node: &Node, shared: &Shared) -> Result<Findings, Failure> {
        let kept = self.sync_kept(node, shared).await?;
        let entries = match self.send(node, "", Operation::List).await? {
            Response::Listed(entries) => entries,
            response => return Err(unexpected(node, &response)),
        };
        let all = self.path_volumes(shared).await?;
        let is_here = |volume: &PersistentVolume| {
            volume.annotation(VOLUME_NODE) == Some(node.name()) || objects::is_accessible(volume, node)
        };
        let volumes: Vec<&PathVolume> = all.iter().filter(|(_, volume)| is_here(volume)).collect();
        let mut findings =
            [self.missing(node, &entries, &volumes).await?, self.orphaned(node, &entries, &volumes).await?];
        for (found, kept) in findings.iter_mut().zip(kept) {
            found.extend(kept);
            found.sort_by(|a, b| a.text.cmp(&b.text));
        }
        Ok(findings)
    }

    async fn missing(
        &self,
        node: &Node,
        entries: &[Entry],
        volumes: &[&PathVolume],
    ) -> Result<Vec<Finding>, Failure> {
        let recorded: HashMap<&Path, bool> =
            entries.iter().map(|entry| (entry.path.as_path(), entry.exists)).collect();
        let mut findings = Vec::new();
        for (path, volume) in volumes {
            let Some(spec) = &volume.spec else { continue };
            let is_here = volume.annotation(VOLUME_NODE).is_none_or(|name| name == node.name());
            if !is_here || !objects::is_provisioned(volume) || objects::is_reclaimable(volume) {
                continue;
            }
            let state = match recorded.get(path.as_path()) {
                Some(true) => continue,
                Some(false) => "does not exist",
                None => match self.send(node, "", Operation::Exists { path: path.clone() }).await? {
                    Response::Exists(false) => "does not exist",
                    // The kubelet creates the missing directory of a hostPath volume.
                    Response::Exists(true) if spec.host_path.is_some() && objects::is_recorded(volume) => {
                        "is not the directory that was provisioned"
                    }
                    Response::Exists(true) => continue,
                    response => return Err(unexpected(node, &response)),
                },
            };
            let claim =
                spec.claim_ref.as_ref().and_then(|claim| claim.namespace.as_ref().zip(claim.name.as_ref()));
            let claim =
                claim.map(|(namespace, name)| format!(" of claim {namespace}/{name}")).unwrap_or_default();
            findings.push(Finding {
                text: format!("{}{claim} ({} {state})", volume.name(), path.display()),
                subjects: [volume.reference()].into_iter().chain(spec.claim_ref.clone()).collect(),
            });
        }
        Ok(findings)
    }

    async fn orphaned(
        &self,
        node: &Node,
        entries: &[Entry],
        volumes: &[&PathVolume],
    ) -> Result<Vec<Finding>, Failure> {
        let is_used = |entry: &Entry| volumes.iter().any(|(path, _)| path.starts_with(&entry.path));
        let mut unused: Vec<_> =
            entries.iter().filter(|entry| entry.exists && entry.created && !is_used(entry)).collect();
        if !unused.is_empty() {
            let claims = self.claims.snapshot().await?.0;
            for claim in claims.iter().filter_map(|claim| claim.decode().ok()).filter(objects::is_pending) {
                unused.retain(|entry| entry.volume != objects::volume_name(&claim));
            }
        }
        let finding = |entry: &Entry| Finding {
            text: entry.path.display().to_string(),
            subjects: vec![node.reference()],
        };
        Ok(unused.into_iter().map(finding).collect())
    }

    /// Keeps a condition on the Node while there are findings, and records events when it changes.
    async fn report(
        &self,
        key: &ObjectKey,
        (kind, summary): (&str, &str),
        findings: &[Finding],
    ) -> Result<(), Failure> {
        let Some(node) = self.nodes.get_decoded(key)? else { return Ok(()) };
        let message = message(summary, findings);
        let known = node.status.as_ref().and_then(|status| conditions::find(&status.conditions, kind));
        if known.and_then(|condition| condition.message.as_ref()) == message.as_ref() {
            return Ok(());
        }
        let change = |node: &mut Node| {
            let all = &mut node.status.get_or_insert_default().conditions;
            match &message {
                Some(message) => {
                    conditions::set(all, kind, "True", kind, message).last_heartbeat_time =
                        Some(skiff_kube::now())
                }
                None => conditions::remove(all, kind),
            }
            Ok(())
        };
        let context = self.context();
        context.modify_subresource(&self.nodes, &node, "status", &change).await?;
        for Finding { text, subjects } in findings {
            tracing::warn!(
                node = key.name,
                reason = kind,
                volume = text,
                "a local-path volume is inconsistent"
            );
            for subject in subjects {
                context.recorder().warning(subject, kind, format!("On node {}: {text}", key.name));
            }
        }
        Ok(())
    }
}

fn message(summary: &str, findings: &[Finding]) -> Option<String> {
    let named: Vec<&str> = findings.iter().take(MAX_NAMED).map(|finding| finding.text.as_str()).collect();
    let more = match findings.len() - named.len() {
        0 => String::new(),
        more => format!(", and {more} more in the servers' logs"),
    };
    (!named.is_empty()).then(|| format!("{summary}: {}{more}", named.join(", ")))
}
