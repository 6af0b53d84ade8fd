//! Data that K3s wrote is recognised, and left as it is.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use skiff_test_support::databases::{Disk, PostgresServer};
use skiff_test_support::needs::Need;
use skiff_test_support::tools::{Finished, kubernetes, oracle};

use super::*;

/// Writes kine's table and ends like a killed K3s, with all commits in the write-ahead log.
const KILLED_K3S: &str = r#"
import os, sqlite3, sys
database = sqlite3.connect(sys.argv[1])
database.executescript("""pragma journal_mode = wal;
    create table kine (id integer primary key, name text, created integer, deleted integer, create_revision integer,
        prev_revision integer, lease integer, value blob, old_value blob);
    insert into kine values (1, '/bootstrap/0123', 1, 0, 0, 0, 0, cast('0123456789abcdef:AAAA' as blob), null)""")
os._exit(0)
"#;

/// The files below a directory.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| {
            if path.is_dir() { contents(&path) } else { [(path.clone(), fs::read(path).unwrap())].into() }
        })
        .collect()
}

#[test]
fn a_database_of_k3s_is_named_and_not_changed() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let (server, db) = (host.server_dir(), host.server_dir().join("db"));
    fs::create_dir_all(&db).unwrap();
    Finished::from(
        Command::new(Need::Python.program("python3"))
            .args(["-c", KILLED_K3S])
            .arg(db.join("state.db"))
            .output()
            .unwrap(),
    )
    .ok();
    assert!(fs::metadata(db.join("state.db-wal")).unwrap().len() > 0);
    let mut refuses = |arguments: &[&str], unchanged: &Path| {
        let before = contents(unchanged);
        host.start(arguments);
        let (code, log) = host.ended();
        assert!(code == Some(1) && log.contains("state.db: this is a K3s datastore"), "{log}");
        assert!(log.contains("skiff takeover"), "{log}");
        assert!(contents(unchanged) == before, "{arguments:?}");
    };
    refuses(&[], &db);
    refuses(&["--datastore-endpoint=sqlite"], &db);
    refuses(&["--datastore-endpoint=sqlite", "--cluster-reset", "--cluster-reset-restore-path=any"], &db);
    // K3s's whole data directory is refused whatever the datastore.
    fs::create_dir_all(server.join("cred")).unwrap();
    fs::write(server.join("cred/passwd"), "").unwrap();
    refuses(&[&format!("--datastore-endpoint=sqlite://{}/new.db", scratch.path().display())], &server);
}

#[test]
fn an_agents_unit_is_read_as_systemd_reads_it() {
    let scratch = Scratch::new("server");
    let path = |name: &str| scratch.path().join(name);
    let unit = format!(
        "[Service]\nEnvironment=K3S_DEBUG=true\nEnvironment=\nEnvironmentFile=-{}\n\
         ExecStart=k3s agent $UNSET $MORE --node-label a=${{A}}${{UNSET}} \\\n  '--kubelet-arg' 'b=$$A%%'\n",
        path("env").display()
    );
    let variables =
        "\u{feff}K3S_URL='https://first:6443'\r\nK3S_TOKEN=it's\\$\rA=\"1\"\nMORE=--node-name one\n";
    let config = format!("data-dir: {}\n", path("old").display());
    fs::create_dir_all(path("old/server")).unwrap();
    for (name, text) in
        [("unit", &unit[..]), ("env", variables), ("k3s.yaml", &config), ("old/server/token", "stale")]
    {
        fs::write(path(name), text).unwrap();
    }
    let takeover = |unit: &str, config: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
        command.current_dir(scratch.path()).args(["takeover", "--data-dir=new", "--k3s-config=k3s.yaml"]);
        command.args(["--k3s-unit", unit, "--config", config]).output().unwrap()
    };
    for (unit, config, problem) in [
        ("/dev/null", "skiff.yaml", "has no ExecStart"),
        ("unit", "old/skiff.yaml", "--config must be outside"),
        ("unit", "k3s.yaml.d/skiff.yaml", "--config must not be"),
    ] {
        let output = takeover(unit, config);
        assert!(String::from_utf8_lossy(&output.stderr).contains(problem), "{output:?}");
    }
    Finished::from(takeover("unit", "skiff.yaml")).ok();
    let written = fs::read_to_string(path("skiff.yaml")).unwrap();
    for value in
        [r#""https://first:6443""#, r#""it's$""#, r#"node-name: "one""#, r#"["a=1"]"#, r#"["b=$A%"]"#]
    {
        assert!(written.contains(value) && !written.contains("debug"), "{written}");
    }
}

#[test]
fn node_cidrs_have_the_size_that_k3s_was_given() {
    let scratch = Scratch::new("server");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let size = |rest: &str| format!("--kube-controller-manager-arg=node-cidr-mask-size{rest}");
    for (sizes, problem) in [
        (["-ipv4=15", "-ipv6=0"], "each node gets a /15"),
        (["-ipv4=31", "-ipv6=0"], "between 1 and 30"),
        (["-ipv4=22", "=22"], "use only those"),
    ] {
        host.start(&[&size(sizes[0]), &size(sizes[1])]);
        let (code, log) = host.ended();
        assert!(code == Some(1) && log.contains(problem), "{log}");
    }
    host.start(&[&size("=22")]);
    host.ready();
    let created = api::run(&host, "create -f -", "apiVersion: v1\nkind: Node\nmetadata: {name: a}\n");
    assert!(created.0, "{created:?}");
    eventually("the node has a CIDR", || {
        match api::run(&host, "get node a -o jsonpath={.spec.podCIDR}", "") {
            (true, cidr) if cidr.trim() == "10.42.0.0/22" => Ok(()),
            (_, other) => Err(other),
        }
    });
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
