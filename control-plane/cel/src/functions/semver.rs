//! Semantic versions (semver.org); the comparison functions are in `quantity.rs`. Upstream:
//! `k8s.io/apiserver/pkg/cel/library` (`SemverLib`).

use semver::Version;

use super::{Function, method, plain, text};
use crate::fault::Fault;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    plain("semver", 1, |values, _| {
        let version = read(values)?.ok_or_else(|| Fault::new("invalid semantic version"))?;
        Ok(Value::Semver(version.into()))
    })
    .or(1),
    plain("isSemver", 1, |values, _| Ok(Value::Bool(read(values)?.is_some()))).or(1),
    method("major", 0, |values, _| part(values, |version| version.major)),
    method("minor", 0, |values, _| part(values, |version| version.minor)),
    method("patch", 0, |values, _| part(values, |version| version.patch)),
];

/// A version; where the second argument is true, also one that is written loosely: `v1.2`, `01.2.3`.
fn read(values: &[Value<'_>]) -> Result<Option<Version>, Fault> {
    let written = text(values, 0)?;
    let loosely = match values.get(1) {
        None => false,
        Some(Value::Bool(loosely)) => *loosely,
        Some(_) => return Err(Fault::no_overload()),
    };
    if !loosely {
        return Ok(Version::parse(written).ok());
    }
    let plain = written.trim().trim_start_matches('v');
    let end = plain.find(['-', '+']).unwrap_or(plain.len());
    let (numbers, rest) = plain.split_at(end);
    let mut parts: Vec<String> = Vec::new();
    for part in numbers.split('.').take(4) {
        let short = part.trim_start_matches('0');
        parts.push(if short.is_empty() && !part.is_empty() { "0".to_owned() } else { short.to_owned() });
    }
    while parts.len() < 3 {
        parts.push("0".to_owned());
    }
    Ok(Version::parse(&format!("{}{rest}", parts.join("."))).ok())
}

fn part<'a>(values: &[Value<'a>], part: fn(&Version) -> u64) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Semver(version) => Ok(Value::Int(i64::try_from(part(version)).unwrap_or(i64::MAX))),
        _ => Err(Fault::no_overload()),
    }
}
