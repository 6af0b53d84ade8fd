//! Steady requests to a Service and steady writes to the API servers.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use parking_lot::Mutex;
use serde_json::json;
use skiff_testbed::{Namespace, Netns, Node, Protocol, eventually, require, text};

use crate::{dns, services};

/// How long an answer that must come may take.
const ANSWER: Duration = Duration::from_secs(60);
/// How long a write may take. One that takes longer counts as not acknowledged.
const WRITE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(100);
/// How many more requests or writes show that a client goes on.
const PROGRESS: usize = 5;

/// A Service's address by the cluster DNS, from the calling thread's network; none for NXDOMAIN.
pub(super) fn lookup(ns: &Namespace<'_>, service: &str, timeout: Duration) -> Result<Option<IpAddr>, String> {
    let ask = || -> Result<Option<IpAddr>, Box<dyn Error>> {
        let name = Name::from_ascii(format!("{service}.{}.svc.cluster.local", ns.name))?;
        let query = Message::query().add_query(Query::query(name, RecordType::A)).to_vec()?;
        let response =
            Message::from_vec(&dns::exchange(Protocol::Udp, "10.43.0.10:53".parse()?, &query, timeout)?)?;
        match (response.metadata.response_code, response.answers.first()) {
            (ResponseCode::NoError, Some(record)) => Ok(Some(record.data.to_string().parse()?)),
            (ResponseCode::NXDomain, _) => Ok(None),
            (code, _) => Err(format!("{code:?}").into()),
        }
    };
    ask().map_err(|error| format!("lookup of {service}: {error}"))
}

/// The body of a page, from the calling thread's network.
pub(super) fn page(to: impl Into<SocketAddr>, path: &str) -> Result<String, String> {
    let to = to.into();
    let answer = services::get(to, path).map_err(|error| format!("{to}{path}: {error}"))?;
    let body = answer.split_once("\r\n\r\n").filter(|(head, _)| head.contains(" 200 "));
    body.map(|(_, body)| body.trim().to_owned()).ok_or_else(|| format!("{to}{path}: {answer:?}"))
}

/// Repeats a step until `stop` is set.
fn repeat(stop: &AtomicBool, mut step: impl FnMut()) {
    while !stop.load(SeqCst) {
        step();
        std::thread::sleep(PAUSE);
    }
}

/// Ends the clients when it is dropped, also by a panic.
pub(super) struct StopOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

/// Requests to the Service `web` on new connections, never retried.
pub(super) struct Client {
    name: String,
    netns: Netns,
    address: SocketAddr,
    /// Whether it looks the address up each time.
    by_name: bool,
    served: AtomicUsize,
    failures: Mutex<Vec<String>>,
}

impl Client {
    pub(super) fn new(name: String, netns: Netns, address: SocketAddr, by_name: bool) -> Client {
        Client { name, netns, address, by_name, served: AtomicUsize::new(0), failures: Mutex::default() }
    }

    fn request(&self, ns: &Namespace<'_>) -> Result<(), String> {
        let ip = if self.by_name { lookup(ns, "web", ANSWER)?.ok_or("NXDOMAIN")? } else { self.address.ip() };
        let body = page((ip, self.address.port()), "/")?;
        require(body == "hello", body)
    }

    pub(super) fn run(&self, ns: &Namespace<'_>, stop: &AtomicBool) {
        let step = || match self.request(ns) {
            Ok(()) => drop(self.served.fetch_add(1, SeqCst)),
            Err(error) => self.failures.lock().push(error),
        };
        self.netns.inside(|| repeat(stop, step));
    }

    /// Waits until the first request is served, which is not counted.
    pub(super) fn wait_served(&self, ns: &Namespace<'_>) {
        eventually(&format!("{} is served", self.name), || self.netns.inside(|| self.request(ns)));
    }
}

/// Waits until each client has been served some more; none may ever have failed.
#[track_caller]
pub(super) fn assert_served(clients: &[Client], when: &str) {
    let before: Vec<usize> = clients.iter().map(|client| client.served.load(SeqCst)).collect();
    for (client, before) in clients.iter().zip(before) {
        eventually(&format!("{} is served {when}", client.name), || {
            let served = client.served.load(SeqCst);
            let failures = client.failures.lock();
            assert!(failures.is_empty(), "{} {when}, beside {served} answers: {failures:?}", client.name);
            require(served >= before + PROGRESS, served)
        });
    }
}

/// Creates one ConfigMap after the other at one server.
pub(super) struct Writer<'a> {
    ns: &'a Namespace<'a>,
    pub(super) server: &'a Node,
    attempts: AtomicUsize,
    /// The UIDs of the acknowledged ones.
    acknowledged: Mutex<BTreeSet<String>>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(ns: &'a Namespace<'a>, server: &'a Node) -> Writer<'a> {
        Writer { ns, server, attempts: AtomicUsize::new(0), acknowledged: Mutex::default() }
    }

    pub(super) fn write(&self, timeout: Duration) -> Result<(), String> {
        let name = format!("{}-{}", self.server.name(), self.attempts.fetch_add(1, SeqCst));
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
        let created =
            self.ns.api.try_create_at(self.server, &self.ns.path("configmaps"), &object, timeout)?;
        self.acknowledged.lock().insert(text(&created["metadata"]["uid"]).to_owned());
        Ok(())
    }

    pub(super) fn run(&self, stop: &AtomicBool) {
        // Writes may fail; those that do not must last.
        repeat(stop, || drop(self.write(WRITE)));
    }

    pub(super) fn wait_for_progress(&self) {
        let before = self.acknowledged.lock().len();
        eventually(&format!("{} takes writes", self.server.name()), || {
            let now = self.acknowledged.lock().len();
            require(now >= before + PROGRESS, now)
        });
    }
}

/// The UIDs of all acknowledged writes so far.
pub(super) fn acknowledged(writers: &[Writer<'_>]) -> BTreeSet<String> {
    writers.iter().flat_map(|writer| writer.acknowledged.lock().clone()).collect()
}

/// Every server lists all these ConfigMaps in its first answer.
#[track_caller]
pub(super) fn assert_stored(ns: &Namespace<'_>, uids: &BTreeSet<String>) {
    for server in &ns.cluster.servers {
        let list = eventually("a server lists", || ns.api.get_at(server, &ns.path("configmaps")));
        let maps = skiff_testbed::items(&list["items"]).iter();
        let stored: BTreeSet<_> = maps.map(|map| text(&map["metadata"]["uid"]).to_owned()).collect();
        assert_eq!(
            uids.difference(&stored).count(),
            0,
            "lost at {}, of {} writes",
            server.name(),
            uids.len()
        );
    }
}
