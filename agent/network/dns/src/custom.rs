//! The ConfigMap `kube-system/skiff-dns`. Each key has one entry a line; a faulty line is left out.
//!
//! CoreDNS: `plugin/hosts`, `plugin/rewrite`, and server blocks with `forward`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use hickory_proto::rr::Name;
use ipnet::IpNet;

use crate::forward::{MAX_SERVERS, Servers, is_own};
use crate::{PORT, name};

/// Names, rewrites, stub domains and client CIDRs together.
pub(crate) const MAX_ENTRIES: usize = 20_000;
/// Characters of a word that a message repeats.
const MAX_QUOTED: usize = 80;

/// A ConfigMap's `data`.
pub(crate) type Data = BTreeMap<String, String>;

/// Adds the words of one line.
type AddLine<'a> = &'a dyn Fn(&mut Custom, &[&str]) -> Result<(), Cause>;

/// A line or a key that is ignored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Mistake {
    #[error("key {key}, line {line}: {cause}")]
    Line { key: String, line: usize, cause: Cause },
    #[error("key {0} is unknown; the keys are hosts, rewrites, stub-domains, upstreams and clients")]
    UnknownKey(String),
    #[error("key {0} is in binaryData, which is not read; save the file as UTF-8")]
    Binary(String),
    #[error("key {0} has no effect: it ends in neither .override nor .server")]
    NotImported(String),
}

/// What is wrong with a line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("expected {0}")]
    Form(&'static str),
    #[error("{word:?} is not {expected}")]
    Invalid { word: String, expected: &'static str },
    #[error("{0} has an entry already")]
    Duplicate(String),
    #[error("{0} is the cluster DNS address, so queries would loop")]
    Loop(IpAddr),
    #[error("{0} is the cluster domain")]
    ClusterDomain(String),
    #[error("more than {MAX_SERVERS} servers")]
    TooManyServers,
    #[error("the ConfigMap has more than {MAX_ENTRIES} entries; the rest is ignored")]
    TooManyEntries,
    #[error("more than {0} {1}")]
    Limit(usize, &'static str),
    #[error("unexpected {0}")]
    Unexpected(char),
    #[error("the root zone has the default server block; add to it with a key that ends in .override")]
    RootZone,
    #[error(
        "the built-in DNS does not implement {0:?}; to run CoreDNS, start the servers with --cluster-dns-provider=coredns"
    )]
    Unsupported(String),
}

/// The parsed ConfigMap.
#[derive(Default)]
pub(crate) struct Custom {
    hosts: Patterns<Vec<IpAddr>>,
    reverse: BTreeSet<(IpAddr, String)>,
    rewrites: Patterns<Pattern>,
    stub_domains: BTreeMap<String, Servers>,
    /// Empty where the node's resolvers count.
    pub(crate) upstreams: Servers,
    pub(crate) clients: Vec<IpNet>,
    entries: usize,
}

/// `name`, or `*.name` for all names below it.
struct Pattern {
    name: String,
    wildcard: bool,
}

struct Patterns<T> {
    exact: BTreeMap<String, T>,
    wildcards: BTreeMap<String, T>,
}

impl<T> Default for Patterns<T> {
    fn default() -> Self {
        Patterns { exact: BTreeMap::new(), wildcards: BTreeMap::new() }
    }
}

impl<T> Patterns<T> {
    fn table(&mut self, pattern: &Pattern) -> &mut BTreeMap<String, T> {
        if pattern.wildcard { &mut self.wildcards } else { &mut self.exact }
    }

    /// The most specific entry, and how many labels its `*` stands for. Only wildcards of at least
    /// `shortest` bytes count.
    fn get(&self, key: &str, shortest: usize) -> Option<(&T, usize)> {
        if let Some(exact) = self.exact.get(key) {
            return Some((exact, 0));
        } else if self.wildcards.is_empty() {
            return None;
        }
        let mut domains =
            name::suffixes(key).enumerate().skip(1).take_while(|(_, domain)| domain.len() >= shortest);
        domains.find_map(|(labels, domain)| Some((self.wildcards.get(domain)?, labels)))
    }
}

/// Lookups take `shortest`, the length of the cluster domain for a name in it and else 0, so that an entry
/// for `*.local` does not capture `cluster.local`.
impl Custom {
    /// `own` are the cluster DNS addresses.
    pub(crate) fn parse(data: &Data, domain: &str, own: &[IpAddr]) -> (Custom, Vec<Mistake>) {
        let (mut custom, mut mistakes) = (Custom::default(), Vec::new());
        for (key, text) in data {
            let add: AddLine = match &*key.to_ascii_lowercase() {
                "hosts" => &Custom::add_host,
                "rewrites" => &Custom::add_rewrite,
                "stub-domains" => &|custom, words| custom.add_stub_domain(words, domain, own),
                "upstreams" => &|custom, words| custom.add_upstreams(words, own),
                "clients" => &Custom::add_clients,
                _ => {
                    mistakes.push(Mistake::UnknownKey(key.clone()));
                    continue;
                }
            };
            for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
                let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
                if words.is_empty() {
                    continue;
                }
                if let Err(cause) = add(&mut custom, &words) {
                    let full = matches!(cause, Cause::TooManyEntries);
                    mistakes.push(Mistake::Line { key: key.clone(), line: index + 1, cause });
                    if full {
                        break;
                    }
                }
            }
        }
        (custom, mistakes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries == 0
    }

    pub(crate) fn host(&self, key: &str, shortest: usize) -> Option<&[IpAddr]> {
        self.hosts.get(key, shortest).map(|(addresses, _)| &**addresses)
    }

    pub(crate) fn hosts_at(&self, address: IpAddr) -> impl Iterator<Item = &str> {
        self.reverse
            .range((address, String::new())..)
            .map_while(move |(at, name)| (*at == address).then_some(&**name))
    }

    /// The name to look up instead; `Some(None)` if that is too long.
    pub(crate) fn rewrite(&self, asked: &Name, key: &str, shortest: usize) -> Option<Option<Name>> {
        let (to, labels) = self.rewrites.get(key, shortest)?;
        let kept = asked.iter().take(if to.wildcard { labels } else { 0 });
        Some(Name::from_labels(kept.chain(to.name.split('.').map(str::as_bytes))).ok())
    }

    /// The servers of the most specific stub domain.
    pub(crate) fn stub_domain(&self, key: &str, shortest: usize) -> Option<&Servers> {
        if self.stub_domains.is_empty() {
            return None;
        }
        let mut domains = name::suffixes(key).take_while(|domain| domain.len() >= shortest);
        domains.find_map(|domain| self.stub_domains.get(domain))
    }

    fn count(&mut self, entries: usize) -> Result<(), Cause> {
        self.entries += entries;
        if self.entries > MAX_ENTRIES { Err(Cause::TooManyEntries) } else { Ok(()) }
    }

    pub(crate) fn add_host(&mut self, words: &[&str]) -> Result<(), Cause> {
        let [address, names @ ..] = words else { return Ok(()) };
        let address: IpAddr = address.parse().map_err(|_| invalid(address, "an IP address"))?;
        if names.is_empty() {
            return Err(Cause::Form("ADDRESS NAME..."));
        }
        let patterns = names.iter().map(|word| pattern(word)).collect::<Result<Vec<_>, _>>()?;
        self.count(patterns.len())?;
        for pattern in patterns {
            if !pattern.wildcard {
                self.reverse.insert((address, pattern.name.clone()));
            }
            self.hosts.table(&pattern).entry(pattern.name).or_default().push(address);
        }
        Ok(())
    }

    fn add_rewrite(&mut self, words: &[&str]) -> Result<(), Cause> {
        let [word, to] = words else { return Err(Cause::Form("FROM TO")) };
        let (from, to) = (pattern(word)?, pattern(to)?);
        if to.wildcard && !from.wildcard {
            return Err(Cause::Form("a wildcard in FROM, since TO has one"));
        } else if self.rewrites.table(&from).contains_key(&from.name) {
            return Err(Cause::Duplicate((*word).to_owned()));
        }
        self.count(1)?;
        self.rewrites.table(&from).insert(from.name, to);
        Ok(())
    }

    fn add_stub_domain(&mut self, words: &[&str], cluster_domain: &str, own: &[IpAddr]) -> Result<(), Cause> {
        let [domain, _, ..] = words else { return Err(Cause::Form("DOMAIN SERVER...")) };
        let domain = name::normalize(domain).ok_or_else(|| invalid(domain, "a domain"))?;
        let servers = servers(&[], &words[1..], own)?;
        if domain == cluster_domain {
            return Err(Cause::ClusterDomain(domain));
        } else if self.stub_domains.contains_key(&domain) {
            return Err(Cause::Duplicate(domain));
        }
        self.count(1)?;
        self.stub_domains.insert(domain, servers);
        Ok(())
    }

    fn add_upstreams(&mut self, words: &[&str], own: &[IpAddr]) -> Result<(), Cause> {
        self.upstreams = servers(&self.upstreams, words, own)?;
        Ok(())
    }

    fn add_clients(&mut self, words: &[&str]) -> Result<(), Cause> {
        let cidr = |word: &&str| {
            word.parse()
                .or_else(|_| word.parse::<IpAddr>().map(IpNet::from))
                .map_err(|_| invalid(word, "a CIDR"))
        };
        let cidrs = words.iter().map(cidr).collect::<Result<Vec<_>, _>>()?;
        self.count(cidrs.len())?;
        self.clients.extend(cidrs);
        Ok(())
    }
}

pub(crate) fn unsupported(words: &[&str]) -> Cause {
    Cause::Unsupported(words.join(" ").chars().take(MAX_QUOTED).collect())
}

pub(crate) fn invalid(word: &str, expected: &'static str) -> Cause {
    Cause::Invalid { word: word.chars().take(MAX_QUOTED).collect(), expected }
}

fn pattern(word: &str) -> Result<Pattern, Cause> {
    let below = word.strip_prefix("*.");
    let name = name::normalize(below.unwrap_or(word)).ok_or_else(|| invalid(word, "a DNS name"))?;
    Ok(Pattern { name, wildcard: below.is_some() })
}

/// `known`, followed by the servers that `words` name.
pub(crate) fn servers(known: &[SocketAddr], words: &[&str], own: &[IpAddr]) -> Result<Servers, Cause> {
    if known.len() + words.len() > MAX_SERVERS {
        return Err(Cause::TooManyServers);
    }
    let server = |word: &&str| {
        let server = word.parse().or_else(|_| word.parse().map(|address| SocketAddr::new(address, PORT)));
        match server.ok().filter(|server| server.port() != 0) {
            Some(server) if is_own(server, own) => Err(Cause::Loop(server.ip())),
            Some(server) => Ok(server),
            None => Err(invalid(word, "an IP address with an optional port")),
        }
    };
    known.iter().copied().map(Ok).chain(words.iter().map(server)).collect()
}
