//! The faults of a seed.

use std::time::Duration;

use skiff_test_support::Rng;

use super::nemesis::Nemesis;
use super::roles::Role;

/// One fault of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) nemesis: Nemesis,
    /// It hits the server with this role; any, if none has it.
    pub(super) role: Option<Role>,
    /// The least time that it lasts.
    pub(super) hold: Duration,
    /// The seed of its other choices.
    pub(super) seed: u64,
}

/// Consecutive seeds deal their faults from one shuffled deck after another, so a few seeds cover all of them.
/// The first fault of a run lasts longer than `grace_period`.
pub(super) fn schedule(seed: u64, faults: u64, nemeses: &[Nemesis], grace_period: Duration) -> Vec<Step> {
    let (mut rng, size) = (Rng::new(seed), nemeses.len() as u64);
    let step = |index: u64| {
        let position = seed.wrapping_sub(1).wrapping_mul(faults).wrapping_add(index);
        let (mut deck, mut shuffle) = (nemeses.to_vec(), Rng::new(position / size));
        deck.sort_by_cached_key(|_| shuffle.next_u64());
        let base = if index == 0 { grace_period } else { Duration::ZERO };
        Step {
            nemesis: deck[(position % size) as usize],
            role: Role::ALL.get(rng.below(Role::ALL.len() as u64 + 1) as usize).copied(),
            hold: base + Duration::from_millis(2_000 + rng.below(4_000)),
            seed: rng.next_u64(),
        }
    };
    (0..faults).map(step).collect()
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    const GRACE: Duration = Duration::from_secs(20);

    fn of(seed: u64) -> Vec<Step> {
        schedule(seed, 3, Nemesis::value_variants(), GRACE)
    }

    #[test]
    fn five_seeds_have_every_nemesis() {
        let drawn: Vec<Nemesis> = (1..=5).flat_map(of).map(|step| step.nemesis).collect();
        assert!(Nemesis::value_variants().iter().all(|nemesis| drawn.contains(nemesis)), "{drawn:?}");
    }

    #[test]
    fn a_seed_decides_the_faults_and_the_first_outlasts_the_grace_period() {
        for seed in [0, 1, u64::MAX] {
            assert_eq!(of(seed), of(seed));
            assert_ne!(of(seed), of(2));
            assert!(of(seed)[0].hold > GRACE);
        }
    }
}
