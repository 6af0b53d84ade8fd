//! Earlier releases kept an object whose owner is in another namespace, and an upgrade must not delete it. They had no
//! ServiceAccount for the garbage collector, so such an object is older than that account. Upstream has no counterpart.

use serde::Deserialize;
use skiff_kube::controller::names::ACCOUNT_NAMESPACE;
use skiff_kube::dynamic::ApiResource;
use skiff_kube::meta::{ObjectMeta, Time};
use skiff_kube::{Error, Loopback, ObjectKey};

use super::{Node, key};
use crate::manager::ControllerName;

#[derive(Deserialize)]
struct Object {
    metadata: ObjectMeta,
}

/// Fails while the account is missing.
pub(super) async fn is_inherited(client: &dyn Loopback, node: &Node) -> Result<bool, Error> {
    let account = client.resource("", "serviceaccounts").zip(ControllerName::GarbageCollector.account());
    let Some((accounts, name)) = account else { return Ok(true) };
    let upgraded = created(client, &accounts, &ObjectKey::new(ACCOUNT_NAMESPACE, name)).await?;
    Ok(created(client, &node.resource, &key(node)).await? < upgraded)
}

async fn created(
    client: &dyn Loopback,
    resource: &ApiResource,
    key: &ObjectKey,
) -> Result<Option<Time>, Error> {
    let object: Object = serde_json::from_slice(&client.send(resource.get(key, "")).await?)?;
    Ok(object.metadata.creation_timestamp)
}
