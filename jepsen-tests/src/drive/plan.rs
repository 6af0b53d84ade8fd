//! A run as it follows from the command line.

use std::path::PathBuf;
use std::time::Duration;

use skiff_test_support::hosts::Bridge;
use skiff_test_support::power::PowerDisk;
use skiff_test_support::{Fault, Rng, tools};

use super::fleet::Machines;
use super::nemesis::{self, Nemesis};
use super::options::Options;
use super::plant::Plant;
use super::target::{Database, Target};
use super::workload::{self, Workload};

/// What is run, with every choice made.
pub(crate) struct Plan {
    pub(crate) target: Target,
    pub(crate) members: u8,
    pub(crate) workload: &'static Workload,
    pub(crate) nemeses: Vec<&'static Nemesis>,
    pub(crate) plant: Option<Plant>,
    pub(crate) time: Duration,
    pub(crate) seed: u64,
    pub(crate) clients: u16,
    /// The average time between two turns of a client.
    pub(crate) pause: Duration,
    /// Where everything goes.
    pub(crate) out: PathBuf,
    pub(crate) binary: PathBuf,
    /// What an upgrade brings.
    pub(crate) newer: Option<PathBuf>,
    /// The command that runs it again.
    pub(crate) replay: String,
}

impl Plan {
    /// Makes every choice that the command line leaves open.
    ///
    /// # Errors
    /// When something does not fit together.
    pub(crate) fn new(options: &Options) -> Result<Plan, Fault> {
        let target = options.target.clone();
        let members = options.members.unwrap_or(target.usual_members());
        if target == Target::Kine(Database::Sqlite) && members > 1 {
            return Err("a SQLite file supports only one server: use --members=1".into());
        }
        let workload = workload::ALL.iter().find(|workload| workload.name == options.workload);
        let workload = workload.ok_or_else(|| {
            format!("unknown workload {:?}; run `list` to see the available ones", options.workload)
        })?;
        let names = options.nemesis.as_deref().unwrap_or(match target {
            Target::Skiff | Target::Etcd if members > 1 => "kill,pause,partition",
            Target::Skiff | Target::Etcd | Target::Kine(Database::Sqlite) => "kill,pause",
            Target::Kine(_) => "kill,pause,database",
            Target::Endpoints(_) => "none",
        });
        let mut nemeses = nemesis::choose(names, &target, members)?;
        let seed = options.seed.unwrap_or_else(|| Rng::seed_from_env("SKIFF_JEPSEN_SEED"));
        if names == "all" && (seed % 2 == 1 || !PowerDisk::possible()) {
            // A disk whose power can go is one in memory: every other run has the real ones. Not every machine lets
            // one be made.
            nemeses.retain(|nemesis| nemesis.name != "power");
        }
        if options.plant == Some(Plant::LyingDisk) && !nemeses.iter().any(|nemesis| nemesis.name == "power") {
            return Err(
                "a disk that ignores fsync is only detectable on power loss: use --nemesis=power".into()
            );
        }
        if options.plant == Some(Plant::ReplicaCompactsAhead) {
            if !matches!(target, Target::Kine(_)) {
                return Err(
                    "only servers backed by a database have a replica: use --target=kine-sqlite".into()
                );
            }
            // It would replace the failpoint that plants the bug.
            nemeses.retain(|nemesis| nemesis.name != "failpoint");
        }
        let label = target.to_string().replace([':', ','], "-");
        let out = match &options.out {
            Some(out) => std::path::absolute(out)?,
            None => tools::build_dir().join("jepsen").join(format!("{label}-{}-{seed}", workload.name)),
        };
        let binary = match &options.binary {
            Some(binary) => std::path::absolute(binary)?,
            None => std::env::current_exe()?.with_file_name("skiff"),
        };
        if !matches!(target, Target::Etcd | Target::Endpoints(_)) && !binary.exists() {
            return Err(
                format!("{} not found: run `cargo build`, or specify --binary", binary.display()).into()
            );
        }
        let plant = options.plant.map_or_else(String::new, |plant| format!(" --plant={}", plant.name()));
        let replay = format!(
            "cargo run -p jepsen-tests -- run --target={target} --members={members} --workload={} \
             --nemesis={names} --time={}s --rate={} --clients={} --seed={seed}{plant}",
            workload.name,
            options.time.as_secs(),
            options.rate,
            options.clients,
        );
        Ok(Plan {
            target,
            members,
            workload,
            nemeses,
            plant: options.plant,
            time: options.time,
            seed,
            clients: options.clients,
            pause: Duration::from_secs(1) * u32::from(options.clients) / options.rate,
            out,
            binary,
            newer: options.newer.as_ref().map(std::path::absolute).transpose()?,
            replay,
        })
    }

    /// Makes the network of the hosts, if there are to be any, and takes the calling thread there.
    ///
    /// # Errors
    /// When this machine does not let it.
    pub(crate) fn hosts(&self) -> Result<Option<Bridge>, Fault> {
        if matches!(self.target, Target::Endpoints(_)) {
            return Ok(None);
        }
        if self.target == Target::Etcd {
            // It may have to be fetched, for which the network is needed.
            tools::oracle();
        }
        let bridge = Bridge::new()?;
        bridge.join()?;
        Ok(Some(bridge))
    }

    /// What the machines must be able to do for the nemeses.
    pub(crate) fn machines(&self) -> Machines {
        let has = |name: &str| self.nemeses.iter().any(|nemesis| nemesis.name == name);
        let power = has("power").then_some(self.seed);
        let lying_disks = self.plant == Some(Plant::LyingDisk);
        let bug = self.plant.and_then(Plant::failpoint);
        Machines { clocks: has("clock"), small_disks: has("disk-full"), power, lying_disks, bug }
    }

    /// Makes the folder for the results; one that has some already is not touched.
    ///
    /// # Errors
    /// When it cannot be made, or was used before.
    pub(crate) fn make_room(&self) -> Result<PathBuf, Fault> {
        std::fs::create_dir_all(&self.out)?;
        let history = self.out.join("history.jsonl");
        if history.exists() {
            return Err(format!(
                "{} contains the results of another run: specify a different --out",
                self.out.display()
            )
            .into());
        }
        Ok(history)
    }

    /// Where the servers' files go.
    pub(crate) fn servers(&self) -> PathBuf {
        self.out.join("servers")
    }
}
