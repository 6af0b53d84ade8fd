//! A model of the API server for one namespace: revisions, preconditions, generations, finalizers and graceful
//! deletion. The real one draws names and UIDs at random, and uses threads.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use skiff_kube::cache::RawObject;
use skiff_kube::{Error, Method, Request, Written};
use skiff_schema::patch::merge;
use skiff_strategy::Subresource;
use tokio::time::Instant;

use super::record::{Change, Kind, Record, Records, text};

/// The model's clock starts at this Unix time, so that by the wall clock every back-off has long ended.
const EPOCH_SECONDS: i64 = 86_400;
const EPOCH_YEAR: &str = "1970";
const GRACE_PERIOD_SECONDS: u64 = 30;

pub(super) struct Api {
    records: [Records; Kind::ALL.len()],
    revision: i64,
    pub(super) started: Instant,
    /// Those that the world has not handled yet.
    pub(super) changes: VecDeque<Change>,
}

/// The kind, name and subresource of a request; `None` for a kind that the model does not store.
pub(super) fn target(request: &Request) -> Option<(Kind, &str, &str)> {
    let (_, path) = request.path.split_once("/v1/")?;
    let mut parts = path.trim_start_matches("namespaces/default/").split('/');
    Some((Kind::of_plural(parts.next()?)?, parts.next().unwrap_or(""), parts.next().unwrap_or("")))
}

pub(super) fn refusal(code: u16, reason: &str, message: &str) -> Error {
    Error::Status { code, reason: reason.to_owned(), message: message.to_owned() }
}

fn check_preconditions(old: &Record, given: &Value) -> Result<(), Error> {
    let holds = |key: &str| given[key].is_null() || given[key] == old.value["metadata"][key];
    if holds("uid") && holds("resourceVersion") { Ok(()) } else { Err(Error::conflict("conflict")) }
}

impl Api {
    pub(super) fn new() -> Api {
        Api { records: Default::default(), revision: 1, started: Instant::now(), changes: VecDeque::new() }
    }

    pub(super) fn now(&self) -> Value {
        json!(skiff_kube::time(EPOCH_SECONDS + self.started.elapsed().as_secs() as i64))
    }

    pub(super) fn get(&self, kind: Kind, name: &str) -> Option<Arc<Record>> {
        self.records[kind as usize].get(name).cloned()
    }

    pub(super) fn all(&self, kind: Kind) -> impl Iterator<Item = &Arc<Record>> {
        self.records[kind as usize].values()
    }

    pub(super) fn count_pods(&self, is: impl Fn(&Record) -> bool) -> usize {
        self.all(Kind::Pod).filter(|pod| is(pod)).count()
    }

    /// Serves a controller's request.
    pub(super) fn serve(&mut self, request: &Request) -> Result<Written, Error> {
        let (kind, name, subresource) = target(request).unwrap();
        let mut body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        let old = self.get(kind, name).ok_or_else(|| Error::not_found("not found"));
        let record = match request.method {
            Method::POST if name.is_empty() => self.create(kind, body)?,
            Method::GET if !name.is_empty() => old?,
            Method::DELETE => {
                let old = old?;
                check_preconditions(&old, &body["preconditions"])?;
                self.delete(&old, body["gracePeriodSeconds"].as_u64())
            }
            Method::PATCH if request.content_type == "application/merge-patch+json" => {
                let old = old?;
                check_preconditions(&old, &body["metadata"])?;
                self.replace_wall_times(&mut body);
                // Of these kinds, only a Job has rules for how its status may change.
                if kind == Kind::Job && subresource == "status" {
                    let new = merge(&old.value, &body);
                    let errors =
                        kind.strategy().validate_update(&new, &old.value, Some(Subresource::Status)).errors;
                    if !errors.is_empty() {
                        return Err(refusal(422, "Invalid", &format!("{errors:?}")));
                    }
                }
                self.patch(&old, &body)
            }
            _ => panic!("the model does not serve {} {}", request.method, request.path),
        };
        Ok(Written { body: Bytes::copy_from_slice(record.json()), revision: record.revision() })
    }

    /// Whether a write changes anything must not depend on the wall clock.
    fn replace_wall_times(&self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.replace_wall_times(item)),
            Value::Object(fields) => {
                for (key, field) in fields {
                    match field.as_str() {
                        Some(time) if key.ends_with("Time") && !time.starts_with(EPOCH_YEAR) => {
                            *field = self.now()
                        }
                        _ => self.replace_wall_times(field),
                    }
                }
            }
            _ => {}
        }
    }

    pub(super) fn create(&mut self, kind: Kind, mut value: Value) -> Result<Arc<Record>, Error> {
        value["apiVersion"] = format!("{}/v1", kind.group()).trim_start_matches('/').into();
        value["kind"] = format!("{kind:?}").into();
        let metadata = &mut value["metadata"];
        if metadata["name"].is_null() {
            metadata["name"] = format!("{}{:05}", text(&metadata["generateName"]), self.revision).into();
        }
        if self.get(kind, text(&metadata["name"])).is_some() {
            return Err(refusal(409, "AlreadyExists", "already exists"));
        }
        if kind != Kind::Node {
            metadata["namespace"] = "default".into();
        }
        metadata["uid"] = format!("uid-{}", self.revision).into();
        metadata["creationTimestamp"] = self.now();
        metadata["generation"] = 1.into();
        match kind {
            Kind::Pod => super::kubelet::bind(&mut value),
            Kind::PersistentVolumeClaim => metadata["finalizers"] = json!(["kubernetes.io/pvc-protection"]),
            Kind::Node | Kind::ControllerRevision | Kind::ReplicaSet => {}
            Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet | Kind::Job => {
                kind.strategy().set_defaults(&mut value);
                kind.strategy().prepare_for_create(&mut value, &drop);
            }
        }
        let new = Record::new(kind, value, self.revision + 1);
        self.commit(None, Some(new.clone()));
        Ok(new)
    }

    /// Applies a merge patch, and removes an object that nothing holds any longer.
    pub(super) fn patch(&mut self, old: &Arc<Record>, patch: &Value) -> Arc<Record> {
        let mut value = merge(&old.value, patch);
        if value == old.value {
            return old.clone();
        }
        if patch.get("spec").is_some() {
            value["metadata"]["generation"] = (old.count("/metadata/generation") + 1).into();
            if old.kind == Kind::DaemonSet {
                old.kind.strategy().prepare_for_update(&mut value, &old.value, None);
            }
        }
        let metadata = &value["metadata"];
        let is_gone = metadata["deletionGracePeriodSeconds"] == 0 && metadata["finalizers"][0].is_null();
        let new = Record::new(old.kind, value, self.revision + 1);
        self.commit(Some(old.clone()), (!is_gone).then(|| new.clone()));
        new
    }

    pub(super) fn delete(&mut self, old: &Arc<Record>, grace_seconds: Option<u64>) -> Arc<Record> {
        let is_graceful = old.kind == Kind::Pod && !old.is_terminal();
        let grace_seconds = if is_graceful { grace_seconds.unwrap_or(GRACE_PERIOD_SECONDS) } else { 0 };
        let since = old.value["metadata"].get("deletionTimestamp").cloned().unwrap_or_else(|| self.now());
        let metadata = json!({ "deletionTimestamp": since, "deletionGracePeriodSeconds": grace_seconds });
        self.patch(old, &json!({ "metadata": metadata }))
    }

    /// Removes the claims of pods that are gone, as the garbage collector and claim protection would.
    pub(super) fn collect_garbage(&mut self) {
        let is_garbage = |claim: &&Arc<Record>| {
            let pod = claim.controller().filter(|owner| owner.kind == "Pod");
            pod.is_some_and(|owner| self.count_pods(|pod| pod.uid == owner.uid) == 0)
        };
        let garbage: Vec<_> = self.all(Kind::PersistentVolumeClaim).filter(is_garbage).cloned().collect();
        for claim in garbage {
            self.commit(Some(claim), None);
        }
    }

    fn commit(&mut self, old: Option<Arc<Record>>, new: Option<Arc<Record>>) {
        self.revision += 1;
        let change = Change { revision: self.revision, old, new };
        change.apply(&mut self.records[change.object().kind as usize]);
        self.changes.push_back(change);
    }
}
