//! Transactions over lists: all keys are read, and written together if none has changed.

use std::collections::BTreeMap;

use async_trait::async_trait;
use jepsen_tests::history::{Answer, Body, Outcome, Request, Step, Txn};

use super::{Work, found, get, guarded, put, unchanged};
use crate::drive::session::Session;

/// After so many elements all move on to new lists, so that these stay short.
const ELEMENTS: i64 = 100;
/// How many lists are in use at a time.
const KEYS: u64 = 4;

struct Append;

/// A list as it was read, and as the steps make it.
struct List {
    revision: i64,
    elements: Vec<i64>,
    changed: bool,
}

pub(super) fn new(_client: u64) -> Box<dyn Work> {
    Box::new(Append)
}

#[async_trait]
impl Work for Append {
    async fn turn(&mut self, session: &mut Session) {
        let first = session.shared.drawn() / ELEMENTS;
        let mut steps = Vec::new();
        for _ in 0..1 + session.rng.below(4) {
            let key = format!("append/{}", first + session.rng.below(KEYS) as i64);
            steps.push(match session.rng.chance(50) {
                true => Step::Append(key, session.shared.value()),
                false => Step::Read(key),
            });
        }
        let start = session.shared.recorder.now();
        let outcome = run(session, &steps).await;
        session.steps(start, steps, outcome);
    }
}

async fn run(session: &mut Session, steps: &[Step]) -> Outcome {
    let mut lists: BTreeMap<&str, List> = BTreeMap::new();
    for step in steps {
        let (Step::Read(key) | Step::Append(key, _) | Step::Write(key, _)) = step;
        lists.insert(key, List { revision: 0, elements: Vec::new(), changed: false });
    }
    let success = lists.keys().map(|key| get(*key)).collect();
    let read = match session.call(Request::Txn(Txn { success, ..Txn::default() })).await {
        Outcome::Ok(answer) => answer,
        other => return other,
    };
    for (list, done) in lists.values_mut().zip(super::outcome(&read).1) {
        if let Some(kv) = found(done).first() {
            list.revision = kv.mod_revision;
            list.elements = kv.value.split(' ').filter_map(|element| element.parse().ok()).collect();
        }
    }
    let reads = apply(steps, &mut lists);
    let written: Vec<_> = lists.iter().filter(|(_, list)| list.changed).collect();
    if written.is_empty() {
        return Outcome::Ok(Answer { revision: read.revision, body: Body::Steps(reads) });
    }
    let compares = lists.iter().map(|(key, list)| unchanged(*key, list.revision)).collect();
    let puts = written.into_iter().map(|(key, list)| put(*key, text(&list.elements))).collect();
    match session.call(guarded(compares, puts)).await {
        Outcome::Ok(answer) if super::outcome(&answer).0 => {
            Outcome::Ok(Answer { revision: answer.revision, body: Body::Steps(reads) })
        }
        Outcome::Ok(_) => Outcome::Failed("a list was modified concurrently".to_owned()),
        other => other,
    }
}

/// Does the steps on the lists; answers what they read.
fn apply(steps: &[Step], lists: &mut BTreeMap<&str, List>) -> Vec<Option<Vec<i64>>> {
    let mut reads = Vec::new();
    for step in steps {
        let (Step::Read(key) | Step::Append(key, _) | Step::Write(key, _)) = step;
        let Some(list) = lists.get_mut(key.as_str()) else { continue };
        reads.push(match step {
            Step::Read(_) => Some(list.elements.clone()),
            Step::Append(_, element) | Step::Write(_, element) => {
                list.elements.push(*element);
                list.changed = true;
                None
            }
        });
    }
    reads
}

fn text(elements: &[i64]) -> String {
    elements.iter().map(i64::to_string).collect::<Vec<_>>().join(" ")
}
