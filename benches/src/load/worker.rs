//! One client: makes requests, looks at the answers.

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::mvccpb::KeyValue;

use super::keys::Keys;
use super::mix::pick;
use super::nodes::Registry;
use super::ticket::Ticket;
use super::values::{Values, scrambled};
use super::{Operation, Plan, Workload, transaction};
use crate::client::{Client, Failure, Method, Stream};

/// Keys that each client changes in turn.
const OWN: u64 = 20;
/// Seconds a lease lives without a sign of life.
const LEASE_SECONDS: i64 = 60;

/// What all clients of a run share.
pub(super) struct Setting {
    pub(super) plan: Plan,
    pub(super) keys: Keys,
    pub(super) values: Values,
    /// Of [`Workload::Nodes`].
    pub(super) registry: Option<Registry>,
}

impl Setting {
    pub(super) fn new(plan: &Plan) -> Self {
        let origin = Instant::now();
        let run = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
        let (mut watched, mut registry) = (plan.prefix.clone(), None);
        if plan.workload == Workload::Nodes {
            watched.push_str("objects/");
            let events = format!("{}events/{run:x}/", plan.prefix);
            registry = Some(Registry::new(plan.nodes, &watched, events, origin));
        }
        let (keys, values) = (Keys::new(&watched, run), Values::new(plan.value_bytes, origin));
        Self { plan: plan.clone(), keys, values, registry }
    }

    /// Watchers hear of it. An API server does not watch the events of a cluster.
    pub(super) fn is_watched(&self, operation: Operation) -> bool {
        operation.writes() && (self.registry.is_none() || operation != Operation::Create)
    }
}

/// A client.
pub(super) struct Worker {
    setting: Arc<Setting>,
    client: Client,
    number: u64,
    /// The revisions of its own keys; 0 for one that is not there.
    own: [i64; OWN as usize],
    /// How many updates it made.
    updates: u64,
    /// A key that it created, to be deleted next.
    created: Option<(Bytes, i64)>,
    page: Page,
    lease: Option<(i64, Stream)>,
}

/// Where a client is in its list.
#[derive(Default)]
struct Page {
    from: Option<Bytes>,
    revision: i64,
}

/// A `RangeResponse` whose pairs are left as they came: taking them apart is no time of the server's.
#[derive(Message)]
struct Listed {
    #[prost(message, optional, tag = "1")]
    header: Option<pb::ResponseHeader>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    kvs: Vec<Bytes>,
    #[prost(bool, tag = "3")]
    more: bool,
}

impl Worker {
    pub(super) fn new(setting: Arc<Setting>, client: Client, number: u64) -> Self {
        let (own, page) = ([0; OWN as usize], Page::default());
        Worker { setting, client, number, own, updates: 0, created: None, page, lease: None }
    }

    /// Writes its share of what has to be there before a run.
    pub(super) async fn prepare(&mut self) -> Result<(), Failure> {
        match &self.setting.registry {
            Some(registry) => registry.fill(&mut self.client).await,
            None => Ok(()),
        }
    }

    /// Makes a request; answers what it was, and how many keys came back.
    pub(super) async fn work(&mut self, ticket: Ticket) -> (Operation, Result<u64, Failure>) {
        if let Some(registry) = &self.setting.registry {
            let (operation, written) = registry.write(&mut self.client, ticket).await;
            return (operation, written.map(|()| 0));
        }
        let operation = match self.setting.plan.workload {
            Workload::Put => Operation::Put,
            Workload::Create => Operation::Create,
            Workload::Update | Workload::Watch | Workload::Nodes => Operation::Update,
            Workload::Delete => Operation::Delete,
            Workload::Get => Operation::Get,
            Workload::List => Operation::List,
            Workload::Stream => Operation::Stream,
            Workload::Lease => Operation::KeepAlive,
            Workload::Kubernetes => pick(ticket.number),
        };
        match operation {
            Operation::Put | Operation::Event => (Operation::Put, self.put(ticket).await),
            Operation::Create => (operation, self.create(ticket).await.map(|_| 0)),
            Operation::Update => (operation, self.update(ticket).await),
            // There must be something to delete.
            Operation::Delete => match self.created.take() {
                Some((key, revision)) => (operation, self.delete(key, revision).await),
                None => {
                    let created = self.create(ticket).await;
                    (Operation::Create, created.map(|created| self.created = Some(created)).map(|()| 0))
                }
            },
            Operation::Get => (operation, self.get(ticket).await),
            Operation::List => (operation, self.list().await),
            Operation::Stream => (operation, self.stream().await),
            Operation::KeepAlive => (operation, self.keep_alive().await),
        }
    }

    async fn put(&mut self, ticket: Ticket) -> Result<u64, Failure> {
        let Setting { plan, keys, values, .. } = &*self.setting;
        let key = keys.old(scrambled(ticket.number) % plan.keys);
        let value = values.make(ticket.number, ticket.due);
        let request = pb::PutRequest { key, value, ..Default::default() };
        self.client.call::<pb::PutResponse>(Method::Put, &request).await.map(|_| 0)
    }

    async fn create(&mut self, ticket: Ticket) -> Result<(Bytes, i64), Failure> {
        let key = self.setting.keys.new_one(ticket.number);
        let value = self.setting.values.make(ticket.number, ticket.due);
        transaction::add(&mut self.client, key.clone(), value, 0).await.map(|revision| (key, revision))
    }

    /// All tries count as one request.
    async fn update(&mut self, ticket: Ticket) -> Result<u64, Failure> {
        let at = self.updates % OWN;
        self.updates += 1;
        let key = self.setting.keys.own(self.number, at);
        let value = self.setting.values.make(ticket.number, ticket.due);
        let own = &mut self.own[at as usize];
        *own = transaction::change(&mut self.client, key, *own, value).await?;
        Ok(0)
    }

    async fn delete(&mut self, key: Bytes, revision: i64) -> Result<u64, Failure> {
        let answer: pb::TxnResponse =
            self.client.call(Method::Txn, &transaction::delete(key, revision)).await?;
        match answer.succeeded {
            true => Ok(0),
            false => Err(Failure::Odd("the key to delete was modified by another client")),
        }
    }

    async fn get(&mut self, ticket: Ticket) -> Result<u64, Failure> {
        let Setting { plan, keys, .. } = &*self.setting;
        let key = keys.old(scrambled(ticket.number) % plan.keys);
        let request = pb::RangeRequest { key, serializable: plan.serializable, ..Default::default() };
        let answer: pb::RangeResponse = self.client.call(Method::Range, &request).await?;
        match answer.kvs.len() {
            0 => Err(Failure::Odd("a previously written key was not found")),
            found => Ok(found as u64),
        }
    }

    /// Reads the next page: all pages of a list are of the revision of the first.
    async fn list(&mut self) -> Result<u64, Failure> {
        let Setting { plan, keys, .. } = &*self.setting;
        let (first, range_end) = keys.all_old();
        let Page { from, revision } = std::mem::take(&mut self.page);
        let request = pb::RangeRequest {
            key: from.unwrap_or(first),
            range_end,
            limit: plan.limit as i64,
            revision,
            serializable: plan.serializable,
            ..Default::default()
        };
        let answer: Listed = self.client.call(Method::Range, &request).await?;
        let Some(last) = answer.kvs.last() else { return Err(Failure::Odd("a page contains no keys")) };
        let last =
            KeyValue::decode(last.clone()).map_err(|_| Failure::Odd("failed to decode a key-value pair"))?;
        if answer.more {
            let mut next = BytesMut::with_capacity(last.key.len() + 1);
            next.extend_from_slice(&last.key);
            next.put_u8(0);
            let header = answer.header.as_ref().map_or(0, |header| header.revision);
            let revision = if revision == 0 { header } else { revision };
            self.page = Page { from: Some(next.freeze()), revision };
        }
        Ok(answer.kvs.len() as u64)
    }

    /// Reads all keys in one call that is answered in pieces.
    async fn stream(&mut self) -> Result<u64, Failure> {
        let Setting { plan, keys, .. } = &*self.setting;
        let (key, range_end) = keys.all_old();
        let request =
            pb::RangeRequest { key, range_end, serializable: plan.serializable, ..Default::default() };
        let mut stream = self.client.stream(Method::RangeStream, &request).await?;
        let mut found = 0;
        while let Some(piece) = stream.next_within::<pb::RangeStreamResponse>(self.client.patience()).await? {
            found += piece.range_response.map_or(0, |range| range.kvs.len() as u64);
        }
        (found == plan.keys)
            .then_some(found)
            .ok_or(Failure::Odd("a stream returned different keys than were written"))
    }

    /// Renews its lease, on a stream that stays open.
    async fn keep_alive(&mut self) -> Result<u64, Failure> {
        let (id, mut stream) = match self.lease.take() {
            Some((id, mut stream)) => {
                stream.send(&pb::LeaseKeepAliveRequest { id })?;
                (id, stream)
            }
            None => {
                let request = pb::LeaseGrantRequest { ttl: LEASE_SECONDS, ..Default::default() };
                let granted: pb::LeaseGrantResponse = self.client.call(Method::LeaseGrant, &request).await?;
                let request = pb::LeaseKeepAliveRequest { id: granted.id };
                (granted.id, self.client.stream(Method::LeaseKeepAlive, &request).await?)
            }
        };
        match stream.next_within::<pb::LeaseKeepAliveResponse>(self.client.patience()).await? {
            Some(answer) if answer.ttl > 0 => {
                self.lease = Some((id, stream));
                Ok(0)
            }
            Some(_) => Err(Failure::Odd("a lease expired despite keep-alives")),
            None => Err(Failure::Odd("the server closed the stream")),
        }
    }
}
