//! What one family's table should hold, and how that differs from what was last committed. The cost of a change
//! depends on the changed Service alone. Upstream: `ServiceChangeTracker` and `EndpointsChangeTracker`.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_kube::ObjectKey;
use skiff_nftables::Family;

use crate::checkpoint::Holders;
use crate::dialect::Dialect;
use crate::items::{self, Item};
use crate::layout::Set;
use crate::problem::Problem;
use crate::route::{Frontend, Kind, Protocol, Route};

/// A Service's claim to a frontend.
struct Claim {
    service: Arc<ObjectKey>,
    /// The Service's creationTimestamp.
    created: i64,
    /// Whether the Service is being served there.
    holds: bool,
    route: Route,
}

impl Claim {
    /// The lowest wins: a cluster IP, the Service that is being served, a node port, then the oldest.
    fn rank(&self) -> impl Ord + use<'_> {
        let kind = self.route.kind;
        (kind != Kind::ClusterIp, !self.holds, !kind.is_allocated(), self.created, &self.service)
    }
}

/// The desired state of a table.
pub(crate) struct Table {
    pub(crate) family: Family,
    pub(crate) dialect: Dialect,
    /// The ports of the node scope that have come, gone or changed their Service, for the caller to take.
    pub(crate) moved_ports: BTreeSet<u16>,
    holders: Holders,
    /// The frontends whose holder may be out of date.
    unsettled: BTreeSet<Frontend>,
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
    pub(crate) fn new(family: Family, dialect: Dialect) -> Table {
        Table {
            family,
            dialect,
            moved_ports: BTreeSet::new(),
            holders: Holders::new(),
            unsettled: BTreeSet::new(),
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
        // One allocation for each Service, so that claims are told apart by pointer.
        let (service, former) =
            self.frontends.remove_entry(service).unwrap_or_else(|| (Arc::new(service.clone()), Vec::new()));
        let mut affected = BTreeSet::from_iter(former);
        if !routes.is_empty() {
            affected.extend(routes.keys());
            self.frontends.insert(service.clone(), routes.keys().copied().collect());
        }
        let mut conflicts = Vec::new();
        for frontend in affected {
            let mut claims = self.claims.remove(&frontend).unwrap_or_else(|| Vec::with_capacity(1));
            let (old_owner, old) =
                claims.first().map(|claim| (claim.service.clone(), claim.route.clone())).unzip();
            claims.retain(|claim| !Arc::ptr_eq(&claim.service, &service));
            let mut loser = None;
            if let Some(route) = routes.remove(&frontend) {
                let claim =
                    Claim { service: service.clone(), created, holds: self.holds(&service, frontend), route };
                let place = claims.partition_point(|other| other.rank() < claim.rank());
                claims.insert(place, claim);
                loser = if place > 0 {
                    Some(&service)
                } else {
                    old_owner.as_ref().filter(|old| **old != service)
                };
            }
            let winner = claims.first();
            let is_moved = old_owner.as_ref() != winner.map(|claim| &claim.service);
            if is_moved && frontend.address.is_none() {
                self.moved_ports.insert(frontend.port);
            }
            if is_moved || old.as_ref() != winner.map(|claim| &claim.route) {
                self.unsettled.insert(frontend);
                self.changed_services.extend(winner.map(|claim| claim.service.clone()));
                self.replace(frontend, old.as_ref(), winner.map(|claim| &claim.route));
            }
            if let Some(winner) = winner {
                let problem = || Problem::Conflict { frontend, owner: (*winner.service).clone() };
                conflicts.extend(loser.map(|loser| ((**loser).clone(), problem())));
                self.claims.insert(frontend, claims);
            }
        }
        conflicts
    }

    /// The Service that wins a frontend.
    pub(crate) fn owner(&self, frontend: Frontend) -> Option<&ObjectKey> {
        Some(&self.claims.get(&frontend)?.first()?.service)
    }

    /// Whether a Service is being served at a frontend other than its cluster IP.
    pub(crate) fn holds(&self, service: &ObjectKey, frontend: Frontend) -> bool {
        self.holders.get(&frontend).is_some_and(|holder| **holder == *service)
    }

    /// Takes the holders of an earlier run, before any Service is set.
    pub(crate) fn restore(&mut self, holders: Holders) {
        self.unsettled.extend(holders.keys());
        self.holders = holders;
    }

    /// Makes each winner the holder of its frontend. Gives all holders, if that is a change.
    pub(crate) fn settle(&mut self) -> Option<&Holders> {
        let mut changed = false;
        for frontend in std::mem::take(&mut self.unsettled) {
            let claims = self.claims.get_mut(&frontend).map(Vec::as_mut_slice).unwrap_or_default();
            let winner = claims.first().filter(|claim| claim.route.kind != Kind::ClusterIp);
            let holder = winner.map(|claim| claim.service.clone());
            if self.holders.get(&frontend) == holder.as_ref() {
                continue;
            }
            changed = true;
            claims.iter_mut().for_each(|claim| claim.holds = Some(&claim.service) == holder.as_ref());
            claims.sort_by(|a, b| a.rank().cmp(&b.rank()));
            match holder {
                Some(holder) => self.holders.insert(frontend, holder),
                None => self.holders.remove(&frontend),
            };
        }
        changed.then_some(&self.holders)
    }

    fn replace(&mut self, frontend: Frontend, old: Option<&Route>, new: Option<&Route>) {
        let (family, dialect) = (self.family, self.dialect);
        let items =
            |route: Option<&Route>| route.map(|route| items::of_route(family, dialect, frontend, route));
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
                    items.extend(items::of_route(self.family, self.dialect, *frontend, &claim.route));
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
