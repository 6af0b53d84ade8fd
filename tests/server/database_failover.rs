//! A server whose PostgreSQL fails over to a standby that lacks the last commits, and later refuses writes.

use serde_json::json;
use skiff_test_support::Scratch;
use skiff_test_support::databases::{Disk, PostgresServer, Stop};
use skiff_test_support::wait::{ensure, expect_contains};

use super::api::{good, run};
use super::hosts::{Host, Lab, eventually};
use super::status::reports;

const CHECK: [&str; 1] = ["--check=datastore"];
const LOSS_EVENTS: &str = "get events -A --no-headers --field-selector=reason=DatastoreLostCommits";

fn sql(host: &Host, postgres: &PostgresServer, statement: &str) {
    let (psql, url) = (PostgresServer::psql(), postgres.endpoint("skiff"));
    host.script(&format!("{} -X '{url}' -c \"{statement}\"", psql.display()));
}

fn kubectl_says(host: &Host, line: &str, part: &str) {
    eventually(line, || expect_contains(&run(host, line, "").1, part));
}

#[test]
fn a_server_continues_after_lost_commits_and_reports_them_and_refused_writes() {
    let scratch = Scratch::new("database-failover");
    let lab = Lab::new(scratch.path());
    let mut host = lab.host(1);
    let mut primary = host.inside(|| PostgresServer::start(Disk::Relaxed));
    let mut standby = host.inside(|| PostgresServer::standby_of(&primary, &[]));
    let endpoint = PostgresServer::endpoint_of(&[&primary, &standby], "skiff");
    let flags = ["--datastore-endpoint", &endpoint, "--disable=traefik", "--secrets-encryption"];
    host.start(&flags);
    host.ready();
    assert!(host.server_dir().join("db/replica").is_dir());
    good(&host, "create configmap kept", "");
    let (psql, url) = (PostgresServer::psql(), standby.endpoint("skiff"));
    eventually("the standby has caught up", || {
        let mut query = host.command(psql.to_str().unwrap());
        let output = query.args(["-X", &url, "-c", "SELECT name FROM kine"]).output().unwrap();
        expect_contains(&String::from_utf8_lossy(&output.stdout), "default/kept")
    });

    standby.stop(Stop::Orderly);
    let manifest = "apiVersion: v1\nkind: Namespace\nmetadata: {name: deployed}";
    std::fs::write(host.server_dir().join("manifests/mine.yaml"), manifest).unwrap();
    kubectl_says(&host, "get namespaces", "deployed");
    assert!(host.skiff(&["secrets-encrypt", "rotate-keys"]).status.success());
    let lost = good(&host, "create configmap lost -o jsonpath={.metadata.resourceVersion}", "");
    primary.stop(Stop::Kill);
    host.inside(|| standby.resume());
    standby.promote();

    // At once, while the server may still have the lost key.
    eventually("a Secret is written", || {
        let (created, said) = run(&host, "create secret generic after --from-literal=a=b", "");
        ensure(created || said.contains("already exists"), said)
    });
    kubectl_says(&host, LOSS_EVENTS, "Warning");
    let maps = "get --raw /api/v1/namespaces/default/configmaps";
    let has_only_kept = |list: String| ensure(list.contains("\"kept\"") && !list.contains("\"lost\""), &list);
    has_only_kept(good(&host, maps, "")).unwrap();
    eventually("the watch cache has relisted", || {
        has_only_kept(good(&host, &format!("{maps}?resourceVersion=0"), ""))
    });
    let watched = run(&host, &format!("{maps}?watch=1&timeoutSeconds=30&resourceVersion={lost}"), "").1;
    expect_contains(&watched, "\"code\":410").unwrap();
    // The lost manifest is applied again, and the controllers see it.
    kubectl_says(&host, "get serviceaccounts -n deployed -o name", "serviceaccount/default");

    host.stop();
    host.start(&flags);
    host.ready();
    assert_eq!(good(&host, "get secret after -o jsonpath={.data.a}", ""), "Yg==");
    let report = reports(&host, &CHECK, 0, &[]);
    let [loss] = &report["datastore"]["lostCommits"].as_array().unwrap()[..] else { panic!("{report:#}") };
    let [kept, served, resumed] =
        ["keptRevision", "servedRevision", "resumedRevision"].map(|field| loss[field].as_i64().unwrap());
    assert!((kept + 1..=served).contains(&lost.parse::<i64>().unwrap()) && served < resumed, "{loss}");
    let page = || String::from_utf8(host.skiff(&["status"]).stdout).unwrap();
    let message = loss["message"].as_str().unwrap();
    expect_contains(&page(), message).unwrap();
    let events = good(&host, LOSS_EVENTS, "");
    assert!(events.lines().count() == 1 && events.contains(message), "{events}");

    let refuse = "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'; \
                  CREATE TRIGGER refuse BEFORE INSERT ON kine EXECUTE FUNCTION refuse()";
    sql(&host, &standby, refuse);
    assert!(!run(&host, "create configmap refused", "").0);
    eventually("it is not ready", || expect_contains(&host.readyz(), "[-]etcd-readiness"));
    assert_eq!(good(&host, "get --raw /livez", ""), "ok");
    reports(&host, &CHECK, 3, &[("/datastore/quorum", json!(true))]);
    expect_contains(&page(), "disk_full").unwrap();
    sql(&host, &standby, "DROP TRIGGER refuse ON kine");
    reports(&host, &CHECK, 0, &[]);
}
