//! Pages of ListObjectsV2 and ListMultipartUploads, decoded as minio-go decodes them.

use chrono::{DateTime, Utc};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// Parameters of a query.
pub(super) type Query = Vec<(&'static str, String)>;

/// One page of a listing.
pub(super) trait Page: DeserializeOwned {
    type Item;

    /// Its items with decoded keys, and the query for the next page, if any.
    fn open(self) -> (Vec<Self::Item>, Option<Query>);
}

/// An object.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Object {
    pub(super) key: String,
    pub(super) size: u64,
    pub(super) last_modified: DateTime<Utc>,
    #[serde(rename = "ETag", default)]
    pub(super) e_tag: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Objects {
    contents: Vec<Object>,
    encoding_type: Encoding,
    is_truncated: bool,
    next_continuation_token: String,
    next_marker: String,
}

impl Page for Objects {
    type Item = Object;

    fn open(mut self) -> (Vec<Object>, Option<Query>) {
        for object in &mut self.contents {
            object.key = self.encoding_type.decode(&object.key);
        }
        let next = if !self.next_continuation_token.is_empty() {
            // Opaque: it is never encoded.
            Some(vec![("continuation-token", self.next_continuation_token)])
        } else if self.is_truncated {
            // A service that supports only ListObjects v1.
            let marker = match (self.next_marker.as_str(), self.contents.last()) {
                ("", Some(last)) => last.key.clone(),
                (marker, _) => self.encoding_type.decode(marker),
            };
            Some(vec![("marker", marker)])
        } else {
            None
        };
        (self.contents, next)
    }
}

/// An incomplete upload.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Upload {
    pub(super) key: String,
    pub(super) upload_id: String,
    pub(super) initiated: DateTime<Utc>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Uploads {
    upload: Vec<Upload>,
    encoding_type: Encoding,
    is_truncated: bool,
    next_key_marker: String,
    next_upload_id_marker: String,
}

impl Page for Uploads {
    type Item = Upload;

    fn open(mut self) -> (Vec<Upload>, Option<Query>) {
        for upload in &mut self.upload {
            upload.key = self.encoding_type.decode(&upload.key);
        }
        let next = self.is_truncated.then(|| {
            let key = self.encoding_type.decode(&self.next_key_marker);
            vec![("key-marker", key), ("upload-id-marker", self.next_upload_id_marker)]
        });
        (self.upload, next)
    }
}

/// A response's `EncodingType`. A service that ignores the parameter omits it.
#[derive(Debug, Default, Deserialize)]
#[serde(transparent)]
struct Encoding(String);

impl Encoding {
    fn decode(&self, text: &str) -> String {
        if !self.0.eq_ignore_ascii_case("url") {
            return text.to_owned();
        }
        // As in a form: Amazon writes a space as `+`, and every service a plus as `%2B`.
        percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "<EncodingType>url</EncodingType>";

    fn open<P: Page>(body: &str) -> (Vec<P::Item>, Option<Query>) {
        quick_xml::de::from_str::<P>(&format!("<Result>{body}</Result>")).unwrap().open()
    }

    fn object(key: &str) -> String {
        format!(
            "<Contents><Key>{key}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    }

    #[test]
    fn keys_are_decoded_only_where_the_answer_says_so() {
        let object = object("a+b%2Bc%20%C3%A4%2Fname");
        assert_eq!(open::<Objects>(&format!("{object}{URL}")).0[0].key, "a b+c ä/name");
        assert_eq!(open::<Objects>(&object).0[0].key, "a+b%2Bc%20%C3%A4%2Fname");
    }

    #[test]
    fn markers_are_decoded_and_tokens_are_not() {
        let next = |more: &str| open::<Objects>(&format!("{URL}{}{more}", object("f%2Fa"))).1;
        let truncated = "<IsTruncated>true</IsTruncated>";
        let one = |name, value: &str| Some(vec![(name, value.to_owned())]);
        assert_eq!(next("<IsTruncated>false</IsTruncated><NextContinuationToken/>"), None);
        let token = format!("{truncated}<NextContinuationToken>x+%2F=</NextContinuationToken>");
        assert_eq!(next(&token), one("continuation-token", "x+%2F="));
        assert_eq!(next(&format!("{truncated}<NextMarker>f%2Fb%2F</NextMarker>")), one("marker", "f/b/"));
        assert_eq!(next(truncated), one("marker", "f/a"));
    }

    #[test]
    fn unfinished_uploads_are_decoded_too() {
        let (uploads, next) = open::<Uploads>(&format!(
            "{URL}<IsTruncated>true</IsTruncated><NextKeyMarker>f%2Fa</NextKeyMarker><NextUploadIdMarker>1+2\
             </NextUploadIdMarker><Upload><Key>f%2Fa</Key><UploadId>1+2</UploadId>\
             <Initiated>2026-01-01T00:00:00Z</Initiated></Upload>"
        ));
        assert_eq!((uploads[0].key.as_str(), uploads[0].upload_id.as_str()), ("f/a", "1+2"));
        assert_eq!(
            next,
            Some(vec![("key-marker", "f/a".to_owned()), ("upload-id-marker", "1+2".to_owned())])
        );
    }
}
