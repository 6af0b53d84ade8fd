//! Divides a node's limits among namespaces: beyond them, the namespace that uses most loses its largest policy.

use std::collections::{BTreeMap, BinaryHeap, HashMap};

use skiff_kube::Object;

use crate::plan::{Part, Refusal};
use crate::size::Size;

/// The size of some policies together. A set or chain that they share counts once.
#[derive(Default)]
struct Usage {
    references: HashMap<String, usize>,
    size: Size,
}

impl Usage {
    fn add(&mut self, part: &Part) {
        self.size += Size::of_jumps(part.jumps.len());
        for (name, size) in Size::of_each(&part.ruleset) {
            let references = self.references.entry(name.clone()).or_default();
            *references += 1;
            if *references == 1 {
                self.size += size;
            }
        }
    }

    fn remove(&mut self, part: &Part) {
        self.size -= Size::of_jumps(part.jumps.len());
        for (name, size) in Size::of_each(&part.ruleset) {
            match self.references.get_mut(name) {
                Some(references @ 2..) => *references -= 1,
                _ => {
                    self.references.remove(name);
                    self.size -= size;
                }
            }
        }
    }
}

#[derive(Default)]
struct Share {
    usage: Usage,
    /// The size and index of each part that is in force.
    largest: BinaryHeap<(usize, usize)>,
}

#[derive(Default)]
pub(crate) struct Shares {
    pub(crate) parts: Vec<Part>,
    total: Usage,
    namespaces: BTreeMap<String, Share>,
}

impl Shares {
    /// Adds a policy, and refuses as many as it takes for the others to fit.
    pub(crate) fn add(&mut self, part: Part) {
        let mut own = Size::of_jumps(part.jumps.len());
        Size::of_each(&part.ruleset).for_each(|(_, size)| own += size);
        let share = self.namespaces.entry(part.object.namespace().to_owned()).or_default();
        share.usage.add(&part);
        share.largest.push((own.share(), self.parts.len()));
        self.total.add(&part);
        self.parts.push(part);
        while let Some(used) = self.total.size.exceeded()
            && let Some(share) = self.namespaces.values_mut().max_by_key(|share| used(share.usage.size))
            && let Some((_, index)) = share.largest.pop()
        {
            let part = &mut self.parts[index];
            share.usage.remove(part);
            self.total.remove(part);
            part.refuse(Refusal::TooLarge);
        }
    }
}
