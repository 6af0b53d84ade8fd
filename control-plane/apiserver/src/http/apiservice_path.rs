//! Which requests may be forwarded to an aggregated API server.

use axum::http::Method;

use super::request_info::RequestInfo;
use crate::error::{Error, Result};

/// # Errors
/// 400: the program could read another path than this server does, and so do what nobody was asked about. 405:
/// nothing does that.
pub(super) fn check(method: &Method, info: &RequestInfo) -> Result<()> {
    let mut parts = info.path.trim_matches('/').split('/');
    if parts.any(|part| matches!(part, "" | "." | "..") || part.contains('\\')) {
        return Err(Error::bad_request("a part of the path is empty, '.' or '..', or has a backslash"));
    }
    let only_reads = info.parts.is_empty() || info.verb == "watch";
    if info.verb.is_empty() || only_reads && !matches!(*method, Method::GET | Method::HEAD) {
        return Err(Error::method_not_allowed());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_could_be_read_in_two_ways_is_refused() {
        let refused = |method: Method, path: &str| {
            let info = RequestInfo::new(&method, &path.parse().expect("a URI")).expect("UTF-8");
            check(&method, &info).err().map(|error| error.code())
        };
        let own = "/apis/a.io/v1/namespaces/own";
        for path in ["/things/../../other/things", "//things", "/./things", "/things%5C..%5C..%5Cother"] {
            assert_eq!(refused(Method::GET, &format!("{own}{path}")), Some(400), "{path}");
        }
        assert_eq!(refused(Method::GET, &format!("{own}/things/..a")), None);
        for path in ["/apis/a.io/v1", "/openapi/v3/apis/a.io/v1", "/apis/a.io/v1/watch/things"] {
            assert_eq!(refused(Method::POST, path), Some(405), "{path} can only be read");
        }
    }
}
