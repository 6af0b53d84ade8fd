//! The pod templates of servers, agents and the virtual kubelet. Upstream: `podSpec` of `pkg/controller/cluster/
//! server` and `agent`.
//!
//! A change to a server's template restarts it, and an ephemeral one loses its data: nothing that changes by itself,
//! such as a load balancer's address, may go into it.

use std::net::SocketAddr;
use std::path::Path;

use skiff_kube::core::{
    Capabilities, ConfigMapVolumeSource, Container, DownwardAPIVolumeFile, DownwardAPIVolumeSource, EnvVar,
    EnvVarSource, HTTPGetAction, LocalObjectReference, ObjectFieldSelector, Pod, PodSecurityContext, PodSpec,
    PodTemplateSpec, Probe, ResourceRequirements, SeccompProfile, SecretKeySelector, SecretVolumeSource,
    SecurityContext, TCPSocketAction, Volume, VolumeMount,
};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{IntOrString, Object, conditions};

use super::plan::Plan;
use super::{Options, servers};
use crate::entrypoint::{
    ADDONS_DIR, BOOTSTRAP_ANNOTATION, BOOTSTRAP_FILE, CA_DIR, DATA_DIR, POD_DIR, SERVERS_DIR,
};
use crate::names::{Component, KUBELET_PORT, SERVER_PORT, TOKEN_KEY};

/// k3k's name, which the claims' names begin with.
pub(super) const DATA_VOLUME: &str = "varlibrancherk3s";
const PROGRAM: &str = "/usr/local/bin/skiff";
const UNPRIVILEGED_USER: i64 = 65532;
/// What the host has already, or what needs real nodes.
const SHARED_FLAGS: [&str; 3] = [
    "--disable-agent",
    "--egress-selector-mode=disabled",
    "--disable=coredns,servicelb,traefik,local-storage,metrics-server,runtimes",
];
/// Where `spec.secretMounts` below the data directory are really mounted.
const MOUNTS_DIR: &str = "/run/skiff-cluster/mounts";
/// K3s's directories in a mountPath, and what they are here.
const K3S_DIRS: [(&str, &str); 2] = [("/etc/rancher/k3s", "/etc/skiff"), ("/var/lib/rancher/k3s", DATA_DIR)];
/// Seconds for which a container may be starting: a server waits for its quorum.
const STARTUP_LIMIT: i32 = 24 * 3600;

/// The arguments in a list of flags. k3k passes them through a shell, so `--flag value` may be one item.
pub(super) fn words(items: &[String]) -> impl Iterator<Item = &str> {
    items.iter().map(|item| item.trim()).flat_map(|item| match item.split_once(' ') {
        Some((flag, value)) if flag.starts_with('-') && !flag.contains('=') => vec![flag, value.trim_start()],
        _ => vec![item],
    })
}

/// `: POD: why`, if it says why it is not ready.
pub(super) fn problem(pod: &Pod) -> Option<String> {
    let status = pod.status.as_ref()?;
    let unscheduled =
        conditions::find(&status.conditions, "PodScheduled").and_then(|found| found.message.clone());
    let mut states =
        status.container_statuses.iter().flatten().filter_map(|container| container.state.as_ref());
    let waiting = states.find_map(|state| state.waiting.as_ref()?.reason.clone());
    unscheduled.or(waiting).filter(|why| !why.is_empty()).map(|why| format!(": {}: {why}", pod.name()))
}

fn field(path: &str) -> Option<ObjectFieldSelector> {
    Some(ObjectFieldSelector { api_version: Some("v1".to_owned()), field_path: path.to_owned() })
}

fn variable(name: &str, source: EnvVarSource) -> EnvVar {
    EnvVar { name: name.to_owned(), value: None, value_from: Some(source) }
}

fn secret(name: &str) -> Volume {
    let secret = SecretVolumeSource { secret_name: Some(name.to_owned()), ..Default::default() };
    Volume { secret: Some(secret), ..Default::default() }
}

fn empty_dir() -> Volume {
    Volume { empty_dir: Some(Default::default()), ..Default::default() }
}

/// A pod of one container, while it is put together.
struct Template<'a> {
    plan: &'a Plan<'a>,
    component: Component,
    container: Container,
    volumes: Vec<Volume>,
    /// The flags of `skiff cluster entrypoint` itself.
    entrypoint: Vec<String>,
}

impl<'a> Template<'a> {
    fn new(options: &Options, plan: &'a Plan<'a>, component: Component, tag: &str) -> Template<'a> {
        let spec = &plan.spec;
        let (resources, limits, variables) = match component {
            Component::Server => (&spec.server_resources, &spec.server_limit, &spec.server_envs),
            _ => (&spec.worker_resources, &spec.worker_limit, &spec.agent_envs),
        };
        let limited = (!limits.is_empty())
            .then(|| ResourceRequirements { limits: Some(limits.clone()), ..Default::default() });
        let default_context = match plan.is_shared() {
            true => SecurityContext {
                allow_privilege_escalation: Some(false),
                capabilities: Some(Capabilities { add: None, drop: Some(vec!["ALL".to_owned()]) }),
                ..Default::default()
            },
            false => SecurityContext { privileged: Some(true), ..Default::default() },
        };
        let container = Container {
            name: component.as_str().to_owned(),
            image: Some(format!("{}:{tag}", options.image)),
            image_pull_policy: Some(options.pull_policy.clone()).filter(|policy| !policy.is_empty()),
            env: Some(variables.clone()),
            resources: resources.clone().or(limited),
            security_context: Some(spec.security_context.clone().unwrap_or(default_context)),
            termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
            ..Default::default()
        };
        Template { plan, component, container, volumes: Vec::new(), entrypoint: Vec::new() }
    }

    fn set_variable(&mut self, variable: EnvVar) {
        let variables = self.container.env.get_or_insert_default();
        variables.retain(|given| given.name != variable.name);
        variables.insert(0, variable);
    }

    fn mount_existing(&mut self, name: &str, path: &str, sub_path: &str) {
        let sub_path = Some(sub_path.to_owned()).filter(|path| !path.is_empty());
        let mount = VolumeMount {
            name: name.to_owned(),
            mount_path: path.to_owned(),
            sub_path,
            ..Default::default()
        };
        self.container.volume_mounts.get_or_insert_default().push(mount);
    }

    fn mount(&mut self, name: &str, path: &str, volume: Volume) {
        self.volumes.push(Volume { name: name.to_owned(), ..volume });
        self.mount_existing(name, path, "");
    }

    /// It is ready once the probe succeeds, which is tried each second until then.
    fn probe(&mut self, probe: Probe) {
        let probe = Probe { timeout_seconds: Some(5), ..probe };
        self.container.readiness_probe = Some(Probe { period_seconds: Some(5), ..probe.clone() });
        self.container.startup_probe =
            Some(Probe { period_seconds: Some(1), failure_threshold: Some(STARTUP_LIMIT), ..probe });
    }

    fn probe_kubelet(&mut self) {
        let tcp_socket = Some(TCPSocketAction { host: None, port: IntOrString::Int(KUBELET_PORT.into()) });
        self.probe(Probe { tcp_socket, ..Default::default() });
    }

    /// Makes it run `skiff server` or `skiff agent` with these flags.
    fn run_skiff(&mut self, flags: Vec<String>) {
        let (name, key) = (self.plan.token_secret(), TOKEN_KEY.to_owned());
        let secret_key_ref = Some(SecretKeySelector { name, key, optional: None });
        self.set_variable(variable("SKIFF_TOKEN", EnvVarSource { secret_key_ref, ..Default::default() }));
        if !self.plan.is_shared() {
            self.entrypoint.push("--node".to_owned());
            // A node's password must last as long as its data.
            self.mount_existing(DATA_VOLUME, "/etc/skiff/node", "node");
            self.mount("kubelet", "/var/lib/kubelet", empty_dir());
            self.mount("log", "/var/log", empty_dir());
        }
        self.mount_secrets();
        self.container.command = Some([PROGRAM, "cluster", "entrypoint"].map(str::to_owned).into());
        self.container.args = Some([self.entrypoint.clone(), vec!["--".to_owned()], flags].concat());
    }

    fn mount_secrets(&mut self) {
        let role = self.component.as_str();
        let is_mine = |given: &str| given == role || given == "all" || (given.is_empty() && role == "server");
        for (at, mount) in
            self.plan.spec.secret_mounts.iter().enumerate().filter(|(_, mount)| is_mine(&mount.role))
        {
            let name = if mount.name.is_empty() { format!("secret-{at}") } else { mount.name.clone() };
            let moved = K3S_DIRS.iter().find_map(|(k3s, own)| {
                let below = Path::new(&mount.mount_path).strip_prefix(k3s).ok()?;
                Some(Path::new(own).join(below).display().to_string())
            });
            let mut path = moved.unwrap_or_else(|| mount.mount_path.clone()).trim_end_matches('/').to_owned();
            if Path::new(&path).starts_with(DATA_DIR) {
                let staged = format!("{MOUNTS_DIR}/{at}");
                self.entrypoint.push(format!("--link={path}={staged}"));
                path = staged;
            }
            let secret = SecretVolumeSource {
                secret_name: Some(mount.secret_name.clone()),
                items: mount.items.clone(),
                default_mode: mount.default_mode,
                optional: mount.optional,
            };
            self.volumes.push(Volume { name: name.clone(), secret: Some(secret), ..Default::default() });
            self.mount_existing(&name, &path, &mount.sub_path);
        }
    }

    fn finish(self, options: &Options, service_account: Option<String>) -> PodTemplateSpec {
        let (plan, spec) = (self.plan, &self.plan.spec);
        let unprivileged = plan.is_shared().then(|| PodSecurityContext {
            run_as_non_root: Some(true),
            run_as_user: Some(UNPRIVILEGED_USER),
            run_as_group: Some(UNPRIVILEGED_USER),
            fs_group: Some(UNPRIVILEGED_USER),
            fs_group_change_policy: Some("OnRootMismatch".to_owned()),
            seccomp_profile: Some(SeccompProfile {
                localhost_profile: None,
                type_: "RuntimeDefault".to_owned(),
            }),
            ..Default::default()
        });
        let mut labels = self.component.labels(plan.name());
        // What k3k's users select by.
        labels.extend([
            ("cluster".into(), plan.name().into()),
            ("role".into(), self.component.as_str().into()),
        ]);
        let pull_secrets =
            options.pull_secrets.iter().map(|name| LocalObjectReference { name: name.clone() });
        PodTemplateSpec {
            metadata: Some(ObjectMeta { labels: Some(labels), ..Default::default() }),
            spec: Some(PodSpec {
                affinity: if self.component == Component::Server {
                    &spec.server_affinity
                } else {
                    &spec.agent_affinity
                }
                .clone(),
                automount_service_account_token: Some(service_account.is_some()),
                containers: vec![self.container],
                // A Service named `skiff` or `k3s` would otherwise set flags.
                enable_service_links: Some(false),
                host_users: spec.host_users,
                image_pull_secrets: Some(pull_secrets.collect::<Vec<_>>())
                    .filter(|secrets| !secrets.is_empty()),
                node_selector: Some(spec.node_selector.clone()).filter(|selector| !selector.is_empty()),
                priority_class_name: Some(spec.priority_class.clone()).filter(|class| !class.is_empty()),
                runtime_class_name: spec.runtime_class_name.clone(),
                security_context: spec.pod_security_context.clone().or(unprivileged),
                service_account_name: service_account,
                volumes: Some(self.volumes),
                ..Default::default()
            }),
        }
    }
}

pub(super) fn server(options: &Options, plan: &Plan<'_>) -> PodTemplateSpec {
    let status = &plan.status;
    let mut pod = Template::new(options, plan, Component::Server, &status.version);
    match plan.is_ephemeral() {
        true => pod.mount(DATA_VOLUME, DATA_DIR, empty_dir()),
        false => pod.mount_existing(DATA_VOLUME, DATA_DIR, ""),
    }
    pod.mount("ca", CA_DIR, secret(&plan.name_of("ca")));
    let config_map = Some(ConfigMapVolumeSource { name: plan.name_of(servers::STATE), ..Default::default() });
    pod.mount("servers", SERVERS_DIR, Volume { config_map, ..Default::default() });
    let field_ref = field(&format!("metadata.annotations['{BOOTSTRAP_ANNOTATION}']"));
    let items = Some(vec![DownwardAPIVolumeFile {
        path: BOOTSTRAP_FILE.to_owned(),
        field_ref,
        ..Default::default()
    }]);
    let downward_api = Some(DownwardAPIVolumeSource { default_mode: None, items });
    pod.mount("pod", POD_DIR, Volume { downward_api, ..Default::default() });
    for (at, addon) in plan.spec.addons.iter().enumerate() {
        pod.mount(
            &format!("addon-{at}"),
            &format!("{ADDONS_DIR}/{}", addon.secret_ref),
            secret(&addon.secret_ref),
        );
    }
    pod.set_variable(variable(
        "POD_NAME",
        EnvVarSource { field_ref: field("metadata.name"), ..Default::default() },
    ));
    pod.entrypoint.push("--server-pod=$(POD_NAME)".to_owned());

    let mut flags = vec![format!("--service-cidr={}", status.service_cidr)];
    flags.extend(status.tls_sans.iter().map(|name| format!("--tls-san={name}")));
    match plan.is_shared() {
        true => flags.extend(SHARED_FLAGS.map(str::to_owned)),
        false => flags.extend([
            format!("--cluster-cidr={}", status.cluster_cidr),
            format!("--cluster-dns={}", status.cluster_dns),
        ]),
    }
    flags.extend(words(&plan.spec.server_args).map(str::to_owned));
    pod.run_skiff(flags);
    let http_get = Some(HTTPGetAction {
        path: Some("/readyz".to_owned()),
        port: IntOrString::Int(SERVER_PORT.into()),
        scheme: Some("HTTPS".to_owned()),
        ..Default::default()
    });
    pod.probe(Probe { http_get, ..Default::default() });
    pod.finish(options, None)
}

pub(super) fn agent(options: &Options, plan: &Plan<'_>, server: SocketAddr) -> PodTemplateSpec {
    let mut pod = Template::new(options, plan, Component::Agent, &plan.status.version);
    pod.mount(DATA_VOLUME, DATA_DIR, empty_dir());
    let flags = words(&plan.spec.agent_args).map(str::to_owned);
    pod.run_skiff([format!("--server=https://{server}")].into_iter().chain(flags).collect());
    pod.probe_kubelet();
    pod.finish(options, None)
}

/// It is of the controller's own release, which writes its settings.
pub(super) fn kubelet(options: &Options, plan: &Plan<'_>, settings: &str) -> PodTemplateSpec {
    let mut pod = Template::new(options, plan, Component::Kubelet, &options.tag);
    pod.mount("ca", CA_DIR, secret(&plan.name_of("ca")));
    pod.set_variable(variable(
        "POD_IP",
        EnvVarSource { field_ref: field("status.podIP"), ..Default::default() },
    ));
    pod.container.command = Some([PROGRAM, "cluster", "kubelet"].map(str::to_owned).into());
    pod.container.args =
        Some(vec!["--pod-ip=$(POD_IP)".to_owned(), format!("--settings={}", settings.replace('$', "$$"))]);
    pod.probe_kubelet();
    pod.finish(options, Some(plan.name_of("kubelet")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::api::Cluster;
    use crate::testing::{object, value};

    fn server_of(spec: Value, policy: Option<Value>) -> Value {
        let cluster: Cluster = object(json!({"metadata": {"name": "a", "namespace": "team"}}));
        let plan = Plan::new(&cluster, object(spec), policy.map(object), object(json!({"version": "v1"})));
        let options = Options {
            image: "skiff".to_owned(),
            tag: "v2".to_owned(),
            pull_policy: String::new(),
            pull_secrets: Vec::new(),
            pod_cidrs: Vec::new(),
            kubelet_role: String::new(),
            kubelet_reader_role: String::new(),
        };
        value(&server(&options, &plan))["spec"].take()
    }

    #[test]
    fn a_flag_and_its_value_may_be_one_item() {
        let items = ["--tls-san a.test", "--node-label=a=b c", "--debug", " --v  4"].map(str::to_owned);
        assert_eq!(
            words(&items).collect::<Vec<_>>(),
            ["--tls-san", "a.test", "--node-label=a=b c", "--debug", "--v", "4"]
        );
    }

    #[test]
    fn mounts_at_k3ss_paths_reach_skiffs() {
        let spec = server_of(
            json!({"secretMounts": [
                {"secretName": "r", "mountPath": "/etc/rancher/k3s/registries.yaml", "subPath": "registries.yaml"},
                {"secretName": "m", "mountPath": "/var/lib/rancher/k3s/server/manifests/m/", "role": "all"},
                {"secretName": "x", "mountPath": "/x", "role": "agent"},
            ]}),
            None,
        );
        let container = &spec["containers"][0];
        let mounts = container["volumeMounts"].as_array().unwrap().iter().rev().take(2);
        let paths: Vec<_> = mounts.map(|mount| &mount["mountPath"]).collect();
        assert_eq!(paths, ["/run/skiff-cluster/mounts/1", "/etc/skiff/registries.yaml"]);
        assert_eq!(
            container["args"][1],
            "--link=/var/lib/skiff/server/manifests/m=/run/skiff-cluster/mounts/1"
        );
    }

    #[test]
    fn a_policy_overrides_the_cluster_and_the_version_is_the_pinned_one() {
        let asked = json!({"nodeSelector": {"a": "1"}, "priorityClass": "high", "serverLimit": {"cpu": "1"}});
        let spec =
            server_of(asked, Some(json!({"defaultNodeSelector": {"b": "2"}, "defaultPriorityClass": "low"})));
        assert_eq!((&spec["nodeSelector"], &spec["priorityClassName"]), (&json!({"b": "2"}), &json!("low")));
        assert_eq!(spec["containers"][0]["resources"], json!({"limits": {"cpu": "1"}}));
        assert_eq!(spec["containers"][0]["image"], "skiff:v1");
        assert_eq!(spec["automountServiceAccountToken"], false);
    }
}
