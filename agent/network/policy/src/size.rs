//! How much the policies of one node may put into the kernel.

use std::collections::HashSet;
use std::ops::AddAssign;

use crate::ruleset::{Ruleset, Set};

/// Named and anonymous sets. The time that the kernel takes to load a table grows with their square.
pub(crate) const MAX_SETS: usize = 4000;
/// Rules and elements of sets.
pub(crate) const MAX_ENTRIES: usize = 250_000;

#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    sets: usize,
    entries: usize,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        (self.sets, self.entries) = (self.sets + other.sets, self.entries + other.entries);
    }
}

impl Size {
    pub(crate) fn of_set(set: &Set) -> Size {
        Size { sets: 1, entries: set.elements.len() }
    }

    pub(crate) fn of_rules(rules: &[String]) -> Size {
        let count = |wanted| rules.iter().map(|rule| rule.matches(wanted).count()).sum::<usize>();
        Size { sets: count('{'), entries: rules.len() + count(',') }
    }

    /// What they share counts once.
    pub(crate) fn of<'a>(rulesets: impl IntoIterator<Item = &'a Ruleset>) -> Size {
        let (mut size, mut seen) = (Size::default(), HashSet::new());
        for Ruleset { sets, chains } in rulesets {
            sets.iter().filter(|(name, _)| seen.insert(*name)).for_each(|(_, set)| size += Size::of_set(set));
            for (_, chain) in chains.iter().filter(|(name, _)| seen.insert(*name)) {
                size += Size::of_rules(&chain.rules);
            }
        }
        size
    }

    pub(crate) fn fits(self) -> bool {
        self.sets <= MAX_SETS && self.entries <= MAX_ENTRIES
    }

    /// Orders sizes by the limit that they come nearest to.
    pub(crate) fn share(self) -> usize {
        self.sets.saturating_mul(MAX_ENTRIES / MAX_SETS).max(self.entries)
    }
}
