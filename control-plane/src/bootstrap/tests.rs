use std::fs;
use std::path::Path;

use std::collections::BTreeMap;
use std::time::SystemTime;

use super::ca_rotation::{NodeKind, drop_old, has_rotated, record_rotated, replace, sync};
use super::*;
use crate::faulty::{Fault, FaultyStore};
use crate::pki::{CertificateInfo, Files, Names};
use crate::records::in_memory;
use crate::token::SharedSecrets;

fn pki(dir: &Path, name: &str) -> Pki {
    Pki::new(dir.join(name), Names::default())
}

fn config(passwords: &[&str]) -> BootstrapConfig {
    BootstrapConfig {
        passwords: passwords.iter().map(|text| (*text).to_owned()).collect(),
        ..BootstrapConfig::default()
    }
}

fn refusal(result: Result<BootstrapData, BootstrapError>) -> String {
    match result {
        Err(BootstrapError::Refused(text)) => text,
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("it was taken"),
    }
}

#[tokio::test]
async fn the_second_server_has_what_the_first_has() {
    let dir = tempfile::tempdir().unwrap();
    let records = in_memory();
    let first = pki(dir.path(), "a");
    let made = reconcile(&records, &first, &config(&[])).await.unwrap();
    let token = made.secrets.server.clone();
    let second = pki(dir.path(), "b");
    let error = refusal(reconcile(&records, &second, &config(&["wrong"])).await);
    assert!(error.contains("another token") && error.contains("nothing was changed"), "{error}");
    assert!(refusal(reconcile(&records, &second, &config(&[])).await).contains("this server has none"));
    assert!(!second.dir().exists(), "a wrong token leaves nothing behind");

    let joined = reconcile(&records, &second, &config(&[&token])).await.unwrap();
    assert_eq!((joined.secrets.clone(), joined.replaced.len()), (made.secrets, 0));
    for file in ["server-ca.key", "etcd/peer-ca.crt", "service.key"] {
        assert_eq!(fs::read(first.dir().join(file)).unwrap(), fs::read(second.dir().join(file)).unwrap());
    }
    // A later start recognizes the token from the state on disk.
    assert_eq!(reconcile(&records, &second, &config(&[])).await.unwrap().secrets, joined.secrets);
}

#[tokio::test]
async fn the_datastore_is_right_whichever_is_newer() {
    let dir = tempfile::tempdir().unwrap();
    let records = in_memory();
    let first = pki(dir.path(), "a");
    reconcile(&records, &first, &config(&["token-of-all"])).await.unwrap();
    let right = fs::read(first.file("server-ca", "crt")).unwrap();
    let other = pki(dir.path(), "b");
    other.ensure_cas().unwrap();
    let wrong = fs::read(other.file("server-ca", "crt")).unwrap();
    let taken = reconcile(&records, &other, &config(&["token-of-all"])).await.unwrap();
    assert!(taken.replaced.contains(&"server-ca.crt".to_owned()), "{:?}", taken.replaced);
    assert_eq!(fs::read(other.file("server-ca", "crt")).unwrap(), right);
    let aside = fs::read_dir(other.dir())
        .unwrap()
        .flatten()
        .find(|e| e.file_name().to_string_lossy().starts_with("replaced-"));
    assert_eq!(fs::read(aside.unwrap().path().join("server-ca.crt")).unwrap(), wrong);
}

#[tokio::test]
async fn servers_that_start_together_agree() {
    let dir = tempfile::tempdir().unwrap();
    let records = in_memory();
    let all = ["a", "b", "c", "d"].map(|name| pki(dir.path(), name));
    let shared = config(&["same-for-all"]);
    let [a, b, c, d] = &all;
    let (a, b, c, d) = tokio::join!(
        reconcile(&records, a, &shared),
        reconcile(&records, b, &shared),
        reconcile(&records, c, &shared),
        reconcile(&records, d, &shared)
    );
    assert!([a, b, c, d].iter().all(Result::is_ok));
    let bundles: Vec<Vec<u8>> = all.iter().map(|pki| pki.bundle(Ca::Server).unwrap()).collect();
    assert!(bundles.windows(2).all(|pair| pair[0] == pair[1]));
    // With different tokens, only one of them bootstraps.
    let (records, one, two) = (in_memory(), pki(dir.path(), "e"), pki(dir.path(), "f"));
    let (first, second) = (config(&["one-token"]), config(&["two-token"]));
    let (one, two) = tokio::join!(reconcile(&records, &one, &first), reconcile(&records, &two, &second));
    assert_eq!([one.is_ok(), two.is_ok()].iter().filter(|ok| **ok).count(), 1);
}

#[tokio::test]
async fn a_rotated_token_is_everyones_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let records = in_memory();
    let first = pki(dir.path(), "a");
    let made = reconcile(&records, &first, &config(&["old-token"])).await.unwrap();
    let second = pki(dir.path(), "b");
    reconcile(&records, &second, &config(&["old-token"])).await.unwrap();
    let shared = SharedSecrets::new(records.clone(), made.key, made.secrets);
    for wrong in ["short", "with space", "K10abc::server:password", "old-token"] {
        assert!(rotate(&records, &first, &shared, Some(wrong.into())).await.is_err(), "{wrong}");
    }
    let new = rotate(&records, &first, &shared, Some("new-token".into())).await.unwrap();
    assert_eq!(*shared.current(), new);
    // The other server starts with its old setting: it is warned, and continues.
    let started = reconcile(&records, &second, &config(&["old-token"])).await.unwrap();
    assert_eq!(started.secrets.server, "new-token");
    assert!(started.warnings[0].contains("rotated"), "{:?}", started.warnings);
    // The old token alone gives no access.
    let stranger = pki(dir.path(), "c");
    assert!(refusal(reconcile(&records, &stranger, &config(&["old-token"])).await).contains("another token"));
    assert!(reconcile(&records, &stranger, &config(&["new-token"])).await.is_ok());
}

/// A running server.
async fn running(records: &Records, pki: &Pki, token: &str) -> SharedSecrets {
    let established = reconcile(records, pki, &config(&[token])).await.unwrap();
    SharedSecrets::new(records.clone(), established.key, established.secrets)
}

#[tokio::test]
async fn a_rotation_that_the_database_lost_is_undone() {
    let dir = tempfile::tempdir().unwrap();
    let (primary, standby, first) = (in_memory(), in_memory(), pki(dir.path(), "a"));
    let shared = running(&primary, &first, "the-token").await;
    for (key, record) in primary.list("/").await.unwrap() {
        standby.change(&[Change::Put(format!("/{key}"), record.value)]).await.unwrap();
    }
    let old = first.shared().unwrap();
    replace(&primary, &first, &shared, &Files::new(), false).await.unwrap();
    assert!(takes(&primary, &first, &shared).await);
    assert!(takes(&standby, &first, &shared).await);
    assert_eq!(first.shared().unwrap(), old);
    assert!(!takes(&standby, &first, &shared).await);
}

#[tokio::test]
async fn rotated_cas_reach_every_server_and_the_old_ones_are_dropped_last() {
    let dir = tempfile::tempdir().unwrap();
    let records = in_memory();
    let [first, second, away] = ["a", "b", "c"].map(|name| pki(dir.path(), name));
    let shared = running(&records, &first, "the-token").await;
    let shared_of_second = running(&records, &second, "the-token").await;
    running(&records, &away, "the-token").await;
    let old = first.bundle(Ca::Server).unwrap();
    assert!(!takes(&records, &first, &shared).await);
    assert!(drop_old(&records, &first, &shared).await.unwrap_err().contains("no old CAs"));

    replace(&records, &first, &shared, &Files::new(), false).await.unwrap();
    // A server that has not adopted it cannot change what it does not know.
    for error in [
        rotate(&records, &second, &shared_of_second, None).await.unwrap_err(),
        replace(&records, &second, &shared_of_second, &Files::new(), false).await.unwrap_err(),
    ] {
        assert!(error.contains("nothing was changed"), "{error}");
    }
    assert!(takes(&records, &first, &shared).await);
    assert!(takes(&records, &second, &shared_of_second).await);
    assert!(!takes(&records, &second, &shared_of_second).await);
    assert_eq!(first.shared().unwrap(), second.shared().unwrap());
    assert!(first.bundle(Ca::Server).unwrap().ends_with(&old), "the old one is trusted still");
    let error = replace(&records, &first, &shared, &Files::new(), false).await.unwrap_err();
    assert!(error.contains("--drop-old"), "{error}");
    assert!(!has_rotated(&records, NodeKind::Server, "a").await.unwrap());
    record_rotated(&records, &first, NodeKind::Server, "a").await.unwrap();
    record_rotated(&records, &away, NodeKind::Server, "c").await.unwrap();
    assert!(has_rotated(&records, NodeKind::Server, "a").await.unwrap());
    assert!(!has_rotated(&records, NodeKind::Server, "c").await.unwrap(), "it has the files of before");

    // The token is also rotated while the third is down; it picks up both at start.
    rotate(&records, &second, &shared_of_second, Some("another-token".into())).await.unwrap();
    let started = reconcile(&records, &away, &config(&["the-token"])).await.unwrap();
    assert_eq!(started.secrets.server, "another-token");
    assert_eq!(away.shared().unwrap(), first.shared().unwrap());

    assert!(shared.refresh().await.unwrap());
    drop_old(&records, &first, &shared).await.unwrap();
    let error = rotate(&records, &second, &shared_of_second, None).await.unwrap_err();
    assert!(error.contains("nothing was changed"), "{error}");
    for (pki, shared) in [(&first, &shared), (&second, &shared_of_second)] {
        assert!(takes(&records, pki, shared).await);
        assert_eq!(CertificateInfo::all(&pki.bundle(Ca::Server).unwrap()).unwrap().len(), 1);
    }
    rotate(&records, &second, &shared_of_second, None).await.unwrap();
    assert!(shared.refresh().await.unwrap());
    replace(&records, &first, &shared, &Files::new(), false).await.unwrap();
}

/// Whether a server adopts a change.
async fn takes(records: &Records, pki: &Pki, shared: &SharedSecrets) -> bool {
    sync(records, pki, shared).await.unwrap().news
}

/// Everything in the datastore that servers share.
async fn state(records: &Records) -> BTreeMap<String, Record> {
    let (mut all, sealed) = (records.list("/skiff/").await.unwrap(), records.list(PREFIX).await.unwrap());
    all.extend(sealed);
    all.into_iter().collect()
}

#[tokio::test]
async fn a_datastore_that_fails_at_any_step_has_changed_nothing_or_all() {
    let change_token = async |records: &Records, pki: &Pki, shared: &SharedSecrets| {
        rotate(records, pki, shared, Some("new-token".into())).await.map(drop)
    };
    let rotate_cas = async |records: &Records, pki: &Pki, shared: &SharedSecrets| {
        replace(records, pki, shared, &Files::new(), false).await.map(drop)
    };
    for fault in [Fault::Refused, Fault::AnswerLost, Fault::GoneAfter] {
        for of_token in [true, false] {
            let dir = tempfile::tempdir().unwrap();
            let store = FaultyStore::new();
            let records = Records::new(store.clone());
            let first = pki(dir.path(), "a");
            let shared = running(&records, &first, "old-token").await;
            let before = state(&records).await;
            for step in 0.. {
                store.arm(step, fault);
                let done = match of_token {
                    true => change_token(&records, &first, &shared).await,
                    false => rotate_cas(&records, &first, &shared).await,
                };
                let failed = store.heal();
                let changed = state(&records).await != before;
                match &done {
                    Ok(()) => assert!(changed, "{fault:?} at {step}"),
                    Err(text) if changed => {
                        assert!(text.contains("applied completely or not at all"), "{text}")
                    }
                    Err(text) => assert!(
                        text.contains("nothing") || text.contains("completely or not at all"),
                        "{fault:?} at {step}: {text}"
                    ),
                }
                if changed {
                    assert!(done.is_ok() || fault == Fault::GoneAfter, "{fault:?} at {step}: {done:?}");
                    break;
                }
                assert!(failed && step < 20, "{fault:?} at {step}: {done:?}");
            }
            // This server continues, and a new one joins.
            takes(&records, &first, &shared).await;
            shared.refresh().await.unwrap();
            let token = if of_token { "new-token" } else { "old-token" };
            assert_eq!(shared.current().server, token);
            let second = pki(dir.path(), "b");
            reconcile(&records, &second, &config(&[token])).await.unwrap();
            assert_eq!(second.shared().unwrap(), first.shared().unwrap());
            first.ensure_leaves(SystemTime::now()).unwrap();
        }
    }
}

#[test]
fn a_bundle_of_another_version_is_named() {
    assert_eq!(Bundle::read(b"{\"version\":2}").err(), Some(OpenError::Version("2".into())));
    for text in
        [&b""[..], b"[]", b"{\"version\":1}", b"{\"version\":1,\"secrets\":{\"server\":\"x\"},\"files\":{}}"]
    {
        assert!(matches!(Bundle::read(text), Err(OpenError::Damaged(_))));
    }
}

#[tokio::test]
async fn the_bootstrap_data_of_k3s_is_named_whatever_the_token() {
    let (dir, records) = (tempfile::tempdir().unwrap(), in_memory());
    let record = Change::Create(key_of("k3s"), Bytes::from_static(b"0123456789abcdef:AAAA"));
    assert!(records.change(&[record]).await.unwrap());
    for token in ["k3s", "other"] {
        assert_eq!(
            refusal(reconcile(&records, &pki(dir.path(), "a"), &config(&[token])).await),
            K3S_DATASTORE
        );
    }
}
