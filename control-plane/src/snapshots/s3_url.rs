//! `s3://BUCKET/FOLDER/NAME`, as `skiff etcd-snapshot save` and `ls` print it.

/// Where a snapshot is. Its parts are not percent-encoded, as with the AWS CLI.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct S3Url<'a> {
    /// The bucket name.
    pub bucket: &'a str,
    /// The key prefix; may be empty.
    pub folder: &'a str,
    /// The snapshot name.
    pub name: &'a str,
}

/// An `s3://` URL that lacks a part.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} does not name a snapshot: expected s3://BUCKET/NAME or s3://BUCKET/FOLDER/NAME, where NAME may be newest"
)]
pub struct IncompleteS3Url(String);

impl<'a> S3Url<'a> {
    /// `None` if the text is not an `s3://` URL.
    pub fn parse(text: &'a str) -> Result<Option<Self>, IncompleteS3Url> {
        let Some((_, rest)) = text.split_once("://").filter(|(scheme, _)| scheme.eq_ignore_ascii_case("s3"))
        else {
            return Ok(None);
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let (folder, name) = key.rsplit_once('/').unwrap_or(("", key));
        if bucket.is_empty() || name.is_empty() {
            return Err(IncompleteS3Url(text.to_owned()));
        }
        Ok(Some(S3Url { bucket, folder, name }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_bucket_a_name_and_perhaps_a_folder() {
        let parts = |text| S3Url::parse(text).unwrap().map(|url| [url.bucket, url.folder, url.name]);
        assert_eq!(parts("s3://b/n"), Some(["b", "", "n"]));
        assert_eq!(parts("S3://b/my a/b%20/n"), Some(["b", "my a/b%20", "n"]));
        assert_eq!((parts("n"), parts("file:///n")), (None, None));
        for text in ["s3://", "s3://b", "s3://b/f/", "s3:///n"] {
            assert!(S3Url::parse(text).is_err(), "{text}");
        }
    }
}
