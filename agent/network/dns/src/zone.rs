//! The names of the cluster domain, by Kubernetes' DNS-based service discovery specification.
//!
//! CoreDNS: `plugin/kubernetes` with `pods insecure`, and `plugin/loadbalance`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use rand::seq::SliceRandom;

use crate::records::{Endpoint, Port, Records, Service};
use crate::{Config, InvalidDomain, name};

/// Seconds for which a client may keep one of our own answers, negative ones too.
pub(crate) const TTL: u32 = 5;
/// The version of the specification.
const SCHEMA_VERSION: &str = "1.1.0";
/// The fewest bytes that an address record and one of our SRV records take in a response.
const ADDRESS_BYTES: usize = 16;
const SRV_BYTES: usize = 30;
/// An answer is chosen from twice as many addresses or targets as can fit, and from at least so many. So the size of
/// the response bounds what a query allocates.
const MIN_CANDIDATES: usize = 1024;
/// The names of one address.
const MAX_POINTERS: usize = 256;

/// What is asked.
pub(crate) struct Question<'a> {
    /// The owner of the answer's records.
    pub(crate) name: &'a Name,
    pub(crate) kind: RecordType,
    /// The size limit of the response. Records beyond the first one that cannot fit are not made.
    pub(crate) room: usize,
}

/// What a table has for a name.
pub(crate) enum Found {
    /// The name exists; it may have no answers of the type.
    Records {
        answers: Vec<Record>,
        additionals: Vec<Record>,
    },
    /// The target of its CNAME.
    Alias(Name),
    Missing,
    Error(ResponseCode),
}

const NO_DATA: Found = Found::Records { answers: Vec::new(), additionals: Vec::new() };

impl Question<'_> {
    /// More records than fit.
    pub(crate) fn most_records(&self) -> usize {
        self.room / ADDRESS_BYTES + 1
    }

    fn most_candidates(&self) -> usize {
        (2 * self.most_records()).max(MIN_CANDIDATES)
    }

    pub(crate) fn wants(&self, kind: RecordType) -> bool {
        self.kind == kind || self.kind == RecordType::ANY
    }

    /// The answer of a name with this data.
    fn answer(&self, data: impl IntoIterator<Item = RData>) -> Found {
        let wanted = data.into_iter().filter(|data| self.wants(data.record_type()));
        let records = wanted.map(|data| Record::from_rdata(self.name.clone(), TTL, data));
        Found::Records { answers: records.take(self.most_records()).collect(), additionals: Vec::new() }
    }

    /// The answer of a name with these addresses, in random order.
    pub(crate) fn addresses(&self, addresses: impl IntoIterator<Item = IpAddr>) -> Found {
        let kind = |address: &IpAddr| if address.is_ipv4() { RecordType::A } else { RecordType::AAAA };
        let mut addresses: Vec<_> = addresses
            .into_iter()
            .filter(|address| self.wants(kind(address)))
            .take(self.most_candidates())
            .collect();
        if addresses.len() > 1 {
            addresses.sort_unstable();
            addresses.dedup();
            addresses.shuffle(&mut rand::rng());
        }
        self.answer(addresses.into_iter().map(RData::from))
    }

    /// The answer of an address with these names.
    pub(crate) fn pointers(&self, names: Vec<Name>) -> Found {
        if names.is_empty() {
            Found::Missing
        } else {
            self.answer(names.into_iter().map(|name| RData::PTR(PTR(name))))
        }
    }
}

/// The part of the cluster domain that never changes.
pub(crate) struct Zone {
    pub(crate) domain: String,
    pub(crate) apex: Name,
    soa: SOA,
    /// The name server's.
    addresses: Vec<IpAddr>,
}

impl Zone {
    pub(crate) fn new(config: &Config) -> Result<Zone, InvalidDomain> {
        let zone = || {
            let domain = name::normalize(&config.domain)?;
            let (server, mailbox) =
                (name::join(&["ns.dns", &domain])?, name::join(&["hostmaster", &domain])?);
            Some(Zone {
                apex: name::join(&[&domain])?,
                // The zone is never transferred, so nobody compares serials.
                soa: SOA::new(server, mailbox, 1, 7200, 1800, 86400, TTL),
                addresses: config.addresses.clone(),
                domain,
            })
        };
        zone().ok_or_else(|| InvalidDomain(config.domain.clone()))
    }

    /// Within the cluster domain, the ConfigMaps' entries for a domain above it do not count.
    pub(crate) fn shortest_match(&self, key: &str) -> usize {
        name::below(key, &self.domain).map_or(0, |_| self.domain.len())
    }

    /// The SOA record of a negative answer.
    pub(crate) fn soa(&self, owner: &Name) -> Record {
        Record::from_rdata(owner.clone(), TTL, RData::SOA(self.soa.clone()))
    }

    /// Looks up the part of a name that comes before the cluster domain.
    pub(crate) fn lookup(&self, records: &Records, relative: &str, question: &Question) -> Found {
        match relative.rsplit_once('.').unwrap_or(("", relative)) {
            ("", "") => {
                let data = [RData::SOA(self.soa.clone()), RData::NS(NS(self.soa.mname.clone()))];
                let mut found = question.answer(data);
                if let (RecordType::NS, Found::Records { additionals, .. }) = (question.kind, &mut found) {
                    additionals.extend(self.addresses.iter().map(|address| glue(&self.soa.mname, *address)));
                }
                found
            }
            ("", "svc" | "pod" | "dns") => NO_DATA,
            ("", "dns-version") => question.answer(TXT::try_from(SCHEMA_VERSION.to_owned()).map(RData::TXT)),
            ("ns", "dns") => question.addresses(self.addresses.iter().copied()),
            (rest, "pod") => match rest.split_once('.') {
                None => NO_DATA,
                Some((_, namespace)) if namespace.contains('.') => Found::Missing,
                Some((pod, _)) => {
                    name::undashed(pod).map_or(Found::Missing, |address| question.addresses([address]))
                }
            },
            (rest, "svc") => self.below_svc(records, rest, question),
            _ => Found::Missing,
        }
    }

    fn below_svc(&self, records: &Records, relative: &str, question: &Question) -> Found {
        let (prefix, key) = match relative.rmatch_indices('.').nth(1) {
            Some((dot, _)) => (&relative[..dot], &relative[dot + 1..]),
            None => ("", relative),
        };
        let Some(service) = records.service(key) else {
            return if records.has_namespace(relative) { NO_DATA } else { Found::Missing };
        };
        if let Some(target) = &service.external_name {
            return match target.parse() {
                _ if !prefix.is_empty() => Found::Missing,
                Ok(address) => question.addresses([address]),
                Err(_) => name::join(&[target]).map_or(Found::Missing, Found::Alias),
            };
        }
        let most = question.most_candidates();
        if let Some(rest) = prefix.strip_prefix('_') {
            let (port_name, protocol) =
                rest.split_once("._").map_or((None, rest), |(name, rest)| (Some(name), rest));
            let matches = |port: &Port| {
                *port.protocol == *protocol
                    && !port.name.is_empty()
                    && port_name.is_none_or(|name| *port.name == *name)
            };
            let targets = targets(key, service, records.endpoints(key), matches, most);
            return match port_name {
                _ if targets.is_empty() => Found::Missing,
                Some(_) if question.wants(RecordType::SRV) => self.srv(targets, question),
                _ => NO_DATA,
            };
        }
        if prefix.is_empty() && !service.cluster_ips.is_empty() && question.kind != RecordType::SRV {
            return question.addresses(service.cluster_ips.iter().copied());
        }
        let address = name::undashed(prefix);
        let named = |endpoint: &Endpoint| {
            endpoint.hostname.as_deref() == Some(prefix) || Some(endpoint.address) == address
        };
        let mut endpoints =
            records.endpoints(key).filter(|(endpoint, _)| prefix.is_empty() || named(endpoint)).peekable();
        match question.kind {
            RecordType::SRV if prefix.is_empty() && !service.cluster_ips.is_empty() => {
                self.srv(targets(key, service, endpoints, |_| true, most), question)
            }
            _ if endpoints.peek().is_none() => Found::Missing,
            RecordType::SRV => self.srv(endpoint_targets(key, endpoints, |_| true, most), question),
            _ => question.addresses(endpoints.map(|(endpoint, _)| endpoint.address)),
        }
    }

    fn srv(&self, targets: Targets, question: &Question) -> Found {
        let count: usize = targets.values().map(|target| target.ports.len()).sum();
        let weight = (100 / count.max(1)).max(1) as u16;
        let (mut answers, mut additionals) = (Vec::new(), Vec::new());
        for (relative, Target { ports, addresses }) in targets {
            if answers.len() > question.room / SRV_BYTES {
                break;
            }
            let Some(target) = name::join(&[&relative, "svc", &self.domain]) else { continue };
            let data = ports.into_iter().map(|port| RData::SRV(SRV::new(0, weight, port, target.clone())));
            answers.extend(data.map(|data| Record::from_rdata(question.name.clone(), TTL, data)));
            additionals.extend(addresses.into_iter().map(|address| glue(&target, address)));
        }
        Found::Records { answers, additionals }
    }

    /// The names of a cluster IP, or else of an endpoint. An endpoint that has a hostname goes by that alone.
    pub(crate) fn names_of(&self, records: &Records, address: IpAddr) -> Vec<Name> {
        let [mut services, mut hostnames, mut dashed] = [const { BTreeSet::new() }; 3];
        for key in records.services_at(address) {
            if records.service(key).is_some_and(|service| service.cluster_ips.contains(&address)) {
                services.insert(key.to_owned());
            }
            for (endpoint, _) in records.endpoints(key).filter(|(endpoint, _)| endpoint.address == address) {
                let names = if endpoint.hostname.is_some() { &mut hostnames } else { &mut dashed };
                if names.len() < MAX_POINTERS {
                    names.insert(format!("{}.{key}", endpoint.label()));
                }
            }
        }
        let names = [services, hostnames, dashed].into_iter().find(|names| !names.is_empty());
        names.iter().flatten().filter_map(|relative| name::join(&[relative, "svc", &self.domain])).collect()
    }
}

fn glue(name: &Name, address: IpAddr) -> Record {
    Record::from_rdata(name.clone(), TTL, address.into())
}

/// The targets of SRV records, by their names before `svc`.
type Targets = BTreeMap<String, Target>;

#[derive(Default)]
struct Target {
    ports: BTreeSet<u16>,
    addresses: BTreeSet<IpAddr>,
}

/// The Service itself, or the endpoints of a headless one.
fn targets<'a>(
    key: &str,
    service: &Service,
    endpoints: impl Iterator<Item = (&'a Endpoint, &'a [Port])>,
    matches: impl Fn(&Port) -> bool,
    most: usize,
) -> Targets {
    if service.cluster_ips.is_empty() {
        return endpoint_targets(key, endpoints, matches, most);
    }
    let ports: BTreeSet<_> =
        service.ports.iter().filter(|port| matches(port)).map(|port| port.number).take(most).collect();
    let target = Target { ports, addresses: service.cluster_ips.iter().copied().collect() };
    (!target.ports.is_empty()).then(|| (key.to_owned(), target)).into_iter().collect()
}

fn endpoint_targets<'a>(
    key: &str,
    endpoints: impl Iterator<Item = (&'a Endpoint, &'a [Port])>,
    matches: impl Fn(&Port) -> bool,
    mut most: usize,
) -> Targets {
    let mut targets = Targets::new();
    // The endpoints of a slice share its ports, which are searched once.
    let (mut searched, mut numbers): (&[Port], Vec<u16>) = (&[], Vec::new());
    for (endpoint, ports) in endpoints {
        if !std::ptr::eq(searched, ports) {
            (searched, numbers) =
                (ports, ports.iter().filter(|port| matches(port)).map(|port| port.number).collect());
        }
        if most == 0 {
            break;
        } else if !numbers.is_empty() {
            let target = targets.entry(format!("{}.{key}", endpoint.label())).or_default();
            target.ports.extend(numbers.iter().take(most));
            target.addresses.insert(endpoint.address);
            most = most.saturating_sub(numbers.len());
        }
    }
    targets
}
