//! What providers require and refuse: Object Lock, narrow keys, archives and throttling.

use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::{StreamExt, TryStreamExt};
use md5::{Digest, Md5};
use skiff_backup::envelope::Compression;
use skiff_backup::place::{Backend, Bucket, BucketConfig};
use skiff_backup::{Info, Silent};

use crate::mock::Mock;
use crate::support::*;

/// A bucket with the snapshot `first`.
struct Fixture {
    mock: Mock,
    bucket: Arc<dyn Backend>,
    first: Info,
}

impl Fixture {
    async fn start() -> Fixture {
        let (mock, store) = (Mock::start().await, store().await);
        let bucket = bucket(config(mock.port));
        let saved =
            over([bucket.clone()]).save(store.as_ref(), &save("first", Compression::None), &Silent).await;
        Fixture { mock, bucket, first: saved.unwrap().kept.remove(0) }
    }

    async fn write(&self, name: &str, size: usize) -> Result<Info, String> {
        let info = Info { name: name.to_owned(), size: size as u64, ..self.first.clone() };
        let content = futures::stream::iter([Ok(vec![7; size].into())]).boxed();
        self.bucket
            .write(name, content, Box::pin(async { Ok(info) }))
            .await
            .map_err(|error| error.to_string())
    }

    async fn read(&self) -> Result<usize, String> {
        let pieces = async { self.bucket.read("first").await?.try_collect::<Vec<_>>().await };
        pieces.await.map(|pieces| pieces.concat().len()).map_err(|error| error.to_string())
    }
}

#[tokio::test]
async fn object_lock_gets_a_signed_md5_with_every_put_and_keeps_its_versions() {
    let fixture = Fixture::start().await;
    fixture.mock.refuse(|request| {
        let has_md5 = request.headers.get("content-md5")
            == Some(&BASE64_STANDARD.encode(Md5::digest(&request.body)))
            && request.headers["authorization"].contains("content-md5;");
        let needs_md5 = request.method == "PUT" || request.query.contains_key("delete");
        let is_unsupported = request.headers.keys().any(|name| name.contains("checksum"));
        (needs_md5 && !has_md5 || is_unsupported || request.query.contains_key("versionId"))
            .then_some((400, "<Code>InvalidRequest</Code>"))
    });
    fixture.write("small", 9).await.unwrap();
    fixture.write("parts", Bucket::PART + 9).await.unwrap();
    fixture.bucket.delete("first").await.unwrap();

    fixture.mock.refuse(|request| {
        (request.method == "POST" && request.query.contains_key("uploadId"))
            .then_some((200, "<Code>InvalidPart</Code>"))
    });
    let error = fixture.write("late", Bucket::PART).await.unwrap_err();
    assert!(error.contains("InvalidPart"), "{error}");
}

#[tokio::test]
async fn unreadable_objects_are_listed_and_never_replaced() {
    for (methods, error, shown) in [
        ("GET HEAD", "<Code>AccessDenied</Code>", "403 Forbidden: AccessDenied"),
        ("GET", "<Code>InvalidObjectState</Code>", "InvalidObjectState (the object is archived"),
    ] {
        let fixture = Fixture::start().await;
        fixture.mock.refuse(move |request| {
            (methods.contains(&request.method) && !request.key.is_empty()).then_some((403, error))
        });
        fixture.write("fir", 9).await.unwrap();
        assert!(fixture.write("first", 9).await.unwrap_err().contains("already exists"));
        let mut entries = fixture.bucket.entries().await.unwrap();
        entries.extend(fixture.bucket.entry("first").await.unwrap());
        let mut reasons: Vec<_> = entries.into_iter().filter_map(|entry| entry.unreadable).collect();
        reasons.extend(fixture.read().await.err());
        assert!(reasons.len() == 4 && reasons.iter().all(|reason| reason.contains(shown)), "{reasons:?}");

        fixture.mock.refuse(|_| None);
        assert!(fixture.bucket.list().await.unwrap().contains(&fixture.first), "a refusal is not cached");
    }
}

#[tokio::test]
async fn every_error_has_the_reason_and_no_secret() {
    let mut fixture = Fixture::start().await;
    fixture.bucket = bucket(BucketConfig { timeout: Duration::from_secs(3), ..config(fixture.mock.port) });
    for (status, error, shown) in [
        (
            400,
            "<Code>A</Code><Message>&lt;hidden-token&gt;\nb</Message><Request>hidden</Request>",
            "A: <[redacted]> b",
        ),
        (
            301,
            "<Code>PermanentRedirect</Code><Region>eu</Region>",
            "PermanentRedirect (set the S3 region to eu)",
        ),
        (503, "<Code>SlowDown</Code>", "SlowDown"),
    ] {
        fixture.mock.refuse(move |_| Some((status, error)));
        let (write, read, list, delete) = tokio::join!(
            fixture.write("b", 9),
            fixture.read(),
            fixture.bucket.list(),
            fixture.bucket.delete("b")
        );
        for error in [
            write.unwrap_err(),
            read.unwrap_err(),
            list.unwrap_err().to_string(),
            delete.unwrap_err().to_string(),
        ] {
            assert!(error.contains(shown) && !error.contains("hidden"), "{error}");
        }
    }
    let pasted = bucket(BucketConfig { session_token: "hidden\n".to_owned(), ..config(fixture.mock.port) });
    assert!(pasted.list().await.unwrap_err().to_string().contains("line break"));
}

#[tokio::test]
async fn seconds_of_throttling_and_request_timeouts_are_retried() {
    let fixture = Fixture::start().await;
    let until = Instant::now() + Duration::from_secs(6);
    fixture.mock.refuse(move |request| match request.method.as_str() {
        _ if Instant::now() > until => None,
        "PUT" => Some((400, "<Code>RequestTimeout</Code>")),
        "GET" => Some((503, "<Code>SlowDown</Code>")),
        _ => None,
    });
    let (written, read) = tokio::join!(fixture.write("b", 9), fixture.read());
    assert_eq!((written.unwrap().size, read.unwrap() as u64), (9, fixture.first.size));
}
