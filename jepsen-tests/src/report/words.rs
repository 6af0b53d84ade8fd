//! Operations in words, short enough to be drawn.

use crate::history::{
    Action, Body, Compare, Done, KeyValue, Operation, Outcome, Range, Relation, Request, Step, Target,
};

/// The longest text of one operation, in characters.
const LONGEST: usize = 1000;
/// The most parts of one that are told.
const PARTS: usize = 6;

/// What was asked and what came of it.
pub(super) fn operation(operation: &Operation) -> String {
    let text = format!("{} → {}", request(&operation.request), outcome(operation));
    match text.char_indices().nth(LONGEST) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text,
    }
}

/// What kind of call it is, in one word.
pub(super) fn kind(request: &Request) -> &'static str {
    match request {
        Request::Kv(Action::Put(_)) => "put",
        Request::Kv(Action::Range(_)) => "range",
        Request::Kv(Action::Delete(_)) => "delete",
        Request::Txn(_) => "txn",
        Request::Compact(_) => "compact",
        Request::LeaseGrant { .. } => "lease grant",
        Request::LeaseRevoke(_) => "lease revoke",
        Request::LeaseKeepAlive(_) => "lease keepalive",
        Request::Watch(_) => "watch",
        Request::Lock { .. } => "lock",
        Request::Unlock { .. } => "unlock",
        Request::Steps(_) => "steps",
    }
}

fn request(request: &Request) -> String {
    match request {
        Request::Kv(it) => action(it),
        Request::Txn(txn) => {
            let (then, other) = (list(&txn.success, action), list(&txn.failure, action));
            let other = if other.is_empty() { other } else { format!(" else {other}") };
            match &txn.compares[..] {
                [] => format!("txn {then}"),
                compares => format!("if {} then {then}{other}", list(compares, compare)),
            }
        }
        Request::Compact(revision) => format!("compact {revision}"),
        Request::LeaseGrant { ttl, .. } => format!("grant a lease of {ttl} s"),
        Request::LeaseRevoke(id) => format!("revoke lease {id:x}"),
        Request::LeaseKeepAlive(id) => format!("renew lease {id:x}"),
        Request::Watch(watch) => {
            format!("watch {} from {}", keys(&watch.key, &watch.range_end), watch.start_revision)
        }
        Request::Lock { name, lease } => format!("lock {name} with lease {lease:x}"),
        Request::Unlock { key } => format!("unlock {key}"),
        Request::Steps(steps) => list(steps, |step| match step {
            Step::Read(key) => format!("read {key}"),
            Step::Append(key, element) => format!("append {element} to {key}"),
            Step::Write(key, value) => format!("write {value} to {key}"),
        }),
    }
}

fn action(action: &Action) -> String {
    match action {
        Action::Put(put) if put.lease != 0 => {
            format!("put {} = {} (lease {:x})", put.key, put.value, put.lease)
        }
        Action::Put(put) => format!("put {} = {}", put.key, put.value),
        Action::Range(range) => format!("get {}{}", keys(&range.key, &range.range_end), how(range)),
        Action::Delete(delete) => format!("delete {}", keys(&delete.key, &delete.range_end)),
    }
}

fn how(range: &Range) -> String {
    let mut how = String::new();
    if range.revision > 0 {
        how += &format!(" at {}", range.revision);
    }
    if range.serializable {
        how += ", serializable";
    }
    if range.oldest {
        how += ", the oldest";
    }
    how
}

fn keys(key: &str, end: &str) -> String {
    match end {
        "" => key.to_owned(),
        "\0" => format!("{key}…"),
        _ => format!("{key}…{end}"),
    }
}

fn compare(compare: &Compare) -> String {
    let relation = match compare.relation {
        Relation::Equal => "=",
        Relation::NotEqual => "≠",
        Relation::Greater => ">",
        Relation::Less => "<",
    };
    let (what, value) = match &compare.target {
        Target::Value(value) => ("value", value.clone()),
        Target::Version(version) => ("version", version.to_string()),
        Target::Create(revision) => ("create", revision.to_string()),
        Target::Mod(revision) => ("mod", revision.to_string()),
        Target::Lease(lease) => ("lease", format!("{lease:x}")),
    };
    format!("{what}({}) {relation} {value}", compare.key)
}

fn outcome(operation: &Operation) -> String {
    let answer = match &operation.outcome {
        Outcome::Ok(answer) => answer,
        Outcome::Failed(why) => return format!("failed: {why}"),
        Outcome::Unknown(why) => return format!("indeterminate: {why}"),
    };
    let said = match &answer.body {
        Body::Kv(it) => done(it),
        Body::Txn { succeeded, done: all } => {
            let taken = if *succeeded { "then" } else { "else" };
            format!("{taken}: {}", list(all, done))
        }
        Body::Nothing => "done".to_owned(),
        Body::Lease { id, ttl } => format!("lease {id:x}, {ttl} s"),
        Body::Watched { deliveries, .. } => {
            format!("{} events", deliveries.iter().map(|delivery| delivery.events.len()).sum::<usize>())
        }
        Body::Locked { token, .. } => format!("token {token}"),
        Body::Steps(reads) => {
            let reads: Vec<_> = reads.iter().flatten().collect();
            list(&reads, |read| format!("{read:?}"))
        }
    };
    if answer.revision > 0 { format!("{said} @{}", answer.revision) } else { said }
}

fn done(done: &Done) -> String {
    let pair = |kv: &KeyValue| format!("{} = {} @{}", kv.key, kv.value, kv.mod_revision);
    match done {
        Done::Put(_) => "put".to_owned(),
        Done::Range { kvs, .. } if kvs.is_empty() => "nothing".to_owned(),
        Done::Range { kvs, .. } => list(kvs, pair),
        Done::Delete { deleted, .. } => format!("{deleted} deleted"),
    }
}

fn list<T>(all: &[T], words: impl Fn(&T) -> String) -> String {
    let told: Vec<String> = all.iter().take(PARTS).map(words).collect();
    let rest = if all.len() > PARTS { format!(" and {} more", all.len() - PARTS) } else { String::new() };
    told.join(", ") + &rest
}
