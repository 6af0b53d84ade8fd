use serde_json::{Value, from_value, json};

use super::*;
use crate::probe::Answer;
use crate::report::NodeCondition;
use crate::text;

fn now() -> SystemTime {
    DateTime::parse_from_rfc3339("2030-01-02T00:00:00Z").unwrap().into()
}

/// A ready member of the embedded etcd; `s1` leads.
fn server(name: &str, mut status: Value) -> Server {
    status["description"] = json!({"name": name, "datastore": EMBEDDED});
    let peer = from_value(json!({"name": name, "member": true, "leader": name == "s1"})).unwrap();
    let answer = Answer {
        status: from_value(status).unwrap(),
        status_error: None,
        version: None,
        has_datastore: true,
        unready: None,
    };
    Server { peer, url: format!("https://{name}:6443"), answer: Ok(answer) }
}

fn cluster(servers: Vec<Server>) -> Observed {
    Observed { local: Local::default(), servers, tunnels: Vec::new(), nodes: None, addons: None }
}

fn problems(observed: &Observed, policy: &Policy) -> Vec<String> {
    let report = report(observed, policy, now());
    assert_eq!(report.health == Health::Healthy, report.problems.is_empty());
    report.problems.into_iter().map(|problem| problem.message).collect()
}

#[test]
fn lag_learners_and_alarms_degrade() {
    let mut servers: Vec<Server> = [("s1", 6001), ("s2", 1001), ("s3", 1000), ("s4", 6000)]
        .map(|(name, revision)| server(name, json!({"revision": revision, "alarms": ["NOSPACE"]})))
        .into();
    servers[3].peer.learner = true;
    let observed = cluster(servers);
    assert_eq!(
        problems(&observed, &Policy::default()),
        [
            "server s3 lags by 5001 revisions",
            "server s4 is a learner, and does not vote yet",
            "the alarm NOSPACE is active, and refuses writes"
        ]
    );
    let ignored = vec!["s3".to_owned(), "s4".to_owned()];
    assert!(
        problems(&observed, &Policy { areas: vec![Area::Servers], ignored, ..Policy::default() }).is_empty()
    );
    assert_eq!(report(&observed, &Policy::default(), now()).datastore.unwrap().voters, Some(3));
}

#[test]
fn lost_commits_are_shown_for_a_week_and_do_not_degrade() {
    let losses = [8_u32, 6].map(|days| {
        json!({"kept_revision": 1, "served_revision": 2, "resumed_revision": 9, "time": now() - DAY * days,
               "message": format!("loss {days}")})
    });
    let observed = cluster(vec![server("s1", json!({"lost_commits": losses}))]);
    let report = report(&observed, &Policy::default(), now());
    let page = text::page(&report);
    assert!(page.contains("loss 6") && !page.contains("loss 8"), "{page}");
    assert_eq!((report.health, report.datastore.unwrap().lost_commits.len()), (Health::Healthy, 2));
}

#[test]
fn an_outage_is_explained_whatever_is_checked_and_has_no_leader() {
    let mut servers = vec![server("s1", json!({})), server("s2", json!({}))];
    let first = servers[0].answer.as_mut().ok().unwrap();
    (first.has_datastore, first.unready) = (false, Some("timed out".to_owned()));
    servers[1].answer = Err("refused".to_owned());
    let report = report(&cluster(servers), &Policy { areas: vec![Area::Addons], ..Policy::default() }, now());
    assert_eq!(report.health, Health::Unavailable);
    assert_eq!(
        report.problems[2].message,
        "etcd has no quorum: 1 of 2 voting members answer, and it needs 2"
    );
    assert!(!report.servers[0].leader && report.datastore.unwrap().leader.is_none());
}

#[test]
fn a_snapshot_that_failed_last_or_is_too_old_degrades() {
    let file = |hour: u8| {
        json!({"metadata": {"name": "x"}, "spec": {"snapshotName": "a", "nodeName": "s1", "location": "file:///a"},
               "status": {"size": "5", "creationTime": format!("2030-01-01T{hour}:00:00Z"), "readyToUse": true,
                          "kind": "scheduled"}})
    };
    let count = |status: Value, hours: Option<u64>| {
        let max_snapshot_age = hours.map(|hours| Duration::from_secs(hours * 3600));
        problems(&cluster(vec![server("s1", status)]), &Policy { max_snapshot_age, ..Policy::default() })
            .len()
    };
    assert_eq!((count(json!({}), None), count(json!({}), Some(13))), (0, 1));
    assert_eq!(
        (count(json!({"snapshot": file(12)}), Some(12)), count(json!({"snapshot": file(12)}), Some(11))),
        (0, 1)
    );
    assert_eq!(count(json!({"snapshot": file(12), "failed_snapshot": file(11)}), None), 0);
    assert_eq!(count(json!({"snapshot": file(12), "failed_snapshot": file(13)}), None), 1);
}

#[test]
fn a_certificate_degrades_once_its_renewal_is_overdue() {
    let of = |age: u32, left: u32, is_ca: bool| {
        let (not_before, not_after) = (now() - DAY * age, now() + DAY * left);
        json!({"file": format!("{left}.crt"), "not_before": not_before, "not_after": not_after, "is_ca": is_ca})
    };
    let fault =
        |certificate, at| certificate_fault(&from_value(certificate).unwrap(), at).unwrap_or_default();
    assert_eq!((fault(of(304, 61, false), now()), fault(of(3000, 121, true), now())), Default::default());
    assert!(fault(of(306, 59, false), now()).contains("has not been renewed"));
    assert!(fault(of(3000, 119, true), now()).contains("rotate-ca"));
    assert!(fault(of(1, 1, false), now() + DAY * 2).contains("expired"));
    assert!(fault(of(1, 300, false), now() - DAY * 2).contains("clocks"));

    let with = |name, left| server(name, json!({"certificates": [of(1, 300, false), of(1, left, false)]}));
    let observed = cluster(vec![with("s1", 200), with("s2", 100)]);
    let first = report(&observed, &Policy::default(), now()).certificate.unwrap();
    assert_eq!((first.host.as_str(), first.file.as_str(), first.days_left), ("s2", "100.crt", 100));
}

#[test]
fn the_page_is_bounded_and_has_no_control_characters() {
    let node = |number: usize| NodeRow {
        name: format!("n{number}"),
        ready: number == 0,
        schedulable: number != 1,
        version: None,
        message: Some(format!("\u{1b}[2J\n{}: the remedy", "é".repeat(1000 * number))),
        conditions: Vec::new(),
        note: None,
    };
    let mut observed = cluster(vec![server("s1", json!({"revision": 7, "size": 2500}))]);
    (observed.nodes, observed.addons) =
        (Some(Ok((0..24).map(node).collect())), Some(Err("refused".to_owned())));
    let page = text::page(&report(&observed, &Policy::default(), now()));
    for line in [
        "Health:        degraded",
        "Datastore:     embedded etcd, 1 voting, leader s1, revision 7, 2.5 kB",
        "Nodes:         1 of 24 Ready, 1 cordoned",
        "Add-ons:       unknown",
        "  and 4 more; -o json lists all",
    ] {
        assert!(page.lines().any(|shown| shown == line), "{line}:\n{page}");
    }
    assert!(!page.contains('\u{1b}') && page.lines().all(|line| line.len() < 4100), "{page}");
    assert_eq!(page.matches("é: the remedy\n").count(), 20);
    assert!(page.contains(&format!("[2J {}: the remedy", "é".repeat(1000))), "{page}");
}

fn answer(server: &mut Server) -> &mut Answer {
    server.answer.as_mut().ok().unwrap()
}

#[test]
fn the_tolerance_counts_voters_that_store_writes_and_api_servers() {
    let tolerance = |count: usize, change: fn(&mut [Server])| {
        let mut servers: Vec<Server> = (1..=count).map(|n| server(&format!("s{n}"), json!({}))).collect();
        change(&mut servers);
        report(&cluster(servers), &Policy::default(), now()).failure_tolerance.unwrap()
    };
    assert_eq!([1, 2, 3, 4, 5].map(|count| tolerance(count, |_| {})), [0, 0, 1, 1, 2]);
    assert_eq!(tolerance(4, |all| all[1].answer = Err("refused".to_owned())), 0);
    assert_eq!(tolerance(5, |all| all[1] = server("s2", json!({"errors": ["full"]}))), 1);
    assert_eq!(tolerance(3, |all| all[2].peer.learner = true), 0);
    assert_eq!(tolerance(3, |all| all[..2].iter_mut().for_each(|s| s.peer.role = Role::Store)), 0);
    assert_eq!(tolerance(3, |all| answer(&mut all[2]).status = None), 1, "an earlier release");
    let external = |all: &mut [Server]| {
        for server in all {
            answer(server).status.as_mut().unwrap().description.datastore = "postgres".to_owned();
        }
    };
    assert_eq!(tolerance(3, external), 2);
}

#[test]
fn an_election_needs_one_leader_unless_an_earlier_release_may_lead() {
    let candidate = |is_leader: bool| json!({"elections": [{"kind": "virtual address", "name": "fd00::1", "is_leader": is_leader}]});
    let two = |first, second| cluster(vec![server("s1", first), server("s2", second)]);
    let found = |first, second| problems(&two(first, second), &Policy::default());
    assert_eq!(found(candidate(false), candidate(false)), ["no server holds the virtual address fd00::1"]);
    assert_eq!(
        found(candidate(true), candidate(true)),
        ["several servers hold the virtual address fd00::1: s1, s2"]
    );
    assert!(found(candidate(false), json!({})).is_empty());
    let page = text::page(&report(&two(candidate(false), candidate(true)), &Policy::default(), now()));
    assert!(page.contains(" healthy\n") && page.contains("Virtual IP:    fd00::1 on s2\n"), "{page}");
}

#[test]
fn faults_and_alarms_of_any_server_and_an_unread_status_degrade() {
    let faults = json!([{"area": "snapshots", "message": "no S3"}, {"area": "future", "message": "new"}]);
    let mut servers = vec![
        server("s1", json!({"revision": 9})),
        server("s2", json!({"faults": faults, "alarms": ["CORRUPT"], "own_alarms": ["CORRUPT"]})),
        server("s3", json!({})),
    ];
    let third = answer(&mut servers[2]);
    (third.status, third.status_error) = (None, Some("timed out".to_owned()));
    let (observed, unread) = (cluster(servers), "failed to read the status of server s3: timed out");
    let only = |area| Policy { areas: vec![area], ..Policy::default() };
    assert_eq!(problems(&observed, &only(Area::Servers)), ["on s2: new", unread]);
    assert_eq!(problems(&observed, &only(Area::Snapshots)), ["on s2: no S3", unread]);
    let page = text::page(&report(&observed, &only(Area::Datastore), now()));
    assert!(
        page.contains("writes\n    Stop s2, disarm the alarm, and run: skiff node delete s2\n"),
        "{page}"
    );
}

#[test]
fn a_ready_node_degrades_by_its_faults_conditions_and_tunnels() {
    let node = |name: &str| NodeRow {
        name: name.to_owned(),
        ready: true,
        schedulable: true,
        version: None,
        message: None,
        conditions: Vec::new(),
        note: None,
    };
    let mut nodes = ["a", "b", "virtual"].map(node);
    nodes[0].conditions.push(NodeCondition { r#type: "DiskPressure".to_owned(), message: None });
    nodes[2].note = Some("a directory has no volume".to_owned());
    let health = |server: &str, health: Value| (server.to_owned(), Ok(from_value(health).unwrap()));
    let mut observed = cluster(vec![server("s1", json!({}))]);
    observed.nodes = Some(Ok(nodes.into()));
    observed.tunnels = vec![
        health("s1", json!({"connected": {"a": ["no proxy"], "b": [], "new": []}})),
        health("s2", json!({"connected": {"a": ["no proxy"]}, "disconnected": ["b", "gone"]})),
        ("s3".to_owned(), Err("timed out".to_owned())),
    ];
    assert_eq!(
        problems(&observed, &Policy::default()),
        [
            "node new is not registered",
            "node a has DiskPressure",
            "node b has no tunnel to s2",
            "on a: no proxy",
            "failed to read the health of nodes from server s3: timed out"
        ]
    );
    let ignored = ["new", "a", "s2", "s3"].map(str::to_owned).into();
    let page = text::page(&report(&observed, &Policy { ignored, ..Policy::default() }, now()));
    assert!(
        page.contains(" healthy\n") && page.ends_with("Notes:\n  on virtual: a directory has no volume\n"),
        "{page}"
    );
}

#[test]
fn the_cluster_is_shown_and_servers_must_agree_on_its_id() {
    let of = |name, id, epoch: u64| server(name, json!({"cluster": {"id": id, "epoch": epoch}}));
    let mut observed = cluster(vec![server("s1", json!({})), of("s2", "a", 7), of("s3", "a", 5)]);
    let shown = report(&observed, &Policy::default(), now());
    assert_eq!((shown.health, &json!(shown)["cluster"]), (Health::Healthy, &json!({"id": "a", "epoch": 7})));
    assert!(text::page(&shown).contains("a, epoch 7"));
    observed.servers[1] = of("s2", "b", 7);
    assert_eq!(
        problems(&observed, &Policy::default()),
        ["server s2 at https://s2:6443 serves cluster b, not a"]
    );
}

#[test]
fn a_server_that_starts_without_its_peers_names_the_ways_to_a_quorum() {
    let down =
        ["s1", "s2"].map(|name| Server { answer: Err("timed out".to_owned()), ..server(name, json!({})) });
    let local = Local { is_running: true, url: Some(down[0].url.clone()), ..Local::default() };
    let page = text::page(&report(&Observed { local, ..cluster(down.into()) }, &Policy::default(), now()));
    assert!(page.contains("--server") && page.contains("--cluster-reset"), "{page}");
}
