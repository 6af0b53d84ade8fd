//! Keeps the deployed revision of a release while its namespace terminates. Without it helm could not uninstall
//! what the release has outside that namespace, such as ClusterRoles and webhooks.
//!
//! Helm drops the finalizer whenever it updates the revision, so it never holds up helm itself.

use serde_json::json;
use skiff_kube::controller::ReconcileContext;
use skiff_kube::metadata::PartialObjectMetadata;
use skiff_kube::{Error, Lister, Object, ObjectKey, Patch};

use crate::controller::ChartController;

const FINALIZER: &str = "helm.skiff.io/release-protection";

impl ChartController {
    /// Adds or removes the finalizer of the release that has a chart's name and namespace.
    pub(crate) async fn protect(
        &self,
        context: &ReconcileContext,
        chart: &ObjectKey,
        is_needed: bool,
    ) -> Result<(), Error> {
        self.protect_in(&self.secrets, context, chart, is_needed).await?;
        self.protect_in(&self.config_maps, context, chart, is_needed).await
    }

    async fn protect_in<K: 'static>(
        &self,
        lister: &Lister<K>,
        context: &ReconcileContext,
        chart: &ObjectKey,
        is_needed: bool,
    ) -> Result<(), Error> {
        for revision in lister.list(&chart.namespace) {
            if revision.label("owner") != Some("helm") || revision.label("name") != Some(&chart.name) {
                continue;
            }
            let metadata = revision.project::<PartialObjectMetadata>()?.metadata;
            let has = metadata.has_finalizer(FINALIZER);
            let mut wants = is_needed && revision.label("status") == Some("deployed");
            if wants && revision.is_deleting() {
                // A user may delete a revision. The cache of namespaces may be behind that of revisions.
                let namespace = ObjectKey::new("", &chart.namespace);
                wants = has && context.get_live(&self.namespaces, &namespace).await?.is_deleting();
            }
            if has != wants {
                let mut finalizers = metadata.finalizers.unwrap_or_default();
                finalizers.retain(|name| name != FINALIZER);
                finalizers.extend(wants.then(|| FINALIZER.to_owned()));
                let metadata =
                    json!({ "resourceVersion": metadata.resource_version, "finalizers": finalizers });
                let patch = Patch::Merge(json!({ "metadata": metadata }));
                context.write(lister, lister.resource().patch(&revision.key(), "", &patch)).await?;
            }
        }
        Ok(())
    }
}
