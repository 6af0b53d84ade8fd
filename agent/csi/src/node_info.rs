//! Shows the registered drivers in the CSINode, and in the Node's labels and annotation. Upstream:
//! `pkg/volume/csi/nodeinfomanager`.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_kube::api::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use skiff_kube::core::Node;
use skiff_kube::meta::{DeleteOptions, ObjectMeta, OwnerReference};
use skiff_kube::{Api, Backoff, Object, Patch};

use crate::plugin_manager::Driver;
use crate::spec::Map;
use crate::{Context, Error, request};

const NODE_ID: &str = "csi.volume.kubernetes.io/nodeid";
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));

/// Creates the CSINode, removes the drivers that are gone, those of an earlier run too, and updates the others.
/// Never returns.
pub(crate) async fn run(context: &Context) {
    let (mut drivers, mut backoff) = (context.drivers.subscribe(), RETRY);
    loop {
        let _ = drivers.wait_for(|drivers| drivers.is_complete()).await;
        if let Err(error) = reconcile(context, None).await {
            tracing::debug!(%error, "cannot update the CSINode; trying again");
            let _ = tokio::time::timeout(backoff.jittered(), drivers.changed()).await;
        } else {
            backoff.reset();
            let _ = drivers.changed().await;
        }
    }
}

/// Adds one driver, so that a refusal is that driver's alone.
pub(crate) async fn install(context: &Context, driver: &Driver) -> Result<(), Error> {
    reconcile(context, Some(driver)).await
}

async fn reconcile(context: &Context, only: Option<&Driver>) -> Result<(), Error> {
    let config = &context.config;
    let _ = config.node.clone().wait_for(Option::is_some).await;
    let _writing = context.node_info.lock().await;
    let (mut drivers, is_complete) = {
        let drivers = context.drivers.borrow();
        (drivers.by_name(), drivers.is_complete())
    };
    match only {
        Some(only) => drivers.retain(|name, _| *name == only.client.name),
        // `run` comes back when the new socket has been tried.
        None if !is_complete => return Ok(()),
        None => {}
    }
    let keeps = |name: &str| only.is_some() || drivers.contains_key(name);

    let nodes = Api::<Node>::all(&config.client);
    let node = request("get the Node", nodes.get(&config.node_name)).await?;
    if let Some(patch) = Patch::between(&node, &with_drivers(&node, &drivers, keeps)?) {
        request("update the Node", nodes.patch(&config.node_name, &patch)).await?;
    }

    let api = Api::<CSINode>::all(&config.client);
    let mut found = request("get the CSINode", api.get_optional(&config.node_name)).await?;
    // That of an earlier Node of this name is about to be garbage collected.
    let is_stale = |found: &mut CSINode| {
        found
            .metadata
            .owner_references
            .iter()
            .flatten()
            .any(|owner| owner.kind == "Node" && owner.uid != node.uid())
    };
    if found.take_if(is_stale).is_some() {
        let deleted = async {
            let deleted = api.delete(&config.node_name, &DeleteOptions::default()).await;
            deleted.or_else(|error| if error.is_not_found() { Ok(()) } else { Err(error) })
        };
        request("delete the CSINode of an earlier Node", deleted).await?;
    }
    let mut object = match found {
        Some(object) => object,
        None => request("create the CSINode", api.create(&empty(&node))).await?,
    };
    // An entry is immutable but for its limit: one that differs otherwise goes in a write of its own.
    let entries: Vec<_> = drivers.values().map(entry).collect();
    let mut kept = object.spec.drivers.clone();
    kept.retain(|old| match entries.iter().find(|new| new.name == old.name) {
        Some(new) => new.node_id == old.node_id && new.topology_keys == old.topology_keys,
        None => keeps(&old.name),
    });
    let others = kept.iter().filter(|old| !drivers.contains_key(&old.name)).cloned();
    let mut all: Vec<_> = others.chain(entries).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    for list in [kept, all] {
        let mut new = object.clone();
        new.spec.drivers = list;
        if let Some(patch) = Patch::between(&object, &new) {
            object = request("update the CSINode", api.patch(&config.node_name, &patch)).await?;
        }
    }
    Ok(())
}

fn topology(driver: &Driver) -> impl Iterator<Item = (&String, &String)> {
    driver.info.accessible_topology.iter().flat_map(|topology| &topology.segments)
}

/// Topology labels stay when their driver goes, as upstream's do: the affinity of volumes refers to them.
fn with_drivers(
    old: &Node,
    drivers: &BTreeMap<String, Driver>,
    keeps: impl Fn(&str) -> bool,
) -> Result<Node, Error> {
    let mut node = old.clone();
    let before: Map =
        old.annotation(NODE_ID).and_then(|ids| serde_json::from_str(ids).ok()).unwrap_or_default();
    let mut ids = before.clone();
    ids.retain(|name, _| keeps(name));
    for (name, driver) in drivers {
        ids.insert(name.clone(), driver.info.node_id.clone());
        for (key, value) in topology(driver) {
            let label =
                node.metadata.labels.get_or_insert_default().entry(key.clone()).or_insert(value.clone());
            if label != value {
                return Err(Error::Invalid(format!(
                    "topology value collision: CSI driver {name} reports {key}={value}, but the Node's label is {label}"
                )));
            }
        }
    }
    if ids != before {
        let annotations = node.metadata.annotations.get_or_insert_default();
        annotations.remove(NODE_ID);
        let text = serde_json::to_string(&ids).ok().filter(|_| !ids.is_empty());
        annotations.extend(text.map(|text| (NODE_ID.to_owned(), text)));
    }
    Ok(node)
}

fn entry(driver: &Driver) -> CSINodeDriver {
    let keys: Vec<_> = topology(driver).map(|(key, _)| key.clone()).collect();
    let limit = driver.info.max_volumes_per_node;
    CSINodeDriver {
        name: driver.client.name.clone(),
        node_id: driver.info.node_id.clone(),
        topology_keys: (!keys.is_empty()).then_some(keys),
        allocatable: (limit > 0)
            .then(|| VolumeNodeResources { count: Some(limit.try_into().unwrap_or(i32::MAX)) }),
    }
}

fn empty(node: &Node) -> CSINode {
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.name().to_owned(),
        uid: node.uid().to_owned(),
        ..OwnerReference::default()
    };
    let (name, owner_references) = (node.metadata.name.clone(), Some(vec![owner]));
    CSINode { metadata: ObjectMeta { name, owner_references, ..ObjectMeta::default() }, ..CSINode::default() }
}
