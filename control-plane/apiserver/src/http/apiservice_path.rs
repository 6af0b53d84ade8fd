//! Which requests may be forwarded to an aggregated API server.

use axum::http::Method;

use super::request_info::RequestInfo;
use crate::error::{Error, Result};

/// Checks that a request is safe to forward.
///
/// # Errors
/// 400 if the backend could parse the path differently, and so serve something that was not authorized; 405 for a
/// method that the path does not support.
pub(super) fn check(method: &Method, info: &RequestInfo) -> Result<()> {
    let mut parts = info.path.trim_matches('/').split('/');
    if parts.any(|part| matches!(part, "" | "." | "..") || part.contains('\\')) {
        return Err(Error::bad_request("a path segment is empty, '.' or '..', or contains a backslash"));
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
