//! Shortens a failing sequence by delta debugging.

use super::model::Model;
use super::step::Step;

/// Leaves out ever smaller parts while the rest still `fails`, which is called at most `max_runs` times. The steps
/// that a part had made possible go with it. The last step, which has failed, stays.
pub(super) fn shrink(
    start: &Model,
    mut steps: Vec<Step>,
    max_runs: usize,
    mut fails: impl FnMut(&[Step]) -> bool,
) -> Vec<Step> {
    let mut tried = Vec::new();
    let mut size = steps.len();
    while size > 0 {
        let last = steps.len() - 1;
        let without = |from: usize| [&steps[..from], &steps[last.min(from + size)..]].concat();
        let mut candidates = (0..last).step_by(size).map(|from| start.clone().possible(without(from)));
        let shorter = candidates.find(|candidate| {
            if candidate.last() != steps.last() || tried.len() >= max_runs || tried.contains(candidate) {
                return false;
            }
            tried.push(candidate.clone());
            fails(candidate)
        });
        match shorter {
            Some(shorter) => steps = shorter,
            None => size /= 2,
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::super::options::Datastore;
    use super::super::step::{parse, text};
    use super::*;

    const LONG: &str = "write:1,add:2,save:1,add:3,rotate-ca:2,write:3,lose-share:1,rotate-key:1,restore:1";

    #[test]
    fn the_cause_remains_with_the_steps_that_it_needs() {
        let fails = |steps: &[Step]| text(steps).contains("rotate-ca");
        let shrunk = shrink(&Model::new(Datastore::Raft), parse(LONG), 20, fails);
        assert_eq!(text(&shrunk), "add:2,save:1,rotate-ca:2,restore:1");
    }

    #[test]
    fn a_failure_that_does_not_repeat_keeps_its_sequence_and_the_limit() {
        let mut runs = 0;
        let shrunk = shrink(&Model::new(Datastore::Raft), parse(LONG), 3, |_| {
            runs += 1;
            false
        });
        assert_eq!((text(&shrunk).as_str(), runs), (LONG, 3));
    }
}
