//! Decides who answers a name, and follows CNAMEs. CoreDNS: the plugin chain.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, broadcast};

use crate::corefile::{Corefile, Route};
use crate::custom::{Custom, Data};
use crate::forward::{Forwarder, Key, Servers, Upstream};
use crate::limit::Throttle;
use crate::records::{EntryKey, Records};
use crate::wire::{Answer, Request};
use crate::zone::{Found, Question, TTL, Zone};
use crate::{Config, InvalidDomain, name};

/// The longest chain of ExternalName Services.
const MAX_ALIASES: usize = 8;
/// Changes that wait for the serving process; beyond, it gets all records again.
const MAX_PENDING_CHANGES: usize = 1024;

pub(crate) struct Resolver {
    pub(crate) config: Config,
    pub(crate) zone: Zone,
    pub(crate) state: RwLock<State>,
    pub(crate) changes: broadcast::Sender<Change>,
    /// Held while the state is encoded. A writer that waited for its lock instead would block its thread, and every
    /// query behind it.
    pub(crate) encoding: Mutex<()>,
    pub(crate) probe_id: u64,
    /// A question that no other server has an answer to.
    pub(crate) probe: Query,
    forwarder: Forwarder,
    refusals: Throttle,
}

/// What changes while it serves.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) records: Records,
    pub(crate) config_maps: ConfigMaps,
    pub(crate) custom: Custom,
    pub(crate) corefile: Corefile,
    /// The node's resolvers.
    pub(crate) resolvers: Servers,
    pub(crate) lists: Lists,
}

/// The ConfigMaps, as written.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct ConfigMaps {
    pub(crate) skiff_dns: Data,
    pub(crate) coredns_custom: Data,
}

/// What has changed in the [`State`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    All,
    ConfigMaps,
    Entry(EntryKey),
}

/// Whether a name that the records lack is known not to exist.
#[derive(Clone, Copy, Default)]
pub(crate) enum Lists {
    #[default]
    Awaited,
    /// The saved copy stands in. It counts as whole from this time on, unless a server has answered by then.
    Saved(Instant),
    Whole,
}

impl Lists {
    pub(crate) fn whole_in(time: Option<Duration>) -> Lists {
        match time {
            None => Lists::Awaited,
            Some(time) if time.is_zero() => Lists::Whole,
            Some(time) => Lists::Saved(Instant::now() + time),
        }
    }

    pub(crate) fn until_whole(self) -> Option<Duration> {
        match self {
            Lists::Awaited => None,
            Lists::Saved(from) => Some(from.saturating_duration_since(Instant::now())),
            Lists::Whole => Some(Duration::ZERO),
        }
    }

    pub(crate) fn are_whole(self) -> bool {
        self.until_whole() == Some(Duration::ZERO)
    }
}

/// Whether an address is not routed on the Internet.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        // Carrier-grade NAT, benchmarking and class E, which VPNs and pod networks use.
        IpAddr::V4(address) => {
            address.is_private()
                || address.is_link_local()
                || matches!(address.octets(), [100, 64..=127, ..] | [198, 18..=19, ..] | [240..=254, ..])
        }
        IpAddr::V6(address) => address.is_unique_local() || address.is_unicast_link_local(),
    }
}

pub(crate) enum Resolution {
    Answered(Answer),
    /// To be given to [`Resolver::forward`].
    Pending(Box<Pending>),
}

/// A query that waits for an upstream server.
pub(crate) struct Pending {
    key: Key,
    /// What the client calls the name of `key`.
    owner: Name,
    /// The CNAMEs that led to it.
    aliases: Vec<Record>,
    lists_are_whole: bool,
}

/// Who answers one name.
enum Source<'a> {
    /// We do, with the owner of the SOA in a negative answer.
    Local(Found, &'a Name),
    Upstream(Upstream),
}

impl Resolver {
    pub(crate) fn new(config: Config) -> Result<Resolver, InvalidDomain> {
        Resolver::with_probe(config, rand::random())
    }

    pub(crate) fn with_probe(config: Config, probe_id: u64) -> Result<Resolver, InvalidDomain> {
        let probe = name::join(&[&format!("{probe_id:x}"), "invalid"]).unwrap_or_default();
        Ok(Resolver {
            changes: broadcast::Sender::new(MAX_PENDING_CHANGES),
            encoding: Mutex::default(),
            probe_id,
            probe: Query::query(probe, RecordType::NULL),
            zone: Zone::new(&config)?,
            config,
            state: RwLock::default(),
            forwarder: Forwarder::default(),
            refusals: Throttle::default(),
        })
    }

    pub(crate) fn replace_records(&self, mut records: Records, lists: Lists) {
        let mut state = self.state.write();
        // The old ones are freed after the lock is released.
        std::mem::swap(&mut state.records, &mut records);
        state.lists = lists;
    }

    /// CoreDNS: `plugin/log`.
    pub(crate) fn log(&self, client: IpAddr, request: &Request, answer: &Answer) {
        let corefile = &self.state.read().corefile;
        if corefile.has_log
            && let Ok(query) = request.query()
            && query.name != self.probe.name
            && corefile.logs(&name::key(&query.name), &self.zone)
        {
            tracing::info!(%client, name = %query.name.to_ascii(), kind = %query.query_type, rcode = ?answer.code, "DNS query");
        }
    }

    /// Whether a client is a pod, the node itself, or in the ConfigMap's `clients`, which default to private addresses.
    pub(crate) fn is_client(&self, client: IpAddr) -> bool {
        let Config { cluster_cidrs, node_ips, addresses, .. } = &self.config;
        cluster_cidrs.iter().any(|cidr| cidr.contains(&client))
            || client.is_loopback()
            || node_ips.contains(&client)
            || addresses.contains(&client)
            || match &self.state.read().custom.clients[..] {
                [] => self.config.any_client || is_private(client),
                listed => listed.iter().any(|cidr| cidr.contains(&client)),
            }
    }

    /// As [`Resolver::is_client`], and logs a refusal.
    pub(crate) fn serves(&self, client: IpAddr) -> bool {
        let served = self.is_client(client);
        if !served && self.refusals.allows() {
            tracing::warn!(
                %client,
                "refusing DNS queries from outside --cluster-cidr; to allow them, add the range to the key \
                 `clients` of the ConfigMap kube-system/skiff-dns"
            );
        }
        served
    }

    /// Answers from memory, if it can.
    pub(crate) fn resolve(&self, request: &Request) -> Resolution {
        let pending = match request.query().map(|query| self.walk(request, query)) {
            Ok(Resolution::Pending(pending)) => pending,
            Ok(answered) => return answered,
            Err(code) => return Resolution::Answered(Answer::error(code)),
        };
        match self.forwarder.cached(&pending.key) {
            Some(answer) => Resolution::Answered(pending.complete(answer)),
            None => Resolution::Pending(pending),
        }
    }

    pub(crate) async fn forward(&self, pending: Box<Pending>) -> Answer {
        let answer = self.forwarder.ask(&pending.key).await;
        pending.complete(answer)
    }

    fn walk(&self, request: &Request, query: &Query) -> Resolution {
        if query.query_type == self.probe.query_type && query.name == self.probe.name {
            return Resolution::Answered(Answer {
                answers: vec![self.zone.soa(&query.name)],
                ..Answer::default()
            });
        }
        let state = self.state.read();
        let (mut owner, mut aliases) = (query.name.clone(), Vec::new());
        while aliases.len() <= MAX_ALIASES {
            let mut key = name::key(&owner);
            let mut rewritten = match state.custom.rewrite(&owner, &key, self.zone.shortest_match(&key)) {
                Some(None) => break,
                rewritten => rewritten.flatten().inspect(|name| key = name::key(name)),
            };
            let question = Question { name: &owner, kind: query.query_type, room: request.room.into() };
            // The entries of skiff-dns come before those of coredns-custom.
            let shortest = self.zone.shortest_match(&key);
            let is_custom = state.custom.host(&key, shortest).is_some()
                || state.custom.stub_domain(&key, shortest).is_some();
            let (route, is_rewritten) = match is_custom {
                true => (Route::Default, false),
                false => state.corefile.route(&mut key, &question, &state, &self.zone),
            };
            if is_rewritten {
                let Some(name) = name::join(&[&key]) else { break };
                rewritten = Some(name);
            }
            let name = rewritten.as_ref().unwrap_or(&owner);
            let source = match route {
                Route::Local(found) => Source::Local(found, name),
                Route::Upstream(upstream) => Source::Upstream(upstream),
                Route::Default => self.lookup(&state, name, &key, &question),
            };
            let (found, apex) = match source {
                Source::Local(found, apex) => (found, apex),
                Source::Upstream(upstream) => {
                    let key = Key::new(upstream, name, query.query_type, request);
                    let lists_are_whole = state.lists.are_whole();
                    return Resolution::Pending(Box::new(Pending { key, owner, aliases, lists_are_whole }));
                }
            };
            let (code, mut answers, additionals) = match found {
                Found::Records { answers, additionals } => (ResponseCode::NoError, answers, additionals),
                Found::Missing => (ResponseCode::NXDomain, Vec::new(), Vec::new()),
                Found::Error(code) => return Resolution::Answered(Answer::error(code)),
                Found::Alias(target) => {
                    let alias = Record::from_rdata(owner.clone(), TTL, RData::CNAME(CNAME(target.clone())));
                    if !matches!(query.query_type, RecordType::CNAME | RecordType::ANY) {
                        aliases.push(alias);
                        owner = target;
                        continue;
                    }
                    (ResponseCode::NoError, vec![alias], Vec::new())
                }
            };
            if code == ResponseCode::NXDomain && !state.lists.are_whole() {
                break;
            }
            let apex = if rewritten.is_some() { &owner } else { apex };
            let authorities = if answers.is_empty() { vec![self.zone.soa(apex)] } else { Vec::new() };
            answers.splice(..0, aliases);
            let answer =
                Answer { code, authoritative: true, authentic: false, answers, authorities, additionals };
            return Resolution::Answered(answer);
        }
        Resolution::Answered(Answer::error(ResponseCode::ServFail))
    }

    fn lookup<'a>(&'a self, state: &'a State, name: &'a Name, key: &str, question: &Question) -> Source<'a> {
        let State { records, custom, resolvers, .. } = state;
        let (relative, shortest) = (name::below(key, &self.zone.domain), self.zone.shortest_match(key));
        let node = || records.node(key).filter(|_| relative.is_none());
        if let Some(addresses) = custom.host(key, shortest).or_else(node) {
            return Source::Local(question.addresses(addresses.iter().copied()), name);
        }
        let address = name::reversed(key);
        if let Some(address) = address {
            let hosts = custom.hosts_at(address).chain(records.nodes_at(address));
            let mut names: Vec<_> = hosts.filter_map(|host| name::join(&[host])).collect();
            if names.is_empty() {
                names = self.zone.names_of(records, address);
            }
            if !names.is_empty() {
                return Source::Local(question.pointers(names), name);
            }
        }
        if let Some(servers) = custom.stub_domain(key, shortest) {
            return Source::Upstream(servers.into());
        }
        if let Some(relative) = relative {
            return Source::Local(self.zone.lookup(records, relative, question), &self.zone.apex);
        }
        let mut ours = self.config.cluster_cidrs.iter().chain(&self.config.service_cidrs);
        match address {
            Some(address) if ours.any(|cidr| cidr.contains(&address)) => {
                Source::Local(Found::Missing, &self.zone.apex)
            }
            _ => {
                let default = if custom.upstreams.is_empty() { resolvers } else { &custom.upstreams };
                Source::Upstream(state.corefile.upstream(key, state).unwrap_or_else(|| default.into()))
            }
        }
    }
}

impl Pending {
    /// Makes the upstream server's answer the client's.
    fn complete(self, mut answer: Answer) -> Answer {
        // It may be the name of a node, or in the ConfigMap.
        let premature = answer.code == ResponseCode::NXDomain && !self.lists_are_whole;
        if premature || answer.code == ResponseCode::ServFail {
            return Answer::error(ResponseCode::ServFail);
        }
        if self.owner != self.key.name {
            answer.authentic = false;
            for record in answer.answers.iter_mut().filter(|record| record.name == self.key.name) {
                record.name = self.owner.clone();
            }
        }
        answer.authentic &= self.aliases.is_empty();
        answer.answers.splice(..0, self.aliases);
        answer
    }
}
