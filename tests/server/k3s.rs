//! Data that K3s wrote is recognised, and left as it is.

use skiff_sql::db::{self, PoolOptions};
use skiff_sql::endpoint::{Endpoint, TlsFiles};
use skiff_test_support::databases::{Disk, PostgresServer};
use skiff_test_support::tools::{Finished, kubernetes, oracle};

use super::*;

/// Runs statements, and counts the tables.
fn tables_after(endpoint: &str, statements: &[&str]) -> i64 {
    let work = async {
        let endpoint = Endpoint::parse(endpoint, TlsFiles::default()).unwrap();
        let db = db::connect(&endpoint, &PoolOptions::default()).await.unwrap();
        let mut session = db.session().await.unwrap();
        for sql in statements {
            session.execute(sql, &[]).await.unwrap();
        }
        session.query("SELECT COUNT(*) FROM sqlite_master", &[]).await.unwrap()[0].int(0).unwrap()
    };
    tokio::runtime::Runtime::new().unwrap().block_on(work)
}

#[test]
fn a_database_of_k3s_is_named_and_not_changed() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let endpoint = format!("sqlite://{}", host.server_dir().join("db/state.db").display());
    let before = tables_after(
        &endpoint,
        &[
            "CREATE TABLE kine (id INTEGER PRIMARY KEY, name TEXT, created INTEGER, deleted INTEGER, \
             create_revision INTEGER, prev_revision INTEGER, lease INTEGER, value BLOB, old_value BLOB)",
            "INSERT INTO kine VALUES (1, '/bootstrap/0123', 1, 0, 0, 0, 0, CAST('0123456789abcdef:AAAA' AS BLOB), NULL)",
        ],
    );
    for arguments in [&[][..], &["--datastore-endpoint=sqlite"]] {
        host.start(arguments);
        let (code, log) = host.ended();
        assert!(code == Some(1) && log.contains("state.db: this is a K3s datastore"), "{log}");
        assert!(log.contains("skiff takeover"), "{log}");
        assert_eq!(tables_after(&endpoint, &[]), before);
        assert!(!host.server_dir().join("db/etcd").exists());
    }
}

/// See `tests/takeover/run.py`.
#[test]
fn what_kube_apiserver_wrote_is_taken_over_from_every_datastore() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let host = lab.host(1);
    let postgres = PostgresServer::start(Disk::Relaxed);
    let endpoint = postgres.endpoint("");
    let port = endpoint.rsplit(':').next().and_then(|rest| rest.split('/').next()).unwrap();
    let mut command = host.command("python3");
    command.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/takeover/run.py")]);
    command.env("SKIFF", env!("CARGO_BIN_EXE_skiff")).env("ETCDCTL", oracle().etcdctl);
    command.env("KUBE_APISERVER", kubernetes("kube-apiserver")).env("PSQL", PostgresServer::psql());
    // The socket's file reaches into the host's network namespace.
    command.env("POSTGRES_SOCKET", postgres.socket_folder()).env("POSTGRES_PORT", port);
    Finished::from(command.output().expect("python3 runs")).ok();
}
