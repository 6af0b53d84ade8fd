//! Server-side apply and field management. Upstream: `k8s.io/apimachinery/pkg/util/managedfields` and
//! structured-merge-diff's `merge.Updater`.
//!
//! An object and its managed fields are handled in a single API version. Entries written in another version
//! are used without converting their field paths. That is correct if the versions use the same field names,
//! as in most groups; `autoscaling` is an exception.

mod compare;
mod element;
mod fields;
mod last_applied;
mod managers;
mod merge;
mod same_spec;
mod scale;
mod set;
mod shape;

use crate::decode::typed::zero;
use crate::decode::{FieldValidation, normalize};
use crate::{Schema, Type};
use compare::Comparison;
use managers::{Entry, Manager, Managers};
pub use scale::{managers_from_scale, managers_to_scale};
use serde_json::{Value, json};
pub use set::FieldSet;
use skiff_apimachinery::limits::{self, quoted};
use std::sync::LazyLock;

/// Who writes, and when.
#[derive(Clone, Debug)]
pub struct Writer<'a> {
    /// The field manager: the request's `fieldManager`, or the beginning of its user agent.
    pub manager: &'a str,
    /// The subresource that is written; empty for the object itself.
    pub subresource: &'a str,
    /// Now, in RFC 3339 with seconds.
    pub time: &'a str,
    /// Fields that this endpoint never changes, as `status` of the object itself. They are
    /// never owned through it.
    pub reset: &'a FieldSet,
}

/// A field that somebody else manages with another value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The other one, as upstream names it: `"kubectl" using apps/v1`.
    pub manager: String,
    /// The field's path: `.spec.replicas`.
    pub field: String,
}

/// Why fields cannot be managed or applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The object or its managed fields cannot be understood: 400.
    #[error("{0}")]
    Malformed(String),
    /// Others manage fields that would change: 409, with a cause for each.
    #[error("{}", conflict_message(.0))]
    Conflicts(Vec<Conflict>),
}

fn conflict_message(conflicts: &[Conflict]) -> String {
    if let [conflict] = conflicts {
        let Conflict { manager, field } = conflict;
        return format!("Apply failed with 1 conflict: conflict with {manager}: {field}");
    }
    let mut managers: Vec<&str> = conflicts.iter().map(|conflict| conflict.manager.as_str()).collect();
    managers.sort_unstable();
    managers.dedup();
    let mut lines = Vec::new();
    for manager in managers {
        lines.push(format!("conflicts with {manager}:"));
        let fields = conflicts.iter().filter(|conflict| conflict.manager == manager);
        lines.extend(fields.map(|conflict| format!("- {}", conflict.field)));
    }
    format!("Apply failed with {} conflicts: {}", conflicts.len(), lines.join("\n"))
}

/// Sets `metadata.managedFields` of an object that was created, updated or patched. `live` is
/// the object as it was before. What the client sent as managed fields counts if it is well-formed:
/// a single empty entry (`[{}]`) ends the tracking of an object.
pub fn track(
    live: Option<&Value>,
    new: &mut Value,
    schema: &Schema,
    writer: &Writer<'_>,
) -> Result<(), ApplyError> {
    check_limits(live, new)?;
    match live {
        Some(live) if same_spec::applies(live, new, writer) => same_spec::track(live, new, schema, writer),
        _ => track_whole(live, new, schema, writer),
    }
    check_limits(live, new)
}

/// Checks that an object's `metadata.managedFields` can be decoded.
pub fn check_managers(object: &Value) -> Result<(), ApplyError> {
    Managers::of(object).map(drop)
}

fn track_whole(live: Option<&Value>, new: &mut Value, schema: &Schema, writer: &Writer<'_>) {
    let sent = &new["metadata"]["managedFields"];
    let mut managers = if *sent == json!([{}]) && writer.subresource.is_empty() {
        Managers::default()
    } else {
        let sent = if writer.subresource.is_empty() {
            Managers::of(new).unwrap_or_default()
        } else {
            Managers::default()
        };
        let before = || live.map(Managers::of).and_then(Result::ok).unwrap_or_default();
        if sent.0.is_empty() { before() } else { sent }
    };
    clear(new);
    // An object that is not tracked stays so, until it is applied.
    if managers.0.is_empty() && live.is_some() {
        return;
    }
    match live {
        Some(live) => update(live, new, schema, writer, &mut managers),
        None => update(&nothing(schema), new, schema, writer, &mut managers),
    }
    managers.write(new);
}

/// Refuses a result beyond the limits, unless an earlier release stored the object so: its finalizers must be
/// removable.
fn check_limits(live: Option<&Value>, new: &Value) -> Result<(), ApplyError> {
    match limits::check(new) {
        Err(error) if live.is_none_or(|live| limits::check(live).is_ok()) => {
            Err(ApplyError::Malformed(format!("the object, with its defaults and managedFields, {error}")))
        }
        _ => Ok(()),
    }
}

/// The object before it was created.
fn nothing(schema: &Schema) -> Value {
    match zero(&schema.root) {
        Value::Null => json!({ "apiVersion": schema.gvk.api_version(), "kind": schema.gvk.kind }),
        zero => zero,
    }
}

/// Removes the managedFields, and returns them.
fn clear(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.shift_remove("managedFields")
}

fn without_managers(object: &Value) -> Value {
    let Value::Object(fields) = object else { return object.clone() };
    let copy = |(name, value): (&String, &Value)| match value {
        Value::Object(metadata) if name == "metadata" => {
            let others = metadata.iter().filter(|(name, _)| *name != "managedFields");
            (name.clone(), others.map(|(name, value)| (name.clone(), value.clone())).collect())
        }
        _ => (name.clone(), value.clone()),
    };
    fields.iter().map(copy).collect()
}

/// Fields that nobody manages: the server sets them, or they name the object.
static UNMANAGED: LazyLock<FieldSet> = LazyLock::new(|| {
    const METADATA: [&str; 9] = [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "clusterName",
        "generation",
        "managedFields",
        "resourceVersion",
    ];
    let paths = METADATA.map(|name| ["metadata", name]);
    let mut all: Vec<&[&str]> = vec![&["apiVersion"], &["kind"], &["metadata"]];
    all.extend(paths.iter().map(|path| path.as_slice()));
    FieldSet::of_names(&all)
});

/// Gives the changed fields to the writer, and takes them from everybody else.
fn update(old: &Value, new: &Value, schema: &Schema, writer: &Writer<'_>, managers: &mut Managers) {
    let compared = Comparison::without_managers(old, new, &schema.root).without(writer.reset);
    let changed = compared.changed();
    for entry in std::mem::take(&mut managers.0) {
        let fields = entry.fields.difference(&changed).difference(&compared.removed);
        managers.add(Entry { fields, ..entry });
    }
    let fields = changed.difference_with_below(writer.reset).difference(&UNMANAGED);
    if !fields.is_empty() {
        let manager = writer.manager(schema, false);
        let before = managers.take(&manager).map(|entry| entry.fields).unwrap_or_default();
        managers.add(Entry { manager, fields: fields.union(&before), time: Some(writer.time.into()) });
    }
    managers.cap();
}

impl Writer<'_> {
    fn manager(&self, schema: &Schema, applies: bool) -> Manager {
        let name = if self.manager.is_empty() { "unknown" } else { self.manager };
        let (api_version, subresource) = (schema.gvk.api_version(), self.subresource.into());
        Manager { name: name.into(), applies, api_version, subresource }
    }
}

/// Applies a configuration, as it was sent: not decoded by the schema, which would fill it in.
/// Returns the new object, with its managed fields; it equals `live` where nothing changed.
pub fn apply(
    live: Option<&Value>,
    configuration: &Value,
    schema: &Schema,
    writer: &Writer<'_>,
    force: bool,
) -> Result<Value, ApplyError> {
    if configuration["metadata"].get("managedFields").is_some_and(|sent| !sent.is_null()) {
        return Err(ApplyError::Malformed("metadata.managedFields must be nil".into()));
    }
    let configured = fields::configured(configuration, &schema.root)
        .map_err(|problems| ApplyError::Malformed(untyped(configuration, schema, &problems)))?;
    let mut managers = live.map_or_else(|| Ok(Managers::default()), Managers::of)?;
    let old = live.map_or_else(|| nothing(schema), without_managers);
    if managers.0.is_empty() && live.is_some() {
        let before = Writer { manager: "before-first-apply", ..writer.clone() };
        update(&nothing(schema), &old, schema, &before, &mut managers);
    }

    let me = writer.manager(schema, true);
    let last = managers.take(&me);
    let configured = configured.difference_with_below(writer.reset);
    let mut new = merge::merge(&old, configuration, &schema.root);
    if let Some(last) = &last {
        new = prune(&new, &last.fields, &configured, &managers, &schema.root);
    }
    let compared = Comparison::new(&old, &new, &schema.root).without(writer.reset);
    yield_fields(&old, &compared, schema, writer, force, &mut managers)?;

    let same = old == new;
    let mut new = normal(new, schema)?;
    let time = if same { last.and_then(|last| last.time) } else { Some(writer.time.into()) };
    managers.add(Entry { manager: me, fields: configured.difference(&UNMANAGED), time });
    last_applied::refresh(&mut new, configuration, writer);
    managers.write(&mut new);
    check_limits(live, &new)?;
    Ok(new)
}

/// Merges a configuration into an object, whoever manages its fields.
///
/// # Errors
/// It does not fit the schema, or replaces lists or objects as a whole, and with them what others have put in.
pub fn merged(live: &Value, configuration: &Value, schema: &Schema) -> Result<Value, ApplyError> {
    let wholes = fields::wholes(configuration, &schema.root)
        .map_err(|problems| ApplyError::Malformed(untyped(configuration, schema, &problems)))?;
    if !wholes.is_empty() {
        let why = format!("may not mutate atomic arrays, maps or structs: {}", wholes.join(", "));
        return Err(ApplyError::Malformed(why));
    }
    let merged = merge::merge(live, configuration, &schema.root);
    check_limits(Some(live), &merged)?;
    Ok(merged)
}

/// What upstream says of a configuration that does not fit the schema.
fn untyped(configuration: &Value, schema: &Schema, problems: &[String]) -> String {
    let name = |part: &str| configuration["metadata"][part].as_str().unwrap_or_default().to_owned();
    // The message may end up in a log or an Event, so unlike upstream's it has none of a Secret's values.
    let is_secret = schema.gvk.group.is_empty() && schema.gvk.kind == "Secret";
    let shown =
        |problem| str::split_once(problem, ", got ").filter(|_| is_secret).map_or(problem, |(head, _)| head);
    let problems: Vec<&str> = problems.iter().map(String::as_str).map(shown).collect();
    let problems = match problems.as_slice() {
        [problem] => (*problem).to_owned(),
        problems => format!("errors:\n  {}", problems.join("\n  ")),
    };
    let (namespace, name) = (name("namespace"), name("name"));
    format!("failed to create typed patch object ({namespace}/{name}; {}): {problems}", schema.gvk)
}

/// Removes what the manager applied last time and not now, unless somebody else manages it.
fn prune(merged: &Value, last: &FieldSet, now: &FieldSet, others: &Managers, ty: &Type) -> Value {
    let last = last.with_named(ty);
    let managed = others.0.iter().fold(now.clone(), |all, entry| all.union(&entry.fields)).with_named(ty);
    let all = fields::fields_of(merged, ty).with_named(ty);
    // What is left without the last configuration, and with what others manage.
    let rest = fields::fields_of(&merge::remove(merged, &last, ty), ty).with_named(ty);
    let pruned = merge::remove(merged, &all.difference(&rest.union(&managed)), ty);
    // What went with it, but was never in the configuration, stays.
    let pruned = fields::fields_of(&pruned, ty).with_named(ty);
    merge::remove(merged, &all.difference(&pruned).intersection(&last), ty)
}

/// Takes changed fields from other managers; without force, theirs are conflicts.
fn yield_fields(
    old: &Value,
    compared: &Comparison,
    schema: &Schema,
    writer: &Writer<'_>,
    force: bool,
    managers: &mut Managers,
) -> Result<(), ApplyError> {
    let changed = compared.changed();
    let taken = |entry: &Entry| entry.fields.intersection(&changed);
    if !force {
        let allowed = last_applied::fields(old, schema, writer);
        let conflicts = managers.0.iter().flat_map(|entry| {
            let manager = quoted(&entry.manager);
            let fields = taken(entry).difference(&allowed).leaves();
            fields.into_iter().map(move |field| Conflict { manager: manager.clone(), field })
        });
        let conflicts: Vec<_> = conflicts.take(limits::CAUSES).collect();
        if !conflicts.is_empty() {
            return Err(ApplyError::Conflicts(conflicts));
        }
    }
    for entry in std::mem::take(&mut managers.0) {
        let fields = entry.fields.difference(&taken(&entry)).difference(&compared.removed);
        managers.add(Entry { fields, ..entry });
    }
    Ok(())
}

/// The object as the server writes it.
fn normal(mut object: Value, schema: &Schema) -> Result<Value, ApplyError> {
    normalize(&mut object, schema, FieldValidation::Ignore)
        .map_err(|error| ApplyError::Malformed(error.to_string()))?;
    Ok(object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Schemas;

    #[test]
    fn what_is_merged_replaces_nothing_as_a_whole() {
        let schema = Schemas::builtin().get("", "v1", "Pod").unwrap();
        let live = json!({ "spec": { "nodeSelector": { "disk": "fast" }, "containers": [{ "name": "a" }] } });
        let more = json!({ "spec": { "containers": [{ "name": "a", "image": "b" }] } });
        let merged_with = merged(&live, &more, schema).unwrap();
        assert_eq!(merged_with["spec"]["containers"], json!([{ "name": "a", "image": "b" }]));
        let other = json!({ "spec": { "nodeSelector": { "zone": "a" } } });
        let refused = merged(&live, &other, schema).unwrap_err().to_string();
        assert_eq!(refused, "may not mutate atomic arrays, maps or structs: .spec.nodeSelector");
    }
}
