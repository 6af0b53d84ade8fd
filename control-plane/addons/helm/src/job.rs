//! The Job of one attempt, and the objects that it needs. Upstream: `job` of `pkg/controllers/chart`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use skiff_kube::api::batch::v1::{Job, JobSpec};
use skiff_kube::api::rbac::v1::{ClusterRoleBinding, RoleRef, Subject};
use skiff_kube::core::{
    Capabilities, ConfigMap, ConfigMapVolumeSource, Container, EmptyDirVolumeSource, EnvVar, EnvVarSource,
    KeyToPath, PodSecurityContext, PodSpec, PodTemplateSpec, SeccompProfile, Secret, SecretKeySelector,
    SecretVolumeSource, SecurityContext, ServiceAccount, Toleration, Volume, VolumeMount,
};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::ownership::controller_ref;
use skiff_kube::{ByteString, Object, ObjectKey};

use crate::command::Commands;
use crate::config::Data;
use crate::names::{self, Names, string_map};
use crate::source::{ARCHIVE, CONFIG_DIR, CONTENT_DIR, REGISTRIES, REPOSITORIES, redact_urls};
use crate::types::Driver;

/// All that is used of the image, beside its user.
const HELM: &str = "/usr/bin/helm";
const HOME: &str = "/tmp";
const CLUSTER_CA: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
/// The taints of a server whose cluster has no CNI or cloud provider yet.
const BOOTSTRAP_TAINTS: [(&str, Option<&str>); 6] = [
    ("node.kubernetes.io/not-ready", Some("NoSchedule")),
    ("node.kubernetes.io/network-unavailable", Some("NoSchedule")),
    ("node.cloudprovider.kubernetes.io/uninitialized", Some("NoSchedule")),
    ("CriticalAddonsOnly", None),
    ("node-role.kubernetes.io/etcd", Some("NoExecute")),
    (CONTROL_PLANE, Some("NoSchedule")),
];

/// The address of the API server for a Job, from that of the Service `kubernetes`.
pub(crate) fn api_address(service: SocketAddr, bootstrap: bool, listen: SocketAddr) -> SocketAddr {
    match service.ip() {
        _ if !bootstrap => service,
        // With `--bind-address`, nothing listens on the loopback.
        _ if !listen.ip().is_unspecified() => listen,
        IpAddr::V6(_) if listen.is_ipv6() => (Ipv6Addr::LOCALHOST, listen.port()).into(),
        _ => (Ipv4Addr::LOCALHOST, listen.port()).into(),
    }
}

pub(crate) struct JobBuilder<'a> {
    pub(crate) commands: Commands<'a>,
    pub(crate) names: &'a Names,
    pub(crate) api: SocketAddr,
    pub(crate) proxy: &'a [(String, String)],
}

impl JobBuilder<'_> {
    /// What a deleted chart owns may be garbage collected at any time, so its objects have no owner.
    fn metadata(&self, key: ObjectKey) -> ObjectMeta {
        let chart = self.commands.chart;
        let is_owned = !chart.is_deleting() && !key.namespace.is_empty();
        ObjectMeta {
            owner_references: is_owned.then(|| vec![controller_ref(chart)]),
            ..self.names.metadata(key)
        }
    }

    pub(crate) fn service_account(&self) -> ServiceAccount {
        let metadata = self.metadata(self.names.service_account());
        ServiceAccount { metadata, automount_service_account_token: Some(true), ..Default::default() }
    }

    pub(crate) fn binding(&self) -> ClusterRoleBinding {
        let ObjectKey { namespace, name } = self.names.service_account();
        let account =
            Subject { kind: "ServiceAccount".into(), name, namespace: Some(namespace), api_group: None };
        ClusterRoleBinding {
            metadata: self.metadata(self.names.binding()),
            role_ref: RoleRef {
                api_group: "rbac.authorization.k8s.io".to_owned().into(),
                kind: "ClusterRole".into(),
                name: "cluster-admin".into(),
            },
            subjects: Some(vec![account]),
        }
    }

    /// The variables that can hold credentials, and so come from the Secret.
    fn secret_variables(&self) -> BTreeMap<String, String> {
        let Commands { chart, source, .. } = self.commands;
        if chart.is_deleting() {
            return BTreeMap::new();
        }
        let mut variables: BTreeMap<_, _> = self.proxy.iter().cloned().collect();
        if !variables.is_empty() {
            let bypass = variables.entry("NO_PROXY".to_owned()).or_default();
            *bypass = format!("{},.svc,.cluster.local,{bypass}", self.api.ip());
        }
        if redact_urls(&source.chart) != source.chart {
            variables.insert("CHART".to_owned(), source.chart.clone());
        }
        variables
    }

    fn files(&self) -> Data {
        let mut files = self.commands.source.files.clone();
        files.extend(self.commands.config.values.iter().map(|file| (file.key.clone(), file.content.clone())));
        files.extend(self.secret_variables().into_iter().map(|(name, value)| (name, value.into_bytes())));
        // A kubelet whose cache has an older Secret lacks this key, and waits instead of mounting old values.
        let digest = names::digest(
            files.iter().flat_map(|(key, content)| [key.as_bytes(), content]).chain([self
                .commands
                .chart
                .uid()
                .as_bytes()]),
        );
        files.insert(format!("checksum-{}", &digest[..16]), Vec::new());
        files
    }

    pub(crate) fn secret(&self) -> Secret {
        Secret {
            metadata: self.metadata(self.names.values()),
            type_: Some("helmcharts.helm.cattle.io/values".to_owned()),
            data: Some(self.files().into_iter().map(|(key, content)| (key, ByteString(content))).collect()),
            ..Secret::default()
        }
    }

    /// It changes with the archive, for the same reason as the Secret's checksum.
    fn archive_key(&self) -> Option<String> {
        Some(format!("{}.tgz", &names::digest([self.commands.config.archive.as_ref()?])[..16]))
    }

    pub(crate) fn config_map(&self) -> ConfigMap {
        let archive = self.archive_key().zip(self.commands.config.archive.clone());
        ConfigMap {
            metadata: self.metadata(self.names.content()),
            binary_data: archive.map(|(key, archive)| [(key, ByteString(archive))].into()),
            ..ConfigMap::default()
        }
    }

    pub(crate) fn job(&self, attempt: u32, dependencies: &str) -> Job {
        let Commands { chart, config, .. } = self.commands;
        let mut metadata = self.metadata(self.names.job(chart.is_deleting()));
        metadata
            .labels
            .get_or_insert_default()
            .extend(string_map([(names::TARGET_NAMESPACE, chart.target_namespace())]));
        let mut annotations = string_map([(names::CONFIG_HASH, format!("SHA256={}", config.hash))]);
        let pod = ObjectMeta {
            labels: metadata.labels.clone(),
            annotations: Some(annotations.clone()),
            ..Default::default()
        };
        annotations.extend(string_map([
            (names::ATTEMPT, attempt.to_string()),
            (names::DEPENDENCIES, dependencies.to_owned()),
        ]));
        metadata.annotations = Some(annotations);
        let spec = JobSpec {
            // The controller retries, since the release may need a repair first.
            backoff_limit: Some(0),
            pod_replacement_policy: Some("Failed".to_owned()),
            template: PodTemplateSpec { metadata: Some(pod), spec: Some(self.pod()) },
            ..JobSpec::default()
        };
        Job { metadata, spec: Some(spec), status: None }
    }

    fn pod(&self) -> PodSpec {
        let Commands { chart, config, .. } = self.commands;
        let bootstrap = chart.spec.bootstrap;
        let (mounts, volumes): (Vec<_>, Vec<_>) = self.volumes().into_iter().unzip();
        let steps = self.commands.steps().into_iter();
        let mut containers: Vec<_> = steps.map(|(name, args)| self.container(name, &args, &mounts)).collect();
        let selector =
            [("kubernetes.io/os", "linux")].into_iter().chain(bootstrap.then_some((CONTROL_PLANE, "true")));
        let tolerate = |(key, effect): (&str, Option<&str>)| Toleration {
            key: Some(key.to_owned()),
            operator: Some("Exists".to_owned()),
            effect: effect.map(str::to_owned),
            ..Toleration::default()
        };
        let restricted = || PodSecurityContext {
            run_as_non_root: Some(true),
            seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".into(), localhost_profile: None }),
            ..PodSecurityContext::default()
        };
        PodSpec {
            containers: containers.pop().into_iter().collect(),
            init_containers: Some(containers),
            volumes: Some(volumes),
            restart_policy: Some("Never".to_owned()),
            service_account_name: Some(self.names.service_account().name),
            priority_class_name: Some("system-cluster-critical".to_owned()),
            enable_service_links: Some(false),
            security_context: Some(config.pod_security_context.clone().unwrap_or_else(restricted)),
            node_selector: Some(string_map(selector)),
            host_network: bootstrap.then_some(true),
            tolerations: bootstrap.then(|| BOOTSTRAP_TAINTS.map(tolerate).into()),
            ..PodSpec::default()
        }
    }

    fn volumes(&self) -> Vec<(VolumeMount, Volume)> {
        let mounted = |name: &str, path: &str, volume: Volume| {
            let mount = VolumeMount { name: name.into(), mount_path: path.into(), ..VolumeMount::default() };
            (mount, Volume { name: name.into(), ..volume })
        };
        let empty_dir = Some(EmptyDirVolumeSource { medium: Some("Memory".to_owned()), size_limit: None });
        let mut volumes = vec![mounted("tmp", HOME, Volume { empty_dir, ..Volume::default() })];
        if !self.commands.chart.is_deleting() {
            let items = self.files().into_keys().map(|key| KeyToPath { path: key.clone(), key, mode: None });
            let secret_name = Some(self.names.values().name);
            let secret =
                Some(SecretVolumeSource { secret_name, items: Some(items.collect()), ..Default::default() });
            volumes.push(mounted("values", CONFIG_DIR, Volume { secret, ..Volume::default() }));
        }
        if let Some(key) = self.archive_key() {
            let items = Some(vec![KeyToPath { key, path: ARCHIVE.to_owned(), mode: None }]);
            let config_map =
                Some(ConfigMapVolumeSource { name: self.names.content().name, items, ..Default::default() });
            volumes.push(mounted("content", CONTENT_DIR, Volume { config_map, ..Volume::default() }));
        }
        volumes
    }

    fn container(&self, name: &str, args: &[String], mounts: &[VolumeMount]) -> Container {
        let variables = self.secret_variables();
        // The kubelet expands `$(NAME)`, and turns `$$` into `$`.
        let escape = |argument: &String| match variables.get("CHART") == Some(argument) {
            true => "$(CHART)".to_owned(),
            false => argument.replace('$', "$$"),
        };
        let restricted = || SecurityContext {
            allow_privilege_escalation: Some(false),
            capabilities: Some(Capabilities { drop: Some(vec!["ALL".to_owned()]), add: None }),
            read_only_root_filesystem: Some(true),
            ..SecurityContext::default()
        };
        Container {
            name: name.to_owned(),
            image: Some(self.commands.config.image.clone()),
            image_pull_policy: Some("IfNotPresent".to_owned()),
            command: Some(vec![HELM.to_owned()]),
            args: Some(args.iter().map(escape).collect()),
            env: Some(self.environment()),
            volume_mounts: Some(mounts.to_vec()),
            security_context: Some(self.commands.config.security_context.clone().unwrap_or_else(restricted)),
            termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
            ..Container::default()
        }
    }

    fn environment(&self) -> Vec<EnvVar> {
        let Commands { chart, source, .. } = self.commands;
        let driver = if chart.spec.driver == Driver::Secret { "secret" } else { "configmap" };
        let plain = [
            ("HOME", Some(HOME.to_owned())),
            ("HELM_DRIVER", Some(driver.to_owned())),
            // For /static/. Go still reads the system's certificates from their directory.
            ("SSL_CERT_FILE", Some(CLUSTER_CA.to_owned())),
            ("HELM_REPOSITORY_CONFIG", source.path(REPOSITORIES)),
            ("HELM_REGISTRY_CONFIG", source.path(REGISTRIES)),
            ("KUBERNETES_SERVICE_HOST", Some(self.api.ip().to_string())),
            ("KUBERNETES_SERVICE_PORT", Some(self.api.port().to_string())),
        ];
        let plain = plain.into_iter().filter(|(_, value)| value.is_some());
        let plain = plain.map(|(name, value)| EnvVar { name: name.to_owned(), value, value_from: None });
        let secret = self.secret_variables().into_keys().map(|name| {
            let key = SecretKeySelector { name: self.names.values().name, key: name.clone(), optional: None };
            let value_from = Some(EnvVarSource { secret_key_ref: Some(key), ..EnvVarSource::default() });
            EnvVar { name, value: None, value_from }
        });
        plain.chain(secret).collect()
    }
}
