//! Runs upstream's `e2e.test` against a cluster of namespaced hosts, and summarizes the results.

mod e2e;
mod results;
mod setup;
mod summary;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Parser;
use parking_lot::Mutex;
use skiff_testbed::{Cluster, Layout, LayoutError};

use self::e2e::Spec;
use self::results::{Outcome, Record, Results, short_digest};
use self::setup::{Setup, Shape};

/// Runs Kubernetes' end-to-end specs. Needs root and the programs of scripts/runtime.sh.
///
/// Specs that have a result in --out are not run again, so the same command resumes an interrupted run.
/// Exits with 0 if all specs passed, with 1 if not, and with 2 if they could not be run.
#[derive(Debug, Parser)]
pub(super) struct Flags {
    /// The skiff binary to test.
    #[arg(long)]
    skiff: PathBuf,
    /// Upstream's e2e.test.
    #[arg(long)]
    e2e: PathBuf,
    /// An OCI image layout with the specs' images under their full names.
    #[arg(long)]
    images: PathBuf,
    /// The folder for logs, results and summary.md.
    #[arg(long)]
    out: PathBuf,
    /// A regular expression that selects specs.
    #[arg(long, default_value = r"\[Conformance\]")]
    focus: String,
    /// A regular expression that excludes specs.
    #[arg(long)]
    skip: Option<String>,
    /// Specs that run at once. Serial specs run alone, after the others.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..))]
    parallel: u8,
    /// Runs the specs again that did not pass; the summary names them.
    #[arg(long)]
    rerun_failed: bool,
    #[command(flatten)]
    shape: Shape,
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("{0}: {1}")]
    Io(PathBuf, io::Error),
    #[error("{0} is malformed: {1}")]
    Json(PathBuf, serde_json::Error),
    #[error(transparent)]
    Images(#[from] LayoutError),
    #[error("e2e.test cannot list its specs: {0}")]
    DryRun(String),
    #[error("no spec matches --focus and --skip")]
    NoSpecs,
    #[error("skiff has exited on {0}; its log is in the folder of the results")]
    Exited(String),
}

impl Error {
    fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |error| Error::Io(path.to_owned(), error)
    }
}

pub(super) fn run(flags: Flags) -> ExitCode {
    match conformance(&flags) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Whether all selected specs have passed.
fn conformance(flags: &Flags) -> Result<bool, Error> {
    let program = flags.e2e.canonicalize().map_err(Error::at(&flags.e2e))?;
    let binary = short_digest(&std::fs::read(&flags.skiff).map_err(Error::at(&flags.skiff))?);
    let images = Layout::read(&flags.images)?;
    let specs = e2e::list(&program, &flags.focus, flags.skip.as_deref())?;
    if specs.is_empty() {
        return Err(Error::NoSpecs);
    }
    let run = Run {
        program,
        specs,
        results: Results::open(&flags.out)?,
        setup: format!("the binary with SHA-256 {binary}, `{}`", flags.shape),
        summarizing: Mutex::new(()),
    };

    let mut pending = Vec::new();
    for (spec, record) in run.records()? {
        match record {
            None => pending.push((spec, 1)),
            Some(record) if flags.rerun_failed && record.outcome != Outcome::Passed => {
                pending.push((spec, record.attempt + 1));
            }
            Some(_) => {}
        }
    }
    eprintln!("{} of {} specs are to run", pending.len(), run.specs.len());
    if !pending.is_empty() {
        let setup = Setup::start(&flags.skiff, &flags.shape, &images);
        let cluster = &setup.cluster;
        eprintln!(
            "the cluster is ready; the first server's files are in {}",
            cluster.server().host.dir().display()
        );
        // Slow ones first, so that the others fill the time beside them.
        pending.sort_by_key(|(spec, _)| !spec.is_slow());
        let (serial, parallel): (Vec<_>, Vec<_>) =
            pending.into_iter().partition(|(spec, _)| spec.is_serial());
        let ran = run.all(cluster, parallel, flags.parallel).and_then(|()| run.all(cluster, serial, 1));
        for node in cluster.nodes() {
            run.results.write(&format!("{}.log", node.name()), node.log().as_bytes())?;
        }
        ran?;
    }
    println!("{}", run.summarize()?);
    Ok(run.records()?.iter().all(|(_, record)| record.as_ref().is_some_and(|r| r.outcome == Outcome::Passed)))
}

struct Run {
    program: PathBuf,
    specs: Vec<Spec>,
    results: Results,
    setup: String,
    summarizing: Mutex<()>,
}

impl Run {
    fn records(&self) -> Result<Vec<(&Spec, Option<Record>)>, Error> {
        self.specs.iter().map(|spec| Ok((spec, self.results.record(spec)?))).collect()
    }

    fn summarize(&self) -> Result<String, Error> {
        let _alone = self.summarizing.lock();
        let text = summary::render(&self.records()?);
        self.results.write("summary.md", text.as_bytes())?;
        Ok(text)
    }

    /// Runs specs, each with the number of its attempt, `workers` at a time.
    fn all(&self, cluster: &Cluster, specs: Vec<(&Spec, u32)>, workers: u8) -> Result<(), Error> {
        let queue = Mutex::new(specs.into_iter());
        let work = || {
            std::iter::from_fn(|| queue.lock().next())
                .try_for_each(|(spec, attempt)| self.one(cluster, spec, attempt))
        };
        std::thread::scope(|scope| {
            let workers: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
            workers.into_iter().try_for_each(|worker| worker.join().expect("a worker ends"))
        })
    }

    fn one(&self, cluster: &Cluster, spec: &Spec, attempt: u32) -> Result<(), Error> {
        if let Some(node) = cluster.nodes().find(|node| !node.is_running()) {
            return Err(Error::Exited(node.name()));
        }
        let log = self.results.path(&Results::log_name(spec, attempt));
        let (outcome, seconds) = e2e::run(&self.program, cluster, spec, &log)?;
        let word = match outcome {
            Outcome::Passed => "passed",
            Outcome::Failed(_) => "FAILED",
            Outcome::Skipped(_) => "skipped",
        };
        eprintln!("{word:7} {seconds:4.0} s  {}", spec.0);
        let record = Record { spec: spec.0.clone(), outcome, seconds, attempt, setup: self.setup.clone() };
        self.results.save(spec, &record)?;
        self.summarize().map(drop)
    }
}
