//! DynamicResources: allocates devices to a pod's ResourceClaims. As upstream, no pod is preempted for its devices.
//!
//! Upstream: `plugins/dynamicresources`.

mod allocator;
mod cache;
mod extended;
mod pools;
mod request;
mod writer;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_kube::api::resource::v1::{AllocationResult, ResourceClaim};
use skiff_kube::core::ContainerExtendedResourceRequest;
use skiff_kube::resourceclaim::{self, ClaimName, allocation, consumers};
use skiff_kube::{Object, ObjectKey};

pub(crate) use self::cache::DeviceCache;
pub(crate) use self::extended::ExtendedRequest;
use self::request::PendingClaim;
pub(crate) use self::writer::ClaimWriter;
use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

/// How long the search may take on all nodes together. Upstream: `filterTimeout`, for each node.
const FILTER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after an allocation its binding conditions must hold. Upstream: `bindingTimeout`.
const BINDING_TIMEOUT_SECONDS: i64 = 600;

/// Why a pod does not get its devices.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DeviceError {
    #[error("ResourceClaim not created yet")]
    NotCreated,
    #[error("could not find ResourceClaim \"{0}\"")]
    NotFound(ObjectKey),
    #[error("resourceclaim {0:?} is being deleted")]
    Deleting(String),
    #[error("ResourceClaim {0} was not created for the pod (pod is not owner)")]
    NotOwner(ObjectKey),
    #[error("resourceclaim in use")]
    InUse,
    #[error("resource claim {0} is in the process of being allocated")]
    BeingAllocated(ObjectKey),
    #[error("request {0}: device class {1} does not exist")]
    NoClass(String, String),
    #[error("request {0}: CEL runtime error: {1}")]
    Selector(String, String),
    #[error("resourceclaim not available on the node")]
    Unavailable,
    #[error("cannot allocate all claims")]
    Insufficient,
    #[error("the pod is beyond the scheduler's limit of {0} devices")]
    TooMany(usize),
    #[error("timed out trying to allocate devices")]
    Timeout,
    #[error("the binding of the devices of claim {0} has failed or timed out")]
    BindingFailed(String),
    #[error(transparent)]
    Api(#[from] skiff_kube::Error),
}

/// What PreBind does with a claim, besides reserving it.
#[derive(Clone, Debug)]
pub(crate) struct ClaimPlan {
    claim: Arc<ResourceClaim>,
    /// `None` if it has one.
    pub(crate) allocation: Option<AllocationResult>,
    /// Set for the claim of extended resources, which is yet to be created.
    mappings: Option<Vec<ContainerExtendedResourceRequest>>,
}

/// The plans for a node, and its score.
type NodeResult = Result<Rc<(Vec<ClaimPlan>, i64)>, DeviceError>;

/// The plugin's state for one pod. Upstream: `stateData`.
pub(crate) struct DynamicResources<'a> {
    pod: &'a PodInfo,
    cache: &'a DeviceCache,
    allocated: Vec<Arc<ResourceClaim>>,
    pending: Vec<PendingClaim>,
    /// The claim of extended resources that an earlier attempt has left.
    leftover: Option<Arc<ResourceClaim>>,
    pools: Vec<pools::Pool<'a>>,
    deadline: Instant,
    /// By node.
    results: RefCell<HashMap<String, NodeResult>>,
}

/// Whether the binding conditions of all devices of a claim hold.
fn is_attached(claim: &ResourceClaim) -> Result<bool, DeviceError> {
    let Some(allocation) = allocation(claim) else { return Ok(false) };
    let (mut is_ready, mut has_failed) = (true, false);
    for result in resourceclaim::results(allocation) {
        let mut statuses = claim.status.iter().flat_map(|status| status.devices.iter().flatten());
        let status = statuses.find(|own| {
            (&own.driver, &own.pool, &own.device) == (&result.driver, &result.pool, &result.device)
                && (own.share_id.is_none() || own.share_id == result.share_id)
        });
        let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
        let holds = |kind: &String| {
            conditions.iter().any(|condition| condition.type_ == *kind && condition.status == "True")
        };
        is_ready &= result.binding_conditions.iter().flatten().all(holds);
        has_failed |= result.binding_failure_conditions.iter().flatten().any(holds);
    }
    let since = allocation.allocation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
    if has_failed || (!is_ready && skiff_kube::now_seconds() - since > BINDING_TIMEOUT_SECONDS) {
        return Err(DeviceError::BindingFailed(claim.name().to_owned()));
    }
    Ok(is_ready)
}

fn is_available(claim: &ResourceClaim, node: &NodeInfo) -> bool {
    let selector = allocation(claim).and_then(|allocation| allocation.node_selector.as_ref());
    selector.is_none_or(|selector| pools::selects(selector, node)) && is_attached(claim).is_ok()
}

/// Each once.
fn claims_of(pod: &PodInfo, cache: &DeviceCache) -> Result<Vec<Arc<ResourceClaim>>, DeviceError> {
    let mut claims = BTreeMap::new();
    for reference in pod.resource_claims.iter().filter(|reference| **reference != ClaimName::Unneeded) {
        let key = ObjectKey::new(&pod.key.namespace, reference.name().ok_or(DeviceError::NotCreated)?);
        let Some(claim) = cache.claims.get(&key) else { return Err(DeviceError::NotFound(key)) };
        if claim.is_deleting() {
            return Err(DeviceError::Deleting(key.name));
        } else if matches!(reference, ClaimName::Generated(_)) && !resourceclaim::is_for_pod(claim, &pod.uid)
        {
            return Err(DeviceError::NotOwner(key));
        } else if consumers(claim).len() >= resourceclaim::MAX_CONSUMERS
            && !resourceclaim::is_reserved_for(claim, &pod.uid)
        {
            return Err(DeviceError::InUse);
        } else if allocation(claim).is_none() && cache.is_being_allocated(claim) {
            return Err(DeviceError::BeingAllocated(key));
        }
        claims.insert(key, claim.clone());
    }
    Ok(claims.into_values().collect())
}

impl<'a> DynamicResources<'a> {
    /// `None` for a pod that needs no claim.
    pub(crate) fn new(pod: &'a PodInfo, cache: &'a DeviceCache) -> Result<Option<Self>, DeviceError> {
        if !pod.may_need_devices() {
            return Ok(None);
        }
        let (allocated, pending): (Vec<_>, Vec<_>) =
            claims_of(pod, cache)?.into_iter().partition(|claim| allocation(claim).is_some());
        Ok(Some(DynamicResources {
            pod,
            cache,
            allocated,
            pending: pending
                .into_iter()
                .map(|claim| PendingClaim::new(claim, cache))
                .collect::<Result<_, _>>()?,
            leftover: cache
                .claims
                .values()
                .find(|claim| !claim.is_deleting() && extended::is_extended_claim_of(claim, pod))
                .cloned(),
            pools: pools::gather(cache),
            deadline: Instant::now() + FILTER_TIMEOUT,
            results: RefCell::default(),
        }))
    }

    /// Whether an extended resource comes from a claim on a node, so that NodeResourcesFit must not count it.
    pub(crate) fn provides(&self, node: &NodeInfo, resource: &str) -> bool {
        extended::class_on(self.cache, node, resource).is_some()
    }

    fn plan(&self, node: &NodeInfo) -> NodeResult {
        if self.leftover.is_some() || !self.allocated.iter().all(|claim| is_available(claim, node)) {
            return Err(DeviceError::Unavailable);
        }
        let (extended, mappings) = extended::claim(self.pod, self.cache, node).unzip();
        let extended = extended.map(|claim| PendingClaim::new(Arc::new(claim), self.cache)).transpose()?;
        let pending: Vec<_> = self.pending.iter().chain(&extended).collect();
        let (allocations, score) = allocator::allocate(&pending, &self.pools, node, self.deadline)?;
        let new = pending.iter().map(|pending| &pending.claim).zip(allocations.into_iter().map(Some));
        let all = self.allocated.iter().map(|claim| (claim, None)).chain(new);
        let mut plans: Vec<_> = all
            .map(|(claim, allocation)| ClaimPlan { claim: claim.clone(), allocation, mappings: None })
            .collect();
        if let Some(last) = plans.last_mut() {
            last.mappings = mappings;
        }
        Ok(Rc::new((plans, score)))
    }

    fn result(&self, node: &NodeInfo) -> NodeResult {
        self.results.borrow_mut().entry(node.name.clone()).or_insert_with(|| self.plan(node)).clone()
    }

    pub(crate) fn filter(&self, node: &NodeInfo) -> FilterResult {
        self.result(node).map(drop).map_err(|error| Rejection::unresolvable(error.to_string()))
    }

    /// A selector that has failed on a device of some node. The pod then goes to none, so that the mistake is seen.
    pub(crate) fn selector_error(&self) -> Option<DeviceError> {
        let results = self.results.borrow();
        let errors = results.iter().filter_map(|(node, result)| Some((node, result.as_ref().err()?)));
        let of_selectors = errors.filter(|(_, error)| matches!(error, DeviceError::Selector(..)));
        of_selectors.min_by_key(|(node, _)| *node).map(|(_, error)| error.clone())
    }

    pub(crate) fn score(&self, node: &NodeInfo) -> i64 {
        self.result(node).map_or(0, |result| result.1)
    }

    /// For a node that has passed the filter.
    pub(crate) fn plans(&self, node: &NodeInfo) -> Vec<ClaimPlan> {
        self.result(node).map(|result| result.0.clone()).unwrap_or_default()
    }

    /// A claim that no other pod uses, and whose allocation has kept the pod from a node.
    pub(crate) fn claim_to_deallocate(&self, nodes: &[&NodeInfo]) -> Option<Arc<ResourceClaim>> {
        let tried = self.results.borrow();
        let blocking = self.allocated.iter().find(|claim| {
            consumers(claim).iter().all(|consumer| consumer.uid == self.pod.uid)
                && nodes.iter().any(|node| tried.contains_key(&node.name) && !is_available(claim, node))
        });
        self.leftover.as_ref().or(blocking).cloned()
    }
}
