//! `/healthz`, `/livez`, `/metrics` and each Service's healthCheckNodePort. Upstream: `pkg/proxy/healthcheck`.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::StatusCode;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_health::{Area, Check};
use skiff_kube::jiff::Timestamp;
use skiff_kube::{ObjectKey, Task};
use skiff_nftables::Family;
use tracing::{info, warn};

use crate::config::Config;
use crate::http::{self, Handler, Response};
use crate::metrics::{self, Metrics};
use crate::problem::Problem;
use crate::route::{Frontend, Protocol};

/// How long changes may wait before the proxy is unhealthy; upstream's default.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How often a busy port is tried again.
const LISTEN_RETRY: Duration = Duration::from_secs(5);

/// What a Service's healthCheckNodePort reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthCheck {
    pub(crate) port: u16,
    /// The ready endpoints on this node.
    pub(crate) endpoints: BTreeMap<Family, usize>,
}

#[derive(Default)]
struct FamilyState {
    updated: Option<Timestamp>,
    /// Since when changes wait.
    queued: Option<Instant>,
}

impl FamilyState {
    fn is_healthy(&self) -> bool {
        self.updated.is_some() && self.queued.is_none_or(|since| since.elapsed() < TIMEOUT)
    }
}

#[derive(Default)]
struct State {
    families: BTreeMap<Family, FamilyState>,
    node_eligible: bool,
    checks: BTreeMap<ObjectKey, HealthCheck>,
}

impl State {
    fn is_healthy(&self) -> bool {
        self.families.values().all(FamilyState::is_healthy)
    }

    fn report(&self) -> Value {
        let time = |updated: Option<Timestamp>| updated.unwrap_or_default().to_string();
        let status = self.families.iter().map(|(family, state)| {
            let status = json!({"lastUpdated": time(state.updated), "healthy": state.is_healthy()});
            (metrics::label(*family).to_owned(), status)
        });
        json!({
            "lastUpdated": time(self.families.values().filter_map(|state| state.updated).max()),
            "currentTime": Timestamp::now().to_string(),
            "healthy": self.is_healthy(),
            "status": Value::Object(status.collect()),
        })
    }
}

/// The proxy's health, and the servers that report it.
pub(crate) struct Health {
    config: Arc<Config>,
    metrics: Arc<Metrics>,
    state: Arc<Mutex<State>>,
    /// Each healthCheckNodePort that is listened on, by Service.
    servers: BTreeMap<ObjectKey, (u16, Task)>,
}

fn json_response(healthy: bool, body: &Value) -> Response {
    let status = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    http::response(status, "application/json", body.to_string())
}

fn not_found() -> Response {
    http::text(StatusCode::NOT_FOUND, "404 page not found\n")
}

impl Health {
    pub(crate) fn new(config: Arc<Config>, metrics: Arc<Metrics>) -> Health {
        let families = config.families().into_iter().map(|family| (family, FamilyState::default())).collect();
        let state = Arc::new(Mutex::new(State { families, ..State::default() }));
        Health { config, metrics, state, servers: BTreeMap::new() }
    }

    /// Notes that a family has changes that are not in force.
    pub(crate) fn queued(&self, family: Family) {
        self.metrics.queued(family);
        self.state.lock().families.entry(family).or_default().queued.get_or_insert_with(Instant::now);
    }

    pub(crate) fn updated(&self, family: Family) {
        let updated = FamilyState { updated: Some(Timestamp::now()), queued: None };
        self.state.lock().families.insert(family, updated);
    }

    /// Whether load balancers should send traffic to this node.
    pub(crate) fn set_node_eligible(&self, eligible: bool) {
        self.state.lock().node_eligible = eligible;
    }

    /// Sets or removes a Service's check. [`Health::listen`] opens its port.
    pub(crate) fn set_check(&mut self, service: &ObjectKey, check: Option<HealthCheck>) {
        if self.servers.get(service).map(|(port, _)| *port) != check.as_ref().map(|check| check.port) {
            self.servers.remove(service);
        }
        let checks = &mut self.state.lock().checks;
        match check {
            Some(check) => checks.insert(service.clone(), check),
            None => checks.remove(service),
        };
    }

    /// Opens the healthCheckNodePorts that are not open, but none at which `owner` names a Service: the listener
    /// would take it away. Gives the Services for which that fails.
    pub(crate) fn listen(
        &mut self,
        owner: impl Fn(Frontend) -> Option<ObjectKey>,
    ) -> Vec<(ObjectKey, Problem)> {
        let state = self.state.lock();
        let closed = state.checks.iter().filter(|(service, _)| !self.servers.contains_key(service));
        let closed: Vec<_> = closed.map(|(service, check)| (service.clone(), check.port)).collect();
        drop(state);
        let mut problems = Vec::new();
        for (service, port) in closed {
            let mut addresses = self.config.node_ips.iter().copied().map(Some).chain([None]);
            if let Some(owner) =
                addresses.find_map(|address| owner(Frontend { address, protocol: Protocol::Tcp, port }))
            {
                problems
                    .push((service, Problem::HealthCheck { port, cause: format!("Service {owner} has it") }));
                continue;
            }
            match http::listen((Ipv6Addr::UNSPECIFIED, port).into()) {
                Ok(listener) => {
                    let config = self.config.clone();
                    let admits = move |address| config.is_nodeport_address(address);
                    let server = Task::spawn(http::serve(listener, admits, self.check_handler(&service)));
                    self.servers.insert(service, (port, server));
                }
                Err(error) => {
                    problems.push((service, Problem::HealthCheck { port, cause: error.to_string() }))
                }
            }
        }
        problems
    }

    fn check_handler(&self, service: &ObjectKey) -> Handler {
        let (state, service) = (self.state.clone(), service.clone());
        Arc::new(move |_, address| {
            let state = state.lock();
            let counts = state.checks.get(&service).map(|check| &check.endpoints);
            // A load balancer may probe a single-stack Service at a node's address of the other family.
            let count = counts.and_then(|counts| counts.get(&Family::of(address)).or(counts.values().next()));
            let (count, healthy) = (count.copied().unwrap_or(0), state.is_healthy());
            let body = json!({
                "service": {"namespace": service.namespace, "name": service.name},
                "localEndpoints": count,
                "serviceProxyHealthy": healthy,
            });
            let mut response = json_response(healthy && count > 0, &body);
            response.headers_mut().insert("x-load-balancing-endpoint-weight", count.into());
            response
        })
    }

    /// Starts the servers of the health and metrics ports.
    pub(crate) fn serve(&self) -> Vec<Task> {
        let (state, metrics) = (self.state.clone(), self.metrics.clone());
        let healthz: Handler = Arc::new(move |path, _| {
            let state = state.lock();
            let mut report = state.report();
            let (counter, healthy) = match path {
                "/livez" => (&metrics.livez, state.is_healthy()),
                "/healthz" => {
                    report["nodeEligible"] = state.node_eligible.into();
                    (&metrics.healthz, state.is_healthy() && state.node_eligible)
                }
                _ => return not_found(),
            };
            let response = json_response(healthy, &report);
            counter.with_label_values(&[response.status().as_str()]).inc();
            response
        });
        let metrics = self.metrics.clone();
        let metrics: Handler = Arc::new(move |path, _| match path {
            "/metrics" => http::response(StatusCode::OK, prometheus::TEXT_FORMAT, metrics.encode()),
            "/proxyMode" => http::text(StatusCode::OK, "nftables"),
            "/healthz" => http::text(StatusCode::OK, "ok"),
            _ => not_found(),
        });
        let options = &self.config.options;
        let servers = [
            ("healthz-bind-address", options.healthz_address, healthz),
            ("metrics-bind-address", options.metrics_address, metrics),
        ];
        let start =
            |(flag, address, handler): (_, Option<_>, _)| Some(Task::spawn(serve(flag, address?, handler)));
        servers.into_iter().filter_map(start).collect()
    }
}

/// Serves at an address as soon as it is free.
async fn serve(flag: &'static str, address: SocketAddr, handler: Handler) {
    let mut warned = false;
    let check = Check::new(Area::Node);
    let listener = loop {
        match http::listen(address) {
            Ok(listener) => break listener,
            Err(_) if warned => {}
            Err(error) => {
                warn!(%error, "the service proxy cannot listen on {address}; free it, or set --kube-proxy-arg {flag}");
                check.fail(format!(
                    "the service proxy cannot listen on {address}: {error}; free it, or set --kube-proxy-arg {flag}"
                ));
                warned = true;
            }
        }
        tokio::time::sleep(LISTEN_RETRY).await;
    };
    drop(check);
    if warned {
        info!("the service proxy listens on {address}");
    }
    http::serve(listener, |_| true, handler).await;
}
