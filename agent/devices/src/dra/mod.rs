//! Prepares and unprepares the ResourceClaims of pods. Upstream: `pkg/kubelet/cm/dra`.

mod driver;

use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_kube::api::resource::v1::ResourceClaim;
use skiff_kube::core::{Pod, ResourceHealth, ResourceStatus};
use skiff_kube::resourceclaim::{self, ClaimName};
use skiff_kube::{Api, Object, pod};

pub(crate) use self::driver::{Driver, register, wipe_slices};
use crate::pb::dra::{Claim, Device, PrepareResponse, UnprepareResponse};
use crate::pb::v1beta1::CdiDevice;
use crate::state::{ClaimRecord, State};
use crate::{Context, Error, checkpoint};

const PREPARE: &str = "NodePrepareResources";
const UNPREPARE: &str = "NodeUnprepareResources";
const NO_RESULT: &str = "the response lacks the claim";

/// A pod's claims, by their names in the pod. That of its extended resources has none.
pub(crate) fn references(pod: &Pod) -> Vec<(&str, ClaimName)> {
    let statuses = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.as_deref());
    let claims = pod::spec(pod).resource_claims.iter().flatten();
    let claims =
        claims.map(|claim| (claim.name.as_str(), ClaimName::new(claim, statuses.unwrap_or_default())));
    let extended = resourceclaim::extended(pod)
        .map(|claim| ("", ClaimName::Generated(claim.resource_claim_name.clone())));
    claims.chain(extended).collect()
}

async fn fetch(context: &Context, pod: &Pod, name: &str) -> Result<ClaimRecord, Error> {
    let claim = Api::<ResourceClaim>::namespaced(&context.config.client, pod.namespace()).get(name).await;
    let claim = claim.map_err(|error| Error::GetClaim(name.to_owned(), error))?;
    let allocation =
        resourceclaim::allocation(&claim).filter(|_| resourceclaim::is_reserved_for(&claim, pod.uid()));
    let results = resourceclaim::results(allocation.ok_or_else(|| Error::NotReserved(name.to_owned()))?);
    Ok(ClaimRecord {
        claim: Claim {
            namespace: pod.namespace().to_owned(),
            uid: claim.uid().to_owned(),
            name: name.to_owned(),
        },
        drivers: results.iter().map(|result| (result.driver.clone(), None)).collect(),
    })
}

/// The records that other pods have of a claim.
fn shared(context: &Context, pod_uid: &str, claim: &Claim) -> Vec<ClaimRecord> {
    let state = context.state.lock();
    let others = state
        .pods
        .iter()
        .filter(|(uid, _)| *uid != pod_uid)
        .filter_map(|(_, pod)| pod.claims.get(&claim.name));
    others.filter(|other| other.claim == *claim).cloned().collect()
}

/// A pod that was deleted by force may still hold an earlier claim of this name. Drivers can rely on unique names.
fn check_name_is_free(state: &State, claim: &Claim) -> Result<(), Error> {
    let mut namesakes = state.pods.values().filter_map(|pod| pod.claims.get(&claim.name));
    match namesakes.find(|old| old.claim.namespace == claim.namespace && old.claim.uid != claim.uid) {
        Some(old) => Err(Error::OldClaim(claim.name.clone(), old.claim.uid.clone())),
        None => Ok(()),
    }
}

async fn store(context: &Arc<Context>, pod_uid: &str, record: &ClaimRecord) -> Result<(), Error> {
    let name = record.claim.name.clone();
    context.state.lock().pods.entry(pod_uid.to_owned()).or_default().claims.insert(name, record.clone());
    checkpoint::save_pod(context, pod_uid).await
}

pub(crate) async fn prepare(context: &Arc<Context>, pod: &Pod) -> Result<(), Error> {
    for (entry, reference) in references(pod) {
        if reference == ClaimName::Pending {
            return Err(Error::ClaimPending(entry.to_owned()));
        }
        let Some(name) = reference.name() else { continue };
        let known = context.state.lock().pods.get(pod.uid()).and_then(|pod| pod.claims.get(name).cloned());
        let record = match known {
            Some(record) => record,
            None => {
                let record = fetch(context, pod, name).await?;
                check_name_is_free(&context.state.lock(), &record.claim)?;
                record
            }
        };
        prepare_claim(context, pod.uid(), record).await?;
    }
    Ok(())
}

async fn prepare_claim(context: &Arc<Context>, pod_uid: &str, mut record: ClaimRecord) -> Result<(), Error> {
    let lock = context.state.lock().claim_lock(&record.claim.uid);
    let _held = lock.lock().await;
    for other in shared(context, pod_uid, &record.claim) {
        record.drivers.extend(other.drivers.into_iter().filter(|(_, devices)| devices.is_some()));
    }
    let pending: Vec<String> = record
        .drivers
        .iter()
        .filter(|(_, devices)| devices.is_none())
        .map(|(name, _)| name.clone())
        .collect();
    // Without a record, the pod can be deleted although its driver never comes.
    if let Some(name) = pending.iter().find(|name| driver::find(&context.state.lock(), name).is_none()) {
        return Err(Error::NoDriver(name.clone()));
    }
    // A call that fails or is interrupted must be undone too.
    store(context, pod_uid, &record).await?;
    for name in pending {
        let mut response: PrepareResponse = driver::call(context, &name, PREPARE, &record.claim).await?;
        let result = response
            .claims
            .remove(&record.claim.uid)
            .ok_or_else(|| Error::call(PREPARE, &name, NO_RESULT))?;
        if !result.error.is_empty() {
            return Err(Error::call(PREPARE, &name, &result.error));
        }
        record.drivers.insert(name, Some(result.devices));
        store(context, pod_uid, &record).await?;
    }
    Ok(())
}

pub(crate) async fn unprepare(context: &Arc<Context>, pod_uid: &str) -> Result<(), Error> {
    let claims = context.state.lock().pods.get(pod_uid).map(|pod| pod.claims.clone()).unwrap_or_default();
    for (claim_name, mut record) in claims {
        let lock = context.state.lock().claim_lock(&record.claim.uid);
        let _held = lock.lock().await;
        if shared(context, pod_uid, &record.claim).is_empty() {
            // From now on, a new pod must not take it for prepared. A full disk must not keep this one from ending.
            record.drivers.values_mut().for_each(|devices| *devices = None);
            if let Err(error) = store(context, pod_uid, &record).await {
                tracing::warn!(%error, "cannot checkpoint a ResourceClaim");
            }
            for name in record.drivers.keys() {
                let response: UnprepareResponse =
                    driver::call(context, name, UNPREPARE, &record.claim).await?;
                let error =
                    response.claims.get(&record.claim.uid).map_or(NO_RESULT, |result| result.error.as_str());
                if !error.is_empty() {
                    return Err(Error::call(UNPREPARE, name, error));
                }
            }
        }
        if let Some(pod) = context.state.lock().pods.get_mut(pod_uid) {
            pod.claims.remove(&claim_name);
        }
    }
    Ok(())
}

/// What a container uses of a claim.
pub(crate) struct Used<'a> {
    /// Its name in `allocatedResourcesStatus`.
    status_name: String,
    pub(crate) claim: &'a Claim,
    /// With their drivers.
    pub(crate) devices: Vec<(&'a str, &'a Device)>,
}

impl<'a> Used<'a> {
    /// An empty request stands for all.
    fn new(record: &'a ClaimRecord, request: &str, status_name: String) -> Used<'a> {
        let mut devices = Vec::new();
        for (driver, prepared) in &record.drivers {
            let wanted = prepared.iter().flatten().filter(|device| {
                request.is_empty()
                    || device.requests.is_empty()
                    || device.requests.iter().any(|name| name.split('/').next() == Some(request))
            });
            devices.extend(wanted.map(|device| (driver.as_str(), device)));
        }
        Used { status_name, claim: &record.claim, devices }
    }
}

pub(crate) fn used_by<'a>(state: &'a State, pod: &Pod, container: &str) -> Vec<Used<'a>> {
    let Some(held) = state.pods.get(pod.uid()) else { return Vec::new() };
    let references = references(pod);
    let record = |entry: &str| held.claims.get(references.iter().find(|(name, _)| *name == entry)?.1.name()?);
    let resources =
        pod::containers(pod).find(|spec| spec.name == container).and_then(|spec| spec.resources.as_ref());
    let mut used = Vec::new();
    for claim in resources.and_then(|resources| resources.claims.as_deref()).unwrap_or_default() {
        let request = claim.request.as_deref().unwrap_or_default();
        let name = format!("claim:{}/{request}", claim.name).trim_end_matches('/').to_owned();
        used.extend(record(&claim.name).map(|record| Used::new(record, request, name)));
    }
    let mappings = resourceclaim::extended(pod).into_iter().flat_map(|claim| &claim.request_mappings);
    for mapping in mappings.filter(|mapping| mapping.container_name == container) {
        used.extend(
            record("").map(|record| Used::new(record, &mapping.request_name, mapping.resource_name.clone())),
        );
    }
    used
}

pub(crate) fn cdi_devices(device: &Device) -> Vec<CdiDevice> {
    device.cdi_ids.iter().map(|name| CdiDevice { name: name.clone() }).collect()
}

pub(crate) fn health(state: &State, pod: &Pod, container: &str) -> Vec<ResourceStatus> {
    let mut statuses = BTreeMap::<String, Vec<ResourceHealth>>::new();
    for used in used_by(state, pod, container) {
        for (driver, Device { pool, name, cdi_ids, .. }) in used.devices {
            let listed = statuses.entry(used.status_name.clone()).or_default();
            // IDs must be unique, and devices may have a CDI ID in common.
            let mut ids = cdi_ids.iter().cloned().chain([format!("{driver}/{pool}/{name}")]);
            let id = ids.find(|id| listed.iter().all(|other| other.resource_id != *id));
            let (health, message) = driver::device_health(state, driver, &(pool.clone(), name.clone()));
            let health = Some(health.to_owned());
            listed.extend(id.map(|resource_id| ResourceHealth { resource_id, health, message }));
        }
    }
    statuses.into_iter().map(|(name, devices)| ResourceStatus { name, resources: Some(devices) }).collect()
}
