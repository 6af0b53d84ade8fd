//! The connection to one endpoint.

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::connect::{self, Io, Protocol};
use super::endpoint::Endpoint;
use super::metrics;
use super::options::Options;
use super::probe;
use super::replay::Attempt;

/// Flow-control window of one response.
const STREAM_WINDOW: u32 = 256 << 10;
/// The HTTP/2 maximum: a slow reader must block only its own stream, which [`STREAM_WINDOW`]
/// bounds, and not the others on the connection.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
const MAX_HEADER_BYTES: u32 = 1 << 20;
/// Maximum draining connections, which accept no new calls.
const MAX_DRAINING: usize = 4;
/// Consecutive unanswered probes before a connection is dropped.
const MAX_MISSED: u32 = 2;

pub(super) type Sender = http2::SendRequest<Attempt>;
type Driver = http2::Connection<TokioIo<Box<dyn Io>>, Attempt, TokioExecutor>;

/// One endpoint and the connection to it.
pub(super) struct Link {
    pub(super) endpoint: Endpoint,
    pub(super) name: String,
    state: Mutex<State>,
    fit: AtomicBool,
    renew: Notify,
    /// Notified when a link's state changes.
    changed: Arc<Notify>,
}

enum State {
    /// Connection in progress.
    Connecting,
    /// Connected, with the connection's number.
    Up(Sender, u64),
    /// The last attempt's error.
    Down(String),
}

/// Whether a link can take calls.
pub(super) enum Readiness {
    Up(Sender, u64),
    Connecting,
    Down(String),
}

impl Link {
    pub(super) fn new(endpoint: Endpoint, changed: Arc<Notify>) -> Self {
        let name = endpoint.to_string();
        metrics::init(&name);
        let state = Mutex::new(State::Connecting);
        Link { endpoint, name, state, fit: AtomicBool::new(true), renew: Notify::new(), changed }
    }

    pub(super) fn readiness(&self) -> Readiness {
        match &*self.state.lock() {
            State::Connecting => Readiness::Connecting,
            State::Up(sender, _) if sender.is_closed() => Readiness::Connecting,
            State::Up(sender, number) => Readiness::Up(sender.clone(), *number),
            State::Down(error) => Readiness::Down(error.clone()),
        }
    }

    /// False if the endpoint reported that it cannot serve calls.
    pub(super) fn fit(&self) -> bool {
        self.fit.load(Ordering::Relaxed)
    }

    /// Drains connection `number` and opens a new one.
    pub(super) fn retire(&self, number: u64) {
        let mut state = self.state.lock();
        if matches!(&*state, State::Up(_, current) if *current == number) {
            *state = State::Connecting;
            self.renew.notify_one();
        }
    }

    pub(super) fn count_failure(&self, kind: &str) {
        metrics::FAILURES.with_label_values(&[self.name.as_str(), kind]).inc();
    }

    fn set(&self, state: State) {
        let up = matches!(state, State::Up(..));
        metrics::HEALTHY.with_label_values(&[&self.name]).set(i64::from(up));
        *self.state.lock() = state;
        self.changed.notify_waiters();
    }

    /// Keeps a connection up for as long as it is polled.
    pub(super) async fn run(self: Arc<Self>, options: Arc<Options>) {
        let mut draining = JoinSet::new();
        let mut failures = 0;
        for number in 0.. {
            match open(&self.endpoint, &options).await {
                Ok((sender, drivers)) => {
                    tracing::info!(endpoint = self.name, "connected to an endpoint");
                    let since = Instant::now();
                    self.set(State::Up(sender.clone(), number));
                    self.hold(sender, drivers, &mut draining, &options).await;
                    self.set(State::Connecting);
                    tracing::warn!(endpoint = self.name, "lost the connection to an endpoint");
                    // A connection that breaks at once counts as a failure.
                    failures = if since.elapsed() > options.reconnect_max { 0 } else { failures + 1 };
                }
                Err(error) => {
                    if failures == 0 {
                        tracing::warn!(endpoint = self.name, error, "failed to connect to an endpoint");
                    }
                    self.count_failure("connect");
                    failures += 1;
                    self.set(State::Down(error));
                }
            }
            tokio::time::sleep(pause(failures, &options)).await;
        }
    }

    /// Waits until the connection ends or must be replaced.
    async fn hold(
        &self,
        sender: Sender,
        mut drivers: JoinSet<()>,
        draining: &mut JoinSet<()>,
        options: &Options,
    ) {
        tokio::select! {
            _ = drivers.join_next() => {}
            () = self.look_after(sender, options) => self.count_failure("silent"),
            () = self.renew.notified() => {
                while draining.try_join_next().is_some() {}
                if draining.len() >= MAX_DRAINING {
                    draining.abort_all();
                }
                draining.spawn(async move { while drivers.join_next().await.is_some() {} });
            }
        }
    }
}

impl Link {
    /// Periodically probes whether the endpoint can serve calls. Returns once it stops responding.
    async fn look_after(&self, mut sender: Sender, options: &Options) {
        let Some(interval) = options.check_interval else { return std::future::pending().await };
        let mut missed = 0;
        while missed < MAX_MISSED {
            let look = probe::serves(&mut sender, &self.endpoint);
            let found = match tokio::time::timeout(options.ping_timeout, look).await {
                Ok(found) => {
                    missed = 0;
                    found
                }
                Err(_) => {
                    missed += 1;
                    Err("no response".to_owned())
                }
            };
            let fit = found.is_ok();
            if self.fit.swap(fit, Ordering::Relaxed) != fit {
                match found {
                    Ok(()) => tracing::info!(endpoint = self.name, "endpoint is healthy again"),
                    Err(problem) => {
                        tracing::warn!(endpoint = self.name, problem, "endpoint is unhealthy; avoiding it");
                    }
                }
            }
            tokio::time::sleep(interval).await;
        }
    }
}

fn pause(failures: u32, options: &Options) -> Duration {
    let doubled = options.reconnect_min.saturating_mul(1 << failures.saturating_sub(1).min(16));
    doubled.min(options.reconnect_max)
}

/// Opens a connection and verifies that a gRPC server responds.
async fn open(endpoint: &Endpoint, options: &Options) -> Result<(Sender, JoinSet<()>), String> {
    let attempt = async {
        let io = connect::dial(endpoint, options.tls.as_ref(), Protocol::Http2).await;
        let io = io.map_err(|error| error.to_string())?;
        let (mut sender, driver) = handshake(io, options).await.map_err(|error| describe(&error))?;
        let mut drivers = JoinSet::new();
        drivers.spawn(async move {
            // The error is reported to the calls instead.
            let _ = driver.await;
        });
        probe::answers(&mut sender, endpoint).await?;
        Ok((sender, drivers))
    };
    let timeout = options.connect_timeout;
    tokio::time::timeout(timeout, attempt)
        .await
        .unwrap_or_else(|_| Err(format!("no response within {timeout:?}")))
}

async fn handshake(io: Box<dyn Io>, options: &Options) -> hyper::Result<(Sender, Driver)> {
    http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_send_buf_size(STREAM_WINDOW as usize)
        .keep_alive_interval(options.ping_interval)
        .keep_alive_timeout(options.ping_timeout)
        // etcd treats pings without calls as abuse.
        .keep_alive_while_idle(false)
        .handshake(TokioIo::new(io))
        .await
}

/// An error with its causes.
pub(super) fn describe(error: &hyper::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}
