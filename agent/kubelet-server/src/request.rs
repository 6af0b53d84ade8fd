//! The path and the query of a request, decoded once for both authorization and routing.

use http::Uri;
use percent_encoding::percent_decode_str;

use crate::response::{HttpError, Result};

pub(crate) type Request = http::Request<hyper::body::Incoming>;

fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    Ok(decoded.map_err(|_| HttpError::bad_request("the URL is not UTF-8"))?.into_owned())
}

/// The segments of the path, none of which can name another directory than a child.
pub(crate) fn segments(uri: &Uri) -> Result<Vec<String>> {
    let segment = |raw| match decode(raw)? {
        name if name == "." || name == ".." || name.contains(['/', '\0']) => {
            Err(HttpError::bad_request(format!("invalid URL path segment {name:?}")))
        }
        name => Ok(name),
    };
    uri.path().split('/').filter(|raw| !raw.is_empty()).map(segment).collect()
}

/// The parameters, in their order.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn parse(uri: &Uri) -> Result<Query> {
        let pair = |pair: &str| {
            let pair = pair.replace('+', " ");
            let (name, value) = pair.split_once('=').unwrap_or((&pair, ""));
            Ok((decode(name)?, decode(value)?))
        };
        uri.query().unwrap_or_default().split_terminator('&').map(pair).collect::<Result<_>>().map(Query)
    }

    pub(crate) fn into_pairs(self) -> Vec<(String, String)> {
        self.0
    }

    pub(crate) fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }

    /// As upstream decodes options: anything but `0` and `false` is true.
    pub(crate) fn flag(&self, name: &'static str) -> bool {
        self.get(name).is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }
}
