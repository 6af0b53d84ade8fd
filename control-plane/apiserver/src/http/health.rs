//! `/healthz`, `/livez` and `/readyz`, their named checks, and `/metrics/slis` with the results.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/healthz`.

use std::collections::BTreeSet;
use std::sync::LazyLock;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use futures::future::join_all;
use skiff_metrics::slis::Slis;

use super::path::Parameters;
use super::{metrics, plain};
use crate::server::ApiServer;

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
/// How long a check may take.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long one write to the log may take.
const LOG_TIMEOUT: Duration = Duration::from_secs(120);

/// What a check looks at.
#[derive(Clone, Copy)]
enum Check {
    Ping,
    /// No write to the log hangs.
    Log,
    Datastore,
    /// The datastore also takes writes.
    DatastoreWritable,
    /// The caches that authorization reads are filled.
    Informers,
    /// So are those of pods and nodes.
    SchedulerCaches,
    /// The bootstrap objects exist, and the allocations of Services are repaired.
    Bootstrap,
    /// The stored CRDs are served.
    Crds,
    /// The APIService controller has been through the stored APIServices, if there were any.
    ApiServices,
    Shutdown,
    Kms,
}

/// Why a check fails.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Fault(String),
    #[error("the datastore is not responding")]
    Unresponsive,
    #[error("logging blocked")]
    LogBlocked,
    #[error("not finished")]
    NotFinished,
    #[error("process is shutting down")]
    ShuttingDown,
}

/// The checks by upstream's names, and whether only `/readyz` has them. Several of upstream's hooks are one step
/// here, and its others have no counterpart.
const CHECKS: [(&str, Check, bool); 28] = [
    ("ping", Check::Ping, false),
    ("log", Check::Log, false),
    ("etcd", Check::Datastore, false),
    ("etcd-readiness", Check::DatastoreWritable, true),
    ("kms-providers", Check::Kms, false),
    ("informer-sync", Check::Informers, true),
    ("poststarthook/generic-apiserver-start-informers", Check::Bootstrap, false),
    ("poststarthook/storage-readiness", Check::Bootstrap, false),
    ("poststarthook/start-apiserver-admission-initializer", Check::Crds, false),
    ("poststarthook/start-apiextensions-informers", Check::Crds, false),
    ("poststarthook/start-apiextensions-controllers", Check::Crds, false),
    ("poststarthook/crd-informer-synced", Check::Crds, false),
    ("poststarthook/start-system-namespaces-controller", Check::Bootstrap, false),
    ("poststarthook/rbac/bootstrap-roles", Check::Bootstrap, false),
    ("poststarthook/scheduling/bootstrap-system-priority-classes", Check::Bootstrap, false),
    ("poststarthook/priority-and-fairness-config-producer", Check::Bootstrap, false),
    ("poststarthook/bootstrap-controller", Check::Bootstrap, false),
    ("poststarthook/start-kubernetes-service-cidr-controller", Check::Bootstrap, false),
    ("poststarthook/start-service-ip-repair-controllers", Check::Bootstrap, false),
    ("poststarthook/start-cluster-authentication-info-controller", Check::ApiServices, false),
    ("poststarthook/start-kube-aggregator-informers", Check::ApiServices, false),
    ("poststarthook/apiservice-registration-controller", Check::ApiServices, false),
    ("poststarthook/apiservice-status-local-available-controller", Check::ApiServices, false),
    ("poststarthook/apiservice-status-remote-available-controller", Check::ApiServices, false),
    ("poststarthook/apiservice-openapi-controller", Check::ApiServices, false),
    ("poststarthook/kube-apiserver-autoregistration", Check::ApiServices, false),
    ("autoregister-completion", Check::ApiServices, false),
    ("shutdown", Check::Shutdown, true),
];

/// The controller manager and the scheduler are healthy as standbys too, and without a datastore.
const COMPONENT_CHECKS: [(&str, Check, bool); 2] =
    [("ping", Check::Ping, false), ("shutdown", Check::Shutdown, true)];

const SCHEDULER_CHECKS: [(&str, Check, bool); 3] =
    [COMPONENT_CHECKS[0], ("sched-handler-sync", Check::SchedulerCaches, true), COMPONENT_CHECKS[1]];

pub(super) static API_SERVER: LazyLock<Checks> =
    LazyLock::new(|| Checks { all: &CHECKS, slis: Slis::default() });

/// The checks of one port, and their results.
pub(super) struct Checks {
    all: &'static [(&'static str, Check, bool)],
    slis: Slis,
}

impl Checks {
    pub(super) fn of_scheduler() -> Checks {
        Checks { all: &SCHEDULER_CHECKS, slis: Slis::default() }
    }

    pub(super) fn of_component() -> Checks {
        Checks { all: &COMPONENT_CHECKS, slis: Slis::default() }
    }
}

impl ApiServer {
    /// `/metrics/slis`. It runs the checks, since no kubelet probes a server.
    pub(super) async fn slis(&self, port: &Checks) -> Response {
        let parameters = Parameters::default();
        let probes = ["healthz", "livez", "readyz"].map(|probe| self.health(port, probe, &[], &parameters));
        join_all(probes).await;
        metrics::page(port.slis.render())
    }

    /// Serves a probe, or the one of its checks that `name` has the segments of.
    pub(super) async fn health(
        &self,
        port: &Checks,
        probe: &str,
        name: &[&str],
        parameters: &Parameters,
    ) -> Response {
        let checks = port.all.iter().filter(|(_, _, only_readyz)| !only_readyz || probe == "readyz");
        // A restart would not mend a plugin.
        let has_kms = probe != "livez" && self.engine.storage.kms_config().is_some();
        let checks = checks.filter(|(_, check, _)| has_kms || !matches!(check, Check::Kms));
        if !name.is_empty() {
            let name = name.join("/");
            let Some((_, check, _)) = checks.into_iter().find(|(known, ..)| *known == name) else {
                return plain(StatusCode::NOT_FOUND, TEXT, "404 page not found\n");
            };
            return match self.check(*check).await {
                Ok(()) => plain(StatusCode::OK, TEXT, "ok"),
                Err(why) => {
                    plain(StatusCode::INTERNAL_SERVER_ERROR, TEXT, format!("internal server error: {why}\n"))
                }
            };
        }
        let mut unknown: BTreeSet<&str> = parameters.all("exclude").collect();
        let checks: Vec<_> = checks.map(|&(name, check, _)| (name, check, unknown.remove(name))).collect();
        let lines = checks.into_iter().map(|(name, check, is_excluded)| async move {
            if is_excluded {
                return format!("[+]{name} excluded: ok\n");
            }
            let succeeded = self.check(check).await.is_ok();
            port.slis.observe(probe, name, succeeded);
            match succeeded {
                true => format!("[+]{name} ok\n"),
                false => format!("[-]{name} failed: reason withheld\n"),
            }
        });
        let mut lines = join_all(lines).await;
        let has_failed = lines.iter().any(|line| line.starts_with("[-]"));
        if !unknown.is_empty() {
            let names = unknown.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(",");
            lines.push(format!("warn: some health checks cannot be excluded: no matches for {names}\n"));
        }
        let lines = lines.concat();
        match (has_failed, parameters.has("verbose")) {
            (false, false) => plain(StatusCode::OK, TEXT, "ok"),
            (false, true) => plain(StatusCode::OK, TEXT, format!("{lines}{probe} check passed\n")),
            (true, _) => {
                plain(StatusCode::INTERNAL_SERVER_ERROR, TEXT, format!("{lines}{probe} check failed\n"))
            }
        }
    }

    async fn check(&self, check: Check) -> Result<(), Failure> {
        match check {
            Check::Datastore => self.check_datastore().await,
            Check::DatastoreWritable => match self.engine.storage.write_fault() {
                Some(fault) => Err(Failure::Fault(fault)),
                None => self.check_datastore().await,
            },
            Check::Informers => self.check_caches("rbac.authorization.k8s.io", |_| true).await,
            Check::SchedulerCaches => self.check_caches("", |kind| matches!(kind, "Pod" | "Node")).await,
            Check::Kms => match self.engine.storage.kms_config() {
                Some(config) => config.check_kms().await.map_err(|error| Failure::Fault(error.to_string())),
                None => Ok(()),
            },
            Check::Bootstrap if !self.is_prepared() => Err(Failure::NotFinished),
            Check::Crds if !*self.crds_loaded.borrow() => Err(Failure::NotFinished),
            Check::ApiServices if !*self.api_services_registered.borrow() => Err(Failure::NotFinished),
            Check::Log if self.log_blocked_for.is_some_and(|blocked_for| blocked_for() > LOG_TIMEOUT) => {
                Err(Failure::LogBlocked)
            }
            Check::Shutdown if *self.stop.borrow() => Err(Failure::ShuttingDown),
            Check::Ping
            | Check::Log
            | Check::Bootstrap
            | Check::Crds
            | Check::ApiServices
            | Check::Shutdown => Ok(()),
        }
    }

    pub(super) async fn check_datastore(&self) -> Result<(), Failure> {
        if let Some(fault) = self.engine.storage.fault() {
            tracing::warn!(fault, "the etcd check failed");
            return Err(Failure::Fault(fault));
        }
        match tokio::time::timeout(TIMEOUT, self.engine.storage.get("health", "-", false)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Failure::Unresponsive),
        }
    }

    /// Whether the caches of some kinds of a group are filled.
    async fn check_caches(&self, group: &str, is_needed: fn(&str) -> bool) -> Result<(), Failure> {
        let filled = async {
            for resource in self.registry.of(group, "v1") {
                if is_needed(&resource.kind) {
                    self.engine.caches.of(resource).ok()?.wait_for_revision(1).await.ok()?;
                }
            }
            Some(())
        };
        tokio::time::timeout(TIMEOUT, filled).await.ok().flatten().ok_or(Failure::NotFinished)
    }
}
