//! Reads what the kernel has of a table, over netlink: `nft list` would load every element. Everything here blocks.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;

use netlink_packet_netfilter::NetfilterMessageInner;
use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, NfTablesMessage, RuleAttribute, RuleMessage, SetAttribute, SetElementList,
    SetElementMessage, SetMessage, TableAttribute, TableMessage,
};
use rtnetlink::packet_core::NlasIterator;
use skiff_files::ignore_not_found;
use skiff_nftables::Family;
use skiff_nftables::netlink::{NLM_F_DUMP, Socket};

use crate::layout::{Scope, Set, TABLE};
use crate::netlink;
use crate::route::{Frontend, Protocol};

/// Bytes of the netlink and netfilter headers.
const HEADERS: usize = 20;
const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
const NFTA_LIST_ELEM: u16 = 1;
const NFTA_SET_ELEM_KEY: u16 = 1;
const NFTA_DATA_VALUE: u16 = 1;

/// The named objects of a table.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    pub(crate) chains: BTreeSet<String>,
    pub(crate) sets: BTreeSet<String>,
    pub(crate) udp_frontends: BTreeSet<Frontend>,
}

/// What shows that a table is as it was left.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    /// A table that was deleted and restored from a dump has another.
    pub(crate) handle: u64,
    pub(crate) rules: usize,
    pub(crate) filled_sets: BTreeSet<Set>,
}

/// Reads the proxy's table of a family.
pub(crate) struct Reader {
    family: Family,
    socket: Socket,
}

impl Reader {
    pub(crate) fn open(family: Family) -> io::Result<Reader> {
        Ok(Reader { family, socket: Socket::netfilter()? })
    }

    /// `None` where there is no table, or a dormant one.
    pub(crate) fn handle(&mut self) -> io::Result<Option<u64>> {
        let (mut handle, mut flagged) = (None, false);
        let request = TableMessage { attributes: vec![TableAttribute::Name(TABLE.to_owned())] };
        self.each(0, NfTablesMessage::GetTable(request), |answer| {
            let NfTablesMessage::NewTable(message) = answer else { return };
            for attribute in message.attributes {
                match attribute {
                    TableAttribute::Handle(number) => handle = Some(number),
                    TableAttribute::Flags(flags) => flagged = !flags.is_empty(),
                    _ => {}
                }
            }
        })?;
        Ok(handle.filter(|_| !flagged))
    }

    /// `None` where there is no table.
    pub(crate) fn inventory(&mut self) -> io::Result<Option<Inventory>> {
        if self.handle()?.is_none() {
            return Ok(None);
        }
        let mut found = Inventory::default();
        let ours = ChainAttribute::Table(TABLE.to_owned());
        self.each(
            NLM_F_DUMP,
            NfTablesMessage::GetChain(ChainMessage { attributes: Vec::new() }),
            |answer| {
                let NfTablesMessage::NewChain(ChainMessage { attributes }) = answer else { return };
                for attribute in attributes.iter().filter(|_| attributes.contains(&ours)) {
                    if let ChainAttribute::Name(name) = attribute {
                        found.chains.insert(name.clone());
                    }
                }
            },
        )?;
        let request = SetMessage { attributes: vec![SetAttribute::Table(TABLE.to_owned())] };
        self.each(NLM_F_DUMP, NfTablesMessage::GetSet(request), |answer| {
            let NfTablesMessage::NewSet(SetMessage { attributes }) = answer else { return };
            found.sets.extend(attributes.into_iter().filter_map(|attribute| match attribute {
                // Anonymous sets go with their rules.
                SetAttribute::Name(name) if !name.starts_with("__") => Some(name),
                _ => None,
            }));
        })?;
        for scope in Scope::ALL {
            self.keys(Set::Services(scope), |key| {
                found
                    .udp_frontends
                    .extend(frontend(key).filter(|frontend| frontend.protocol == Protocol::Udp));
                ControlFlow::Continue(())
            })?;
        }
        // The names go back into a script. A table with names that are not ours is replaced whole.
        let plain = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        Ok(found.chains.iter().chain(&found.sets).all(plain).then_some(found))
    }

    /// `None` where there is no table. It reads no more than the first elements of each set.
    pub(crate) fn fingerprint(&mut self) -> io::Result<Option<Fingerprint>> {
        let Some(handle) = self.handle()? else { return Ok(None) };
        let mut rules = 0;
        let request = RuleMessage { attributes: vec![RuleAttribute::Table(TABLE.to_owned())] };
        let request = netlink::netfilter(self.family, NfTablesMessage::GetRule(request));
        self.socket.request(NLM_F_DUMP, request, |_| {
            rules += 1;
            ControlFlow::Continue(())
        })?;
        let mut filled_sets = BTreeSet::new();
        for set in Set::all() {
            if self.is_filled(set)? {
                filled_sets.insert(set);
            }
        }
        Ok(Some(Fingerprint { handle, rules, filled_sets }))
    }

    fn is_filled(&mut self, set: Set) -> io::Result<bool> {
        let mut filled = false;
        self.keys(set, |_| {
            filled = true;
            ControlFlow::Break(())
        })?;
        if filled {
            self.socket = Socket::netfilter()?;
        }
        Ok(filled)
    }

    /// Visits a set's keys. The library's decoder would take quadratic time for a list of elements.
    fn keys(&mut self, set: Set, mut visit: impl FnMut(&[u8]) -> ControlFlow<()>) -> io::Result<()> {
        let attributes = vec![SetElementList::Table(TABLE.to_owned()), SetElementList::Set(set.to_string())];
        let request = NfTablesMessage::GetSetElement(SetElementMessage { attributes });
        let path = [NFTA_SET_ELEM_LIST_ELEMENTS, NFTA_LIST_ELEM, NFTA_SET_ELEM_KEY, NFTA_DATA_VALUE];
        ignore_not_found(self.socket.request(
            NLM_F_DUMP,
            netlink::netfilter(self.family, request),
            |answer| descend(answer.get(HEADERS..).unwrap_or_default(), &path, &mut visit),
        ))
    }

    fn each(
        &mut self,
        flags: u16,
        request: NfTablesMessage,
        mut visit: impl FnMut(NfTablesMessage),
    ) -> io::Result<()> {
        let request = netlink::netfilter(self.family, request);
        ignore_not_found(self.socket.each(flags, request, |answer| {
            if let NetfilterMessageInner::NfTables(answer) = answer.inner {
                visit(answer);
            }
        }))
    }
}

/// Visits the values at a path of nested attributes.
fn descend(bytes: &[u8], path: &[u16], visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>) -> ControlFlow<()> {
    let Some((kind, rest)) = path.split_first() else { return visit(bytes) };
    let mut attributes = NlasIterator::new(bytes).flatten().filter(|attribute| attribute.kind() == *kind);
    attributes.try_for_each(|attribute| descend(attribute.value(), rest, visit))
}

/// Decodes the key of a `services` map, whose fields are padded to four bytes.
fn frontend(key: &[u8]) -> Option<Frontend> {
    let (address, &[protocol, _, _, _, high, low, _, _]) = key.split_last_chunk()?;
    let v4 = <[u8; 4]>::try_from(address).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(address).map(IpAddr::from)).ok();
    Some(Frontend {
        address,
        protocol: Protocol::of_number(protocol)?,
        port: u16::from_be_bytes([high, low]),
    })
}
