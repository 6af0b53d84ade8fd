//! Content negotiation by `Accept` and `Content-Type`.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/handlers/negotiation`.

use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE};

use crate::error::{Error, Result};
use crate::request::Target;
use crate::resource::SubresourceKind;

pub(super) const JSON: &str = "application/json";
pub(super) const YAML: &str = "application/yaml";
pub(super) const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
pub(super) const META_V1: &str = "meta.k8s.io/v1";
pub(super) const META_V1BETA1: &str = "meta.k8s.io/v1beta1";
/// The supported media types, for error messages.
pub(super) const SERVED: &str = "application/json, application/yaml, application/vnd.kubernetes.protobuf";

/// The media type of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Media {
    Json,
    Yaml,
    Protobuf,
}

/// The representation of an object, by the `as` parameter of `Accept`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Representation {
    /// The object itself.
    Whole,
    /// A Table, in this version of `meta.k8s.io`.
    Table(&'static str),
    /// PartialObjectMetadata.
    Metadata(&'static str),
}

/// The negotiated media type and representation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ResponseFormat {
    pub(super) media: Media,
    pub(super) form: Representation,
}

impl ResponseFormat {
    /// Plain JSON.
    pub(super) const PLAIN: ResponseFormat =
        ResponseFormat { media: Media::Json, form: Representation::Whole };

    /// The supported format that `Accept` prefers.
    ///
    /// # Errors
    /// 406 if there is none.
    pub(super) fn wanted(headers: &HeaderMap) -> Result<ResponseFormat> {
        ResponseFormat::first(headers, |_| true)
    }

    /// The same among the formats of a resource: of custom resources only the metadata has a protobuf encoding, and
    /// a body that is not stored has no Table.
    ///
    /// # Errors
    /// 406 if there is none.
    pub(super) fn about(target: &Target, headers: &HeaderMap) -> Result<ResponseFormat> {
        let (resource, part) = (&target.resource, target.part.as_ref().map(|part| part.part));
        ResponseFormat::first(headers, |answer| match (answer.media, answer.form) {
            (Media::Protobuf, Representation::Whole) => resource.custom.is_none(),
            (_, Representation::Table(_)) => {
                part.map_or(&*resource.verbs, |part| SubresourceKind::verbs(part)) != ["create"]
            }
            _ => true,
        })
    }

    fn first(headers: &HeaderMap, is_served: impl Fn(&ResponseFormat) -> bool) -> Result<ResponseFormat> {
        let mut wanted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).peekable();
        if wanted.peek().is_none() {
            return Ok(ResponseFormat::PLAIN);
        }
        let clauses = wanted.flat_map(|value| value.split(','));
        let served = clauses.filter_map(|text| Some((clause(text).filter(&is_served)?, quality(text))));
        // Of equal elements, `min_by` returns the first.
        let best = served.min_by(|(_, one), (_, other)| other.total_cmp(one));
        best.map(|(format, _)| format).ok_or_else(|| Error::not_acceptable(SERVED))
    }

    /// The value of `Content-Type`.
    pub(super) fn content_type(self, watches: bool) -> &'static str {
        match (self.media, watches) {
            (Media::Protobuf, true) => "application/vnd.kubernetes.protobuf;stream=watch",
            (Media::Protobuf, false) => PROTOBUF,
            (Media::Yaml, _) => YAML,
            (Media::Json, _) => JSON,
        }
    }
}

fn clause(clause: &str) -> Option<ResponseFormat> {
    let (media, parameters) = parts(clause);
    let parameter =
        |name: &str| parameters.clone().find(|(key, _)| *key == name).map_or("", |(_, value)| value);
    let media = match media {
        JSON | "*/*" | "application/*" => Media::Json,
        YAML | "application/x-yaml" | "text/yaml" => Media::Yaml,
        PROTOBUF => Media::Protobuf,
        _ => return None,
    };
    let version = match parameter("v") {
        "v1beta1" => Some(META_V1BETA1),
        "v1" => Some(META_V1),
        _ => None,
    };
    let form = match (parameter("as"), version.filter(|_| parameter("g") == "meta.k8s.io")) {
        ("", _) if parameter("g").is_empty() && parameter("v").is_empty() => Representation::Whole,
        // Tables have no protobuf encoding.
        ("Table", Some(version)) if media != Media::Protobuf => Representation::Table(version),
        ("PartialObjectMetadata", Some(version)) => Representation::Metadata(version),
        // That of v1beta1 has other field numbers than any other list.
        ("PartialObjectMetadataList", Some(version)) if media != Media::Protobuf || version == META_V1 => {
            Representation::Metadata(version)
        }
        _ => return None,
    };
    Some(ResponseFormat { media, form })
}

/// The parameter `q` of a clause.
fn quality(clause: &str) -> f32 {
    parts(clause).1.find(|(key, _)| *key == "q").and_then(|(_, value)| value.parse().ok()).unwrap_or(1.0)
}

/// A media type, and its parameters.
fn parts(text: &str) -> (&str, impl Iterator<Item = (&str, &str)> + Clone) {
    let mut parts = text.split(';').map(str::trim);
    let media = parts.next().unwrap_or_default();
    (media, parts.map(|part| part.split_once('=').unwrap_or((part, ""))))
}

/// The media type of a request body, without parameters; JSON by default.
pub(super) fn content_type(headers: &HeaderMap) -> &str {
    let text = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or(JSON);
    match parts(text).0 {
        "" => JSON,
        media => media,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_form_that_there_is_is_taken() {
        let wanted = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, text.parse().unwrap());
            ResponseFormat::wanted(&headers).map_err(|error| error.code())
        };
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        let table = Representation::Table("meta.k8s.io/v1");
        assert_eq!(wanted(kubectl), Ok(ResponseFormat { media: Media::Json, form: table }));
        let client_go = "application/vnd.kubernetes.protobuf,application/json";
        assert_eq!(wanted(client_go).map(|answer| answer.media), Ok(Media::Protobuf));
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json";
        assert_eq!(
            wanted(metadata),
            Ok(ResponseFormat { media: Media::Protobuf, form: Representation::Metadata("meta.k8s.io/v1") })
        );
        assert_eq!(wanted("text/html, */*;q=0.8"), Ok(ResponseFormat::PLAIN));
        assert_eq!(wanted("application/yaml;q=0.5, application/json"), Ok(ResponseFormat::PLAIN));
        assert_eq!(wanted("text/html"), Err(406));
    }
}
