//! Turns the keys of `coredns-custom` into server blocks. CoreDNS: each plugin's `setup.go`.

use std::net::IpAddr;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

use super::syntax::{self, Directive};
use super::{Block, Corefile, Forward, Hosts, Rewrite, Scope, Target, Template, ZoneFile, Zones};
use crate::cache::MAX_TTL;
use crate::custom::{Cause, Data, MAX_ENTRIES, Mistake, invalid, servers, unsupported};
use crate::forward::is_own;
use crate::{PORT, resolv_conf};

/// Where K3s mounts the ConfigMap.
const MOUNT: &str = "/etc/coredns/custom/";
const MAX_DIRECTIVES: usize = 5000;
const MAX_REGEXES: usize = 250;
/// What one takes compiled, and again as its cache.
const MAX_REGEX_BYTES: usize = 64 << 10;
/// Hosts and zone files, counted each time that one is named.
const MAX_FILE_BYTES: usize = 4 << 20;
/// As in CoreDNS.
const MAX_TARGETS: usize = 15;
const MAX_MISTAKES: usize = 1000;

pub(super) struct Parser<'a> {
    data: &'a Data,
    /// The cluster DNS addresses.
    own: &'a [IpAddr],
    /// The key that is being read.
    pub(super) key: &'a str,
    mistakes: Vec<Mistake>,
    directives: usize,
    regexes: usize,
    entries: usize,
    file_bytes: usize,
}

fn charge(used: &mut usize, more: usize, limit: usize, what: &'static str) -> Result<(), Cause> {
    *used = used.saturating_add(more);
    if *used > limit { Err(Cause::Limit(limit, what)) } else { Ok(()) }
}

impl Corefile {
    /// `own` are the cluster DNS addresses.
    pub(crate) fn parse(data: &Data, own: &[IpAddr]) -> (Corefile, Vec<Mistake>) {
        let mut corefile = Corefile::default();
        let mut parser = Parser {
            data,
            own,
            key: "",
            mistakes: Vec::new(),
            directives: 0,
            regexes: 0,
            entries: 0,
            file_bytes: 0,
        };
        let is_imported = |key: &str| key.ends_with(".override") || key.ends_with(".server");
        for (key, text) in data.iter().filter(|(key, _)| is_imported(key)) {
            parser.key = key;
            match syntax::parse(text) {
                Err((line, cause)) => parser.report(key, line, cause),
                Ok(lines) if key.ends_with(".server") => {
                    parser.each(&lines, |parser, server| parser.server(server, &mut corefile));
                }
                Ok(lines) => {
                    parser.each(&lines, |parser, line| parser.plugin(line, None, &mut corefile.overrides))
                }
            }
        }
        if !data.keys().any(|key| is_imported(key)) {
            parser.mistakes.extend(data.keys().cloned().map(Mistake::NotImported));
        }
        corefile.has_log =
            corefile.overrides.log.is_some() || corefile.servers.values().any(|block| block.log.is_some());
        (corefile, parser.mistakes)
    }
}

impl<'a> Parser<'a> {
    pub(super) fn report(&mut self, key: &str, line: usize, cause: Cause) {
        if self.mistakes.len() < MAX_MISTAKES {
            self.mistakes.push(Mistake::Line { key: key.to_owned(), line, cause });
        }
    }

    /// Reads each line; one that fails is reported and left out.
    pub(super) fn each(
        &mut self,
        lines: &[Directive],
        mut read: impl FnMut(&mut Self, &Directive) -> Result<(), Cause>,
    ) {
        for line in lines {
            if let Err(cause) = read(self, line) {
                self.report(self.key, line.line, cause);
            }
        }
    }

    pub(super) fn count_entries(&mut self, more: usize) -> Result<(), Cause> {
        charge(&mut self.entries, more, MAX_ENTRIES, "zones, hosts and records")
    }

    /// The key that a path in CoreDNS's pod stands for, and its text.
    pub(super) fn file(&mut self, path: &str) -> Result<(&'a str, &'a str), Cause> {
        let found = path.strip_prefix(MOUNT).and_then(|key| self.data.get_key_value(key));
        let (key, text) =
            found.ok_or_else(|| invalid(path, "/etc/coredns/custom/ and a key of this ConfigMap"))?;
        charge(&mut self.file_bytes, text.len(), MAX_FILE_BYTES, "bytes of files")?;
        Ok((key, text.trim_start_matches('\u{feff}')))
    }

    pub(super) fn regex(&mut self, pattern: &str) -> Result<Regex, Cause> {
        charge(&mut self.regexes, 1, MAX_REGEXES, "regular expressions")?;
        let mut builder = RegexBuilder::new(pattern);
        builder.unicode(false).size_limit(MAX_REGEX_BYTES).dfa_size_limit(MAX_REGEX_BYTES);
        builder.build().map_err(|error| match error {
            regex::Error::CompiledTooBig(limit) => {
                Cause::Limit(limit, "bytes in a compiled regular expression")
            }
            _ => invalid(pattern, "a regular expression"),
        })
    }

    fn server(&mut self, server: &Directive, corefile: &mut Corefile) -> Result<(), Cause> {
        let words = server.words();
        if words.first().is_some_and(|first| *first == "import" || first.starts_with('(')) {
            return Err(unsupported(&words));
        } else if server.block.is_empty() {
            return Err(Cause::Form("ZONE { PLUGIN... }"));
        }
        let mut names = Vec::new();
        for word in words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty()) {
            let zone = word.strip_prefix("dns://").unwrap_or(word);
            let has_other_port = zone
                .rsplit_once(':')
                .is_some_and(|(_, port)| port.parse().is_ok_and(|port: u16| port != PORT));
            let zones = match has_other_port || zone.contains("://") {
                true => Err(unsupported(&[word])),
                false => Zones::parse(&[zone], &Zones::default()),
            };
            match zones {
                Ok(zones) if zones.contains("") => self.report(self.key, server.line, Cause::RootZone),
                Ok(zones) if zones.0.iter().any(|zone| corefile.servers.contains_key(zone)) => {
                    self.report(self.key, server.line, Cause::Duplicate(word.to_owned()));
                }
                Ok(zones) => {
                    self.count_entries(zones.0.len())?;
                    names.extend_from_slice(&zones.0);
                }
                Err(cause) => self.report(self.key, server.line, cause),
            }
        }
        let (zones, mut block) = (Zones(names.into()), Block::default());
        self.each(&server.block, |parser, line| parser.plugin(line, Some(&zones), &mut block));
        let block = Arc::new(block);
        corefile.servers.extend(zones.0.iter().map(|zone| (zone.clone(), block.clone())));
        Ok(())
    }

    /// `server` has the block's zones, unless it is the default block.
    fn plugin(&mut self, line: &Directive, server: Option<&Zones>, block: &mut Block) -> Result<(), Cause> {
        charge(&mut self.directives, 1, MAX_DIRECTIVES, "directives")?;
        let (words, root) = (line.words(), Zones::root());
        let zones = server.unwrap_or(&root);
        let no_options =
            |parser: &mut Self| parser.each(&line.block, |_, option| Err(unsupported(&option.words())));
        match &words[..] {
            ["rewrite", ..] => block.rewrites.push(Rewrite::parse(self, line)?),
            ["template", rest @ ..] => block.templates.push(Template::parse(self, rest, &line.block, zones)?),
            ["hosts", rest @ ..] => {
                let mut hosts = Hosts::parse(self, rest, &line.block, zones)?;
                // It joins the default block's own, which falls through.
                if server.is_none() {
                    hosts.scope.set_fallthrough(&[])?;
                }
                block.hosts.push(hosts);
            }
            ["file", path, origins @ ..] => {
                let mut scope = Scope::parse(origins, zones)?;
                self.each(&line.block, |_, option| match &option.words()[..] {
                    ["fallthrough", zones @ ..] => scope.set_fallthrough(zones),
                    ["reload" | "upstream", ..] => Ok(()),
                    other => Err(unsupported(other)),
                });
                for origin in scope.zones.0.iter() {
                    block.files.push(ZoneFile::parse(self, path, origin, scope.fallthrough.clone())?);
                }
            }
            ["kubernetes", rest @ ..] => {
                let scope = block.kubernetes.insert(Scope::parse(rest, zones)?);
                self.each(&line.block, |_, option| match &option.words()[..] {
                    ["fallthrough", zones @ ..] => scope.set_fallthrough(zones),
                    ["pods", "insecure"] | ["ttl", "5"] => Ok(()),
                    other => Err(unsupported(other)),
                });
            }
            ["forward", from, to @ ..] if !to.is_empty() => {
                let from = Zones::parse(&[from], &root)?;
                let mut forward = Forward {
                    from,
                    except: Vec::new(),
                    to: self.target(to, server.is_some())?,
                    force_tcp: false,
                };
                self.each(&line.block, |_, option| {
                    match &option.words()[..] {
                        ["except", zones @ ..] => {
                            forward.except.push(Zones::parse(zones, &Zones::default())?)
                        }
                        ["force_tcp"] => forward.force_tcp = true,
                        ["policy", "sequential"] | ["prefer_udp"] | ["max_concurrent", "1000"] => {}
                        other => return Err(unsupported(other)),
                    }
                    Ok(())
                });
                block.forwards.push(forward);
            }
            ["forward", ..] => return Err(Cause::Form("forward FROM TO...")),
            ["file"] => return Err(Cause::Form("file PATH [ZONE...]")),
            ["log", rest @ ..] => {
                let (formats, names): (Vec<&str>, Vec<&str>) =
                    rest.iter().partition(|word| word.contains('{'));
                // A filter that is left out would log far more than was asked for.
                if let Some(filter) = line.block.iter().find(|option| option.words() != ["class", "all"]) {
                    return Err(unsupported(&[&["log"], &filter.words()[..]].concat()));
                }
                block.log = Some(Zones::parse(&names, &root)?);
                if !formats.is_empty() {
                    return Err(unsupported(&formats));
                }
            }
            // What the built-in DNS always does.
            ["errors" | "loop" | "cache" | "loadbalance"]
            | ["loadbalance", "round_robin"]
            | ["reload", ..] => no_options(self),
            ["cache", most] if most.parse().is_ok_and(|most: u32| most >= MAX_TTL) => no_options(self),
            other => return Err(unsupported(other)),
        }
        Ok(())
    }

    fn target(&mut self, words: &[&str], in_server: bool) -> Result<Target, Cause> {
        let (mut all, mut resolvers_at) = (Vec::new(), None);
        for word in words.iter().map(|word| word.strip_prefix("dns://").unwrap_or(word)) {
            match word {
                "/etc/resolv.conf" => resolvers_at = Some(all.len()),
                _ if word.contains("://") => return Err(unsupported(&[word])),
                _ if word.starts_with('/') => all.extend(resolv_conf::parse(self.file(word)?.1, &[]).servers),
                _ => all.extend_from_slice(&servers(&[], &[word], &[])?),
            }
        }
        // Loopback is that of CoreDNS's own pod.
        let own =
            all.iter().find(|to| is_own(**to, self.own) || (to.ip().is_loopback() && to.port() == PORT));
        match own {
            Some(_) if in_server => Ok(Target::DefaultBlock),
            Some(own) => Err(Cause::Loop(own.ip())),
            None if all.len() > MAX_TARGETS => Err(Cause::Limit(MAX_TARGETS, "servers")),
            None => Ok(Target::Servers(all.into(), resolvers_at)),
        }
    }
}
