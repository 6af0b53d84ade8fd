//! CoreDNS: `plugin/hosts`.

use hickory_proto::rr::RecordType;

use super::parser::Parser;
use super::syntax::Directive;
use super::{Scope, Zones};
use crate::custom::{Cause, Custom, invalid};
use crate::name;
use crate::records::Records;
use crate::zone::{Found, Question};

const DEFAULT_TTL: u32 = 3600;

pub(super) struct Hosts {
    pub(super) scope: Scope,
    entries: Custom,
    /// Whether its file is K3s's `NodeHosts`.
    nodes: bool,
    reverse: bool,
    ttl: u32,
}

impl Hosts {
    pub(super) fn parse(
        parser: &mut Parser,
        words: &[&str],
        options: &[Directive],
        zones: &Zones,
    ) -> Result<Hosts, Cause> {
        let (path, words) = words.split_first().unwrap_or((&"", &[]));
        let (scope, nodes) = (Scope::parse(words, zones)?, *path == "/etc/coredns/NodeHosts");
        let mut hosts = Hosts { scope, entries: Custom::default(), nodes, reverse: true, ttl: DEFAULT_TTL };
        match parser.file(path) {
            Ok((key, text)) => {
                for (index, line) in text.lines().enumerate() {
                    let words: Vec<_> =
                        line.split('#').next().unwrap_or_default().split_whitespace().collect();
                    if let Err(cause) = hosts.add(parser, &words) {
                        parser.report(key, index + 1, cause);
                    }
                }
            }
            // Inline entries with zones need a file name before those, and any will do.
            Err(Cause::Invalid { .. }) => {}
            Err(cause) => return Err(cause),
        }
        parser.each(options, |parser, option| {
            match &option.words()[..] {
                ["fallthrough", zones @ ..] => hosts.scope.set_fallthrough(zones)?,
                ["ttl", ttl] => hosts.ttl = ttl.parse().map_err(|_| invalid(ttl, "a number of seconds"))?,
                ["no_reverse"] => hosts.reverse = false,
                ["reload", _] => {}
                entry => hosts.add(parser, entry)?,
            }
            Ok(())
        });
        if hosts.entries.is_empty() && !nodes && !path.is_empty() {
            parser.file(path)?;
        }
        Ok(hosts)
    }

    fn add(&mut self, parser: &mut Parser, words: &[&str]) -> Result<(), Cause> {
        parser.count_entries(words.len().saturating_sub(1))?;
        self.entries.add_host(words)
    }

    /// `None` passes the name on.
    pub(super) fn answer(&self, key: &str, question: &Question, records: &Records) -> Option<Found> {
        let mut found = if question.kind == RecordType::PTR {
            let address = name::reversed(key).filter(|_| self.reverse)?;
            let hosts =
                self.entries.hosts_at(address).chain(records.nodes_at(address).filter(|_| self.nodes));
            let names: Vec<_> = hosts.filter_map(|host| name::join(&[host])).collect();
            (!names.is_empty()).then(|| question.pointers(names))?
        } else {
            self.scope.zones.find(key)?;
            match self.entries.host(key, 0).or_else(|| records.node(key).filter(|_| self.nodes)) {
                Some(addresses) => question.addresses(addresses.iter().copied()),
                None => return self.scope.miss(key),
            }
        };
        if let Found::Records { answers, .. } = &mut found {
            answers.iter_mut().for_each(|record| record.ttl = self.ttl);
        }
        Some(found)
    }
}
