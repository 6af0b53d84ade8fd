//! Buckets of a real S3 server.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use skiff_backup::envelope::Compression;
use skiff_backup::place::{Bucket, BucketConfig, Lookup};
use skiff_backup::{Error, Kind, Silent};
use skiff_test_support::{S3Server, Scratch, certificates};

use crate::relay::{Relay, proxy};
use crate::support::*;

#[tokio::test]
async fn a_bucket_keeps_what_a_folder_keeps() {
    let server = S3Server::start(None).await;
    server.make_bucket("backups");
    let dir = Scratch::new("bucket");
    let relay = Relay::to(server.port).await;
    let (local, remote) = (folder(dir.path()), bucket(config(relay.port)));
    let both = over([local.clone(), remote.clone()]).with_keys(vec![key(dir.path())]);
    let alone = over([remote.clone()]).with_keys(vec![key(dir.path())]);
    let store = store().await;
    for compression in COMPRESSIONS {
        let saved = both.save(store.as_ref(), &save("probe", compression), &Silent).await.unwrap();
        let [first, second] = &saved.kept[..] else { panic!("{saved:?}") };
        assert_eq!(second.location, format!("s3://backups/a/folder/{}", first.name));
        assert_eq!(first.sums, second.sums);
        assert_eq!(remote.list().await.unwrap(), std::slice::from_ref(second));
        assert_eq!(remote.find(&first.name).await.unwrap().as_ref(), Some(second));
        assert_eq!(alone.verify(&first.name, &Silent).await.unwrap().revision, 21);
        let error = alone.save(store.as_ref(), &save("probe", compression), &Silent).await.unwrap_err();
        assert!(error.to_string().contains("already exists"), "{error}");
        both.delete(&first.name).await.unwrap();
        assert_eq!(remote.find(&first.name).await.unwrap(), None);
        let error = remote.read(&first.name).await.err().unwrap();
        assert!(matches!(error, Error::Refused(_)), "{error}");
    }
    assert!(server.ask("GET", "/backups?list-type=2", b"").contains("<KeyCount>0</KeyCount>"));
    assert!(relay.heard().contains("x-amz-security-token: hidden-token"));
}

#[tokio::test]
async fn a_large_snapshot_goes_in_parts_and_old_ones_are_thinned_out() {
    let server = S3Server::start(None).await;
    server.make_bucket("backups");
    let remote = bucket(config(server.port));
    let repository = over([remote.clone()]);
    let store = store().await;
    for number in 1..=12 {
        let name = format!("small-node-{number}");
        let _ = repository.save(store.as_ref(), &save(&name, Compression::Zstd), &Silent).await.unwrap();
    }
    grow(store.as_ref(), 40).await;
    let saved = repository.save(store.as_ref(), &save("large", Compression::None), &Silent).await.unwrap();
    assert!(saved.kept[0].size > 2 * Bucket::PART as u64);
    repository.verify("large", &Silent).await.unwrap();
    assert_eq!(names(remote.as_ref()).await.len(), 13, "more than a page");

    let gone = repository.prune(2, |info| info.name.starts_with("small-")).await.unwrap();
    assert_eq!(gone.len(), 10);
    assert_eq!(names(remote.as_ref()).await, ["large", "small-node-8.zst", "small-node-9.zst"]);
}

#[tokio::test]
async fn foreign_files_in_a_bucket_are_left_alone() {
    let server = S3Server::start(None).await;
    server.make_bucket("backups");
    let remote = bucket(config(server.port));
    assert!(names(remote.as_ref()).await.is_empty());
    let k3s = "etcd-snapshot-n1-1600000000.zip";
    for key in ["", "/odd", "deeper/file", "sp%20ace%26", "%01", "notes.txt", k3s] {
        server.ask("PUT", &format!("/backups/a/folder/{key}"), if key.is_empty() { b"" } else { b"PK" });
    }
    server.ask("PUT", "/backups/a/folderly", b"another's");
    server.ask("PUT", &format!("/backups/a/folder/.metadata/{k3s}"), br#"{"extra":"of K3s"}"#);
    let listed = remote.list().await.unwrap();
    let found: Vec<_> = listed.iter().map(|info| (info.name.as_str(), info.compression, info.kind)).collect();
    let expected =
        [(k3s, Compression::Zip, Kind::OnDemand), ("notes.txt", Compression::None, Kind::OnDemand)];
    assert_eq!(found, expected);
    assert_eq!(listed[0].created, 1_600_000_000_000);
}

#[tokio::test]
async fn tls_with_an_own_authority_and_a_proxy() {
    let dir = Scratch::new("bucket-tls");
    certificates::write(dir.path(), &[]).unwrap();
    let server = S3Server::start(Some(dir.path())).await;
    server.make_bucket("backups");
    let (port, asked) = proxy().await;
    let path = dir.path().join("ca.pem");
    let pem = std::fs::read_to_string(&path).unwrap();
    let tls =
        BucketConfig { insecure: false, timeout: std::time::Duration::from_secs(30), ..config(server.port) };
    let with = |endpoint_ca: &str| BucketConfig { endpoint_ca: endpoint_ca.to_owned(), ..tls.clone() };
    let proxied = BucketConfig { proxy: format!("http://user:hidden@127.0.0.1:{port}"), ..with(&pem) };
    for good in [
        with(path.to_str().unwrap()),
        with(&BASE64_STANDARD.encode(&pem)),
        BucketConfig { skip_ssl_verify: true, ..tls.clone() },
        proxied,
    ] {
        assert!(names(bucket(good).as_ref()).await.is_empty());
    }
    let asked = asked.lock().unwrap().clone();
    let expected = format!("127.0.0.1:{}", server.port);
    assert!(!asked.is_empty() && asked.iter().all(|target| *target == expected), "{asked:?}");

    let error =
        bucket(BucketConfig { timeout: std::time::Duration::from_secs(1), ..tls.clone() }).list().await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("certificate"), "{error}");
    for bad in ["/none/such", "eA=="] {
        assert!(matches!(Bucket::new(with(bad)), Err(Error::Refused(_))), "{bad}");
    }
}

#[test]
fn settings_that_cannot_be_are_refused_and_secrets_not_shown() {
    let good = config(1);
    for bad in [
        BucketConfig { bucket: String::new(), ..good.clone() },
        BucketConfig { bucket: "a/b".to_owned(), ..good.clone() },
        BucketConfig { endpoint: "https://host".to_owned(), ..good.clone() },
        BucketConfig { endpoint: "user:hidden@host".to_owned(), ..good.clone() },
        BucketConfig { secret_key: String::new(), ..good.clone() },
        BucketConfig { folder: "a//b".to_owned(), ..good.clone() },
        BucketConfig { proxy: "hidden".to_owned(), ..good.clone() },
    ] {
        let error = Bucket::new(bad).unwrap_err();
        assert!(matches!(&error, Error::Refused(_)) && !error.to_string().contains("hidden"), "{error}");
    }
    let shown = format!("{good:?} {:?}", Bucket::new(good.clone()).unwrap());
    assert!(!shown.contains("hidden"), "{shown}");
    assert_eq!("DNS".parse::<Lookup>().unwrap(), Lookup::Dns);
    assert!("host".parse::<Lookup>().is_err());
}
