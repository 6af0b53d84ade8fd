//! Lists changes: what each edit did, when, and by which field manager.

use serde_json::Value;
use skiff_apiserver::object;

use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::reader::{Edit, Reader};
use crate::timeline::{now, rfc3339};
use crate::{Change, Listing, Query, Verb, redact, text};

const MAX_CHANGES: usize = 50_000;
/// The maximum size of all diffs of a listing.
const MAX_DIFF_BYTES: usize = 32 << 20;
/// The maximum number of unreadable objects that are named.
const MAX_ERRORS: usize = 10;

impl Cluster<'_> {
    /// What is unreadable goes into the listing's errors, beside the changes that could be read.
    pub(crate) fn changes(&mut self, query: &Query) -> Result<Listing> {
        if !(1..=MAX_CHANGES).contains(&query.limit) {
            return Err(Error::Invalid(format!("--limit must be between 1 and {MAX_CHANGES}")));
        }
        let mut filter = self.filter(&query.selector)?;
        filter.hidden = if query.all { &[] } else { &["events", "leases"] };
        let since = query.max_age.map_or(i64::MIN, |age| now().saturating_sub(age));
        let (mut listing, mut diff_bytes) = (Listing::default(), 0);
        let walked = self.walk(&filter, since, &mut |reader, edit, gap| {
            if reader.timeline.bound(edit.revision).is_some_and(|at| at < since) {
                return Ok(false);
            }
            match describe(reader, edit, gap, query, since) {
                Ok(None) => {}
                Ok(Some(_)) if listing.changes.len() == query.limit || diff_bytes > MAX_DIFF_BYTES => {
                    listing.truncated = true;
                }
                Ok(Some(change)) => {
                    diff_bytes += change.diff.as_ref().map_or(0, String::len);
                    listing.changes.push(change);
                }
                Err(error @ (Error::MissingKey(_) | Error::Undecodable(_))) => {
                    listing.errors.push(error.to_string());
                    listing.errors.dedup();
                    listing.errors.truncate(MAX_ERRORS);
                }
                Err(error) => return Err(error),
            }
            Ok(!listing.truncated)
        });
        match walked {
            Err(error @ (Error::Snapshot(_) | Error::TooLarge(_))) => listing.errors.push(error.to_string()),
            walked => walked?,
        }
        listing.changes.reverse();
        listing.coverage.append(&mut self.coverage);
        listing.errors.append(&mut self.problems);
        Ok(listing)
    }
}

/// `None` if the query hides the edit.
fn describe(
    reader: &mut Reader<'_>,
    edit: &Edit,
    gap: Option<i64>,
    query: &Query,
    since: i64,
) -> Result<Option<Change>> {
    let before = edit.before.map(|version| reader.object(&edit.key, version)).transpose()?;
    let after = edit.after.map(|version| reader.object(&edit.key, version)).transpose()?;
    let Some(named) = after.as_ref().or(before.as_ref()) else { return Ok(None) };
    let (group, namespace, name) = (named.group.clone(), named.namespace.clone(), named.name.clone());
    let kind = object::text(&named.value, "kind").to_owned();
    let [mut before, mut after] = [before, after].map(|side| side.map(|side| side.value));
    let verb = match (&before, &after) {
        (None, _) => Verb::Create,
        (_, None) => Verb::Delete,
        (Some(before), Some(after)) if is_terminating(after) && !is_terminating(before) => Verb::Terminate,
        _ => Verb::Update,
    };
    let written = after.as_ref().filter(|_| verb != Verb::Terminate);
    let entry = written.and_then(|after| writer(before.as_ref().unwrap_or(&Value::Null), after));
    let manager = entry.map(|entry| object::text(entry, "manager").to_owned());
    let stamped = match verb {
        Verb::Create => written.and_then(|after| object::time(after, "metadata.creationTimestamp")),
        _ => entry.and_then(|entry| object::time(entry, "time")),
    };
    let sampled = reader.timeline.sampled(edit.revision).filter(|_| gap.is_none() || written.is_some());
    let time = sampled.or(stamped.map(|seconds| seconds * 1000 + 999));
    for value in before.iter_mut().chain(&mut after) {
        text::drop_metadata(value, &text::BOOKKEEPING);
        if let Some(fields) = value.as_object_mut().filter(|_| !query.all) {
            fields.shift_remove("status");
        }
    }
    if time.is_some_and(|at| at < since) || (before == after && !query.all) {
        return Ok(None);
    }
    if !query.show_secrets {
        redact::hide_secrets(before.as_mut(), after.as_mut());
    }
    Ok(Some(Change {
        time: time.or(reader.timeline.bound(edit.revision)).map(rfc3339),
        time_is_upper_bound: time.is_none(),
        revision: edit.revision,
        previous_revision: gap.unwrap_or(edit.revision - 1),
        exact: gap.is_none(),
        verb,
        group,
        kind,
        namespace,
        name,
        manager,
        diff: query.diff.then(|| text::diff(before.as_ref(), after.as_ref())),
    }))
}

pub(crate) fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

fn managed_fields(object: &Value) -> &[Value] {
    object["metadata"]["managedFields"].as_array().map(Vec::as_slice).unwrap_or_default()
}

/// The managedFields entry of the write between two versions. An update that only removes fields leaves none.
fn writer<'a>(before: &Value, after: &'a Value) -> Option<&'a Value> {
    let (old, new) = (managed_fields(before), managed_fields(after));
    let is_same = |a: &Value, b: &Value| {
        ["manager", "operation", "subresource", "time"].into_iter().all(|field| a[field] == b[field])
    };
    let renewed = new.iter().filter(|entry| !old.iter().any(|other| is_same(entry, other)));
    let newest = new.iter().map(|entry| object::time(entry, "time")).max()?;
    // Across a gap, a controller has usually written the status since.
    renewed.max_by_key(|entry| (entry["subresource"] != "status", object::time(entry, "time"))).or_else(
        || {
            // A manager's second write within one second leaves its entry's time as it is.
            let mut recent = new.iter().filter(|entry| object::time(entry, "time") == newest);
            recent.find(|entry| owns_change(&entry["fieldsV1"], before, after))
        },
    )
}

/// Whether a field set includes a field that has a new value. A list counts as one field.
fn owns_change(fields: &Value, before: &Value, after: &Value) -> bool {
    let Some(fields) = fields.as_object().filter(|_| before != after && !after.is_null()) else {
        return false;
    };
    let mut children = fields.iter().filter_map(|(key, set)| Some((key.strip_prefix("f:")?, set)));
    !after.is_object() || children.any(|(name, set)| owns_change(set, &before[name], &after[name]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_change_is_attributed_only_to_the_manager_that_made_it() {
        let object = |data: Value, second_of_a: u8| {
            let entries = [("a", second_of_a), ("b", 0)].map(|(name, second)| {
                let (time, field) = (format!("2026-01-01T00:00:0{second}Z"), format!("f:{name}"));
                json!({"manager": name, "time": time, "fieldsV1": {"f:data": {field: {}}}})
            });
            json!({"metadata": {"managedFields": entries}, "data": data})
        };
        let before = object(json!({"a": 1, "b": 1}), 0);
        for (after, manager) in [
            (object(json!({"a": 2, "b": 1}), 1), Some("a")),
            (object(json!({"a": 1, "b": 2}), 0), Some("b")),
            (object(json!({"a": 1}), 0), None),
        ] {
            assert_eq!(writer(&before, &after).and_then(|entry| entry["manager"].as_str()), manager);
        }
    }
}
