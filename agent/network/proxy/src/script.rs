//! Writes a transaction in nft's text form. Upstream: `knftables.Transaction`.

use std::collections::BTreeSet;
use std::fmt::{self, Write};

use skiff_nftables::Family;

use crate::dialect::Dialect;
use crate::inventory::Inventory;
use crate::items::Item;
use crate::layout::{Chain, Set};

/// A transaction on one table.
pub(crate) struct Script {
    ip: Family,
    name: &'static str,
    text: String,
}

impl Script {
    pub(crate) fn new(ip: Family, name: &'static str) -> Script {
        Script { ip, name, text: String::new() }
    }

    pub(crate) fn finish(self) -> String {
        self.text
    }

    /// Writes `VERB OBJECT FAMILY TABLE REST`.
    fn command(&mut self, command: &str, rest: impl fmt::Display) {
        let _ = writeln!(self.text, "{command} {} {} {rest}", self.ip, self.name);
    }

    /// Makes the table hold exactly these chains and items. Of `present`, the affinity sets that are still wanted
    /// keep their clients; without it, the table is deleted first.
    pub(crate) fn replace(
        mut self,
        dialect: Dialect,
        fixed: &[Chain],
        items: &[&Item],
        present: Option<&Inventory>,
    ) -> Script {
        self.command("add table", "");
        if present.is_some() {
            self.command("flush table", "");
        } else {
            self.command("delete table", "");
            self.command("add table", "");
        }
        let mut wanted = BTreeSet::new();
        for set in Set::all().filter(|set| dialect == Dialect::Maps || !matches!(set, Set::Endpoints(..))) {
            let (object, kind) = set.declaration(self.ip);
            self.command(&format!("add {object}"), format_args!("{set} {{ {kind}; }}"));
            if present.is_some() {
                self.command(&format!("flush {object}"), set);
            }
            wanted.insert(set.to_string());
        }
        self.chains(fixed.iter(), false);
        self.add(items, false);
        wanted.extend(items.iter().filter_map(|item| match item {
            Item::AffinitySet(name) => Some(name.to_string()),
            _ => None,
        }));
        for name in present.iter().flat_map(|present| present.sets.difference(&wanted)) {
            self.command("delete set", name);
        }
        self
    }

    /// Removes and adds sorted items. A chain is only emptied: older kernels count a deleted element's reference
    /// until after the commit.
    pub(crate) fn update(mut self, removed: &[&Item], added: &[&Item]) -> Script {
        self.elements("delete", removed, |text| text.split_once(" : ").map_or(text, |(key, _)| key));
        self.add(added, true);
        // Backwards, so that a set goes after the rules that use it.
        for item in removed.iter().rev() {
            match item {
                Item::Chain(chain) => self.command("flush chain", &chain.name),
                Item::AffinitySet(name) => self.command("delete set", name),
                Item::Element(..) => {}
            }
        }
        self
    }

    /// Deletes empty chains, whether or not they exist.
    pub(crate) fn delete_chains<'a>(mut self, names: impl IntoIterator<Item = &'a String>) -> Script {
        for name in names {
            self.command("add chain", name);
            self.command("delete chain", name);
        }
        self
    }

    fn add(&mut self, items: &[&Item], flush: bool) {
        let mut chains = Vec::new();
        for item in items {
            match item {
                Item::AffinitySet(name) => {
                    let address = self.ip.address_type();
                    self.command(
                        "add set",
                        format_args!("{name} {{ type {address}; flags dynamic,timeout; }}"),
                    );
                }
                Item::Chain(chain) => chains.push(&**chain),
                Item::Element(..) => {}
            }
        }
        self.chains(chains.into_iter(), flush);
        self.elements("add", items, |text| text);
    }

    /// All chains come before any rule, since rules jump.
    fn chains<'a>(&mut self, chains: impl Iterator<Item = &'a Chain> + Clone, flush: bool) {
        for Chain { name, hook, .. } in chains.clone() {
            match hook {
                Some(hook) => self.command("add chain", format_args!("{name} {{ {hook}; policy accept; }}")),
                None => self.command("add chain", name),
            }
            if flush {
                self.command("flush chain", name);
            }
        }
        for Chain { name, rules, .. } in chains {
            rules.iter().for_each(|rule| self.command("add rule", format_args!("{name} {rule}")));
        }
    }

    /// One command for each set.
    fn elements(&mut self, verb: &str, items: &[&Item], part: fn(&str) -> &str) {
        let mut open = None;
        for item in items {
            let Item::Element(set, text) = item else { continue };
            if open != Some(set) {
                self.text.push_str(if open.replace(set).is_some() { "}\n" } else { "" });
                self.command(&format!("{verb} element"), format_args!("{set} {{"));
            }
            let _ = writeln!(self.text, "{},", part(text));
        }
        self.text.push_str(if open.is_some() { "}\n" } else { "" });
    }
}
