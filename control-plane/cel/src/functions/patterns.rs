//! RE2-style regular expressions, which match in time linear in the input. Upstream:
//! `k8s.io/apiserver/pkg/cel/library` (`Regex`).

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use regex::{Regex, RegexBuilder};
use skiff_apimachinery::limits;
use skiff_schema::validate::re2;

use super::{Function, int, method, plain, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    method("matches", 1, matches),
    plain("matches", 2, matches),
    method("find", 1, find),
    method("findAll", 1, find_all).or(1),
];

/// Compiled patterns that are kept, and how long their texts may be.
const KEPT: usize = 64;
const KEPT_BYTES: usize = 1024;
/// What compiling a pattern costs: a small one, a large one, and each byte of its text.
const COST: usize = 1000;
const LARGE_COST: usize = 50_000;
const BYTE_COST: usize = 50;

static COMPILED: LazyLock<Mutex<HashMap<String, Arc<Regex>>>> = LazyLock::new(Mutex::default);

/// A pattern, ready to be used.
fn pattern(text: &str, budget: &Budget) -> Result<Arc<Regex>, Fault> {
    if let Some(known) = COMPILED.lock().get(text) {
        return Ok(known.clone());
    }
    budget.pay(COST + text.len().saturating_mul(BYTE_COST))?;
    // A stored rule may have a pattern that only the `regex` crate accepts.
    let translated = re2::translate(text);
    let compile = |bytes| RegexBuilder::new(translated.as_deref().unwrap_or(text)).size_limit(bytes).build();
    let compiled = match compile(limits::PATTERN_BYTES / 32) {
        Err(regex::Error::CompiledTooBig(_)) => {
            budget.pay(LARGE_COST)?;
            compile(limits::PATTERN_BYTES)
        }
        compiled => compiled,
    };
    let compiled = Arc::new(compiled.map_err(|error| match &translated {
        Ok(_) => Fault::new(format!("error parsing regexp: {error}")),
        Err(error) => Fault::new(error.to_string()),
    })?);
    if text.len() > KEPT_BYTES {
        return Ok(compiled);
    }
    let mut all = COMPILED.lock();
    if all.len() >= KEPT {
        all.clear();
    }
    all.insert(text.to_owned(), compiled.clone());
    Ok(compiled)
}

/// The text, once it is paid for, and the pattern.
fn prepared<'v>(values: &'v [Value<'_>], budget: &Budget) -> Result<(&'v str, Arc<Regex>), Fault> {
    let (whole, by) = (text(values, 0)?, text(values, 1)?);
    // Each character may be looked at for every part of the pattern.
    budget.pay(whole.len().saturating_mul(by.len() / 4 + 1) / 8 + 1)?;
    Ok((whole, pattern(by, budget)?))
}

fn matches<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let (text, pattern) = prepared(values, budget)?;
    Ok(Value::Bool(pattern.is_match(text)))
}

fn find<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let (text, pattern) = prepared(values, budget)?;
    let found = pattern.find(text).map_or("", |found| found.as_str());
    Ok(Value::Text(found.to_owned().into()))
}

fn find_all<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let (text, pattern) = prepared(values, budget)?;
    let most = match values.get(2) {
        Some(_) => usize::try_from(int(values, 2)?).unwrap_or(usize::MAX),
        None => usize::MAX,
    };
    budget.pay(text.len())?;
    let found = pattern.find_iter(text).take(most.min(limits::VALUES + 1));
    Ok(Value::list(found.map(|found| Value::Text(found.as_str().to_owned().into())).collect()))
}

/// Whether RE2 rejects a pattern.
pub(crate) fn is_malformed(pattern: &str) -> bool {
    re2::translate(pattern).is_err()
}
