//! `skiff server --cluster-reset` with a snapshot and a database: what that holds is replaced.

use std::process::Command;

use serde_json::Value;
use skiff_test_support::Scratch;

use super::observe::{look, put, write_history};
use super::places::{Kind, Place};
use super::{SKIFF, migrated};

/// Restores a snapshot; answers whether it was done, and what it said.
fn restore(scratch: &Scratch, snapshot: &Place, more: &[&str]) -> (bool, String) {
    let data = format!("--data-dir={}", scratch.path().display());
    let path = snapshot.name.replace("snapshot:", "--cluster-reset-restore-path=");
    let mut command = Command::new(SKIFF);
    command.args(["server", "--cluster-reset", &path, &data, "--node-name=n", "--node-ip=127.0.0.1"]);
    let output = command.args(more).env_remove("SKIFF_CONFIG_FILE").output().expect("it runs");
    let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.success(), said(&output.stdout) + &said(&output.stderr))
}

/// Hashes of all that a place holds.
fn digest(place: &str) -> Vec<Value> {
    let looked = migrated(place, "snapshot:/nonexistent/x", &["--dry-run"]).ok();
    let looked: Value = serde_json::from_str(&looked).expect("JSON");
    ["revision", "compactRevision", "keys", "versions", "leases", "pairsHash", "historyHash"]
        .map(|name| looked[name].clone())
        .into()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_replaces_what_a_database_holds_and_comes_back() {
    let mut origin = Place::empty(Kind::SkiffEtcd).await;
    let client = origin.client().await;
    let compacted = write_history(&client, 60).await;
    let expected = look(&client, compacted).await;
    let snapshot = Place::filled(Kind::Snapshot, &origin).await;
    let mut former = Place::empty(Kind::SkiffEtcd).await;
    former.client().await.put(put("former", "1", 0)).await.expect("a put");
    let mut kinds = Kind::all();
    kinds.retain(|kind| matches!(kind, Kind::Sqlite | Kind::Postgres | Kind::Mariadb | Kind::Mysql));
    for kind in kinds {
        let mut database = Place::filled(kind, &former).await;
        let endpoint = format!("--datastore-endpoint={}", database.name);
        let before = look(&database.client().await, 0).await;
        let scratch = Scratch::new("restoring");
        let (done, said) = restore(&scratch, &snapshot, &[&endpoint]);
        assert!(
            !done && said.contains("stop all servers") && said.contains("Nothing was changed"),
            "{kind:?}: {said}"
        );
        assert!(look(&database.client().await, 0).await == before, "{kind:?} was changed");
        database.rest().await;

        let (done, said) = restore(&scratch, &snapshot, &[&endpoint, "--bump-revision=0"]);
        assert!(done && said.contains("The previous tables are in"), "{kind:?}: {said}");
        let seen = look(&database.client().await, compacted).await;
        assert!(seen == expected, "{kind:?}: {seen:#?} instead of {expected:#?}");
        database.rest().await;

        // The other way, into a server's own store.
        let back = Place::filled(Kind::Snapshot, &database).await;
        let scratch = Scratch::new("restoring");
        let (done, said) = restore(&scratch, &back, &["--bump-revision=0"]);
        assert!(done && said.contains("one member now"), "{kind:?}: {said}");
        let member = scratch.path().join("server/db/etcd").display().to_string();
        assert_eq!(digest(&member), digest(&snapshot.name), "{kind:?}");

        // By default, no revision that was in use is used again.
        let used = digest(&database.name)[0].as_i64();
        let (done, said) = restore(&Scratch::new("restoring"), &snapshot, &[&endpoint]);
        assert!(done && digest(&database.name)[1].as_i64() > used, "{kind:?}: {said}");
        database.client().await.put(put("later", "1", 0)).await.expect("a put");
    }
}
