//! Builds the host's pod from an inner one. Upstream: `createPod` of `k3k-kubelet/provider`.
//!
//! The inner scheduler has seen to affinities, tolerations and priorities. On the host they would be the tenant's
//! word against the host's, and are replaced by the Cluster's.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use skiff_kube::core::{
    Affinity, DownwardAPIVolumeFile, EnvFromSource, EnvVar, KeyToPath, LocalObjectReference, NodeAffinity,
    NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, ObjectFieldSelector,
    PersistentVolumeClaimVolumeSource, Pod, PodDNSConfig, PodDNSConfigOption, PodSpec,
    PreferredSchedulingTerm, SecretProjection, Service, ServiceAccountTokenProjection, ServicePort,
    ServiceSpec, Volume, VolumeProjection,
};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::controller_of;
use skiff_kube::{Object, downward, pod};

use super::services::is_api_service;
use super::{PodSecurityCheck, Refusal, Settings, tokens};
use crate::api::Level;
use crate::names::{self, digest};

/// The annotations of the host's pod that stand in for the inner pod's fields in the downward API.
const FIELD_PREFIX: &str = "field.skiff.io/";
const MAX_HOSTNAME: usize = 63;
const MAX_NAMESERVERS: usize = 3;
const MAX_CONTAINERS: usize = 256;
const MAX_READINESS_GATES: usize = 100;
/// Each takes a request to the inner API server.
const MAX_TOKENS: usize = 64;
/// Every container of the host's pod lists the variables of all Services.
const MAX_SERVICE_VARIABLES: usize = 20_000;

/// A pod for the host, and what must be there before it.
#[derive(Default)]
pub(super) struct Translated {
    pub(super) pod: Pod,
    /// The inner names of what it refers to.
    pub(super) config_maps: BTreeSet<String>,
    pub(super) secrets: BTreeSet<String>,
    /// The tokens of its token Secret, by their keys.
    pub(super) tokens: BTreeMap<String, ServiceAccountTokenProjection>,
}

struct Translator<'a> {
    settings: &'a Settings,
    inner: &'a Pod,
    /// The variables of Services, which come before a container's own.
    links: Vec<EnvVar>,
    annotations: BTreeMap<String, String>,
    needs: Translated,
}

pub(super) fn translate(
    settings: &Settings,
    inner: &Pod,
    services: Vec<Arc<Service>>,
    check: PodSecurityCheck,
) -> Result<Translated, Refusal> {
    let links = links(settings, inner, services);
    let given = pod::spec(inner);
    let containers = pod::containers(inner).count() + given.ephemeral_containers.iter().flatten().count();
    within(containers, MAX_CONTAINERS, "containers")?;
    within(given.readiness_gates.iter().flatten().count(), MAX_READINESS_GATES, "readiness gates")?;
    let variables = "Service variables in all containers; set enableServiceLinks to false";
    within(containers * links.len(), MAX_SERVICE_VARIABLES, variables)?;
    let mut translator =
        Translator { settings, inner, links, annotations: BTreeMap::new(), needs: Translated::default() };
    let spec = translator.spec()?;
    let labels = Some(settings.host_labels(inner.namespace(), inner.metadata.labels.as_ref()));
    let metadata = ObjectMeta { labels, ..settings.host_metadata(inner, translator.annotations) };
    let pod = Pod { metadata, spec: Some(spec), status: None };
    let json =
        serde_json::from_slice(&pod.encode()).map_err(|error| Refusal::Forbidden(error.to_string()))?;
    check(settings.level.as_str(), &json).map_err(Refusal::Forbidden)?;
    Ok(Translated { pod, ..translator.needs })
}

/// The host's kubelet always adds variables for its own API server; these replace them.
fn links(settings: &Settings, inner: &Pod, mut services: Vec<Arc<Service>>) -> Vec<EnvVar> {
    services.retain(|service| !is_api_service(service));
    let port = ServicePort {
        name: Some("https".to_owned()),
        port: settings.server.port().into(),
        ..Default::default()
    };
    services.push(Arc::new(Service {
        metadata: ObjectMeta {
            name: Some("kubernetes".into()),
            namespace: Some("default".into()),
            ..Default::default()
        },
        spec: Some(ServiceSpec {
            cluster_ip: Some(settings.server.ip().to_string()),
            ports: Some(vec![port]),
            ..Default::default()
        }),
        status: None,
    }));
    let variables = skiff_kubelet::service_variables(inner, &services);
    variables.into_iter().map(|(name, value)| EnvVar { name, value: Some(value), value_from: None }).collect()
}

fn within(count: usize, limit: usize, what: &'static str) -> Result<(), Refusal> {
    if count > limit { Err(Refusal::Limit(limit, what)) } else { Ok(()) }
}

fn unsupported<T>(what: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Unsupported(what.into()))
}

impl Translator<'_> {
    fn spec(&mut self) -> Result<PodSpec, Refusal> {
        let (settings, given) = (self.settings, pod::spec(self.inner));
        if given.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()) {
            return unsupported("spec.resourceClaims");
        }
        let (dns_policy, dns_config) = self.dns(given);
        let hostname = given.hostname.as_deref().filter(|name| !name.is_empty()).unwrap_or(self.inner.name());
        let hostname: String = hostname.replace('.', "-").chars().take(MAX_HOSTNAME).collect();
        let mut spec = PodSpec {
            active_deadline_seconds: given.active_deadline_seconds,
            affinity: Some(self.affinity(given)),
            automount_service_account_token: Some(false),
            containers: given.containers.clone(),
            dns_config,
            dns_policy: Some(dns_policy.to_owned()),
            enable_service_links: Some(false),
            ephemeral_containers: given.ephemeral_containers.clone(),
            host_aliases: given.host_aliases.clone(),
            host_ipc: given.host_ipc,
            host_network: given.host_network,
            host_pid: given.host_pid,
            host_users: settings.host_users.or(given.host_users),
            hostname: Some(hostname.trim_end_matches('-').to_owned()),
            hostname_override: given.hostname_override.clone(),
            image_pull_secrets: given.image_pull_secrets.clone(),
            init_containers: given.init_containers.clone(),
            node_selector: Some(settings.node_selector.clone()).filter(|selector| !selector.is_empty()),
            os: given.os.clone(),
            priority_class_name: Some(settings.priority_class.clone()).filter(|class| !class.is_empty()),
            readiness_gates: given.readiness_gates.clone(),
            resources: given.resources.clone(),
            restart_policy: given.restart_policy.clone(),
            runtime_class_name: settings.runtime_class_name.clone(),
            security_context: given.security_context.clone(),
            service_account_name: Some(names::of(&settings.cluster.name, "workload")),
            share_process_namespace: given.share_process_namespace,
            termination_grace_period_seconds: given.termination_grace_period_seconds,
            volumes: given
                .volumes
                .iter()
                .flatten()
                .map(|volume| self.volume(volume).map(Some))
                .collect::<Result<_, _>>()?,
            ..PodSpec::default()
        };
        for LocalObjectReference { name } in spec.image_pull_secrets.iter_mut().flatten() {
            self.secret(name);
        }
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            self.environment(&mut container.env, &mut container.env_from);
        }
        for container in spec.ephemeral_containers.iter_mut().flatten() {
            self.environment(&mut container.env, &mut container.env_from);
        }
        Ok(spec)
    }

    /// The host's scheduler may know better, as where a volume is; but a DaemonSet's pod belongs to its node.
    fn affinity(&self, given: &PodSpec) -> Affinity {
        let values = given.node_name.clone().map(|name| vec![name]);
        let field =
            NodeSelectorRequirement { key: "metadata.name".to_owned(), operator: "In".to_owned(), values };
        let term = NodeSelectorTerm { match_expressions: None, match_fields: Some(vec![field]) };
        let mut node = NodeAffinity::default();
        if controller_of(&self.inner.metadata).is_some_and(|owner| owner.kind == "DaemonSet") {
            node.required_during_scheduling_ignored_during_execution =
                Some(NodeSelector { node_selector_terms: vec![term] });
        } else {
            node.preferred_during_scheduling_ignored_during_execution =
                Some(vec![PreferredSchedulingTerm { preference: term, weight: 100 }]);
        }
        Affinity { node_affinity: Some(node), ..Affinity::default() }
    }

    fn dns(&self, given: &PodSpec) -> (&'static str, Option<PodDNSConfig>) {
        match (given.dns_policy.as_deref(), given.host_network) {
            (Some("None"), _) => return ("None", given.dns_config.clone()),
            (Some("Default"), _) | (Some("ClusterFirst"), Some(true)) => {
                return ("Default", given.dns_config.clone());
            }
            _ => {}
        }
        let (domain, own) = (&self.settings.cluster_domain, given.dns_config.clone().unwrap_or_default());
        let nameservers =
            [self.settings.cluster_dns.clone()].into_iter().chain(own.nameservers.into_iter().flatten());
        let searches =
            [format!("{}.svc.{domain}", self.inner.namespace()), format!("svc.{domain}"), domain.clone()];
        let mut options = own.options.unwrap_or_default();
        if options.iter().all(|option| option.name.as_deref() != Some("ndots")) {
            options.push(PodDNSConfigOption { name: Some("ndots".to_owned()), value: Some("5".to_owned()) });
        }
        let config = PodDNSConfig {
            nameservers: Some(nameservers.take(MAX_NAMESERVERS).collect()),
            searches: Some(searches.into_iter().chain(own.searches.into_iter().flatten()).collect()),
            options: Some(options),
        };
        ("None", Some(config))
    }

    fn rename(&self, name: &mut String) -> String {
        let translated = self.settings.host_name(self.inner.namespace(), name);
        std::mem::replace(name, translated)
    }

    fn config_map(&mut self, name: &mut String) {
        let inner = self.rename(name);
        self.needs.config_maps.insert(inner);
    }

    fn secret(&mut self, name: &mut String) {
        let inner = self.rename(name);
        self.needs.secrets.insert(inner);
    }

    /// Addresses are the same in both clusters.
    fn field(&mut self, field: &mut Option<ObjectFieldSelector>) {
        if let Some(field) = field.as_mut().filter(|field| !field.field_path.starts_with("status.")) {
            let key = format!("{FIELD_PREFIX}{}", digest(&[&field.field_path]));
            self.annotations
                .entry(key.clone())
                .or_insert_with(|| downward::field(self.inner, &field.field_path).unwrap_or_default());
            field.field_path = format!("metadata.annotations['{key}']");
        }
    }

    fn files(&mut self, files: &mut Option<Vec<DownwardAPIVolumeFile>>) {
        files.iter_mut().flatten().for_each(|file| self.field(&mut file.field_ref));
    }

    fn environment(&mut self, variables: &mut Option<Vec<EnvVar>>, sources: &mut Option<Vec<EnvFromSource>>) {
        let variables = variables.get_or_insert_default();
        for source in variables.iter_mut().flat_map(|variable| &mut variable.value_from) {
            source.config_map_key_ref.iter_mut().for_each(|from| self.config_map(&mut from.name));
            source.secret_key_ref.iter_mut().for_each(|from| self.secret(&mut from.name));
            self.field(&mut source.field_ref);
        }
        let own: HashSet<&String> = variables.iter().map(|variable| &variable.name).collect();
        let links: Vec<_> = self.links.iter().filter(|link| !own.contains(&link.name)).cloned().collect();
        variables.splice(..0, links);
        for source in sources.iter_mut().flatten() {
            source.config_map_ref.iter_mut().for_each(|from| self.config_map(&mut from.name));
            source.secret_ref.iter_mut().for_each(|from| self.secret(&mut from.name));
        }
    }

    fn volume(&mut self, given: &Volume) -> Result<Volume, Refusal> {
        let mut volume = Volume {
            name: given.name.clone(),
            config_map: given.config_map.clone(),
            downward_api: given.downward_api.clone(),
            empty_dir: given.empty_dir.clone(),
            ephemeral: given.ephemeral.clone(),
            // The Pod Security check decides on it.
            host_path: given.host_path.clone(),
            image: given.image.clone(),
            nfs: given.nfs.clone().filter(|_| self.settings.level == Level::Privileged),
            persistent_volume_claim: given.persistent_volume_claim.clone(),
            projected: given.projected.clone(),
            secret: given.secret.clone(),
            ..Volume::default()
        };
        if volume != *given {
            return unsupported(format!("the type of the volume {}", given.name));
        }
        // The inner cluster has created its claim.
        if volume.ephemeral.take().is_some() {
            let claim_name = format!("{}-{}", self.inner.name(), given.name);
            volume.persistent_volume_claim =
                Some(PersistentVolumeClaimVolumeSource { claim_name, read_only: None });
        }
        volume.persistent_volume_claim.iter_mut().for_each(|claim| drop(self.rename(&mut claim.claim_name)));
        volume.config_map.iter_mut().for_each(|source| self.config_map(&mut source.name));
        volume
            .secret
            .iter_mut()
            .flat_map(|source| &mut source.secret_name)
            .for_each(|name| self.secret(name));
        volume.downward_api.iter_mut().for_each(|source| self.files(&mut source.items));
        for source in volume.projected.iter_mut().flat_map(|projected| projected.sources.iter_mut().flatten())
        {
            self.projection(source)?;
        }
        Ok(volume)
    }

    fn projection(&mut self, source: &mut VolumeProjection) -> Result<(), Refusal> {
        let VolumeProjection {
            cluster_trust_bundle,
            config_map,
            downward_api,
            pod_certificate,
            secret,
            service_account_token,
        } = source;
        if cluster_trust_bundle.is_some() || pod_certificate.is_some() {
            return unsupported("a projected clusterTrustBundle or podCertificate");
        }
        config_map.iter_mut().for_each(|source| self.config_map(&mut source.name));
        secret.iter_mut().for_each(|source| self.secret(&mut source.name));
        downward_api.iter_mut().for_each(|source| self.files(&mut source.items));
        // The host's kubelet would project a token of the host.
        if let Some(token) = service_account_token.take() {
            within(self.needs.tokens.len() + 1, MAX_TOKENS, "service account tokens")?;
            let key = format!("token-{}", self.needs.tokens.len());
            let items = Some(vec![KeyToPath { key: key.clone(), mode: None, path: token.path.clone() }]);
            *secret = Some(SecretProjection {
                items,
                name: tokens::secret_key(self.settings, &self.inner.key()).name,
                optional: None,
            });
            self.needs.tokens.insert(key, token);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::kubelet::settings;
    use crate::testing::{object, value};

    fn translated(spec: Value) -> Result<Translated, Refusal> {
        let metadata = json!({"name": "web", "namespace": "shop", "labels": {"app": "web"}, "annotations": {"HOSTS": "1"}});
        translate(&settings("a"), &object(json!({"metadata": metadata, "spec": spec})), Vec::new(), |_, _| {
            Ok(())
        })
    }

    #[test]
    fn a_pod_that_would_multiply_on_the_host_is_refused() {
        let containers = |count| vec![json!({"name": "c"}); count];
        let sources = vec![json!({"serviceAccountToken": {"path": "t"}}); 65];
        let tokens = json!({"containers": [], "volumes": [{"name": "v", "projected": {"sources": sources}}]});
        assert!(matches!(translated(tokens), Err(Refusal::Limit(64, _))));
        assert!(matches!(translated(json!({"containers": containers(257)})), Err(Refusal::Limit(256, _))));
        let ports: Vec<_> = (1..=100).map(|port| json!({"port": port})).collect();
        let metadata = json!({"name": "web", "namespace": "shop"});
        let service = json!({"metadata": metadata, "spec": {"clusterIP": "10.43.9.9", "ports": ports}});
        for has_links in [true, false] {
            let spec = json!({"containers": containers(100), "enableServiceLinks": has_links});
            let pod = object(json!({"metadata": metadata, "spec": spec}));
            let result =
                translate(&settings("a"), &pod, vec![Arc::new(object(service.clone()))], |_, _| Ok(()));
            assert_eq!(matches!(result, Err(Refusal::Limit(20_000, _))), has_links);
        }
    }

    #[test]
    fn no_name_of_the_tenants_choice_reaches_the_host() {
        let named = json!({"name": "HOSTS", "key": "k"});
        let container = json!({
            "name": "c",
            "env": [{"name": "A", "valueFrom": {"secretKeyRef": named}}, {"name": "B", "valueFrom": {"configMapKeyRef": named}}],
            "envFrom": [{"secretRef": named}, {"configMapRef": named}],
        });
        let done = translated(json!({
            "containers": [container], "initContainers": [container], "ephemeralContainers": [container],
            "serviceAccountName": "HOSTS", "serviceAccount": "HOSTS", "priorityClassName": "HOSTS", "runtimeClassName": "HOSTS",
            "schedulerName": "HOSTS", "subdomain": "HOSTS", "nodeSelector": {"HOSTS": ""}, "tolerations": [{"key": "HOSTS"}],
            "imagePullSecrets": [named], "automountServiceAccountToken": true,
            "volumes": [
                {"name": "a", "secret": {"secretName": "HOSTS"}},
                {"name": "b", "configMap": named},
                {"name": "c", "persistentVolumeClaim": {"claimName": "HOSTS"}},
                {"name": "d", "ephemeral": {"volumeClaimTemplate": {"spec": {"volumeName": "HOSTS"}}}},
                {"name": "e", "projected": {"sources": [{"secret": named}, {"configMap": named}, {"serviceAccountToken": {"path": "t"}}]}},
            ],
        }))
        .unwrap();
        let pod = value(&done.pod);
        assert!(
            !pod.to_string().contains("HOSTS") && !pod.to_string().contains("serviceAccountToken"),
            "{pod}"
        );
        assert_eq!(pod["spec"]["automountServiceAccountToken"], false);
        assert_eq!((done.secrets.len(), done.config_maps.len(), done.tokens.len()), (1, 1, 1));
    }

    #[test]
    fn a_volume_that_could_carry_the_hosts_credentials_is_refused() {
        for source in [
            json!({"csi": {"driver": "d", "nodePublishSecretRef": {"name": "s"}}}),
            json!({"nfs": {"server": "s", "path": "/"}}),
            json!({"gitRepo": {"repository": "r"}}),
            json!({"projected": {"sources": [{"podCertificate": {"signerName": "s", "keyType": "ED25519"}}]}}),
        ] {
            assert!(
                matches!(
                    translated(json!({"containers": [], "volumes": [source]})),
                    Err(Refusal::Unsupported(_))
                ),
                "{source}"
            );
        }
    }

    #[test]
    fn a_container_sees_the_inner_clusters_names_api_and_dns() {
        let from = |path| json!({"name": path, "valueFrom": {"fieldRef": {"fieldPath": path}}});
        let env = ["metadata.namespace", "metadata.labels['app']", "status.podIP"].map(from);
        let mut pod = translated(json!({"containers": [{"name": "c", "env": env}]})).unwrap().pod;
        pod.status = Some(object(json!({"podIP": "10.42.0.5"})));
        let seen = |name: &str| {
            let variable = pod::spec(&pod).containers[0]
                .env
                .iter()
                .flatten()
                .find(|variable| variable.name == name)
                .unwrap();
            let field = variable.value_from.as_ref().and_then(|from| from.field_ref.as_ref());
            field.map_or_else(
                || variable.value.clone().unwrap(),
                |field| downward::field(&pod, &field.field_path).unwrap(),
            )
        };
        let names =
            ["metadata.namespace", "metadata.labels['app']", "status.podIP", "KUBERNETES_SERVICE_HOST"];
        assert_eq!(names.map(seen), ["shop", "web", "10.42.0.5", "10.43.7.7"]);
        let spec = &value(&pod)["spec"];
        assert_eq!(
            (&spec["hostname"], &spec["dnsConfig"]["nameservers"]),
            (&json!("web"), &json!(["10.43.7.8"]))
        );
        assert_eq!(spec["dnsConfig"]["searches"][0], "shop.svc.cluster.local");
    }
}
