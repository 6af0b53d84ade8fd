//! What is done to the servers: one file for each sort of fault.

mod clock;
mod database;
mod disk;
mod members;
mod network;
mod process;
mod restore;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jepsen_tests::history;
use skiff_test_support::{Fault, Rng};
use tokio::time::Instant;

pub(super) use self::upkeep::compact_in_a_burst;
use super::fleet::Fleet;
use super::shared::Shared;
use super::target::{Database, Target};

/// How long healed servers may take before the next faults come anyway.
const BREATH: Duration = Duration::from_secs(10);

/// All that a fault can be done to, and with.
pub(crate) struct Scene {
    pub(crate) fleet: Fleet,
    pub(crate) shared: Arc<Shared>,
    /// Whom it hits, when, and how hard.
    pub(crate) rng: Rng,
    /// Where the last burst of compactions ended.
    pub(crate) compacted: i64,
}

impl Scene {
    /// One server, or now and then most or all of them; in order.
    fn victims(&mut self) -> Vec<usize> {
        let all = self.fleet.machines.len();
        let count = match self.rng.weighted(&[65, 20, 15]) {
            0 => 1,
            1 => all / 2 + 1,
            _ => all,
        };
        let mut victims = self.shuffled();
        victims.truncate(count);
        victims.sort_unstable();
        victims
    }

    /// All servers in a random order.
    fn shuffled(&mut self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.fleet.machines.len()).collect();
        for at in (1..order.len()).rev() {
            order.swap(at, self.rng.below(at as u64 + 1) as usize);
        }
        order
    }

    /// One server.
    fn victim(&mut self) -> usize {
        self.rng.below(self.fleet.endpoints().len() as u64) as usize
    }

    /// The names of servers, for reports.
    fn names(&self, which: &[usize]) -> String {
        let names: Vec<&str> = which.iter().map(|at| self.fleet.machines[*at].member.name()).collect();
        names.join(" ")
    }
}

/// A fault, from its beginning to its end.
#[async_trait]
pub(crate) trait Strike: Send {
    /// Does it; answers to whom and how. An error ends the run: the fault cannot be done here.
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault>;

    /// Undoes it.
    async fn end(&mut self, _scene: &mut Scene) -> Result<(), Fault> {
        Ok(())
    }
}

/// A sort of fault.
pub(crate) struct Nemesis {
    pub(crate) name: &'static str,
    /// What it does, in a line.
    pub(crate) about: &'static str,
    /// Whether it can be done to a target of so many members.
    pub(crate) fits: fn(&Target, u8) -> bool,
    /// Nothing else is done meanwhile.
    pub(crate) alone: bool,
    strike: fn() -> Box<dyn Strike>,
}

fn ours(target: &Target, _: u8) -> bool {
    !matches!(target, Target::Endpoints(_))
}

fn cluster(target: &Target, _: u8) -> bool {
    target.is_cluster()
}

fn failpoints(target: &Target, _: u8) -> bool {
    matches!(target, Target::Skiff | Target::Kine(_))
}

fn has_database(target: &Target, _: u8) -> bool {
    matches!(target, Target::Kine(database) if *database != Database::Sqlite)
}

macro_rules! nemeses {
    ($($name:literal $about:literal $fits:expr, $alone:literal, $strike:expr;)*) => {
        [$(Nemesis { name: $name, about: $about, fits: $fits, alone: $alone, strike: || Box::new($strike) },)*]
    };
}

/// All of them. A name that ends where another one goes on with a dash stands for all of these.
pub(crate) static ALL: [Nemesis; 21] = nemeses![
    "kill" "kills processes with SIGKILL and restarts them" ours, false, process::Kill::default();
    "power" "simulates power loss, discarding unsynced writes" cluster, false, process::Power::default();
    "failpoint" "crashes processes at failpoints (debug builds)" failpoints, true,
        process::CutShort::default();
    "pause" "pauses processes, like a hung machine, and resumes them" ours, false, process::Pause::default();
    "partition-halves" "partitions the network in two" |t, n| t.is_cluster() && n > 1, false,
        network::Partition::new(network::halves);
    "partition-ring" "each member sees a different majority" |t, n| t.is_cluster() && n > 3, false,
        network::Partition::new(network::ring);
    "partition-bridge" "splits the network, with one member as a bridge" |t, n| t.is_cluster() && n > 2, false,
        network::Partition::new(network::bridge);
    "partition-one-way" "drops only the outgoing traffic of a member" |t, n| t.is_cluster() && n > 1, false,
        network::Partition::new(network::one_way);
    "disk-slow" "throttles a disk to a few writes per second" cluster, false, disk::Slow::default();
    "disk-full" "fills a disk" cluster, false, disk::Full::default();
    "clock" "skews the clocks of processes" |t, _| matches!(t, Target::Skiff | Target::Kine(_)), false,
        clock::Shift::default();
    "members" "removes a member and its data, and adds a new one" |t, n| t.is_cluster() && n > 2, true,
        members::Replace::default();
    "rot" "truncates or flips bits in a stopped member's files, then replaces the member"
        |t, n| *t == Target::Skiff && n > 2, true, members::Rot::default();
    "upgrade" "performs a graceful rolling restart of the members" cluster, true,
        upkeep::Upgrade;
    "restore" "restores all members from a snapshot" cluster, true, restore::Restore;
    "compact" "compacts the history" |_, _| true, false, upkeep::Compact;
    "compact-burst" "compacts repeatedly, so that compactions overlap" |_, _| true, false,
        upkeep::CompactBurst;
    "defrag" "defragments a server" |_, _| true, false, upkeep::Defragment;
    "database-kill" "kills the database with SIGKILL and restarts it" has_database, false, database::Kill;
    "database-cut" "partitions the servers from the database" has_database, false,
        database::Cut::default();
    "none" "injects no faults" |_, _| true, false, Nothing;
];

struct Nothing;

#[async_trait]
impl Strike for Nothing {
    async fn begin(&mut self, _scene: &mut Scene) -> Result<String, Fault> {
        Ok(String::new())
    }
}

/// The nemeses of a list of names, where `all` stands for those that fit.
///
/// # Errors
/// For a name that there is not, or one that does not fit.
pub(crate) fn choose(names: &str, target: &Target, members: u8) -> Result<Vec<&'static Nemesis>, String> {
    let mut chosen: Vec<&'static Nemesis> = Vec::new();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let group = format!("{name}-");
        let named = |nemesis: &&Nemesis| {
            nemesis.name == name
                || nemesis.name.starts_with(&group)
                || (name == "all" && nemesis.name != "none")
        };
        let found: Vec<&'static Nemesis> = ALL.iter().filter(named).collect();
        if found.is_empty() {
            return Err(format!("unknown nemesis {name:?}; run `list` to see the available ones"));
        }
        let fitting: Vec<&'static Nemesis> =
            found.into_iter().filter(|nemesis| (nemesis.fits)(target, members)).collect();
        if fitting.is_empty() {
            return Err(format!("nemesis {name:?} is not supported for {target} with {members} members"));
        }
        for nemesis in fitting {
            if nemesis.name != "none" && chosen.iter().all(|other| other.name != nemesis.name) {
                chosen.push(nemesis);
            }
        }
    }
    Ok(chosen)
}

/// Lets the chosen nemeses loose until `end`; everything is healed afterwards.
///
/// # Errors
/// When a fault cannot be done, or undone.
pub(crate) async fn rage(scene: &mut Scene, chosen: &[&Nemesis], end: Instant) -> Result<(), Fault> {
    while Instant::now() < end {
        let quiet = Duration::from_millis(300 + scene.rng.below(2_500));
        tokio::time::sleep_until(end.min(Instant::now() + quiet)).await;
        if chosen.is_empty() || Instant::now() >= end {
            continue;
        }
        round(scene, chosen, end).await?;
        scene.fleet.revive()?;
        // Faults may come before all is well again, as in life.
        if let Ok(settled) = tokio::time::timeout(BREATH, scene.fleet.settle()).await {
            settled?;
        }
    }
    Ok(())
}

/// One fault or two at a time, and their end.
async fn round(scene: &mut Scene, chosen: &[&Nemesis], end: Instant) -> Result<(), Fault> {
    let first = *scene.rng.pick(chosen);
    let mut picked = vec![first];
    if !first.alone && scene.rng.chance(35) {
        let second = *scene.rng.pick(chosen);
        if !second.alone && second.name != first.name && !(is_partition(first) && is_partition(second)) {
            picked.push(second);
        }
    }
    let mut begun = Vec::new();
    let mut result = Ok(());
    for nemesis in picked {
        let (start, mut strike) = (scene.shared.recorder.now(), (nemesis.strike)());
        let detail = strike.begin(scene).await;
        let failed = detail.as_ref().err().map(|fault| format!("failed to inject {}: {fault}", nemesis.name));
        begun.push((nemesis.name, detail.unwrap_or_default(), start, strike));
        if let Some(fault) = failed {
            result = Err(fault.into());
            break;
        }
    }
    let hold = Duration::from_millis(500 + scene.rng.below(5_000));
    tokio::time::sleep_until(end.min(Instant::now() + hold)).await;
    for (name, detail, start, mut strike) in begun.into_iter().rev() {
        let ended = strike.end(scene).await;
        let end = scene.shared.recorder.now();
        println!("{:7.1} s  {name} {detail}", start as f64 / 1e9);
        scene.shared.recorder.fault(history::Fault { kind: name.to_owned(), detail, start, end });
        if result.is_ok() {
            result = ended.map_err(|fault| format!("failed to heal {name}: {fault}").into());
        }
    }
    result
}

/// Two at a time would heal each other.
fn is_partition(nemesis: &Nemesis) -> bool {
    nemesis.name.starts_with("partition")
}
