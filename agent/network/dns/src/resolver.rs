//! Decides who answers a name, and follows CNAMEs. CoreDNS: the plugin chain.

use std::net::IpAddr;
use std::time::Instant;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::CNAME;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::RwLock;

use crate::custom::{Custom, Data};
use crate::forward::{Forwarder, Key, Servers};
use crate::limit::Throttle;
use crate::records::Records;
use crate::wire::{Answer, Request};
use crate::zone::{Found, Question, TTL, Zone};
use crate::{Config, InvalidDomain, name};

/// The longest chain of ExternalName Services.
const MAX_ALIASES: usize = 8;

pub(crate) struct Resolver {
    pub(crate) config: Config,
    pub(crate) zone: Zone,
    pub(crate) state: RwLock<State>,
    /// A question that no other server has an answer to.
    pub(crate) probe: Query,
    forwarder: Forwarder,
    refusals: Throttle,
}

/// What changes while it serves.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) records: Records,
    /// The ConfigMap, as written and parsed.
    pub(crate) data: Data,
    pub(crate) custom: Custom,
    /// The node's resolvers.
    pub(crate) resolvers: Servers,
    pub(crate) lists: Lists,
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
    fn are_whole(self) -> bool {
        match self {
            Lists::Awaited => false,
            Lists::Saved(from) => Instant::now() >= from,
            Lists::Whole => true,
        }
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
    Upstream(&'a Servers),
}

impl Resolver {
    pub(crate) fn new(config: Config) -> Result<Resolver, InvalidDomain> {
        let probe = name::join(&[&format!("{:x}", rand::random::<u64>()), "invalid"]).unwrap_or_default();
        Ok(Resolver {
            probe: Query::query(probe, RecordType::NULL),
            zone: Zone::new(&config)?,
            config,
            state: RwLock::default(),
            forwarder: Forwarder::default(),
            refusals: Throttle::default(),
        })
    }

    /// Whether a client is a pod, the node itself, or allowed by the ConfigMap.
    pub(crate) fn serves(&self, client: IpAddr) -> bool {
        let Config { cluster_cidrs, node_ips, addresses, .. } = &self.config;
        let served = cluster_cidrs.iter().any(|cidr| cidr.contains(&client))
            || client.is_loopback()
            || node_ips.contains(&client)
            || addresses.contains(&client)
            || self.state.read().custom.clients.iter().any(|cidr| cidr.contains(&client));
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
            let rewritten = match state.custom.rewrite(&owner, &key, self.shortest_match(&key)) {
                Some(None) => break,
                rewritten => rewritten.flatten().inspect(|name| key = name::key(name)),
            };
            let question = Question { name: &owner, kind: query.query_type, room: request.room.into() };
            let name = rewritten.as_ref().unwrap_or(&owner);
            let (found, apex) = match self.lookup(&state, name, &key, &question) {
                Source::Local(found, apex) => (found, apex),
                Source::Upstream(servers) => {
                    let key = Key::new(servers.clone(), name, query.query_type, request);
                    let lists_are_whole = state.lists.are_whole();
                    return Resolution::Pending(Box::new(Pending { key, owner, aliases, lists_are_whole }));
                }
            };
            let (code, mut answers, additionals) = match found {
                Found::Records { answers, additionals } => (ResponseCode::NoError, answers, additionals),
                Found::Missing => (ResponseCode::NXDomain, Vec::new(), Vec::new()),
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

    /// Within the cluster domain, the ConfigMap's entries for a domain above it do not count.
    fn shortest_match(&self, key: &str) -> usize {
        name::below(key, &self.zone.domain).map_or(0, |_| self.zone.domain.len())
    }

    fn lookup<'a>(&'a self, state: &'a State, name: &'a Name, key: &str, question: &Question) -> Source<'a> {
        let State { records, custom, resolvers, .. } = state;
        let (relative, shortest) = (name::below(key, &self.zone.domain), self.shortest_match(key));
        let node = || records.node(key).filter(|_| relative.is_none());
        if let Some(addresses) = custom.host(key, shortest).or_else(node) {
            return Source::Local(question.addresses(addresses.iter().copied()), name);
        }
        let reverse = key.ends_with(".arpa").then(|| name.parse_arpa_name().ok()).flatten();
        let address =
            reverse.filter(|cidr| cidr.prefix_len() == cidr.max_prefix_len()).map(|cidr| cidr.addr());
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
            return Source::Upstream(servers);
        }
        if let Some(relative) = relative {
            return Source::Local(self.zone.lookup(records, relative, question), &self.zone.apex);
        }
        let mut ours = self.config.cluster_cidrs.iter().chain(&self.config.service_cidrs);
        match address {
            Some(address) if ours.any(|cidr| cidr.contains(&address)) => {
                Source::Local(Found::Missing, &self.zone.apex)
            }
            _ if custom.upstreams.is_empty() => Source::Upstream(resolvers),
            _ => Source::Upstream(&custom.upstreams),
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
