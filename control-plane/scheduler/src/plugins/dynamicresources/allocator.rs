//! Finds devices for all pending claims of a pod on one node, by a depth-first search with a bounded number of steps.
//!
//! Upstream: `k8s.io/dynamic-resource-allocation/structured`.

use std::ptr;
use std::time::Instant;

use skiff_kube::ResourceList;
use skiff_kube::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
};
use skiff_kube::core::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use skiff_kube::quantity::nanos;

use super::DeviceError;
use super::pools::{Pool, PoolDevice};
use super::request::{Alternative, PendingClaim};
use crate::framework::NodeInfo;

/// The API's limit.
const MAX_CLAIM_DEVICES: usize = 32;
/// It bounds the depth of the search.
const MAX_POD_DEVICES: usize = 256;
/// Devices that are tried on one node.
const MAX_STEPS: usize = 200_000;
/// The most entries of `firstAvailable`.
const MAX_ALTERNATIVES: i64 = 8;

/// A device that suits a request.
struct Candidate<'a> {
    claim: &'a PendingClaim,
    request: &'a Alternative,
    pool: &'a Pool<'a>,
    device: &'a PoolDevice<'a>,
    consumed: ResourceList,
}

/// So many of the candidates satisfy an alternative.
struct Choice<'a> {
    count: usize,
    candidates: Vec<Candidate<'a>>,
}

struct Search<'a> {
    chosen: Vec<&'a Candidate<'a>>,
    score: i64,
    steps: usize,
    deadline: Instant,
}

/// Returns the allocation of each claim, and a score that is higher for earlier alternatives.
pub(super) fn allocate(
    claims: &[&PendingClaim],
    pools: &[Pool<'_>],
    node: &NodeInfo,
    deadline: Instant,
) -> Result<(Vec<AllocationResult>, i64), DeviceError> {
    let devices = pools.iter().flat_map(|pool| pool.devices.iter().map(move |device| (pool, device)));
    let devices: Vec<_> = devices.filter(|(_, device)| device.is_on(node)).collect();
    let mut requests = Vec::new();
    for claim in claims {
        for alternatives in &claim.requests {
            let choices = alternatives.iter().map(|request| Choice::new(claim, request, &devices, deadline));
            let choices = choices.collect::<Result<Vec<_>, _>>()?;
            if choices.iter().all(|choice| choice.count > choice.candidates.len()) {
                return Err(DeviceError::Insufficient);
            }
            requests.push(choices);
        }
    }
    let mut search = Search { chosen: Vec::new(), score: 0, steps: 0, deadline };
    if !search.satisfy(&requests)? {
        return Err(DeviceError::Insufficient);
    }
    Ok((claims.iter().map(|claim| result(claim, &search.chosen, node)).collect(), search.score))
}

impl<'a> Choice<'a> {
    fn new(
        claim: &'a PendingClaim,
        request: &'a Alternative,
        devices: &[(&'a Pool<'a>, &'a PoolDevice<'a>)],
        deadline: Instant,
    ) -> Result<Self, DeviceError> {
        let (mut matching, mut candidates) = (0, Vec::new());
        for &(pool, device) in devices {
            if Instant::now() > deadline {
                return Err(DeviceError::Timeout);
            }
            let Some(consumed) = request.consumption(device) else { continue };
            let candidate = Candidate { claim, request, pool, device, consumed };
            let is_available = pool.is_usable && request.tolerates(device) && candidate.fits(&[]);
            if (is_available || request.count().is_none()) && request.selects(device)? {
                matching += 1;
                candidates.extend(is_available.then_some(candidate));
            }
        }
        Ok(Choice { count: request.count().unwrap_or(matching).max(1), candidates })
    }
}

impl<'a> Search<'a> {
    fn satisfy(&mut self, requests: &'a [Vec<Choice<'a>>]) -> Result<bool, DeviceError> {
        let Some((choices, later)) = requests.split_first() else { return Ok(true) };
        for (rank, choice) in choices.iter().enumerate() {
            if choice.count <= MAX_CLAIM_DEVICES && self.pick(choice.count, &choice.candidates, later)? {
                self.score += if choices.len() > 1 { MAX_ALTERNATIVES - rank as i64 } else { 0 };
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Tries combinations, not permutations.
    fn pick(
        &mut self,
        count: usize,
        from: &'a [Candidate<'a>],
        later: &'a [Vec<Choice<'a>>],
    ) -> Result<bool, DeviceError> {
        if count == 0 {
            return self.satisfy(later);
        }
        if self.chosen.len() >= MAX_POD_DEVICES {
            return Err(DeviceError::TooMany(MAX_POD_DEVICES));
        }
        for (index, candidate) in from.iter().enumerate().take((from.len() + 1).saturating_sub(count)) {
            self.steps += 1;
            if self.steps > MAX_STEPS || Instant::now() > self.deadline {
                return Err(DeviceError::Timeout);
            }
            if candidate.fits(&self.chosen) {
                self.chosen.push(candidate);
                if self.pick(count - 1, &from[index + 1..], later)? {
                    return Ok(true);
                }
                self.chosen.pop();
            }
        }
        Ok(false)
    }
}

impl Candidate<'_> {
    /// Whether it can be allocated together with those chosen so far.
    fn fits(&self, chosen: &[&Self]) -> bool {
        let siblings: Vec<_> =
            chosen.iter().copied().filter(|other| ptr::eq(other.claim, self.claim)).collect();
        let is_repeated =
            !self.device.is_shareable() && siblings.iter().any(|other| ptr::eq(other.device, self.device));
        if is_repeated || siblings.len() >= MAX_CLAIM_DEVICES || !self.meets_constraints(&siblings) {
            return false;
        }
        let rivals = chosen
            .iter()
            .copied()
            .filter(|other| ptr::eq(other.pool, self.pool) && !other.request.admin_access);
        let (sharers, others): (Vec<_>, Vec<_>) =
            rivals.partition(|other| ptr::eq(other.device, self.device));
        let is_unused = sharers.is_empty() && self.device.users.is_empty();
        self.request.admin_access
            || if is_unused { self.has_counters(others) } else { self.has_capacity(&sharers) }
    }

    fn meets_constraints(&self, siblings: &[&Self]) -> bool {
        let constraints =
            self.claim.claim.spec.devices.iter().flat_map(|devices| devices.constraints.iter().flatten());
        constraints.filter(|constraint| self.request.is_among(&constraint.requests)).all(|constraint| {
            let Some(name) = constraint.match_attribute.as_ref().or(constraint.distinct_attribute.as_ref())
            else {
                return false;
            };
            let (own, must_match) = (self.device.attribute(name), constraint.match_attribute.is_some());
            let mut others = siblings.iter().filter(|other| other.request.is_among(&constraint.requests));
            own.is_some() && others.all(|other| (other.device.attribute(name) == own) == must_match)
        })
    }

    /// A device takes its counters once, however many share it.
    fn has_counters(&self, mut others: Vec<&Self>) -> bool {
        others.retain(|other| other.device.users.is_empty() && !other.device.counters.is_empty());
        others.sort_by_key(|other| ptr::from_ref(other.device));
        others.dedup_by_key(|other| ptr::from_ref(other.device));
        self.device.counters.iter().all(|(name, amount)| {
            let taken = others.iter().filter_map(|other| other.device.counters.get(name).copied());
            let total = taken.fold(*amount, i128::saturating_add);
            self.pool.free_counters.get(name).is_some_and(|free| total <= *free)
        })
    }

    fn has_capacity(&self, sharers: &[&Self]) -> bool {
        let users = &self.device.users;
        self.device.is_shareable()
            && users.iter().all(|user| user.share_id.is_some())
            && self.device.spec.capacity.iter().flatten().all(|(name, capacity)| {
                let lists = users.iter().filter_map(|user| user.consumed_capacity.as_ref());
                let lists = lists.chain(sharers.iter().map(|other| &other.consumed)).chain([&self.consumed]);
                lists.filter_map(|list| list.get(name)).map(nanos).fold(0, i128::saturating_add)
                    <= nanos(&capacity.value)
            })
    }

    fn result(&self) -> DeviceRequestAllocationResult {
        let (PoolDevice { slice, spec, .. }, is_shared) = (self.device, self.device.is_shareable());
        DeviceRequestAllocationResult {
            request: self.request.spec.name.clone(),
            driver: slice.driver.clone(),
            pool: slice.pool.name.clone(),
            device: spec.name.clone(),
            admin_access: self.request.admin_access.then_some(true),
            tolerations: self.request.spec.tolerations.clone(),
            binding_conditions: spec.binding_conditions.clone(),
            binding_failure_conditions: spec.binding_failure_conditions.clone(),
            share_id: is_shared.then(share_id),
            consumed_capacity: is_shared.then(|| self.consumed.clone()),
        }
    }
}

/// A random UUID.
fn share_id() -> String {
    let hex = format!("{:032x}", rand::random::<u128>());
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

fn result(claim: &PendingClaim, chosen: &[&Candidate<'_>], node: &NodeInfo) -> AllocationResult {
    let own: Vec<_> = chosen.iter().copied().filter(|candidate| ptr::eq(candidate.claim, claim)).collect();
    let mut requests: Vec<&Alternative> = own.iter().map(|candidate| candidate.request).collect();
    requests.dedup_by_key(|request| ptr::from_ref(*request));
    let results = own.iter().map(|candidate| candidate.result()).collect();
    AllocationResult {
        devices: Some(DeviceAllocationResult {
            results: Some(results),
            config: Some(configuration(claim, &requests)),
        }),
        node_selector: node_selector(&own, node),
        allocation_timestamp: None,
    }
}

/// That of each class, once, and then the claim's for the alternatives that were chosen.
fn configuration(claim: &PendingClaim, chosen: &[&Alternative]) -> Vec<DeviceAllocationConfiguration> {
    let mut all = Vec::new();
    for (index, request) in chosen.iter().enumerate() {
        let has_class = |other: &Alternative| other.spec.device_class_name == request.spec.device_class_name;
        if chosen[..index].iter().copied().any(has_class) {
            continue;
        }
        let names: Vec<_> =
            chosen.iter().filter(|other| has_class(other)).map(|other| other.spec.name.clone()).collect();
        all.extend(request.class.spec.config.iter().flatten().map(|config| DeviceAllocationConfiguration {
            source: "FromClass".to_owned(),
            requests: (names.len() < chosen.len()).then(|| names.clone()),
            opaque: config.opaque.clone(),
        }));
    }
    for config in claim.claim.spec.devices.iter().flat_map(|devices| devices.config.iter().flatten()) {
        if chosen.iter().any(|request| request.is_among(&config.requests)) {
            let (requests, opaque) = (config.requests.clone(), config.opaque.clone());
            all.push(DeviceAllocationConfiguration { source: "FromClaim".to_owned(), requests, opaque });
        }
    }
    all
}

/// The nodes that reach all the devices; `None` for every node.
fn node_selector(chosen: &[&Candidate<'_>], node: &NodeInfo) -> Option<NodeSelector> {
    let mut term = NodeSelectorTerm::default();
    for device in chosen.iter().map(|candidate| candidate.device) {
        if device.node_name().is_some() || device.spec.binds_to_node == Some(true) {
            let values = Some(vec![node.name.clone()]);
            let name = NodeSelectorRequirement {
                key: "metadata.name".to_owned(),
                operator: "In".to_owned(),
                values,
            };
            term = NodeSelectorTerm { match_expressions: None, match_fields: Some(vec![name]) };
            break;
        }
        // The API allows one term.
        let Some(own) = device.node_selector().and_then(|selector| selector.node_selector_terms.first())
        else {
            continue;
        };
        for (all, more) in [
            (&mut term.match_expressions, &own.match_expressions),
            (&mut term.match_fields, &own.match_fields),
        ] {
            for requirement in more.iter().flatten() {
                let all = all.get_or_insert_default();
                if !all.contains(requirement) {
                    all.push(requirement.clone());
                }
            }
        }
    }
    (term != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![term] })
}
