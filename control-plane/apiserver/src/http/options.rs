//! Parses and validates the options of each verb: CreateOptions, UpdateOptions, PatchOptions, DeleteOptions and
//! ListOptions.
//!
//! Upstream: `k8s.io/apimachinery/pkg/apis/meta/v1/validation` and `meta/internalversion/validation`.

use axum::http::header::USER_AGENT;
use axum::http::request::Parts;
use serde_json::{Value, json};
use skiff_apimachinery::field::ErrorList;
use skiff_schema::FieldValidation;

use super::handlers::APPLY;
use super::path::{Parameters, Verb};
use super::{body, negotiate};
use crate::admission::verb::{WRITE_OPTIONS, set_options};
use crate::auth::User;
use crate::engine::DeleteOptions;
use crate::error::{Cause, Error, Result};
use crate::request::RequestContext;

/// The longest field manager, in bytes.
const MAX_MANAGER: usize = 128;
const MATCH: &str = "resourceVersionMatch";

/// The context of a request without options. Its field manager is the product of its user agent.
pub(super) fn context(user: User, parts: &Parts) -> RequestContext {
    let agent = parts.headers.get(USER_AGENT).map(|agent| String::from_utf8_lossy(agent.as_bytes()));
    let agent = agent.unwrap_or_default();
    let mut manager: String = agent.chars().take_while(|c| *c != '/').filter(|c| is_printable(*c)).collect();
    manager.truncate(manager.floor_char_boundary(MAX_MANAGER));
    if manager.is_empty() {
        manager.push_str("unknown");
    }
    RequestContext {
        user,
        manager,
        dry_run: false,
        validation: FieldValidation::Warn,
        warnings: Default::default(),
    }
}

/// Go's `unicode.IsPrint`: no control, format, private or unassigned character, and no space but ASCII's.
fn is_printable(c: char) -> bool {
    match c {
        ' '..='~' => true,
        // Rust escapes the same characters, and combining marks at the start of a string.
        _ => !c.is_whitespace() && format!("a{c}").escape_debug().count() == 2,
    }
}

/// Sets the options of a create, update or patch in its context. `content` is the media type of the body.
///
/// # Errors
/// 422 if they are invalid.
pub(super) fn write(
    ctx: &mut RequestContext,
    verb: Verb,
    parameters: &Parameters,
    content: &str,
) -> Result<()> {
    let (mut errors, manager) = (ErrorList::default(), parameters.get("fieldManager"));
    if verb == Verb::Patch && content == APPLY && manager.is_empty() {
        errors.required("fieldManager", "is required for apply patch");
    }
    if verb == Verb::Patch && content != APPLY && parameters.has("force") {
        errors.forbidden("force", "may not be specified for non-apply patch");
    }
    if manager.len() > MAX_MANAGER {
        errors.too_long("fieldManager", MAX_MANAGER);
    }
    for (position, c) in manager.char_indices().take(MAX_MANAGER).filter(|(_, c)| !is_printable(*c)) {
        let why = format!("invalid character U+{:04X} (at position {position})", u32::from(c));
        errors.invalid("fieldManager", manager, why);
    }
    if !manager.is_empty() {
        manager.clone_into(&mut ctx.manager);
    }
    ctx.dry_run = dry_run(&mut errors, &parameters.all("dryRun").collect::<Vec<_>>());
    match parameters.get("fieldValidation") {
        "" | "Warn" => ctx.validation = FieldValidation::Warn,
        "Ignore" => ctx.validation = FieldValidation::Ignore,
        "Strict" => ctx.validation = FieldValidation::Strict,
        other => errors.not_supported("fieldValidation", other, &["", "Ignore", "Strict", "Warn"]),
    }
    let sent = WRITE_OPTIONS.into_iter().filter(|name| !parameters.get(name).is_empty());
    set_options(ctx, sent.map(|name| (name.to_owned(), parameters.get(name).into())).collect());
    let kind = match verb {
        Verb::Create => "CreateOptions",
        Verb::Update => "UpdateOptions",
        _ => "PatchOptions",
    };
    check(kind, errors)
}

/// Whether the values of `dryRun` ask for a dry run.
fn dry_run(errors: &mut ErrorList, values: &[&str]) -> bool {
    if values.iter().any(|value| *value != "All") {
        errors.not_supported("dryRun", values, &["All"]);
    }
    !values.is_empty()
}

/// Parses DeleteOptions from the body, or else from the query. Also returns the response code for an object that
/// remains: 202 only with the legacy `orphanDependents=false`.
///
/// # Errors
/// 400 if they are malformed; 422 if they are invalid.
pub(super) fn delete(
    ctx: &mut RequestContext,
    parameters: &Parameters,
    content: &str,
    body: &[u8],
) -> Result<(DeleteOptions, u16)> {
    let options =
        if body.is_empty() { delete_from_query(parameters)? } else { delete_from_body(content, body)? };
    let mut errors = ErrorList::default();
    if let Some(policy) = options["propagationPolicy"].as_str() {
        if options["orphanDependents"].is_boolean() {
            errors.invalid(
                "propagationPolicy",
                policy,
                "orphanDependents and deletionPropagation cannot be both set",
            );
        }
        if !matches!(policy, "Foreground" | "Background" | "Orphan") {
            errors.not_supported("propagationPolicy", policy, &["Foreground", "Background", "Orphan", "nil"]);
        }
    }
    // Upstream ignores the query beside a body, and so deletes what a client only meant to try.
    let in_body = options["dryRun"].as_array().into_iter().flatten().filter_map(Value::as_str);
    ctx.dry_run = dry_run(&mut errors, &in_body.chain(parameters.all("dryRun")).collect::<Vec<_>>());
    check("DeleteOptions", errors)?;
    set_options(ctx, options.as_object().cloned().unwrap_or_default());
    Ok((DeleteOptions::from_object(&options)?, if options["orphanDependents"] == false { 202 } else { 200 }))
}

fn delete_from_body(content: &str, body: &[u8]) -> Result<Value> {
    // Clients send the apiVersion of the deleted object, so it is ignored.
    let schema = crate::scheme::schema("", "v1", "DeleteOptions")?;
    match content {
        negotiate::PROTOBUF => body::binary(body, &schema.gvk),
        _ if body.trim_ascii() == b"null" => Ok(json!({})),
        _ => body::options(content, body, schema),
    }
}

fn delete_from_query(parameters: &Parameters) -> Result<Value> {
    let text = |name| parameters.has(name).then(|| parameters.get(name));
    let given = ["uid", "resourceVersion"].into_iter().filter_map(|name| Some((name, text(name)?)));
    let preconditions = Some(Value::from_iter(given)).filter(|given| *given != json!({}));
    Ok(json!({
        "gracePeriodSeconds": text("gracePeriodSeconds").map(|_| parameters.number("gracePeriodSeconds")).transpose()?,
        "orphanDependents": text("orphanDependents").map(|_| parameters.is_on("orphanDependents")),
        "propagationPolicy": text("propagationPolicy"),
        "preconditions": preconditions,
    }))
}

/// Validates the ListOptions of a list, a deletecollection or a watch.
///
/// # Errors
/// 400 if they are malformed; 422 if they are invalid.
pub(super) fn list(parameters: &Parameters, is_watch: bool) -> Result<()> {
    parameters.number("limit")?;
    parameters.number("timeoutSeconds")?;
    let (mut errors, matching) = (ErrorList::default(), parameters.get(MATCH));
    let (version, sends_initial) = (parameters.get("resourceVersion"), parameters.has("sendInitialEvents"));
    if is_watch && sends_initial && matching != "NotOlderThan" {
        errors.forbidden(MATCH, "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan");
    }
    if !matching.is_empty() {
        if is_watch && !sends_initial {
            errors.forbidden(
                MATCH,
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            );
        }
        if is_watch {
            errors.one_of(MATCH, matching, &["NotOlderThan"]);
        } else if version.is_empty() {
            errors.forbidden(MATCH, "resourceVersionMatch is forbidden unless resourceVersion is provided");
        }
        if !parameters.get("continue").is_empty() {
            errors.forbidden(MATCH, "resourceVersionMatch is forbidden when continue is provided");
        }
    }
    if !is_watch {
        errors.one_of(MATCH, matching, &["Exact", "NotOlderThan", ""]);
        if matching == "Exact" && version == "0" {
            errors.forbidden(MATCH, "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"");
        }
        if sends_initial {
            errors.forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list");
        }
    }
    check("ListOptions", errors)
}

fn check(kind: &str, errors: ErrorList) -> Result<()> {
    let causes: Vec<Cause> = errors.into_iter().map(Cause::from).collect();
    if causes.is_empty() { Ok(()) } else { Err(Error::invalid_kind("meta.k8s.io", kind, "", &causes)) }
}
