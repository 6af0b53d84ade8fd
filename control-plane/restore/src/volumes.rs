//! Binds claims to their volumes again, where those still have their data.
//!
//! A volume is reserved for its claim by name before the claim is created. It never gets the old claim's UID, with
//! which it would be released, and its data deleted.

use serde_json::{Value, json};
use skiff_kube::core::{PersistentVolume, PersistentVolumeClaim};
use skiff_kube::{Api, Method, Object, ObjectKey, Request, escape, storage};
use skiff_local_path::api::{self, Operation, PROVISIONER, ROUTE, Response, VOLUME_NODE};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::saved::decode;
use crate::{Action, Error, Saved, Step, fields, stateful_sets};

const CLAIM_REF: &[&str] = &["spec", "claimRef"];

/// Where the data of a volume is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Data {
    InPlace,
    /// Its node keeps it after the deletion.
    Kept,
    Gone,
}

/// The volume that a claim names.
pub(crate) fn volume_of(claim: &Saved) -> Option<String> {
    claim.typed::<PersistentVolumeClaim>()?.spec?.volume_name.filter(|name| !name.is_empty())
}

/// The claim that a volume names, and its UID unless the volume is only reserved.
fn claim_of(volume: &PersistentVolume) -> Option<(ObjectKey, Option<String>)> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let key = ObjectKey::new(claim.namespace.as_deref()?, claim.name.as_deref()?);
    Some((key, claim.uid.clone().filter(|uid| !uid.is_empty())))
}

/// Whether a provisioner deletes its data once it is released.
fn is_deleted_on_release(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| {
        spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete")
            && (spec.csi.is_some() || volume.annotation(storage::PROVISIONED_BY).is_some())
    })
}

/// The node and the directory of a local-path volume. Older ones of K3s name the node only in their affinity.
fn location(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let spec =
        volume.spec.as_ref().filter(|_| volume.annotation(storage::PROVISIONED_BY) == Some(PROVISIONER))?;
    let path =
        spec.local.as_ref().map(|local| &local.path).or(spec.host_path.as_ref().map(|host| &host.path))?;
    let node = volume.annotation(VOLUME_NODE).filter(|name| !name.is_empty()).or_else(|| {
        let term = spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms.first()?;
        term.match_expressions.as_ref()?.first()?.values.as_ref()?.first().map(String::as_str)
    })?;
    Some((node, path.as_str()))
}

/// `None` if there is no node to ask.
async fn undelete(
    cluster: &Cluster,
    volume: &PersistentVolume,
    dry_run: bool,
) -> Result<Option<Data>, Error> {
    let Some((node, path)) = location(volume) else { return Ok(None) };
    let operation = Operation::Undelete { path: path.into(), dry_run };
    let body = api::Request { volume: volume.name().to_owned(), operation };
    let request = Request {
        method: Method::POST,
        body: serde_json::to_vec(&body).map_err(skiff_kube::Error::from)?,
        ..Request::get(format!("/api/v1/nodes/{}/proxy/{ROUTE}", escape(node)))
    };
    let response =
        cluster.0.send(request).await.and_then(|body| Ok(serde_json::from_slice::<Response>(&body)?));
    let reason = match response {
        Ok(Response::Recoverable) => return Ok(Some(Data::Kept)),
        Ok(Response::Exists(exists)) => return Ok(Some(if exists { Data::InPlace } else { Data::Gone })),
        Ok(Response::Failed(reason)) => reason,
        Ok(response) => format!("unexpected response {response:?}"),
        Err(error) if error.is_not_found() => return Ok(None),
        // Without a reason, the answer is that of a kubelet of an earlier release, which keeps nothing.
        Err(skiff_kube::Error::Status { code: 400 | 405, reason, .. }) if reason.is_empty() => {
            return Ok(None);
        }
        Err(error) => error.to_string(),
    };
    Err(Error::Node { node: node.to_owned(), reason })
}

/// Moves the kept directory of a volume back.
pub(crate) async fn restore_data(cluster: &Cluster, volume: &Saved) -> Result<(), Error> {
    match undelete(cluster, &decode::<PersistentVolume>(&volume.value)?, false).await? {
        Some(Data::InPlace) => Ok(()),
        _ => Err(Error::DataGone),
    }
}

/// Plans a PersistentVolume. One that is being reclaimed has until `deadline` to go.
pub(crate) async fn plan_volume(cluster: &Cluster, step: &mut Step, deadline: Instant) -> Result<(), Error> {
    let volume: PersistentVolume = decode(&step.saved.value)?;
    let key = claim_of(&volume).map(|(key, _)| key);
    let claim = match &key {
        Some(key) => {
            Api::<PersistentVolumeClaim>::namespaced(&cluster.0, &key.namespace)
                .get_optional(&key.name)
                .await?
        }
        None => None,
    };
    let uid = claim.as_ref().map(|claim| claim.uid().to_owned());
    let is_released = |live: &PersistentVolume| {
        claim_of(live).is_some_and(|(named, bound)| Some(named) == key && bound.is_some() && bound != uid)
    };
    let is_reclaiming = |live: &Value| {
        decode::<PersistentVolume>(live).is_ok_and(|live| is_released(&live) && is_deleted_on_release(&live))
    };
    let live = cluster.wait_while(&step.saved, deadline, is_reclaiming).await?;
    step.observe(live)?;
    if step.live.as_ref().is_some_and(is_reclaiming) {
        return Err(Error::Reclaiming);
    }
    let live = step.live.as_ref().map(decode::<PersistentVolume>).transpose()?;
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    // One that had no claim then, and still exists, has lost nothing.
    let is_missed = live.is_none() || phase == Some("Bound");
    let is_replaced = claim
        .is_some_and(|claim| claim.spec.and_then(|spec| spec.volume_name).as_deref() != Some(volume.name()));
    let holder = live.as_ref().and_then(claim_of).map(|(holder, _)| holder);
    if let Some(other) = holder.as_ref().filter(|holder| key.as_ref().is_some_and(|key| key != *holder)) {
        step.skip(format!("belongs to the claim {other} now"));
        step.shortfall = is_missed.then(|| Error::VolumeTaken(other.clone()));
        return Ok(());
    }
    let data = match undelete(cluster, &volume, true).await {
        Ok(Some(data)) => data,
        // A volume that exists does not have to wait for its node.
        _ if live.is_some() => Data::InPlace,
        Ok(None) if is_deleted_on_release(&volume) => Data::Gone,
        Ok(None) => Data::InPlace,
        // With a `pathPattern`, the new claim's volume is at its path.
        Err(Error::Node { reason, .. }) if is_replaced && reason.contains("overlaps") => Data::Kept,
        Err(error) => return Err(error),
    };
    step.shortfall = (data == Data::Gone && is_missed).then_some(Error::DataLost);
    if data == Data::Gone && (live.is_none() || is_replaced) {
        step.skip("has lost its data".to_owned());
        return Ok(());
    }
    if let Some(claim) = key.clone().filter(|_| is_replaced) {
        if !is_missed {
            step.skip("was released, and its claim has another volume".to_owned());
            return Ok(());
        }
        let remedy = stateful_sets::replacement(cluster, &claim, &step.saved.point).await?;
        return Err(Error::ClaimReplaced { claim, remedy });
    }
    match data {
        Data::InPlace => {}
        Data::Kept => step.notes.push("with its kept data".to_owned()),
        Data::Gone => step.notes.push("its directory is missing".to_owned()),
    }
    step.has_kept_data = data == Data::Kept;
    let is_free = holder.is_none() || live.as_ref().is_some_and(is_released);
    match key.filter(|_| is_free) {
        Some(ObjectKey { namespace, name }) => {
            let mut reference = json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": name });
            fields::set(&mut reference, &["uid"], json!(uid));
            fields::set(&mut step.desired, CLAIM_REF, reference);
        }
        None => fields::copy(&mut step.desired, step.live.as_ref().unwrap_or_default(), CLAIM_REF),
    }
    Ok(())
}

/// Plans a claim, after the volumes.
pub(crate) fn plan_claim(step: &mut Step, earlier: &[Step]) {
    if let Some(live) = &step.live {
        // It is immutable but for the size, which cannot shrink.
        fields::copy(&mut step.desired, live, &["spec"]);
        return;
    }
    let Some(name) = volume_of(&step.saved) else { return };
    match earlier.iter().find(|other| other.saved.is::<PersistentVolume>() && other.saved.key.name == name) {
        Some(volume) if volume.error.is_some() => {
            step.notes.push("stays Pending until its volume is restored".to_owned())
        }
        Some(volume) if volume.action == Action::Skip => {
            fields::set(&mut step.desired, &["spec", "volumeName"], Value::Null);
            step.notes.push(format!("comes back empty: its volume {}", volume.notes.join("; ")));
        }
        _ => {}
    }
}
