//! Events: what users are told of objects. The same thing said again counts up; too much said of
//! one object is left out, and so is what nobody could write in time.

use std::collections::HashMap;

use serde_json::{Value, json};
use skiff_apiserver::Client;
use skiff_apiserver::engine::Target;
use skiff_apiserver::error::Result;
use skiff_apiserver::object;
use skiff_apiserver::resource::Resource;
use skiff_kube::recovery::recover;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Events that wait to be written.
const WAITING: usize = 1024;
/// What is remembered of those that were written, at most.
const REMEMBERED: usize = 4096;
/// What may be said of an object at once, and seconds until one more may be.
const BURST: f64 = 25.0;
const REFILL_SECONDS: f64 = 300.0;
/// Messages that differ in their text alone are put together after so many.
const SIMILAR: usize = 10;
const SIMILAR_SECONDS: i64 = 600;

/// Something to tell.
#[derive(Debug)]
pub(crate) struct Note {
    component: &'static str,
    about: Value,
    kind: &'static str,
    reason: &'static str,
    message: String,
}

impl Note {
    pub(crate) fn new(
        component: &'static str,
        about: &Value,
        kind: &'static str,
        reason: &'static str,
        message: String,
    ) -> Note {
        let mut reference = json!({ "kind": about["kind"], "apiVersion": about["apiVersion"] });
        for field in ["namespace", "name", "uid", "resourceVersion"] {
            if let Some(value) = about["metadata"].get(field) {
                reference[field] = value.clone();
            }
        }
        Note { component, about: reference, kind, reason, message }
    }
}

/// Takes what is to be told.
#[derive(Clone)]
pub(crate) struct Recorder(mpsc::Sender<Note>);

impl Recorder {
    /// One, and who writes what it takes.
    pub(crate) fn new(client: Client) -> Result<(Recorder, Scribe)> {
        let (sender, notes) = mpsc::channel(WAITING);
        let events = client.resource("", "events")?;
        Ok((Recorder(sender), Scribe { client, events, notes, memory: Memory::default() }))
    }

    pub(crate) fn add(&self, note: Note) {
        if let Err(error) = self.0.try_send(note) {
            tracing::debug!(%error, "an event is left out");
        }
    }
}

/// Writes events.
pub(crate) struct Scribe {
    client: Client,
    events: Arc<Resource>,
    notes: mpsc::Receiver<Note>,
    memory: Memory,
}

impl Scribe {
    /// Writes for as long as it is polled.
    pub(crate) async fn run(mut self) {
        while let Some(mut note) = self.notes.recv().await {
            let now = object::now();
            if !self.memory.allows(&note, now) {
                continue;
            }
            self.memory.combine(&mut note, now);
            if let Err(error) = recover(self.write(note, now)).await {
                tracing::debug!(%error, "an event could not be written");
            }
        }
    }

    async fn write(&mut self, note: Note, now: i64) -> Result<()> {
        let time = object::timestamp(now);
        let namespace = match object::text(&note.about, "namespace") {
            "" => "default".to_owned(),
            namespace => namespace.to_owned(),
        };
        let key = said(&note);
        if let Some(name) = self.memory.names.get(&key) {
            let target = Target::new(&self.events, &namespace, name);
            let (time, message) = (time.clone(), note.message.clone());
            let again = move |event: &mut Value| {
                event["count"] = (event["count"].as_i64().unwrap_or(0) + 1).into();
                event["lastTimestamp"] = time.clone().into();
                event["message"] = message.clone().into();
                Ok(())
            };
            match self.client.edit(&target, again).await {
                Err(error) if error.code() == 404 => {}
                done => return done.map(drop),
            }
        }
        let name = format!("{}.{:016x}", object::text(&note.about, "name"), rand::random::<u64>());
        let event = json!({
            "metadata": { "name": name, "namespace": namespace },
            "involvedObject": note.about,
            "reason": note.reason,
            "message": note.message,
            "source": { "component": note.component },
            "firstTimestamp": time,
            "lastTimestamp": time,
            "count": 1,
            "type": note.kind,
            "reportingComponent": note.component,
            "reportingInstance": "",
        });
        self.client.create(&self.events, &namespace, event).await?;
        self.memory.names.insert(key, name);
        Ok(())
    }
}

/// What makes two events the same.
type Said = (String, &'static str, String);

fn said(note: &Note) -> Said {
    (object::text(&note.about, "uid").to_owned(), note.reason, note.message.clone())
}

/// What was written, and how much.
#[derive(Default)]
struct Memory {
    names: HashMap<Said, String>,
    /// What may still be said of objects, and since when.
    allowances: HashMap<(String, &'static str), (f64, i64)>,
    /// Different messages for one reason, and since when.
    similar: HashMap<(String, &'static str), (Vec<String>, i64)>,
}

impl Memory {
    fn allows(&mut self, note: &Note, now: i64) -> bool {
        self.forget();
        let key = (object::text(&note.about, "uid").to_owned(), note.component);
        let (left, since) = self.allowances.entry(key).or_insert((BURST, now));
        *left = (*left + (now - *since).max(0) as f64 / REFILL_SECONDS).min(BURST);
        *since = now;
        let allowed = *left >= 1.0;
        if allowed {
            *left -= 1.0;
        }
        allowed
    }

    /// Makes one event of many that differ in their text alone.
    fn combine(&mut self, note: &mut Note, now: i64) {
        let key = (object::text(&note.about, "uid").to_owned(), note.reason);
        let (messages, since) = self.similar.entry(key).or_insert((Vec::new(), now));
        if now - *since > SIMILAR_SECONDS {
            (*messages, *since) = (Vec::new(), now);
        }
        if messages.contains(&note.message) {
            return;
        }
        if messages.len() < SIMILAR {
            messages.push(note.message.clone());
        } else {
            note.message = format!("(combined from similar events): {}", note.message);
        }
    }

    /// Keeps itself small: who forgets says a thing twice, no more.
    fn forget(&mut self) {
        if self.names.len().max(self.allowances.len()).max(self.similar.len()) > REMEMBERED {
            *self = Memory::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(uid: &str, message: String) -> Note {
        let about = json!({ "kind": "Pod", "apiVersion": "v1", "metadata": { "name": "p", "uid": uid } });
        Note::new("tests", &about, "Normal", "Said", message)
    }

    #[test]
    fn one_object_does_not_fill_the_store() {
        let mut memory = Memory::default();
        let allowed = (0..100).filter(|n| memory.allows(&note("a", n.to_string()), 0)).count();
        assert_eq!(allowed, 25);
        assert!(memory.allows(&note("b", String::new()), 0), "others may still speak");
        assert!(
            !memory.allows(&note("a", String::new()), 299) && memory.allows(&note("a", String::new()), 600)
        );
        for n in 0..10_000 {
            memory.allows(&note(&n.to_string(), String::new()), 0);
        }
        assert!(memory.allowances.len() <= REMEMBERED + 1);
    }

    #[test]
    fn similar_messages_become_one() {
        let mut memory = Memory::default();
        let mut told = |text: &str, now| {
            let mut note = note("a", text.to_owned());
            memory.combine(&mut note, now);
            note.message
        };
        for n in 0..10 {
            assert_eq!(told(&n.to_string(), 0), n.to_string());
        }
        assert_eq!(told("11", 0), "(combined from similar events): 11");
        assert_eq!(told("3", 0), "3", "this one is known");
        assert_eq!(told("11", 601), "11");
    }
}
