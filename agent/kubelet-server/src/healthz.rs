//! `/healthz` and its checks.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/healthz`.

use crate::Host;
use crate::request::Query;
use crate::response::{HttpError, Result, TEXT, whole};

/// `ping` and `log` pass whenever the server answers: logging is synchronous, with no flush to get stuck.
fn checks(host: &dyn Host) -> [(&'static str, std::result::Result<(), String>); 3] {
    [("ping", Ok(())), ("log", Ok(())), ("syncloop", host.health())]
}

pub(crate) fn all(host: &dyn Host, query: &Query) -> Result {
    let (mut report, mut failed) = (String::new(), false);
    for (name, result) in checks(host) {
        report += &if query.all("exclude").any(|excluded| excluded == name) {
            format!("[+]{name} excluded: ok\n")
        } else if result.is_ok() {
            format!("[+]{name} ok\n")
        } else {
            failed = true;
            format!("[-]{name} failed: reason withheld\n")
        };
    }
    if failed {
        Err(HttpError::internal(report + "healthz check failed\n"))
    } else if query.get("verbose").is_some() {
        Ok(whole(TEXT, report + "healthz check passed\n"))
    } else {
        Ok(whole(TEXT, "ok"))
    }
}

pub(crate) fn one(host: &dyn Host, check: &str) -> Result {
    let (_, result) =
        checks(host).into_iter().find(|(name, _)| *name == check).ok_or_else(HttpError::no_route)?;
    result.map_err(|reason| HttpError::internal(format!("internal server error: {reason}\n")))?;
    Ok(whole(TEXT, "ok"))
}
