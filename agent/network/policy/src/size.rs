//! How much the policies of one node may put into the kernel.

use std::ops::{AddAssign, SubAssign};

use crate::ruleset::{Ruleset, Set};

/// Named and anonymous sets. The time that the kernel takes to load a table grows with their square.
pub(crate) const MAX_SETS: usize = 4000;
/// Rules and chains, for each of which `nft` takes kilobytes.
pub(crate) const MAX_RULES: usize = 40_000;
/// Elements of sets.
pub(crate) const MAX_ELEMENTS: usize = 250_000;

/// Reads the use of one limit.
pub(crate) type Measure = fn(Size) -> usize;

const LIMITS: [(Measure, usize); 3] =
    [(|size| size.sets, MAX_SETS), (|size| size.rules, MAX_RULES), (|size| size.elements, MAX_ELEMENTS)];

#[derive(Clone, Copy, Default)]
pub(crate) struct Size {
    sets: usize,
    rules: usize,
    elements: usize,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        self.sets += other.sets;
        self.rules += other.rules;
        self.elements += other.elements;
    }
}

impl SubAssign for Size {
    fn sub_assign(&mut self, other: Size) {
        self.sets -= other.sets;
        self.rules -= other.rules;
        self.elements -= other.elements;
    }
}

impl Size {
    pub(crate) fn of_set(set: &Set) -> Size {
        Size { sets: 1, rules: 0, elements: set.elements.len() }
    }

    pub(crate) fn of_rules(rules: &[String]) -> Size {
        let count = |wanted| rules.iter().map(|rule| rule.matches(wanted).count()).sum::<usize>();
        Size { sets: count('{'), rules: rules.len(), elements: count(',') }
    }

    pub(crate) fn of_jumps(rules: usize) -> Size {
        Size { rules, ..Size::default() }
    }

    /// Each set and chain, with its name.
    pub(crate) fn of_each(ruleset: &Ruleset) -> impl Iterator<Item = (&String, Size)> {
        let chains = ruleset.chains.iter().map(|(name, chain)| {
            (name, Size { rules: chain.rules.len() + 1, ..Size::of_rules(&chain.rules) })
        });
        ruleset.sets.iter().map(|(name, set)| (name, Size::of_set(set))).chain(chains)
    }

    /// A limit that it is beyond.
    pub(crate) fn exceeded(self) -> Option<Measure> {
        LIMITS.into_iter().find(|(used, limit)| used(self) > *limit).map(|(used, _)| used)
    }

    pub(crate) fn fits(self) -> bool {
        self.exceeded().is_none()
    }

    /// Orders sizes by the limit that they come nearest to.
    pub(crate) fn share(self) -> usize {
        LIMITS
            .into_iter()
            .map(|(used, limit)| used(self).saturating_mul(MAX_ELEMENTS / limit))
            .fold(0, usize::max)
    }
}
