//! The API objects that pods and PersistentVolumes refer to: the edges of the Node authorizer's graph. The
//! structs have only the fields that name one. Upstream: pkg/api/pod/util.go, pkg/api/v1/persistentvolume.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::storage::Stored;

/// Marks the copy of a static pod that its node shows in the API.
pub(crate) const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// A list that may be `null`.
type List<T> = Option<Vec<T>>;

fn items<T>(list: &List<T>) -> std::slice::Iter<'_, T> {
    list.as_deref().unwrap_or_default().iter()
}

/// `None` for one that cannot be read, which then refers to nothing.
pub(crate) fn read<T: DeserializeOwned>(stored: &Stored) -> Option<T> {
    serde_json::from_slice(stored.json()).ok()
}

/// By resource and name, what a pod grants its node. A mirror pod grants nothing: the node wrote it.
pub(super) fn of_pod(stored: &Stored) -> BTreeSet<(&'static str, Box<str>)> {
    let mut all = BTreeSet::new();
    if let Some(pod) = read::<Pod>(stored).filter(|pod| !pod.is_mirror()) {
        all.insert(("serviceaccounts", Box::<str>::from(pod.spec.service_account_name.as_str())));
        all.extend(pod.secrets().map(|name| ("secrets", Box::<str>::from(name))));
        all.extend(pod.config_maps().map(|name| ("configmaps", Box::<str>::from(name))));
        all.extend(pod.claims().map(|name| ("persistentvolumeclaims", name.into_boxed_str())));
        all.extend(pod.resource_claims().map(|name| ("resourceclaims", Box::<str>::from(name))));
    }
    all
}

/// Declares structs whose fields are camelCase and optional.
macro_rules! views {
    ($($vis:vis struct $name:ident { $($(#[$meta:meta])* $field_vis:vis $field:ident: $type:ty,)* })*) => {$(
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $vis struct $name { $($(#[$meta])* $field_vis $field: $type,)* }
    )*};
}

views! {
    pub(crate) struct Pod {
        pub(crate) metadata: Metadata,
        pub(crate) spec: PodSpec,
        status: PodStatus,
    }
    pub(crate) struct Metadata {
        name: String,
        pub(crate) uid: String,
        annotations: Option<BTreeMap<String, IgnoredAny>>,
        pub(crate) owner_references: List<OwnerReference>,
    }
    pub(crate) struct OwnerReference {
        pub(crate) api_version: String,
        pub(crate) kind: String,
        pub(crate) name: String,
        pub(crate) uid: String,
        pub(crate) controller: Option<bool>,
        pub(crate) block_owner_deletion: Option<bool>,
    }
    pub(crate) struct PodSpec {
        pub(crate) node_name: String,
        pub(crate) service_account_name: String,
        service_account: String,
        image_pull_secrets: List<Reference>,
        containers: List<Container>,
        init_containers: List<Container>,
        ephemeral_containers: List<Container>,
        volumes: List<Volume>,
        resource_claims: List<ResourceClaim>,
    }
    struct PodStatus {
        resource_claim_statuses: List<ResourceClaim>,
        extended_resource_claim_status: Option<ResourceClaim>,
    }
    struct ResourceClaim {
        name: String,
        resource_claim_name: Option<String>,
    }
    pub(crate) struct Reference {
        pub(crate) name: String,
        pub(crate) namespace: String,
    }
    struct Container {
        env: List<EnvVar>,
        env_from: List<EnvSource>,
    }
    struct EnvVar {
        value_from: Option<EnvSource>,
    }
    struct EnvSource {
        secret_ref: Option<Reference>,
        secret_key_ref: Option<Reference>,
        config_map_ref: Option<Reference>,
        config_map_key_ref: Option<Reference>,
    }
    struct Volume {
        name: String,
        secret: Option<Source>,
        config_map: Option<Reference>,
        projected: Option<Projected>,
        persistent_volume_claim: Option<Source>,
        ephemeral: Option<IgnoredAny>,
        glusterfs: Option<IgnoredAny>,
        azure_file: Option<Source>,
        cephfs: Option<Source>,
        cinder: Option<Source>,
        csi: Option<Source>,
        flex_volume: Option<Source>,
        iscsi: Option<Source>,
        rbd: Option<Source>,
        #[serde(rename = "scaleIO")]
        scale_io: Option<Source>,
        storageos: Option<Source>,
        /// Of a PersistentVolume, whose spec has the same sources.
        claim_ref: Option<Reference>,
    }
    struct Source {
        driver: String,
        claim_name: String,
        secret_name: String,
        secret_namespace: Option<String>,
        secret_ref: Option<Reference>,
        node_publish_secret_ref: Option<Reference>,
        node_stage_secret_ref: Option<Reference>,
        node_expand_secret_ref: Option<Reference>,
    }
    struct Projected {
        sources: List<Projection>,
    }
    struct Projection {
        secret: Option<Reference>,
        config_map: Option<Reference>,
        service_account_token: Option<TokenProjection>,
        cluster_trust_bundle: Option<IgnoredAny>,
        pod_certificate: Option<IgnoredAny>,
    }
    struct TokenProjection {
        audience: String,
    }
    pub(crate) struct PersistentVolume {
        spec: Volume,
    }
}

impl Volume {
    /// The namespace, which may be empty, and name of the Secrets that a kubelet needs to mount it.
    fn secrets(&self) -> impl Iterator<Item = (&str, &str)> {
        let sources = [
            &self.secret,
            &self.azure_file,
            &self.cephfs,
            &self.cinder,
            &self.csi,
            &self.flex_volume,
            &self.iscsi,
            &self.rbd,
            &self.scale_io,
            &self.storageos,
        ];
        let secrets = sources.into_iter().flatten().flat_map(|source| {
            let references = [
                &source.secret_ref,
                &source.node_publish_secret_ref,
                &source.node_stage_secret_ref,
                &source.node_expand_secret_ref,
            ];
            let references = references.into_iter().flatten();
            let by_name =
                (source.secret_namespace.as_deref().unwrap_or_default(), source.secret_name.as_str());
            references.map(|secret| (secret.namespace.as_str(), secret.name.as_str())).chain([by_name])
        });
        secrets.filter(|(_, name)| !name.is_empty())
    }

    fn projections(&self) -> impl Iterator<Item = &Projection> {
        self.projected.iter().flat_map(|projected| items(&projected.sources))
    }
}

fn names<'a>(references: impl Iterator<Item = &'a Reference>) -> impl Iterator<Item = &'a str> {
    references.map(|reference| reference.name.as_str()).filter(|name| !name.is_empty())
}

impl Pod {
    pub(crate) fn is_mirror(&self) -> bool {
        self.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(MIRROR_ANNOTATION))
    }

    fn env_sources(&self) -> impl Iterator<Item = &EnvSource> {
        let lists = [&self.spec.containers, &self.spec.init_containers, &self.spec.ephemeral_containers];
        lists.into_iter().flat_map(items).flat_map(|container| {
            items(&container.env).filter_map(|var| var.value_from.as_ref()).chain(items(&container.env_from))
        })
    }

    fn volumes(&self) -> impl Iterator<Item = &Volume> {
        items(&self.spec.volumes)
    }

    fn projections(&self) -> impl Iterator<Item = &Projection> {
        self.volumes().flat_map(Volume::projections)
    }

    pub(crate) fn secrets(&self) -> impl Iterator<Item = &str> {
        let of_env = self.env_sources().flat_map(|env| env.secret_ref.iter().chain(&env.secret_key_ref));
        let projected = self.projections().filter_map(|projection| projection.secret.as_ref());
        let of_volumes = self.volumes().flat_map(Volume::secrets).map(|(_, name)| name);
        names(items(&self.spec.image_pull_secrets).chain(of_env).chain(projected)).chain(of_volumes)
    }

    pub(crate) fn config_maps(&self) -> impl Iterator<Item = &str> {
        let of_env =
            self.env_sources().flat_map(|env| env.config_map_ref.iter().chain(&env.config_map_key_ref));
        let projected = self.projections().filter_map(|projection| projection.config_map.as_ref());
        names(self.volumes().filter_map(|volume| volume.config_map.as_ref()).chain(of_env).chain(projected))
    }

    /// The PersistentVolumeClaims, those of ephemeral volumes included.
    pub(crate) fn claims(&self) -> impl Iterator<Item = String> {
        self.volumes().filter_map(|volume| match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(claim), _) => Some(claim.claim_name.clone()),
            (None, Some(_)) => Some(format!("{}-{}", self.metadata.name, volume.name)),
            (None, None) => None,
        })
    }

    /// The ResourceClaims that it names, or that were generated for it.
    pub(crate) fn resource_claims(&self) -> impl Iterator<Item = &str> {
        let statuses: BTreeMap<_, _> = items(&self.status.resource_claim_statuses)
            .map(|status| (status.name.as_str(), status))
            .collect();
        let named =
            items(&self.spec.resource_claims).filter_map(move |claim| match claim.resource_claim_name {
                Some(_) => Some(claim),
                None => statuses.get(claim.name.as_str()).copied(),
            });
        let all = named.chain(&self.status.extended_resource_claim_status);
        all.filter_map(|claim| claim.resource_claim_name.as_deref())
    }

    /// The audiences of its projected tokens; the default audience is empty.
    pub(crate) fn token_audiences(&self) -> impl Iterator<Item = &str> {
        let tokens = self.projections().filter_map(|projection| projection.service_account_token.as_ref());
        tokens.map(|token| token.audience.as_str())
    }

    /// The drivers of its inline CSI volumes.
    pub(crate) fn csi_drivers(&self) -> impl Iterator<Item = &str> {
        self.volumes().filter_map(|volume| volume.csi.as_ref()).map(|csi| csi.driver.as_str())
    }

    /// The first kind of API object that it refers to. A mirror pod may refer to none.
    pub(crate) fn api_reference(&self) -> Option<&'static str> {
        let volume = |has: fn(&Volume) -> bool| self.volumes().any(has);
        let projection = |has: fn(&Projection) -> bool| self.projections().any(has);
        let spec = &self.spec;
        let kinds = [
            (!spec.service_account_name.is_empty() || !spec.service_account.is_empty(), "serviceaccounts"),
            (self.secrets().next().is_some(), "secrets"),
            (self.config_maps().next().is_some(), "configmaps"),
            (items(&spec.resource_claims).next().is_some(), "resourceclaims"),
            (volume(|volume| volume.csi.is_some()), "csidrivers (via CSI volumes)"),
            (volume(|volume| volume.glusterfs.is_some()), "endpoints (via glusterFS volumes)"),
            (volume(|volume| volume.persistent_volume_claim.is_some()), "persistentvolumeclaims"),
            (volume(|volume| volume.ephemeral.is_some()), "persistentvolumeclaims (via ephemeral volumes)"),
            (self.token_audiences().next().is_some(), "serviceaccounts (via projected volumes)"),
            (projection(|source| source.cluster_trust_bundle.is_some()), "clustertrustbundles"),
            (projection(|source| source.pod_certificate.is_some()), "podcertificates"),
        ];
        kinds.into_iter().find_map(|(has, kind)| has.then_some(kind))
    }
}

impl PersistentVolume {
    pub(crate) fn claim(&self) -> Option<&Reference> {
        self.spec.claim_ref.as_ref().filter(|claim| !claim.namespace.is_empty())
    }

    pub(crate) fn csi_driver(&self) -> Option<&str> {
        self.spec.csi.as_ref().map(|csi| csi.driver.as_str())
    }

    /// Whether a kubelet needs this Secret to mount it. One without a namespace is in that of the claim.
    pub(crate) fn needs_secret(&self, namespace: &str, name: &str) -> bool {
        let Some(claim) = self.claim() else { return false };
        self.spec.secrets().any(|secret| match secret {
            ("", secret) => secret == name && claim.namespace == namespace,
            secret => secret == (namespace, name),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(spec: Value) -> Pod {
        Pod::deserialize(json!({ "metadata": { "name": "p" }, "spec": spec })).unwrap()
    }

    #[test]
    fn every_reference_of_a_pod_is_found() {
        let pod = pod(json!({
            "imagePullSecrets": [{"name": "pull"}, {"name": ""}],
            "volumes": [
                {"name": "a", "secret": {"secretName": "plain"}},
                {"name": "b", "projected": {"sources": [{"secret": {"name": "projected"}}, {"configMap": {"name": "c1"}}]}},
                {"name": "c", "persistentVolumeClaim": {"claimName": "claim"}},
                {"name": "d", "ephemeral": {"volumeClaimTemplate": {}}},
                {"name": "e", "scaleIO": {"secretRef": {"name": "scale"}}},
                {"name": "f", "csi": {"volumeAttributes": {"secretName": "no"}, "nodePublishSecretRef": {"name": "csi"}}},
            ],
            "initContainers": [{"envFrom": [{"secretRef": {"name": "from"}}, {"configMapRef": {"name": "c2"}}]}],
            "containers": null,
            "ephemeralContainers": [{"name": "other", "env": [
                {"name": "x", "valueFrom": {"secretKeyRef": {"name": "key", "key": "k"}}},
                {"name": "y", "valueFrom": {"configMapKeyRef": {"name": "c3", "key": "k"}}},
            ]}],
        }));
        assert_eq!(
            pod.secrets().collect::<Vec<_>>(),
            ["pull", "from", "key", "projected", "plain", "scale", "csi"]
        );
        assert_eq!(pod.config_maps().collect::<Vec<_>>(), ["c2", "c3", "c1"]);
        assert_eq!(pod.claims().collect::<Vec<_>>(), ["claim", "p-d"]);
    }
}
