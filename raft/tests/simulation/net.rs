//! The network: each message is a parcel that arrives at a time of its own,
//! twice, or never.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use skiff_raft::Node;
use skiff_raft::peer::CallError;
use tokio::sync::oneshot;

use crate::trace::Trace;

/// Milliseconds of the simulated world.
pub(crate) type Millis = u64;

/// What a message does at a machine; there may be nobody who listens.
type Request = Arc<dyn Fn(Option<Arc<Node>>) -> BoxFuture<'static, ()> + Send + Sync>;

/// A message under way.
pub(crate) struct Parcel {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) load: Load,
}

/// What is in a parcel.
pub(crate) enum Load {
    /// To be run by the machine that gets it.
    Request(Request),
    /// Wakes whoever waits for it.
    Reply(Box<dyn FnOnce() + Send>),
}

/// How bad all links are, in percent and milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Noise {
    pub(crate) lost: u32,
    pub(crate) doubled: u32,
    pub(crate) delay: Millis,
}

/// How a question is sent.
pub(crate) struct Letter {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) what: &'static str,
    /// The answer is worth nothing later.
    pub(crate) timeout: Duration,
    /// It may arrive twice: only the Raft protocol bears that.
    pub(crate) may_double: bool,
    /// It takes longer by up to this.
    pub(crate) bulk: Millis,
}

/// All links.
pub(crate) struct Net {
    trace: Trace,
    /// A planted bug: what must not arrive twice does.
    repeats: bool,
    inner: Mutex<Inner>,
}

struct Inner {
    random: SmallRng,
    now: Millis,
    sent: u64,
    /// By the time they are due, and the order in which they were sent.
    parcels: BTreeMap<(Millis, u64), Parcel>,
    /// Links that carry nothing, from and to, with the end of that.
    cuts: Vec<(Millis, Vec<(usize, usize)>)>,
    noises: Vec<(Millis, Noise)>,
    /// What each message takes at least, and until when.
    latency: (Millis, Millis),
    snapshots: usize,
}

impl Net {
    pub(crate) fn new(seed: u64, trace: Trace, repeats: bool) -> Arc<Self> {
        let inner = Inner {
            random: SmallRng::seed_from_u64(seed),
            now: 0,
            sent: 0,
            parcels: BTreeMap::new(),
            cuts: Vec::new(),
            noises: Vec::new(),
            latency: (0, 0),
            snapshots: 0,
        };
        Arc::new(Self { trace, repeats, inner: Mutex::new(inner) })
    }

    /// Cuts links until then.
    pub(crate) fn cut(&self, links: Vec<(usize, usize)>, until: Millis) {
        self.inner.lock().cuts.push((until, links));
    }

    /// Makes all links bad until then.
    pub(crate) fn disturb(&self, noise: Noise, until: Millis) {
        self.inner.lock().noises.push((until, noise));
    }

    /// Makes all links slow until then.
    pub(crate) fn slow_down(&self, latency: Millis, until: Millis) {
        self.inner.lock().latency = (latency, until);
    }

    /// Ends all faults.
    pub(crate) fn heal(&self) {
        let mut inner = self.inner.lock();
        inner.cuts.clear();
        inner.noises.clear();
        inner.latency = (0, 0);
    }

    /// Snapshots that arrived.
    pub(crate) fn snapshots(&self) -> usize {
        self.inner.lock().snapshots
    }

    /// Moves the time on; returns what arrives now, in order.
    pub(crate) fn arrivals(&self, now: Millis) -> Vec<Parcel> {
        let mut inner = self.inner.lock();
        inner.now = now;
        inner.cuts.retain(|(until, _)| *until > now);
        inner.noises.retain(|(until, _)| *until > now);
        let later = inner.parcels.split_off(&(now + 1, 0));
        let due = std::mem::replace(&mut inner.parcels, later);
        due.into_values().filter(|parcel| !inner.is_cut(parcel.from, parcel.to)).collect()
    }

    /// Puts back what cannot be delivered yet.
    pub(crate) fn put_off(&self, parcel: Parcel, until: Millis) {
        let mut inner = self.inner.lock();
        inner.sent += 1;
        let place = (until, inner.sent);
        inner.parcels.insert(place, parcel);
    }

    fn post(&self, letter: &Letter, parcel: Parcel, what: &str) {
        let mut inner = self.inner.lock();
        let noise = inner.noise();
        let lost = inner.random.random_range(0..100) < noise.lost;
        let latency = if inner.now < inner.latency.1 { inner.latency.0 } else { 0 };
        let delay = 1 + latency + inner.random.random_range(0..=1 + noise.delay + letter.bulk);
        let due = inner.now + delay;
        self.trace.note(format_args!("{} {}>{} {what} +{delay} {lost}", inner.now, parcel.from, parcel.to));
        if !lost {
            inner.sent += 1;
            let place = (due, inner.sent);
            inner.parcels.insert(place, parcel);
        }
    }

    /// Asks another machine. Whoever is asked twice does it twice, and the
    /// first answer counts.
    pub(crate) async fn ask<T: Send + 'static>(
        self: &Arc<Self>,
        letter: Letter,
        work: impl Fn(Arc<Node>) -> BoxFuture<'static, T> + Send + Sync + 'static,
    ) -> Result<T, CallError> {
        let letter = Arc::new(letter);
        let (answer, wait) = oneshot::channel();
        let answer = Arc::new(Mutex::new(Some(answer)));
        let (net, back) = (self.clone(), letter.clone());
        let work = Arc::new(work);
        let request: Request = Arc::new(move |node| {
            let (net, back, answer, work) = (net.clone(), back.clone(), answer.clone(), work.clone());
            Box::pin(async move {
                let told = match node {
                    Some(node) => Ok(work(node).await),
                    None => Err(CallError::Unreachable("nobody listens".into())),
                };
                let reply = move || {
                    if let Some(answer) = answer.lock().take() {
                        let _ = answer.send(told);
                    }
                };
                let parcel = Parcel { from: back.to, to: back.from, load: Load::Reply(Box::new(reply)) };
                net.post(&back, parcel, "reply");
            })
        });
        let doubled = self.repeats
            || letter.may_double && {
                let mut inner = self.inner.lock();
                let odds = inner.noise().doubled;
                inner.random.random_range(0..100) < odds
            };
        for _ in 0..=usize::from(doubled) {
            let parcel = Parcel { from: letter.from, to: letter.to, load: Load::Request(request.clone()) };
            self.post(&letter, parcel, letter.what);
        }
        drop(request);
        // Nobody hears that a message was lost.
        let wait = async {
            match wait.await {
                Ok(told) => told,
                Err(_) => pending().await,
            }
        };
        tokio::time::timeout(letter.timeout, wait).await.unwrap_or(Err(CallError::Timeout))
    }

    pub(crate) fn count_snapshot(&self) {
        self.inner.lock().snapshots += 1;
    }
}

impl Inner {
    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.iter().any(|(_, links)| links.contains(&(from, to)))
    }

    /// The worst of all.
    fn noise(&self) -> Noise {
        self.noises.iter().fold(Noise::default(), |all, (_, one)| Noise {
            lost: all.lost.max(one.lost),
            doubled: all.doubled.max(one.doubled),
            delay: all.delay.max(one.delay),
        })
    }
}
