//! API Priority and Fairness (flowcontrol): keeps an overloaded server responsive to every client.
//!
//! A FlowSchema assigns each request to a priority level and a flow, such as all requests of one user. A level has
//! a number of seats; a request that finds none waits in one of the level's queues, or is rejected with 429.
//!
//! * `config`, `flow_schema`: the parsed PriorityLevelConfigurations and FlowSchemas.
//! * `seats`, `priority_level`, `shuffle_sharding`: queuing and dispatching.
//! * `metrics`, `dump`: observability.
//!
//! `controllers::flowcontrol` applies the API objects. A watch holds a seat only while it starts. Writes and
//! single-object reads of the loopback client need none.
//!
//! Differences from upstream: every request takes one seat, even a large list; fairness between flows counts seats
//! held, not their duration; seats are lent and returned per request, not by recent demand; and `Retry-After` is
//! always one second.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/flowcontrol`.

mod config;
mod dump;
mod flow_schema;
mod metrics;
mod priority_level;
mod seats;
mod shuffle_sharding;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{HeaderMap, HeaderValue};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use skiff_cel::parse_span;
use tokio::sync::oneshot;

use self::config::Config;
use self::flow_schema::FlowSchema;
use self::metrics::FlowMetrics;
use self::seats::{Seats, Ticket};
use crate::auth::AuthorizerAttributes;
use crate::bootstrap_policy::flowcontrol as flows;
use crate::error::{Error, Result};
use crate::request::tracker;

/// The default concurrency limit of a server. Exempt requests, from administrators and probes, do not count.
pub const SEATS: usize = 600;
/// The timeout of a request that specifies none.
const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// A request waits in a queue for at most its timeout divided by this.
const QUEUE_WAIT_DIVISOR: u32 = 4;

/// A FlowSchema with its response headers and metrics.
pub(crate) struct Flow {
    schema: FlowSchema,
    /// The headers with the UIDs of the FlowSchema and its priority level.
    ids: [(&'static str, HeaderValue); 2],
    meter: FlowMetrics,
}

impl Flow {
    fn new(schema: FlowSchema, level_uid: &str) -> Flow {
        let id = |uid: &str| HeaderValue::from_str(uid).unwrap_or_else(|_| HeaderValue::from_static(""));
        Flow {
            ids: [
                ("x-kubernetes-pf-flowschema-uid", id(&schema.uid)),
                ("x-kubernetes-pf-prioritylevel-uid", id(level_uid)),
            ],
            meter: FlowMetrics::new(&schema.level, &schema.name),
            schema,
        }
    }

    /// Reports the matched FlowSchema and priority level to the client.
    pub(crate) fn set_response_headers(&self, headers: &mut HeaderMap) {
        for (name, id) in self.ids.iter().filter(|(_, id)| !id.is_empty()) {
            headers.insert(*name, id.clone());
        }
    }
}

/// Limits the concurrency of requests by API Priority and Fairness.
pub(crate) struct FlowControl {
    /// The seats of all non-exempt levels.
    total: usize,
    /// In matching order.
    flows: RwLock<Vec<Arc<Flow>>>,
    seats: Mutex<Seats<oneshot::Sender<()>>>,
    /// Randomly keyed, so that clients cannot choose names that collide with the queues of others.
    hashes: RandomState,
}

impl FlowControl {
    /// Starts with the bootstrap configuration, until the objects are read.
    pub(crate) fn new(total: usize) -> FlowControl {
        let flow_control = FlowControl {
            total,
            flows: RwLock::default(),
            seats: Mutex::new(Seats::new()),
            hashes: RandomState::new(),
        };
        flow_control.configure(&flows::levels(), &flows::schemas());
        flow_control
    }

    /// Applies PriorityLevelConfigurations and FlowSchemas.
    pub(crate) fn configure(&self, levels: &[Value], schemas: &[Value]) {
        let Config { levels, schemas } = Config::of(levels, schemas, self.total);
        metrics::record_limits(&levels);
        let limits: Vec<_> = levels.iter().map(|(name, _, limits)| (name.clone(), *limits)).collect();
        let seated = self.seats.lock().configure(&limits);
        call(seated);
        let uid =
            |level: &str| levels.iter().find(|(name, ..)| **name == *level).map_or("", |(_, uid, _)| uid);
        let flow = |schema: FlowSchema| {
            let uid = uid(&schema.level);
            Arc::new(Flow::new(schema, uid))
        };
        *self.flows.write() = schemas.into_iter().map(flow).collect();
    }

    /// The flow schema of a request.
    fn flow_of(&self, authz: &AuthorizerAttributes<'_>) -> Option<Arc<Flow>> {
        let flows = self.flows.read();
        let found = flows.iter().find(|flow| flow.schema.matches(authz));
        found.or_else(|| flows.iter().find(|flow| flow.schema.name == seats::CATCH_ALL)).cloned()
    }

    /// Waits for a seat; the request may execute while it holds it. `timeout` is the request's timeout parameter.
    /// `matched` receives its flow, even if it is rejected.
    ///
    /// # Errors
    /// 429 if the request is rejected or times out in its queue.
    pub(crate) async fn enter(
        &self,
        authz: &AuthorizerAttributes<'_>,
        timeout: &str,
        matched: &mut Option<Arc<Flow>>,
    ) -> Result<Seat<'_>> {
        // `catch-all` matches every request.
        let flow = self.flow_of(authz).ok_or_else(busy)?;
        *matched = Some(flow.clone());
        let id = self.hashes.hash_one((&flow.schema.name, flow.schema.flow(authz)));
        let mut turn = None;
        let entered = self.seats.lock().enter(&flow.schema.level, id, || {
            let (call, called) = oneshot::channel();
            turn = Some(called);
            call
        });
        let ticket = entered.map_err(|refusal| {
            flow.meter.refused(refusal.reason());
            busy()
        })?;
        let mut seat = Seat { flow_control: self, flow, ticket, late: false };
        match turn {
            Some(turn) => seat.wait(turn, queue_timeout(timeout)).await?,
            None => seat.flow.meter.begins(),
        }
        // A request that is served from a cache never yields. The others of its level would then queue in the runtime,
        // ahead of those of other levels, and not here.
        if seat.ticket.fills_level {
            tokio::task::yield_now().await;
        }
        Ok(seat)
    }
}

/// How long a request may wait for its seat.
fn queue_timeout(timeout: &str) -> Duration {
    let own = parse_span(timeout).and_then(|span| span.to_std().ok()).filter(|own| !own.is_zero());
    own.map_or(DEFAULT_REQUEST_TIMEOUT, |own| own.min(DEFAULT_REQUEST_TIMEOUT)) / QUEUE_WAIT_DIVISOR
}

fn busy() -> Error {
    tracker::terminate();
    Error::too_many_requests("Too many requests, please try again later.")
}

/// Wakes the requests that got a seat.
fn call(seated: Vec<oneshot::Sender<()>>) {
    for turn in seated {
        // A cancelled request releases its seat on drop.
        let _ = turn.send(());
    }
}

/// A request's position in a queue, and then its seat. Released on drop.
pub(crate) struct Seat<'a> {
    flow_control: &'a FlowControl,
    flow: Arc<Flow>,
    ticket: Ticket,
    /// It timed out in the queue.
    late: bool,
}

impl Seat<'_> {
    async fn wait(&mut self, turn: oneshot::Receiver<()>, timeout: Duration) -> Result<()> {
        let began = Instant::now();
        let _waiting = tracker::Waiting::start();
        self.flow.meter.waits();
        let called = tokio::time::timeout(timeout, turn).await;
        let is_called = matches!(called, Ok(Ok(())));
        self.flow.meter.waited(began.elapsed(), is_called);
        if !is_called {
            self.late = true;
            return Err(busy());
        }
        self.ticket.waits = false;
        self.flow.meter.waits_no_more();
        self.flow.meter.begins();
        Ok(())
    }
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        let seated = self.flow_control.seats.lock().leave(&self.ticket, self.late);
        call(seated);
        if self.ticket.waits {
            self.flow.meter.waits_no_more();
            self.flow.meter.refused(if self.late { "time-out" } else { "cancelled" });
        } else {
            self.flow.meter.ends();
        }
    }
}
