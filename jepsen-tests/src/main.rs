//! The command line of the black-box harness: see `jepsen-tests --help`.

mod drive;

use std::io::BufReader;
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use drive::{Arguments, Command, Options, Plan};
use jepsen_tests::report::{self, Report};
use jepsen_tests::{check, history};
use skiff_test_support::Fault;

/// The servers did something wrong.
const GUILTY: u8 = 1;
/// Nothing can be said of them: the run could not be done, or it missed its planted bug.
const NO_VERDICT: u8 = 2;

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Run(options) => run(&options),
        Command::Soak(options) => drive::soak(&options),
        Command::Quick(options) => drive::quick(&options),
        Command::Check { file, report } => judge(&file, report.as_deref(), &[]),
        Command::Cluster(options) => drive::cluster::run_seeds(&options),
        Command::CheckCluster { file, report } => drive::cluster::check_file(&file, report.as_deref()),
        Command::BenchFailover(options) => drive::cluster::bench(&options),
        Command::SqlFailover(options) => drive::failover::run_seeds(&options),
        Command::Recovery(options) => drive::recovery::run_seeds(&options),
        Command::List => {
            print!("{}", drive::list());
            Ok(true)
        }
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(GUILTY),
        Err(fault) => {
            eprintln!("no verdict: {fault}");
            ExitCode::from(NO_VERDICT)
        }
    }
}

/// Does a run; answers whether all was well.
fn run(options: &Options) -> Result<bool, Fault> {
    let plan = Plan::new(options)?;
    println!("{}", plan.replay);
    let bridge = plan.hosts()?;
    // After joining the bridge, so that every thread is where the hosts are.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let ran = runtime.block_on(async {
        tokio::select! {
            ran = drive::run(&plan, bridge) => ran,
            interrupted = interrupted() => Err(interrupted),
        }
    })?;
    drop(runtime);
    for fault in &ran.faults {
        println!("WRONG: {fault}");
    }
    let well = judge(&ran.history, Some(&plan.out), &ran.faults)?;
    let page = plan.out.join(report::PAGE);
    if let (true, Some(plant)) = (well, plan.plant) {
        let missed = format!("the planted bug {} was not found", plant.name());
        let history = read(&ran.history)?;
        let (verdicts, faults) = (check::check(&history), std::slice::from_ref(&missed));
        Report { history: &history, verdicts: &verdicts, faults }.write(&plan.out)?;
        return Err(format!("{missed}: {}", page.display()).into());
    }
    println!("{}: {}", if well { "no anomalies found" } else { "WRONG" }, page.display());
    if !well {
        println!("to reproduce: {}", plan.replay);
    }
    Ok(well)
}

/// Waits until somebody wants it to end, so that nothing is left running.
async fn interrupted() -> Fault {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut ended) = signal(SignalKind::terminate()) else {
        return "failed to install the signal handler".into();
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => "interrupted".into(),
        _ = ended.recv() => "terminated".into(),
    }
}

/// Judges a history, and shows it in a folder. Answers whether nothing is wrong with it, and
/// there were no other `faults`.
fn judge(file: &Path, folder: Option<&Path>, faults: &[String]) -> Result<bool, Fault> {
    let history = read(file)?;
    let verdicts = check::check(&history);
    for verdict in &verdicts {
        println!(
            "{}: {} checked, {} anomalies",
            verdict.checker,
            verdict.judged,
            verdict.found.values().sum::<u64>()
        );
        for anomaly in &verdict.anomalies {
            println!("  {}: {}", anomaly.kind, anomaly.message);
        }
    }
    let report = Report { history: &history, verdicts: &verdicts, faults };
    if let Some([p50, p99]) = report.latency() {
        println!("latency: p50 {p50:.1?}, p99 {p99:.1?}");
    }
    if let Some(folder) = folder {
        std::fs::create_dir_all(folder)?;
        report.write(folder)?;
    }
    Ok(report.is_well())
}

fn read(file: &Path) -> Result<history::History, Fault> {
    let open = std::fs::File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
    Ok(history::read(BufReader::new(open))?)
}
