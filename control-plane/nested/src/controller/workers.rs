//! What runs a cluster's pods: agents, or the virtual kubelet with its rights on the host. Upstream:
//! `pkg/controller/cluster/agent`.

use skiff_kube::api::apps::v1::{Deployment, DeploymentSpec, DeploymentStrategy};
use skiff_kube::api::rbac::v1::{ClusterRoleBinding, RoleBinding, RoleRef, Subject};
use skiff_kube::core::{Node, Pod, PodTemplateSpec, ServiceAccount};
use skiff_kube::meta::{LabelSelector, ObjectMeta};
use skiff_kube::{Api, Object, ObjectKey, Selector, conditions};

use super::cluster::{Inner, Progress};
use super::plan::{self, Plan};
use super::{Host, pods, servers};
use crate::Error;
use crate::api::Cluster;
use crate::kubelet::Settings;
use crate::names::{self, Component};
use crate::reconciler::{apply, delete};

/// Makes a server no node.
const AGENTLESS: [&str; 2] = ["--disable-agent", "--disable-agent=true"];

/// The ClusterRoleBinding of a cluster's virtual kubelet. No namespaced object can own it.
pub(super) fn cluster_role_binding(cluster: &Cluster) -> ObjectKey {
    ObjectKey::new("", &format!("k3k:{}:{}:kubelet", cluster.namespace(), cluster.name()))
}

pub(super) async fn reconcile(
    host: &Host,
    plan: &Plan<'_>,
    inner: &Inner<'_>,
    are_servers_ready: bool,
) -> Result<Progress, Error> {
    if plan.is_shared() {
        grant(host, plan).await?;
        let settings = Settings {
            namespace: plan.namespace().to_owned(),
            cluster: plan::owner(plan.cluster),
            server: inner.address,
            cluster_dns: plan.status.cluster_dns.clone(),
            cluster_domain: cluster_domain(&plan.spec.server_args),
            service_cidr: plan.status.service_cidr.clone(),
            level: plan.level,
            sync: plan.spec.sync.clone(),
            node_selector: plan.spec.node_selector.clone(),
            priority_class: plan.spec.priority_class.clone(),
            runtime_class_name: plan.spec.runtime_class_name.clone(),
            host_users: plan.spec.host_users,
            mirror_host_nodes: plan.spec.mirror_host_nodes,
        };
        let template = pods::kubelet(&host.options, plan, &serde_json::to_string(&settings)?);
        return Ok(deploy(host, plan, Component::Kubelet, 1, template).await?.0);
    }
    let template = pods::agent(&host.options, plan, inner.address);
    let (progress, agents) = deploy(host, plan, Component::Agent, plan.spec.agents, template).await?;
    if !are_servers_ready {
        return Ok(progress);
    }
    let nodes = reconcile_nodes(host, plan, inner, &agents).await?;
    Ok(if let Progress::Done = progress { nodes } else { progress })
}

/// What `--cluster-domain` says among a server's flags.
fn cluster_domain(server_args: &[String]) -> String {
    let words = pods::words(server_args).flat_map(|word| word.splitn(2, '='));
    let mut from_flag = words.skip_while(|word| word.trim_start_matches('-') != "cluster-domain");
    from_flag.nth(1).unwrap_or("cluster.local").to_owned()
}

async fn grant(host: &Host, plan: &Plan<'_>) -> Result<(), Error> {
    // The inner cluster's pods run as `workload`, which has no rights, and none of `default`'s imagePullSecrets.
    for part in ["kubelet", "workload"] {
        let metadata = plan.metadata(Component::Kubelet, part);
        let account =
            ServiceAccount { metadata, automount_service_account_token: Some(false), ..Default::default() };
        apply(&host.client, &account).await?;
    }
    let role = |name: &String| RoleRef {
        api_group: Some("rbac.authorization.k8s.io".to_owned()),
        kind: "ClusterRole".to_owned(),
        name: name.clone(),
    };
    let subjects = Some(vec![Subject {
        api_group: None,
        kind: "ServiceAccount".to_owned(),
        name: plan.name_of("kubelet"),
        namespace: Some(plan.namespace().to_owned()),
    }]);
    let (metadata, role_ref) =
        (plan.metadata(Component::Kubelet, "kubelet"), role(&host.options.kubelet_role));
    let global = ClusterRoleBinding {
        metadata: ObjectMeta {
            name: Some(cluster_role_binding(plan.cluster).name),
            labels: metadata.labels.clone(),
            ..Default::default()
        },
        role_ref: role(&host.options.kubelet_reader_role),
        subjects: subjects.clone(),
    };
    apply(&host.client, &RoleBinding { metadata, role_ref, subjects }).await?;
    apply(&host.client, &global).await.map(drop)
}

/// Returns how far the Deployment is, and its pods.
async fn deploy(
    host: &Host,
    plan: &Plan<'_>,
    component: Component,
    replicas: u32,
    template: PodTemplateSpec,
) -> Result<(Progress, Vec<Pod>), Error> {
    // Two virtual kubelets would undo each other's writes.
    let strategy = if component == Component::Kubelet { "Recreate" } else { "RollingUpdate" };
    let replicas = i32::try_from(replicas).unwrap_or(i32::MAX);
    let spec = DeploymentSpec {
        replicas: Some(replicas),
        selector: LabelSelector {
            match_labels: Some(component.labels(plan.name())),
            match_expressions: None,
        },
        strategy: Some(DeploymentStrategy { type_: Some(strategy.to_owned()), rolling_update: None }),
        template,
        ..Default::default()
    };
    let deployment =
        Deployment { metadata: plan.metadata(component, component.as_str()), spec: Some(spec), status: None };
    let Deployment { metadata, status, .. } = Deployment::decode(&apply(&host.client, &deployment).await?)?;
    let status = status.unwrap_or_default();
    let pods = host.api::<Pod>(plan.namespace()).list(&component.selector(plan.name())).await?.items;
    let counts =
        [status.replicas, status.updated_replicas, status.ready_replicas].map(Option::unwrap_or_default);
    if status.observed_generation == metadata.generation && counts == [replicas; 3] {
        return Ok((Progress::Done, pods));
    }
    let refusal =
        conditions::find(&status.conditions, "ReplicaFailure").and_then(|found| found.message.as_ref());
    let cause = refusal.map(|why| format!(": {why}")).or_else(|| pods.iter().find_map(pods::problem));
    let what =
        format!("{} of {replicas} {}s are ready{}", counts[2], component.as_str(), cause.unwrap_or_default());
    Ok((Progress::Waiting(what), pods))
}

/// Deletes the Nodes of agents that are gone, whose pods would otherwise wait for minutes to be evicted, and
/// waits for the others.
async fn reconcile_nodes(
    host: &Host,
    plan: &Plan<'_>,
    inner: &Inner<'_>,
    agents: &[Pod],
) -> Result<Progress, Error> {
    let client = inner.client()?;
    let nodes = match Api::<Node>::all(&client).list(&Selector::default()).await {
        Err(error) if error.is_transient() => return Ok(Progress::Polling(error.to_string())),
        nodes => nodes?.items,
    };
    let prefix = names::of(plan.name(), "agent-");
    for node in nodes.iter().filter(|node| node.name().starts_with(&prefix)) {
        // Asked again, since `agents` is older than `nodes`.
        if agents.iter().all(|pod| pod.name() != node.name())
            && host.api::<Pod>(plan.namespace()).get_optional(node.name()).await?.is_none()
        {
            delete(&client, node).await?;
        }
    }
    let is_ready = |name: &String| {
        let mut status = nodes.iter().filter(|node| node.name() == name).flat_map(|node| &node.status);
        status.any(|status| conditions::is_true(&status.conditions, "Ready"))
    };
    let is_agentless = pods::words(&plan.spec.server_args).any(|word| AGENTLESS.contains(&word));
    let servers =
        (0..plan.spec.servers as usize).filter(|_| !is_agentless).map(|at| names::server(plan.name(), at));
    let agents = agents.iter().filter(|pod| servers::is_ready(pod)).map(|pod| pod.name().to_owned());
    Ok(match servers.chain(agents).find(|name| !is_ready(name)) {
        Some(name) => Progress::Polling(format!("waiting for the Node {name} to be Ready")),
        None => Progress::Done,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_domain_is_read_in_each_spelling() {
        for flags in [
            &["--cluster-domain=a.test"][..],
            &["--debug", "--cluster-domain a.test"],
            &["-cluster-domain", "a.test"],
        ] {
            assert_eq!(cluster_domain(&flags.iter().map(ToString::to_string).collect::<Vec<_>>()), "a.test");
        }
        assert_eq!(cluster_domain(&[]), "cluster.local");
    }
}
