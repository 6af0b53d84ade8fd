//! All rounds of a comparison.

use std::path::PathBuf;
use std::time::Duration;

use super::loads::LOADS;
use super::outcome::Comparison;
use super::visit::{Sample, Visit};
use super::{Peer, Row, syncs};

/// How much is measured.
#[derive(Debug, Clone)]
pub struct Options {
    /// Whom ours is compared with.
    pub theirs: Peer,
    /// Ours.
    pub ours: Peer,
    /// Servers that share the load; outages are always those of three.
    pub members: usize,
    /// How often each is measured.
    pub rounds: usize,
    /// How long each load lasts.
    pub duration: Duration,
    /// What "many keys" means.
    pub keys: u64,
    /// What "many watchers" means.
    pub watchers: usize,
    /// Where servers keep their data: on the disk that matters.
    pub dir: PathBuf,
    /// Only rows whose names hold one of these; all without any.
    pub only: Vec<String>,
}

/// Into so many parts each load is cut. Theirs and ours take turns at it within a second or two: a machine that is now
/// fast and now slow, as rented ones are, is so for both.
const TURNS: usize = 5;
/// None is shorter, unless the whole load is.
const SHORTEST: Duration = Duration::from_secs(1);

impl Options {
    /// Whether a row is to be measured.
    pub(super) fn wants(&self, row: &Row) -> bool {
        self.only.is_empty() || self.only.iter().any(|part| row.name.contains(part.as_str()))
    }

    /// Into how many parts each load is cut.
    pub(super) fn turns(&self) -> usize {
        let most = self.duration.as_secs_f64() / SHORTEST.as_secs_f64();
        (most as usize).clamp(1, TURNS)
    }
}

/// Measures both in turn, and tells what is being done.
///
/// # Errors
/// A sentence, where a server does not even start.
pub async fn compare(options: &Options, tell: impl Fn(&str)) -> Result<Comparison, String> {
    let can_trace = syncs::check();
    let peers = [&options.theirs, &options.ours];
    let mut samples: [Vec<Vec<Sample>>; 2] = Default::default();
    // Half of what theirs can do: what the steady load of both is in every round.
    let mut steady = None;
    for round in 1..=options.rounds {
        let tells = peers.map(|peer| {
            let tell = &tell;
            move |what: &str| tell(&format!("round {round}, {}: {what}", peer.name))
        });
        let dirs = [0, 1].map(|side| options.dir.join(format!("round{round}-{side}")));
        let visit = |side: usize, steady| {
            Visit::new(options, peers[side], dirs[side].clone(), &can_trace, steady, &tells[side])
        };

        let clusters = [
            visit(0, None).start("loads", options.members).await?,
            visit(1, None).start("loads", options.members).await?,
        ];
        let mut turns: Vec<[Visit<'_>; 2]> =
            (0..options.turns()).map(|_| [visit(0, None), visit(1, None)]).collect();
        for (row, load) in LOADS.into_iter().filter(|(row, _)| options.wants(row)) {
            for turn in &mut turns {
                for (visit, cluster) in turn.iter_mut().zip(&clusters) {
                    visit.steady = steady;
                    // What the other still does by itself must not count here.
                    if options.duration >= SHORTEST {
                        let [theirs, ours] = &clusters;
                        tokio::try_join!(theirs.settle(), ours.settle())?;
                    }
                    visit.load(cluster, row, load).await;
                    steady = visit.steady;
                }
            }
        }
        drop(clusters);
        for turn in turns {
            for (samples, visit) in samples.iter_mut().zip(turn) {
                samples.push(visit.samples());
            }
        }

        for (side, samples) in samples.iter_mut().enumerate() {
            let mut visit = visit(side, steady);
            let visited = visit.rest().await;
            samples.push(visit.samples());
            visited?;
            // The next round needs the room.
            std::fs::remove_dir_all(&dirs[side]).map_err(|e| format!("{}: {e}", dirs[side].display()))?;
        }
    }
    let [theirs, ours] = samples;
    Ok(Comparison::new(options, &theirs, &ours))
}
