//! The sequence of a seed.

use clap::ValueEnum;
use skiff_test_support::Rng;

use super::model::Model;
use super::options::Datastore;
use super::step::{HOSTS, Kind, Step};

/// The weights of beginning with one, two and three servers.
const FIRST_SIZES: [u64; 3] = [5, 2, 3];

/// The steps that grow the cluster to its first size, and `count` more.
pub(super) fn draw(datastore: Datastore, seed: u64, count: u8) -> Vec<Step> {
    let mut rng = Rng::derive(seed, datastore as u64);
    let joining = HOSTS.skip(1).take(rng.weighted(&FIRST_SIZES));
    let mut steps: Vec<_> = joining.map(|host| Step { kind: Kind::Add, host }).collect();
    let mut model = steps.iter().fold(Model::new(datastore), |model, step| model.after(*step));
    for _ in 0..count {
        let allowed =
            |&kind| HOSTS.map(|host| Step { kind, host }).filter(|step| model.allows(*step)).collect();
        let choices: Vec<Vec<Step>> = Kind::value_variants().iter().map(allowed).collect();
        let weights: Vec<_> =
            choices.iter().map(|steps| steps.first().map_or(0, |step| weight(&model, step.kind))).collect();
        let kind = rng.weighted(&weights);
        let step = *rng.pick(&choices[kind]);
        model = model.after(step);
        steps.push(step);
    }
    steps
}

/// A step that is seldom allowed, or that allows many others, weighs more.
fn weight(model: &Model, kind: Kind) -> u64 {
    match kind {
        Kind::Save if model.backup.is_none() => 20,
        Kind::Split => 12,
        Kind::Add if model.up.len() >= 3 => 1,
        Kind::Reset if model.up.len() == 1 => 1,
        Kind::Write | Kind::Return | Kind::Reset => 6,
        Kind::Save | Kind::Wipe | Kind::Restore | Kind::PowerOff | Kind::Remove => 4,
        Kind::Add | Kind::RotateToken | Kind::RotateCa | Kind::RestoreNew => 3,
        Kind::RotateKey | Kind::LoseDisk | Kind::LoseShare | Kind::ChangeEndpoint | Kind::RevertEndpoint => 2,
        Kind::Migrate | Kind::RestoreEarly => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seeds_of_the_soak_are_possible_and_have_every_kind_of_step() {
        for (datastore, seeds, expected) in
            [(Datastore::Raft, 1..=100, vec![]), (Datastore::Postgres, 1..=30, vec![Kind::Reset])]
        {
            let mut missing = Kind::value_variants().to_vec();
            for seed in seeds {
                let steps = draw(datastore, seed, 10);
                assert_eq!(Model::new(datastore).possible(draw(datastore, seed, 10)), steps);
                missing.retain(|kind| steps.iter().all(|step| step.kind != *kind));
            }
            assert_eq!(missing, expected);
        }
    }
}
