//! Priority and fairness: a server that has more to do than it can keeps working for everybody.
//!
//! Every request belongs to a priority level, and there to a flow: all that one user asks for, for
//! example. A level has a number of seats; whoever finds none waits for a while in one of its queues, or
//! is told to come back.
//!
//! * `settings`, `schema`: what flow schemas and priority levels say, in the form in which requests are
//!   asked for it.
//! * `seats`, `level`, `hand`: who has a seat, who waits, who is next.
//! * `upkeep`: follows the objects, repairs those that every cluster has, and says of schemas whether
//!   they lead anywhere.
//! * `metrics`, `dump`: what can be seen of it.
//!
//! A watch has a seat only while it begins. Programs in this process (the loopback client) need none.
//!
//! Not here: requests that take more than one seat, as upstream's long lists do; flows are equal in the
//! seats that they have, not in how long they have them; seats are lent and given back with every
//! request, and not by what was wanted in the last seconds; and whoever is refused is always told to come
//! back after a second.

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

/// Requests that a server works on at a time, where nothing speaks for another number. Those of
/// administrators and probes are not among them.
pub const SEATS: usize = 600;
/// How long a request takes at most, where it does not say.
const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The part of that time for which it waits.
const QUEUE_WAIT_DIVISOR: u32 = 4;

/// The requests of a flow schema, and how they are counted.
pub(crate) struct Flow {
    schema: FlowSchema,
    /// The ids of the schema and of its level, as clients are told.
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

    /// Tells a client by which objects its request was judged.
    pub(crate) fn set_response_headers(&self, headers: &mut HeaderMap) {
        for (name, id) in self.ids.iter().filter(|(_, id)| !id.is_empty()) {
            headers.insert(*name, id.clone());
        }
    }
}

/// Lets requests in, as many at a time as there are seats.
pub(crate) struct FlowControl {
    /// The seats of all levels together, but for exempt ones.
    total: usize,
    /// In the order in which they are asked.
    flows: RwLock<Vec<Arc<Flow>>>,
    seats: Mutex<Seats<oneshot::Sender<()>>>,
    /// Nobody outside can choose names that share their queues with those of others.
    hashes: RandomState,
}

impl FlowControl {
    /// Divides so many seats by what is built in, until the objects are known.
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

    /// Divides the seats as these objects say.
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

    /// Waits until a request may be worked on; it may be for as long as the seat is kept. `timeout` is
    /// how long the client waits for it, as it says. `told` gets what the client is told, also where it
    /// is refused.
    ///
    /// # Errors
    /// 429: too many ask.
    pub(crate) async fn enter(
        &self,
        authz: &AuthorizerAttributes<'_>,
        timeout: &str,
        matched: &mut Option<Arc<Flow>>,
    ) -> Result<Seat<'_>> {
        // There is one for everybody.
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
        Ok(seat)
    }
}

/// How long a request may wait for its seat.
fn queue_timeout(timeout: &str) -> Duration {
    let own = parse_span(timeout).and_then(|span| span.to_std().ok()).filter(|own| !own.is_zero());
    own.map_or(DEFAULT_REQUEST_TIMEOUT, |own| own.min(DEFAULT_REQUEST_TIMEOUT)) / QUEUE_WAIT_DIVISOR
}

fn busy() -> Error {
    Error::too_many_requests("Too many requests, please try again later.")
}

/// Lets those go on who have a seat now.
fn call(seated: Vec<oneshot::Sender<()>>) {
    for turn in seated {
        // Whoever does not listen any more gives its seat back by itself.
        let _ = turn.send(());
    }
}

/// The place of a request, until it is dropped: in a queue, then among those that are worked on.
pub(crate) struct Seat<'a> {
    flow_control: &'a FlowControl,
    flow: Arc<Flow>,
    ticket: Ticket,
    /// It has waited for too long.
    late: bool,
}

impl Seat<'_> {
    async fn wait(&mut self, turn: oneshot::Receiver<()>, timeout: Duration) -> Result<()> {
        let began = Instant::now();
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
