//! `bench-failover`: how long each failure of one server stops the rest, with the servers' default settings.

use std::time::Duration;

use clap::ValueEnum;
use jepsen_tests::cluster::check;
use jepsen_tests::cluster::history::{self, Endpoint, History, SECOND, Time, seconds};
use jepsen_tests::cluster::outage::{self, Signal};
use jepsen_tests::report::{self, ClusterReport};
use serde_json::json;
use skiff_test_support::Fault;
use skiff_testbed::require;

use super::fleet::{Config, SERVERS, check_machine};
use super::nemesis::Nemesis;
use super::options::{BenchOptions, Case, name, names};
use super::roles::{self, Role};
use super::seeds::HISTORY;
use super::session::{self, Session};

/// The least time that a failure lasts: a server may give up a role long after it has failed.
const HOLD: Time = 15 * SECOND;
/// What does not work by then is reported as never.
const LIMIT: Time = 75 * SECOND;
/// The most restarts and transfers that may be needed to give one server every role.
const MAX_MOVES: usize = 30;

type Column = (&'static str, fn(&Signal) -> bool);

/// Each column has the worst of its signals.
const COLUMNS: [Column; 5] = [
    ("agents", |signal| {
        matches!(signal, Signal::Writes(Endpoint::Agent(_)) | Signal::Watch(Endpoint::Agent(_)))
    }),
    ("virtual address", |signal| *signal == Signal::Writes(Endpoint::VirtualAddress)),
    ("controllers", |signal| *signal == Signal::Controllers),
    ("other servers", |signal| matches!(signal, Signal::Watch(Endpoint::Server(_)))),
    ("node Leases", |signal| matches!(signal, Signal::Lease(_))),
];

/// Prints a Markdown table; returns whether the cluster survived every failure.
pub(crate) fn bench(options: &BenchOptions) -> Result<bool, Fault> {
    let of_one_server = |nemesis: &Nemesis| nemesis.is_survivable() && nemesis.targets() == SERVERS;
    if let Some(nemesis) = options.nemesis.iter().find(|nemesis| !of_one_server(nemesis)) {
        return Err(format!("--nemesis: {} is not a failure of one server", name(nemesis)).into());
    }
    let nemeses = if options.nemesis.is_empty() { Nemesis::value_variants() } else { &options.nemesis };
    let nemeses: Vec<Nemesis> = nemeses.iter().copied().filter(of_one_server).collect();
    check_machine()?;
    let config = Config {
        binary: options.common.binary()?,
        datastore: options.datastore,
        vip: !options.common.no_vip,
        server_args: Vec::new(),
        heartbeat: Duration::from_secs(1),
        probe_interval: Duration::from_millis(100),
        seed: 0,
        out: options.common.create_out("failover")?,
    };
    let title = format!("Failover on {}", name(&options.datastore));
    println!("{title}: the longest time without a success, in seconds\n");
    println!("| failure | server | {} |", COLUMNS.map(|(title, _)| title).join(" | "));
    println!("|---|---|{}", "---:|".repeat(COLUMNS.len()));
    let history = session::record(&config, |session| {
        let start = session.recorder.now();
        std::thread::sleep(Duration::from_nanos(HOLD));
        let idle = history::Fault {
            kind: "none".to_owned(),
            start,
            end: session.recorder.now(),
            ..Default::default()
        };
        println!("{}", row(&session.recorder.history(), &idle, &session.expected(None)));
        for nemesis in &nemeses {
            options.server.iter().try_for_each(|case| measure(session, *nemesis, *case))?;
        }
        Ok(())
    })?;

    let replay = format!(
        "make bench-failover BINARY={} ARGS=\"--datastore={} --nemesis={} --server={}{}\"",
        config.binary.display(),
        name(&options.datastore),
        names(&nemeses),
        names(&options.server),
        if config.vip { "" } else { " --no-vip" },
    );
    let history = History { title, replay, ..history };
    let verdicts = [check::writes(&history), check::watches(&history), check::nodes(&history)];
    let report = ClusterReport { history: &history, verdicts: &verdicts };
    report.write(&config.out)?;
    std::fs::write(config.out.join(HISTORY), serde_json::to_vec(&history)?)?;
    println!();
    report.problems().iter().for_each(|problem| println!("WRONG: {problem}"));
    println!("report: {}", config.out.join(report::PAGE).display());
    Ok(report.problems().is_empty())
}

fn measure(session: &mut Session<'_>, nemesis: Nemesis, case: Case) -> Result<(), Fault> {
    let target = match case {
        Case::Leader => concentrate_roles(session)?,
        Case::Follower => {
            let roles = session.roles()?;
            let leading = |server: &u8| roles.of(*server).iter().filter(|role| **role != Role::Agent).count();
            SERVERS.into_iter().min_by_key(leading).unwrap_or(SERVERS[0])
        }
    };
    let (fault, survived) = session.with_fault(nemesis, target, |session, fault| {
        session.wait("failover", async || {
            let survived = session.has_worked_since(fault.start + HOLD, Some((fault, target)));
            require(survived.is_ok() || session.recorder.now() > fault.start + LIMIT, "not yet")?;
            Ok(survived)
        })
    })?;
    let mut history = session.recorder.history();
    history
        .failures
        .extend(survived.err().map(|error| format!("{} of {}: {error}", fault.kind, fault.detail)));
    println!("{}", row(&history, &fault, &session.expected(Some((&fault, target)))));
    Ok(())
}

/// Gives every role to a server that an agent uses, by restarting the servers that hold the others.
fn concentrate_roles(session: &mut Session<'_>) -> Result<u8, Fault> {
    for _ in 0..MAX_MOVES {
        let roles = session.roles()?;
        let rank = |server: &u8| {
            [Role::Agent, Role::Controllers, Role::VirtualAddress]
                .map(|role| roles.of(*server).contains(&role))
        };
        let target = SERVERS.into_iter().max_by_key(rank).unwrap_or(SERVERS[0]);
        let elsewhere = |role: Role| roles.holder(role).filter(|holder| *holder != target);
        if let Some(holder) = elsewhere(Role::Controllers).or(elsewhere(Role::VirtualAddress)) {
            session.with_fault(Nemesis::Stop, holder, |session, fault| {
                let stopped = session.recorder.now();
                session
                    .wait("the handover", async || session.has_worked_since(stopped, Some((fault, holder))))
            })?;
        } else if let Some(leader) = elsewhere(Role::RaftLeader) {
            let status = roles::etcd(&session.fleet, target, "maintenance/status", &json!({}))?;
            let request = json!({"targetID": status["header"]["member_id"]});
            roles::etcd(&session.fleet, leader, "maintenance/transfer-leadership", &request)?;
            session.wait_recovered()?;
        } else {
            return Ok(target);
        }
    }
    Err(format!("no server had every role after {MAX_MOVES} handovers").into())
}

fn row(history: &History, fault: &history::Fault, expected: &[Signal]) -> String {
    let signals = outage::signals(history);
    let cells = COLUMNS.map(|(_, includes)| {
        let column = signals.iter().filter(|(signal, _)| includes(signal) && expected.contains(signal));
        match column.map(|(_, successes)| outage::longest(successes, fault)).max() {
            None => "-".to_owned(),
            Some(outage) if outage >= LIMIT - HOLD => format!("over {:.0}", seconds(LIMIT - HOLD)),
            Some(outage) => format!("{:.2}", seconds(outage)),
        }
    });
    format!("| {} | {} | {} |", fault.kind, fault.detail, cells.join(" | "))
}
