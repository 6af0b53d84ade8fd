//! The parameters of `/containerLogs`.
//!
//! Upstream: `PodLogOptions` and `ValidatePodLogOptions`.

use std::fmt::Display;
use std::str::FromStr;

use http::StatusCode;
use skiff_kube::jiff::{SignedDuration, Timestamp};

use super::decoder::Filter;
use crate::request::Query;
use crate::response::{HttpError, Result};

pub(super) struct LogOptions {
    pub(super) follow: bool,
    pub(super) previous: bool,
    pub(super) tail_lines: Option<u64>,
    pub(super) limit_bytes: Option<u64>,
    pub(super) filter: Filter,
}

fn invalid(message: impl Display) -> HttpError {
    HttpError::new(StatusCode::UNPROCESSABLE_ENTITY, message)
}

fn parse<T: FromStr<Err: Display>>(query: &Query, name: &'static str) -> Result<Option<T>> {
    let parse = |text: &str| {
        text.parse().map_err(|e| HttpError::bad_request(format!("invalid {name} {text:?}: {e}")))
    };
    query.get(name).filter(|text| !text.is_empty()).map(parse).transpose()
}

fn at_least(query: &Query, name: &'static str, least: i64) -> Result<Option<i64>> {
    match parse(query, name)? {
        Some(number) if number < least => Err(invalid(format!("{name} must be at least {least}"))),
        number => Ok(number),
    }
}

impl LogOptions {
    pub(super) fn parse(query: &Query) -> Result<LogOptions> {
        // `tail` is the older name.
        let tail_lines = match query.get("tail") {
            Some("all") => None,
            None | Some("") => at_least(query, "tailLines", 0)?,
            Some(_) => at_least(query, "tail", 0)?,
        };
        let since = match (at_least(query, "sinceSeconds", 1)?, parse::<Timestamp>(query, "sinceTime")?) {
            (Some(_), Some(_)) => {
                return Err(invalid("at most one of sinceTime or sinceSeconds may be specified"));
            }
            (Some(seconds), None) => Timestamp::now().checked_sub(SignedDuration::from_secs(seconds)).ok(),
            (None, time) => time,
        };
        let (stdout, stderr) = match query.get("stream") {
            None | Some("" | "All") => (true, true),
            Some("Stdout") => (true, false),
            Some("Stderr") => (false, true),
            Some(other) => {
                return Err(invalid(format!("stream must be All, Stdout or Stderr, not {other:?}")));
            }
        };
        if tail_lines.is_some() && !(stdout && stderr) {
            return Err(invalid("tailLines cannot be combined with a single stream"));
        }
        Ok(LogOptions {
            follow: query.flag("follow"),
            previous: query.flag("previous"),
            tail_lines: tail_lines.map(i64::unsigned_abs),
            limit_bytes: at_least(query, "limitBytes", 1)?.map(i64::unsigned_abs),
            filter: Filter { since, timestamps: query.flag("timestamps"), stdout, stderr },
        })
    }
}
