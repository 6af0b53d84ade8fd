//! One reconcile of a Cluster. Upstream: `pkg/controller/cluster/cluster.go` and `status.go`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::Deserialize;
use skiff_kube::api::networking::v1::ServiceCIDR;
use skiff_kube::core::Namespace;
use skiff_kube::{Client, Object, ObjectKey, Request, conditions};

use super::plan::Plan;
use super::{Host, finalizer, network_policy, secrets, servers, services, validate, workers};
use crate::Error;
use crate::api::{
    Cluster, ClusterSpec, ClusterStatus, Invalid, Mode, Phase, PolicySpec, READY, SPEC_WARNING,
    VirtualClusterPolicy,
};
use crate::credentials::{Authorities, User};
use crate::names::POLICY_LABEL;
use crate::reconciler::{Reconciled, modify};
use crate::rest::RestClient;

/// How often a cluster is reconciled without an event, as for its kubeconfig's renewal.
const RESYNC: Duration = Duration::from_secs(600);
/// The same while it waits for what no informer reports, such as a quota.
const PROVISIONING_RESYNC: Duration = Duration::from_secs(10);
/// The same while it waits for something in the inner cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Those of virtual mode differ from a K3s host's.
const VIRTUAL_CLUSTER_CIDR: &str = "10.52.0.0/16";
const VIRTUAL_SERVICE_CIDR: &str = "10.53.0.0/16";
/// That of shared mode on a host without the ServiceCIDR API.
const DEFAULT_SERVICE_CIDR: &str = "10.43.0.0/16";
/// The cluster DNS has this address of the Service CIDR.
const DNS_OFFSET: usize = 10;

/// How far a cluster is.
pub(super) enum Progress {
    Done,
    /// What is waited for on the host.
    Waiting(String),
    /// What is waited for in the inner cluster, which is not watched.
    Polling(String),
}

/// The API server of an inner cluster, behind its Service.
pub(super) struct Inner<'a> {
    pub(super) address: SocketAddr,
    pub(super) authorities: &'a Authorities,
    pub(super) token: &'a str,
}

impl Inner<'_> {
    pub(super) fn client(&self) -> Result<Arc<dyn Client>, Error> {
        let identity = self.authorities.identity(&User::default())?;
        Ok(Arc::new(RestClient::inner(self.address, &self.authorities.server_pem, &identity)?))
    }
}

/// Why a namespace's policy cannot be used.
#[derive(Debug, thiserror::Error)]
enum PolicyError {
    #[error("the namespace names the VirtualClusterPolicy {0}, which does not exist")]
    Missing(String),
    #[error("the VirtualClusterPolicy {0} is invalid: {1}")]
    Invalid(String, Invalid),
    #[error("spec.mode: the VirtualClusterPolicy {0} allows only {mode}", mode = .1.as_str())]
    Mode(String, Mode),
}

pub(super) async fn reconcile(host: &Host, key: &ObjectKey) -> Reconciled {
    let Some(cluster) = host.api::<Cluster>(&key.namespace).get_optional(&key.name).await? else {
        return Ok(None);
    };
    let mut status = cluster.status.clone().unwrap_or_default();
    if cluster.is_deleting() {
        let cluster =
            report(host, &cluster, status, Phase::Terminating, "Terminating", "it is being deleted").await?;
        return finalizer::finalize(host, &cluster).await;
    }
    let cluster = finalizer::add(host, &cluster).await?;
    let namespace = host.api::<Namespace>("").get(&key.namespace).await?;
    status.policy_name = namespace.label(POLICY_LABEL).unwrap_or_default().to_owned();
    let policy = policy_named(host, &status.policy_name).await?;
    let spec = cluster.spec().and_then(|spec| validate::cluster(&key.namespace, &spec).map(|()| spec));

    // Also for a cluster that is refused: its pods may be running.
    let is_isolated = !matches!(&policy, Ok(Some(policy)) if policy.disable_network_policy);
    let is_virtual = spec.as_ref().is_ok_and(|spec| spec.mode == Mode::Virtual);
    network_policy::reconcile(host, &cluster, is_isolated, is_virtual).await?;

    let spec = match spec {
        Ok(spec) => spec,
        Err(invalid) => return refuse(host, &cluster, status, Phase::Failed, &invalid.to_string()).await,
    };
    let policy = policy.and_then(|policy| match policy {
        Some(policy) if policy.allowed_mode != spec.mode => {
            Err(PolicyError::Mode(status.policy_name.clone(), policy.allowed_mode))
        }
        policy => Ok(policy),
    });
    let policy = match policy {
        Ok(policy) => policy,
        Err(error) => return refuse(host, &cluster, status, Phase::Pending, &error.to_string()).await,
    };
    let cluster = pin(host, &cluster, &spec, &mut status).await?;
    match &validate::warnings(&spec, policy.as_ref(), &status.version)[..] {
        [] => conditions::remove(&mut status.conditions, SPEC_WARNING),
        all => drop(conditions::set(
            &mut status.conditions,
            SPEC_WARNING,
            "True",
            "NotHonoured",
            &all.join("; "),
        )),
    }

    let mut plan = Plan::new(&cluster, spec, policy, status);
    let (phase, reason, message, result) = match provision(host, &mut plan).await {
        Ok(Progress::Done) => (Phase::Ready, "Provisioned", "it is ready".to_owned(), Ok(Some(RESYNC))),
        Ok(Progress::Waiting(what)) => {
            (Phase::Provisioning, "Provisioning", what, Ok(Some(PROVISIONING_RESYNC)))
        }
        Ok(Progress::Polling(what)) => (Phase::Provisioning, "Provisioning", what, Ok(Some(POLL_INTERVAL))),
        Err(error) if error.is_race() => return Err(error),
        Err(error) => (Phase::Provisioning, "ProvisioningFailed", error.to_string(), Err(error)),
    };
    report(host, &cluster, plan.status, phase, reason, &message).await?;
    result
}

async fn policy_named(host: &Host, name: &str) -> Result<Result<Option<PolicySpec>, PolicyError>, Error> {
    if name.is_empty() {
        return Ok(Ok(None));
    }
    let Some(policy) = host.api::<VirtualClusterPolicy>("").get_optional(name).await? else {
        return Ok(Err(PolicyError::Missing(name.to_owned())));
    };
    let spec = policy.spec().and_then(|spec| validate::policy(&spec).map(|()| Some(spec)));
    Ok(spec.map_err(|invalid| PolicyError::Invalid(name.to_owned(), invalid)))
}

/// Records the version and the ranges before any pod has them, so that neither an upgrade of the controller nor a
/// change of the host changes them.
async fn pin(
    host: &Host,
    cluster: &Cluster,
    spec: &ClusterSpec,
    status: &mut ClusterStatus,
) -> Result<Cluster, Error> {
    if !spec.version.is_empty() && !validate::is_k3s_version(&spec.version) {
        status.version = spec.version.replace('+', "-");
    } else if status.version.is_empty() {
        status.version.clone_from(&host.options.tag);
    }
    if status.service_cidr.is_empty() {
        let or =
            |given: &str, default: &str| if given.is_empty() { default.to_owned() } else { given.to_owned() };
        status.host_version = host_version(host).await?;
        if spec.mode == Mode::Shared {
            status.service_cidr = or(&spec.service_cidr, &host_service_cidr(host).await?);
        } else {
            status.service_cidr = or(&spec.service_cidr, VIRTUAL_SERVICE_CIDR);
            status.cluster_cidr = or(&spec.cluster_cidr, VIRTUAL_CLUSTER_CIDR);
            let cidrs = status.service_cidr.split(',').filter_map(|cidr| cidr.parse::<IpNet>().ok());
            let dns = cidrs.filter_map(|cidr| cidr.subnets(cidr.max_prefix_len()).ok()?.nth(DNS_OFFSET));
            status.cluster_dns =
                or(&spec.cluster_dns, &dns.map(|ip| ip.addr().to_string()).collect::<Vec<_>>().join(","));
        }
    }
    modify(&host.client, cluster, "status", |cluster| cluster.status = Some(status.clone())).await
}

async fn host_version(host: &Host) -> Result<String, Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Info {
        git_version: String,
    }
    let info = host.client.send(Request::get("/version".to_owned())).await?;
    Ok(serde_json::from_slice::<Info>(&info)?.git_version)
}

/// With the host's range, an inner Service can have the same IP on the host.
async fn host_service_cidr(host: &Host) -> Result<String, Error> {
    let found = host.api::<ServiceCIDR>("").get_optional("kubernetes").await?;
    let first = found.and_then(|found| found.spec?.cidrs?.into_iter().next());
    Ok(first.unwrap_or_else(|| DEFAULT_SERVICE_CIDR.to_owned()))
}

async fn provision(host: &Host, plan: &mut Plan<'_>) -> Result<Progress, Error> {
    let (token, authorities) = secrets::reconcile(host, plan).await?;
    let address = services::reconcile(host, plan).await?;
    plan.status.tls_sans = services::tls_sans(plan, address.ip());
    if plan.is_shared() {
        plan.status.cluster_dns = services::reconcile_dns(host, plan).await?.to_string();
    }
    secrets::reconcile_kubeconfig(host, plan, &authorities, address).await?;

    let inner = Inner { address, authorities: &authorities, token: &token };
    let servers = servers::reconcile(host, plan, &inner).await?;
    let workers = workers::reconcile(host, plan, &inner, matches!(servers, Progress::Done)).await?;
    if let Some(waiting) = [servers, workers].into_iter().find(|part| !matches!(part, Progress::Done)) {
        return Ok(waiting);
    }
    if plan.status.phase != Phase::Ready {
        let client = inner.client()?;
        let probe = tokio::time::timeout(PROBE_TIMEOUT, client.send(Request::get("/readyz".to_owned())));
        if !matches!(probe.await, Ok(Ok(_))) {
            let what = format!("waiting for the API server to answer the controller at {address}");
            return Ok(Progress::Polling(what));
        }
    }
    Ok(Progress::Done)
}

async fn refuse(
    host: &Host,
    cluster: &Cluster,
    status: ClusterStatus,
    phase: Phase,
    why: &str,
) -> Reconciled {
    report(host, cluster, status, phase, "ValidationFailed", why).await.map(|_| None)
}

/// Writes the status, and an event where its reason is new.
async fn report(
    host: &Host,
    cluster: &Cluster,
    mut status: ClusterStatus,
    phase: Phase,
    reason: &str,
    message: &str,
) -> Result<Cluster, Error> {
    let is_new = conditions::find(&status.conditions, READY).is_none_or(|ready| ready.reason != reason);
    let is_ready = if phase == Phase::Ready { "True" } else { "False" };
    status.phase = phase;
    conditions::set(&mut status.conditions, READY, is_ready, reason, message).observed_generation =
        cluster.metadata.generation;
    let written = modify(&host.client, cluster, "status", |cluster| cluster.status = Some(status)).await?;
    match (is_new, reason.ends_with("Failed")) {
        (true, true) => host.recorder.warning(&cluster.reference(), reason, message),
        (true, false) => host.recorder.normal(&cluster.reference(), reason, message),
        (false, _) => {}
    }
    Ok(written)
}
