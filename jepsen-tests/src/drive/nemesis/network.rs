//! Members that do not hear each other. Packets are lost without a word; clients reach every member.

use async_trait::async_trait;
use skiff_test_support::{Fault, Rng};

use super::{Scene, Strike};

/// Who is not heard by whom: pairs of a sender and a receiver.
type Lost = Vec<(usize, usize)>;
/// Which pairs are cut, from members in a random order; and that order in words, with `|` between groups.
type Shape = fn(&[usize], &mut Rng) -> (Lost, Vec<Vec<usize>>, &'static str);

/// Some pairs do not hear each other.
pub(super) struct Partition {
    shape: Shape,
    lost: Lost,
}

impl Partition {
    pub(super) fn new(shape: Shape) -> Partition {
        Partition { shape, lost: Lost::new() }
    }
}

#[async_trait]
impl Strike for Partition {
    async fn begin(&mut self, scene: &mut Scene) -> Result<String, Fault> {
        let order = scene.shuffled();
        let (lost, groups, between) = (self.shape)(&order, &mut scene.rng);
        self.lost = lost;
        let hosts = |at: usize| &scene.fleet.machines[at].host;
        for from in &order {
            let deaf = self.lost.iter().filter(|(sender, _)| sender == from).map(|(_, to)| hosts(*to));
            hosts(*from).lose(deaf)?;
        }
        let groups: Vec<String> = groups.iter().map(|group| scene.names(group)).collect();
        Ok(groups.join(between))
    }

    async fn end(&mut self, scene: &mut Scene) -> Result<(), Fault> {
        let hosts = |at: usize| &scene.fleet.machines[at].host;
        for (from, to) in &self.lost {
            hosts(*from).reach([hosts(*to)])?;
        }
        Ok(())
    }
}

/// Both directions between two groups.
fn between(one: &[usize], other: &[usize]) -> Lost {
    one.iter().flat_map(|a| other.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect()
}

/// A minority, or half, and the rest.
pub(super) fn halves(order: &[usize], rng: &mut Rng) -> (Lost, Vec<Vec<usize>>, &'static str) {
    let few = 1 + rng.below(order.len() as u64 / 2) as usize;
    let (minority, rest) = order.split_at(few);
    (between(minority, rest), vec![minority.to_vec(), rest.to_vec()], " | ")
}

/// Each hears those next to it in a ring, as many as a majority needs.
pub(super) fn ring(order: &[usize], _: &mut Rng) -> (Lost, Vec<Vec<usize>>, &'static str) {
    let count = order.len();
    // On either side, so that with itself it sees a majority.
    let reach = (count / 2).div_ceil(2);
    let mut lost = Lost::new();
    for (at, from) in order.iter().enumerate() {
        for (other, to) in order.iter().enumerate() {
            let apart = at.abs_diff(other).min(count - at.abs_diff(other));
            if apart > reach {
                lost.push((*from, *to));
            }
        }
    }
    (lost, order.iter().map(|at| vec![*at]).collect(), " ~ ")
}

/// Two halves, and one member that both hear.
pub(super) fn bridge(order: &[usize], _: &mut Rng) -> (Lost, Vec<Vec<usize>>, &'static str) {
    let (middle, rest) = order.split_at(1);
    let (one, other) = rest.split_at(rest.len() / 2);
    (between(one, other), vec![one.to_vec(), middle.to_vec(), other.to_vec()], " - ")
}

/// One member is not heard by some, or does not hear them.
pub(super) fn one_way(order: &[usize], rng: &mut Rng) -> (Lost, Vec<Vec<usize>>, &'static str) {
    let (one, rest) = order.split_at(1);
    let some = &rest[..1 + rng.below(rest.len() as u64) as usize];
    match rng.chance(50) {
        true => {
            let lost = some.iter().map(|to| (one[0], *to)).collect();
            (lost, vec![one.to_vec(), some.to_vec()], " cannot send to ")
        }
        false => {
            let lost = some.iter().map(|from| (*from, one[0])).collect();
            (lost, vec![one.to_vec(), some.to_vec()], " cannot receive from ")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_ring_all_see_majorities_and_no_two_the_same() {
        for count in 4..9_usize {
            let order: Vec<usize> = (0..count).collect();
            let (lost, ..) = ring(&order, &mut Rng::new(1));
            let sees = |at: usize| order.iter().filter(|to| !lost.contains(&(at, **to))).collect::<Vec<_>>();
            let mut all: Vec<_> = order.iter().map(|at| sees(*at)).collect();
            assert!(all.iter().all(|seen| seen.len() > count / 2), "{count}: {all:?}");
            all.sort();
            all.dedup();
            assert!(count == 4 || all.len() == count, "{count}: {all:?}");
        }
    }

    #[test]
    fn halves_are_cut_in_both_directions() {
        let (lost, groups, _) = halves(&[2, 0, 1], &mut Rng::new(1));
        assert_eq!(groups, [vec![2], vec![0, 1]]);
        assert_eq!(lost, [(2, 0), (0, 2), (2, 1), (1, 2)]);
    }

    #[test]
    fn a_bridge_hears_all() {
        let (lost, ..) = bridge(&[0, 1, 2, 3, 4], &mut Rng::new(1));
        assert!(lost.iter().all(|(from, to)| *from != 0 && *to != 0));
        assert_eq!(lost.len(), 8);
    }
}
