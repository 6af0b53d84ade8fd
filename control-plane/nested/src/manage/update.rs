//! Scales or upgrades a cluster. Upstream: `cli/cmds/cluster_update.go`.

use serde_json::json;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Object, ObjectKey, Patch};

use super::{Error, Host};
use crate::api::{Cluster, ClusterSpec};
use crate::controller::validate;

/// A validated change of a cluster.
pub struct Update {
    /// What differs, one line each.
    pub changes: Vec<String>,
    key: ObjectKey,
    metadata: ObjectMeta,
    spec: ClusterSpec,
}

impl Update {
    /// Compares a cluster with the requested state; `None` keeps a value. Refuses a downgrade.
    pub fn plan(
        cluster: &Cluster,
        metadata: ObjectMeta,
        servers: Option<u32>,
        agents: Option<u32>,
        version: Option<String>,
    ) -> Result<Update, Error> {
        let mut spec = cluster.spec()?;
        let running = cluster.status.clone().unwrap_or_default().version;
        let version = version.filter(|version| !version.is_empty() && *version != spec.version);
        if let Some(version) = &version
            && release(version).zip(release(&running)).is_some_and(|(new, old)| new < old)
        {
            return Err(Error::Downgrade(version.clone(), running));
        }
        let mut changes = Vec::new();
        for (name, old, new) in
            [("servers", &mut spec.servers, servers), ("agents", &mut spec.agents, agents)]
        {
            if let Some(new) = new.filter(|new| new != old) {
                changes.push(format!("{name}: {} -> {new}", std::mem::replace(old, new)));
            }
        }
        if let Some(version) = version {
            changes.push(format!("version: {running} -> {version}"));
            spec.version = version;
        }
        changes.extend((metadata != cluster.metadata).then(|| "labels or annotations".to_owned()));
        if !changes.is_empty() {
            validate(cluster.namespace(), &spec)?;
        }
        Ok(Update { changes, key: cluster.key(), metadata, spec })
    }

    /// Patches the cluster.
    pub async fn apply(self, host: &Host) -> Result<(), Error> {
        let Update { key, metadata, spec, .. } = self;
        let patch = json!({
            "metadata": {"uid": metadata.uid, "labels": metadata.labels, "annotations": metadata.annotations},
            "spec": {"servers": spec.servers, "agents": spec.agents, "version": Some(spec.version).filter(|text| !text.is_empty())},
        });
        host.api::<Cluster>(&key.namespace).patch(&key.name, &Patch::Merge(patch)).await?;
        Ok(())
    }
}

/// The numbers of `v1.36.0+skiff1`; `None` for a tag of another form.
fn release(version: &str) -> Option<Vec<u32>> {
    let numbers = version.strip_prefix('v')?.replace("+skiff", ".").replace("-skiff", ".");
    numbers.split('.').map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_compare_by_their_numbers() {
        assert!(release("v1.36.0-skiff2").unwrap() < release("v1.36.0+skiff10").unwrap());
        assert!(release("v1.36.10+skiff1").unwrap() > release("v1.36.9+skiff3").unwrap());
        assert_eq!((release("latest"), release("v1.33.1-k3s1")), (None, None));
    }
}
