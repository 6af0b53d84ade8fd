//! Leaves the claims to the real local-path-provisioner while the cluster has K3s's Deployment of it, as after a
//! takeover with `local-storage.yaml.skip`. Both would serve the same claims, and only that one runs the `setup` and
//! `teardown` scripts.

use std::sync::Arc;
use std::time::Duration;

use skiff_kube::api::apps::v1::Deployment;
use skiff_kube::{Error, Lister, Loopback, ObjectKey};

use crate::PROVISIONER;
use crate::controller::Provisioner;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct ExternalProvisioner(Lister<Deployment>);

impl ExternalProvisioner {
    pub(crate) fn new(client: &Arc<dyn Loopback>) -> Result<ExternalProvisioner, Error> {
        Lister::new(client).map(ExternalProvisioner)
    }

    /// Returns once there is none.
    pub(crate) async fn wait_until_absent(&self, own: &Provisioner) -> Result<(), Error> {
        self.0.wait_for_sync().await?;
        let key = ObjectKey::new("kube-system", "local-path-provisioner");
        let exists = || self.0.get_decoded(&key).map(|found| found.is_some_and(has_our_name));
        if exists()? {
            tracing::info!("local-path claims are left to the Deployment {key} for as long as it exists");
            own.remove_finalizers().await?;
        }
        while exists()? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Whether it serves `rancher.io/local-path`, which is its default. Its own chart gives it another name.
fn has_our_name(deployment: Deployment) -> bool {
    let pod = deployment.spec.and_then(|spec| spec.template.spec).unwrap_or_default();
    pod.containers.into_iter().all(|container| {
        let words: Vec<String> = container.command.into_iter().chain(container.args).flatten().collect();
        let mut words = words.iter().flat_map(|word| word.split('='));
        let flag = words.find(|word| *word == "--provisioner-name").and_then(|_| words.next());
        let variable = container.env.iter().flatten().find(|variable| variable.name == "PROVISIONER_NAME");
        flag.or(variable.and_then(|variable| variable.value.as_deref()))
            .is_none_or(|name| name == PROVISIONER)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_with_another_provisioner_name_is_no_rival() {
        for (container, expected) in [
            (json!({ "command": ["start", "--config", "a"] }), true),
            (json!({ "args": ["--provisioner-name=rancher.io/local-path"] }), true),
            (json!({ "command": ["--provisioner-name", "cluster.local/other"] }), false),
            (json!({ "env": [{ "name": "PROVISIONER_NAME", "value": "other" }] }), false),
        ] {
            let deployment = json!({ "spec": { "template": { "spec": { "containers": [container] } } } });
            assert_eq!(has_our_name(serde_json::from_value(deployment).unwrap()), expected, "{container}");
        }
    }
}
