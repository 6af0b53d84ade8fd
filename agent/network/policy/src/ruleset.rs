//! The content of an nftables table, and the transaction that turns one into another.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// A set, or a verdict map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Set {
    pub(crate) kind: String,
    /// As `nft --numeric` lists them.
    pub(crate) elements: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chain {
    /// The type, hook and policy of a base chain.
    pub(crate) hook: Option<String>,
    pub(crate) rules: Vec<String>,
}

/// An empty one stands for no table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ruleset {
    pub(crate) sets: BTreeMap<String, Arc<Set>>,
    pub(crate) chains: BTreeMap<String, Chain>,
}

impl Ruleset {
    pub(crate) fn is_empty(&self) -> bool {
        self.sets.is_empty() && self.chains.is_empty()
    }

    pub(crate) fn add_chain(&mut self, name: String, rules: Vec<String>) {
        self.chains.insert(name, Chain { hook: None, rules });
    }

    pub(crate) fn extend(&mut self, other: &Ruleset) {
        self.sets.extend(other.sets.clone());
        self.chains.extend(other.chains.clone());
    }

    /// The number of rules, where a jump also counts those of its target.
    pub(crate) fn rules_with_jumps(&self) -> usize {
        let target = |rule: &str| self.chains.get(rule.rsplit_once("jump ")?.1);
        let rules = self.chains.values().flat_map(|chain| &chain.rules);
        rules.map(|rule| 1 + target(rule).map_or(0, |chain| chain.rules.len())).sum()
    }

    /// Whether an address is isolated, or has rights as a pod.
    pub(crate) fn mentions(&self, address: IpAddr) -> bool {
        let text = address.to_string();
        let mut elements = self.sets.values().flat_map(|set| &set.elements);
        elements.any(|element| element.split(' ').next() == Some(&text))
    }

    /// Whether a listing shows this ruleset. nft rewords rules, so they are only counted.
    pub(crate) fn is_listed_as(&self, listed: &Ruleset) -> bool {
        fn shape(ruleset: &Ruleset) -> impl Iterator<Item = (&String, &Option<String>, usize)> {
            ruleset.chains.iter().map(|(name, chain)| (name, &chain.hook, chain.rules.len()))
        }
        self.sets == listed.sets && shape(self).eq(shape(listed))
    }

    /// The commands that make this of `old`, in a table that is named with its family.
    pub(crate) fn script_from(&self, old: &Ruleset, table: &str) -> String {
        let mut lines = vec![format!("add table {table}")];
        let noun = |set: &Set| if set.kind.contains(':') { "map" } else { "set" };
        for (name, set) in &self.sets {
            if old.sets.get(name).is_none_or(|old| old.kind != set.kind) {
                lines.push(format!("add {} {table} {name} {{ type {}; }}", noun(set), set.kind));
            }
        }
        for (name, chain) in &self.chains {
            if old.chains.get(name).is_none_or(|old| old.hook != chain.hook) {
                let hook = chain.hook.as_ref().map(|hook| format!(" {{ {hook} }}")).unwrap_or_default();
                lines.push(format!("add chain {table} {name}{hook}"));
            }
        }
        for (name, _) in old.chains.iter().filter(|(name, chain)| self.chains.get(*name) != Some(chain)) {
            lines.push(format!("flush chain {table} {name}"));
        }
        for (name, chain) in self.chains.iter().filter(|(name, chain)| old.chains.get(*name) != Some(chain)) {
            lines.extend(chain.rules.iter().map(|rule| format!("add rule {table} {name} {rule}")));
        }
        let none = BTreeSet::new();
        for (name, set) in &self.sets {
            let before = old.sets.get(name).map_or(&none, |old| &old.elements);
            for (verb, these, without) in [("delete", before, &set.elements), ("add", &set.elements, before)]
            {
                let elements: Vec<&str> = these.difference(without).map(String::as_str).collect();
                if !elements.is_empty() {
                    lines.push(format!("{verb} element {table} {name} {{ {} }}", elements.join(", ")));
                }
            }
        }
        for (name, set) in old.sets.iter().filter(|(name, _)| !self.sets.contains_key(*name)) {
            lines.push(format!("delete {} {table} {name}", noun(set)));
        }
        for name in old.chains.keys().filter(|name| !self.chains.contains_key(*name)) {
            lines.push(format!("delete chain {table} {name}"));
        }
        lines.join("\n") + "\n"
    }

    /// Reads what `nft --numeric --stateless list table` prints; `None` for a table that is not one of ours,
    /// such as a dormant or empty one.
    pub(crate) fn parse(listing: &str) -> Option<Ruleset> {
        let mut ruleset = Ruleset::default();
        let mut lines = listing.lines().skip_while(|line| !line.starts_with("table ")).skip(1);
        while let Some(line) = lines.next().filter(|line| *line != "}") {
            let words: Vec<&str> = line.split_whitespace().collect();
            let body = lines.by_ref().take_while(|line| *line != "\t}").map(str::trim);
            match words[..] {
                [] => {}
                ["chain", name, "{"] => {
                    let mut body = body.map(str::to_owned).peekable();
                    let hook = body.next_if(|line| line.starts_with("type "));
                    ruleset.chains.insert(name.to_owned(), Chain { hook, rules: body.collect() });
                }
                ["set" | "map", name, "{"] => {
                    ruleset.sets.insert(name.to_owned(), Arc::new(parse_set(body)?));
                }
                _ => return None,
            }
        }
        (!ruleset.is_empty()).then_some(ruleset)
    }
}

fn parse_set<'a>(mut lines: impl Iterator<Item = &'a str>) -> Option<Set> {
    let kind = lines.next()?.strip_prefix("type ")?.to_owned();
    let rest: String = lines.collect();
    let elements = match rest.split_once("elements = {") {
        Some((_, elements)) => {
            elements.trim_end_matches('}').split(',').map(|e| e.trim().to_owned()).collect()
        }
        None => BTreeSet::new(),
    };
    Some(Set { kind, elements })
}
