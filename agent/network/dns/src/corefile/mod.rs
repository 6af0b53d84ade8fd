//! The ConfigMap `kube-system/coredns-custom`: the part of CoreDNS's configuration that the built-in DNS implements.
//!
//! ```text
//! syntax, parser       the keys `*.override` and `*.server`; what is faulty or not implemented is left out
//! rewrite, template    those plugins
//! hosts, zone_file     the plugins `hosts` and `file`
//! ```
//!
//! Upstream: the imports in K3s's `manifests/coredns.yaml`, and the order of CoreDNS's `plugin.cfg`.

mod hosts;
mod parser;
mod rewrite;
mod syntax;
mod template;
mod zone_file;

use std::collections::BTreeMap;
use std::sync::Arc;

use hickory_proto::op::ResponseCode;
use ipnet::IpNet;

use self::hosts::Hosts;
use self::rewrite::Rewrite;
use self::template::Template;
use self::zone_file::ZoneFile;
use crate::custom::{Cause, invalid};
use crate::forward::{Servers, Upstream};
use crate::name;
use crate::resolver::State;
use crate::zone::{Found, Question, Zone};

#[derive(Default)]
pub(crate) struct Corefile {
    /// What is added to the default server block.
    overrides: Block,
    /// The other server blocks, by zone.
    servers: BTreeMap<String, Arc<Block>>,
    /// Whether any block has the plugin `log`.
    pub(crate) has_log: bool,
}

#[derive(Default)]
struct Block {
    log: Option<Zones>,
    rewrites: Vec<Rewrite>,
    templates: Vec<Template>,
    hosts: Vec<Hosts>,
    kubernetes: Option<Scope>,
    files: Vec<ZoneFile>,
    forwards: Vec<Forward>,
}

/// The keys of zones; the root's is empty.
#[derive(Clone, Default)]
struct Zones(Arc<[String]>);

/// The names that a plugin is asked for, and those that it passes on when it does not have them.
struct Scope {
    zones: Zones,
    fallthrough: Zones,
}

struct Forward {
    from: Zones,
    except: Vec<Zones>,
    to: Target,
    force_tcp: bool,
}

enum Target {
    /// With the position of `/etc/resolv.conf` among them.
    Servers(Servers, Option<usize>),
    /// The cluster DNS itself.
    DefaultBlock,
}

/// Who answers a name.
pub(crate) enum Route {
    Local(Found),
    Upstream(Upstream),
    /// The cluster's records, and then [`Corefile::upstream`].
    Default,
}

impl Zones {
    /// `default` stands for an empty list. A CIDR stands for its reverse zones.
    fn parse(words: &[&str], default: &Zones) -> Result<Zones, Cause> {
        const MAX_ZONES: usize = 1000;
        let mut zones = Vec::new();
        for word in words {
            let zone = word.strip_suffix(":53").unwrap_or(word);
            match zone.parse::<IpNet>() {
                Ok(cidr) => zones.extend(name::reverse_zones(cidr)),
                Err(_) if zone == "." => zones.push(String::new()),
                Err(_) => zones.push(name::normalize(zone).ok_or_else(|| invalid(word, "a zone"))?),
            }
            if zones.len() > MAX_ZONES {
                return Err(Cause::Limit(MAX_ZONES, "zones in a list"));
            }
        }
        Ok(if zones.is_empty() { default.clone() } else { Zones(zones.into()) })
    }

    fn root() -> Zones {
        Zones([String::new()].into())
    }

    /// The most specific one that a name is in.
    fn find(&self, key: &str) -> Option<&str> {
        let zones = self.0.iter().filter(|zone| zone.is_empty() || name::below(key, zone).is_some());
        zones.map(String::as_str).max_by_key(|zone| zone.len())
    }

    fn contains(&self, key: &str) -> bool {
        self.find(key).is_some()
    }
}

impl Scope {
    fn parse(words: &[&str], block: &Zones) -> Result<Scope, Cause> {
        Ok(Scope { zones: Zones::parse(words, block)?, fallthrough: Zones::default() })
    }

    fn set_fallthrough(&mut self, words: &[&str]) -> Result<(), Cause> {
        Zones::parse(words, &Zones::root()).map(|zones| self.fallthrough = zones)
    }

    /// The outcome for a name that the plugin does not have.
    fn miss(&self, key: &str) -> Option<Found> {
        (!self.fallthrough.contains(key)).then_some(Found::Error(ResponseCode::ServFail))
    }
}

impl Corefile {
    fn server(&self, key: &str, zone: &Zone) -> Option<&Block> {
        if self.servers.is_empty() {
            return None;
        }
        let shortest = zone.shortest_match(key);
        let mut zones = name::suffixes(key).take_while(|zone| zone.len() >= shortest);
        zones.find_map(|zone| self.servers.get(zone)).map(|block| &**block)
    }

    pub(crate) fn logs(&self, key: &str, zone: &Zone) -> bool {
        self.server(key, zone)
            .unwrap_or(&self.overrides)
            .log
            .as_ref()
            .is_some_and(|zones| zones.contains(key))
    }

    /// Rewrites `key`, and says whether it did.
    pub(crate) fn route(
        &self,
        key: &mut String,
        question: &Question,
        state: &State,
        zone: &Zone,
    ) -> (Route, bool) {
        let mut rewritten = false;
        if let Some(block) = self.server(key, zone) {
            rewritten = rewrite::apply(&block.rewrites, key);
            let local = block.answer(key, question, state, zone).map(Route::Local);
            match local.or_else(|| block.forward(key, state)) {
                Some(Route::Default) => {}
                route => {
                    return (route.unwrap_or(Route::Local(Found::Error(ResponseCode::ServFail))), rewritten);
                }
            }
        }
        rewritten |= rewrite::apply(&self.overrides.rewrites, key);
        (self.overrides.answer(key, question, state, zone).map_or(Route::Default, Route::Local), rewritten)
    }

    /// Where the default block forwards a name, if an override says so.
    pub(crate) fn upstream(&self, key: &str, state: &State) -> Option<Upstream> {
        match self.overrides.forward(key, state)? {
            Route::Upstream(upstream) => Some(upstream),
            _ => None,
        }
    }
}

impl Block {
    fn answer(&self, key: &str, question: &Question, state: &State, zone: &Zone) -> Option<Found> {
        let kubernetes = || {
            let scope = self.kubernetes.as_ref()?;
            let domain = scope.zones.find(key)?;
            let found = match name::reversed(key) {
                Some(address) => question.pointers(zone.names_of(&state.records, address)),
                None => zone.lookup(&state.records, name::below(key, domain).unwrap_or(key), question),
            };
            (!matches!(found, Found::Missing) || !scope.fallthrough.contains(key)).then_some(found)
        };
        let template = self.templates.iter().find_map(|template| template.answer(key, question));
        template
            .or_else(|| self.hosts.iter().find_map(|hosts| hosts.answer(key, question, &state.records)))
            .or_else(kubernetes)
            .or_else(|| self.files.iter().find_map(|file| file.answer(key, question)))
    }

    fn forward(&self, key: &str, state: &State) -> Option<Route> {
        let applies = |forward: &&Forward| {
            forward.from.contains(key) && !forward.except.iter().any(|zones| zones.contains(key))
        };
        let Forward { to, force_tcp, .. } = self.forwards.iter().find(applies)?;
        let servers = match to {
            Target::Servers(servers, None) => servers.clone(),
            Target::Servers(servers, Some(at)) => {
                [&servers[..*at], &state.resolvers, &servers[*at..]].concat().into()
            }
            Target::DefaultBlock => return Some(Route::Default),
        };
        Some(Route::Upstream(Upstream { servers, force_tcp: *force_tcp }))
    }
}
