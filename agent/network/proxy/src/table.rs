//! What one family's table should hold, and how that differs from what was last committed. The cost of a change
//! depends on the changed Service alone. Upstream: `ServiceChangeTracker` and `EndpointsChangeTracker`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_kube::ObjectKey;
use skiff_nftables::Family;

use crate::items::{self, Item};
use crate::layout::Set;
use crate::problem::Problem;
use crate::route::{Frontend, Protocol, Route};

/// A Service's claim to a frontend.
struct Claim {
    service: Arc<ObjectKey>,
    /// The Service's creationTimestamp.
    created: i64,
    route: Route,
}

impl Claim {
    /// The lowest wins, on every node and in every run: what the API server has allocated, then the oldest.
    fn rank(&self) -> impl Ord + use<'_> {
        (!self.route.kind.is_allocated(), self.created, &self.service)
    }
}

/// The desired state of a table.
pub(crate) struct Table {
    pub(crate) family: Family,
    frontends: BTreeMap<Arc<ObjectKey>, Vec<Frontend>>,
    /// Never empty, and sorted by rank.
    claims: BTreeMap<Frontend, Vec<Claim>>,
    /// How many routes need each item.
    items: BTreeMap<Item, usize>,
    /// The items that differ from the committed state: true for a new one. `None` before the first commit.
    changes: Option<BTreeMap<Item, bool>>,
    /// The Services whose routes have changed since the last commit.
    changed_services: BTreeSet<Arc<ObjectKey>>,
    /// The UDP frontends that may have stale flows once the changes are committed.
    stale_udp: BTreeSet<Frontend>,
}

impl Table {
    pub(crate) fn new(family: Family) -> Table {
        Table {
            family,
            frontends: BTreeMap::new(),
            claims: BTreeMap::new(),
            items: BTreeMap::new(),
            changes: None,
            changed_services: BTreeSet::new(),
            stale_udp: BTreeSet::new(),
        }
    }

    /// Replaces a Service's routes. Gives the Services that lose a frontend to another.
    pub(crate) fn set(
        &mut self,
        service: &ObjectKey,
        created: i64,
        mut routes: BTreeMap<Frontend, Route>,
    ) -> Vec<(ObjectKey, Problem)> {
        let service = Arc::new(service.clone());
        let mut affected: BTreeSet<Frontend> =
            self.frontends.remove(&service).into_iter().flatten().collect();
        if !routes.is_empty() {
            affected.extend(routes.keys());
            self.frontends.insert(service.clone(), routes.keys().copied().collect());
        }
        let mut conflicts = Vec::new();
        for frontend in affected {
            let mut claims = self.claims.remove(&frontend).unwrap_or_else(|| Vec::with_capacity(1));
            let old = claims.first().map(|claim| claim.route.clone());
            claims.retain(|claim| claim.service != service);
            if let Some(route) = routes.remove(&frontend) {
                let claim = Claim { service: service.clone(), created, route };
                claims.insert(claims.partition_point(|other| other.rank() < claim.rank()), claim);
            }
            let winner = claims.first();
            if old.as_ref() != winner.map(|claim| &claim.route) {
                self.changed_services.extend(winner.map(|claim| claim.service.clone()));
                self.replace(frontend, old.as_ref(), winner.map(|claim| &claim.route));
            }
            if let Some((winner, losers)) = claims.split_first() {
                let problem = || Problem::Conflict { frontend, owner: (*winner.service).clone() };
                conflicts.extend(losers.iter().map(|loser| ((*loser.service).clone(), problem())));
                self.claims.insert(frontend, claims);
            }
        }
        conflicts
    }

    fn replace(&mut self, frontend: Frontend, old: Option<&Route>, new: Option<&Route>) {
        let family = self.family;
        let items = |route: Option<&Route>| route.map(|route| items::of_route(family, frontend, route));
        items(new).into_iter().flatten().for_each(|item| self.acquire(item));
        items(old).into_iter().flatten().for_each(|item| self.release(item));

        let [old, new] = [old, new].map(|route| route.map_or(&[][..], |route| &route.backends.serving));
        let lost = old.iter().any(|endpoint| new.binary_search(endpoint).is_err());
        if frontend.protocol == Protocol::Udp && (lost || old.is_empty() && !new.is_empty()) {
            self.stale_udp.insert(frontend);
        }
    }

    fn acquire(&mut self, item: Item) {
        match self.items.entry(item) {
            Entry::Occupied(mut users) => *users.get_mut() += 1,
            Entry::Vacant(entry) => {
                record(&mut self.changes, entry.key(), true);
                entry.insert(1);
            }
        }
    }

    fn release(&mut self, item: Item) {
        if let Entry::Occupied(mut users) = self.items.entry(item) {
            *users.get_mut() -= 1;
            if *users.get() == 0 {
                record(&mut self.changes, &users.remove_entry().0, false);
            }
        }
    }

    /// All items, sorted.
    pub(crate) fn items(&self) -> impl Iterator<Item = &Item> {
        self.items.keys()
    }

    /// Whether a set has an element.
    pub(crate) fn is_filled(&self, set: Set) -> bool {
        let first = self.items.range(Item::Element(set, "".into())..).next();
        matches!(first, Some((Item::Element(found, _), _)) if *found == set)
    }

    /// The items to remove and those to add, sorted; `None` before the first commit.
    pub(crate) fn changes(&self) -> Option<[Vec<&Item>; 2]> {
        let changes = self.changes.as_ref()?;
        let select = |added| changes.iter().filter(|(_, new)| **new == added).map(|(item, _)| item).collect();
        Some([false, true].map(select))
    }

    /// Takes the present state for committed. Gives the UDP frontends that may have stale flows.
    pub(crate) fn commit(&mut self) -> BTreeSet<Frontend> {
        self.changes = Some(BTreeMap::new());
        self.changed_services.clear();
        std::mem::take(&mut self.stale_udp)
    }

    /// Forgets what was committed: the kernel no longer has it.
    pub(crate) fn invalidate(&mut self) {
        self.changes = None;
    }

    /// Whether the kernel may lack something.
    pub(crate) fn is_pending(&self) -> bool {
        self.changes.as_ref().is_none_or(|changes| !changes.is_empty())
    }

    /// The Services that the next transaction has items of.
    pub(crate) fn pending_services(&self) -> Vec<Arc<ObjectKey>> {
        match self.changes {
            Some(_) => self.changed_services.iter().cloned().collect(),
            None => self.frontends.keys().cloned().collect(),
        }
    }

    /// The items of some Services.
    pub(crate) fn items_of(&self, services: &[Arc<ObjectKey>]) -> BTreeSet<Item> {
        let mut items = BTreeSet::new();
        for service in services {
            for frontend in self.frontends.get(service).into_iter().flatten() {
                let winner = self.claims.get(frontend).and_then(|claims| claims.first());
                if let Some(claim) = winner.filter(|claim| claim.service == *service) {
                    items.extend(items::of_route(self.family, *frontend, &claim.route));
                }
            }
        }
        items
    }

    /// The routes in force.
    pub(crate) fn routes(&self) -> impl Iterator<Item = (Frontend, &Route)> {
        self.claims.iter().filter_map(|(frontend, claims)| Some((*frontend, &claims.first()?.route)))
    }
}

/// Notes that an item came or went; the opposite change cancels out.
fn record(changes: &mut Option<BTreeMap<Item, bool>>, item: &Item, added: bool) {
    if let Some(changes) = changes
        && changes.remove(item).is_none()
    {
        changes.insert(item.clone(), added);
    }
}
