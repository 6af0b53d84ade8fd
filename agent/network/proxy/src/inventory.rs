//! Reads what the kernel has of a table, over netlink: `nft list` would load every element. Everything here blocks.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;

use netlink_packet_netfilter::nftables::{
    ChainAttribute, ChainMessage, DataAttribute, GenAttribute, GenMessage, ListAttribute, NfTablesMessage,
    RuleAttribute, RuleMessage, SetAttribute, SetElementAttribute, SetElementList, SetElementMessage,
    SetMessage, TableAttribute, TableMessage,
};
use netlink_packet_netfilter::{NetfilterMessage, NetfilterMessageInner};
use skiff_nftables::Family;

use crate::layout::{Scope, Set, TABLE};
use crate::netlink::{self, Mode, Socket};
use crate::route::{Frontend, Protocol};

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

    /// A number that changes with every commit to any table.
    pub(crate) fn generation(&mut self) -> io::Result<Option<u32>> {
        let mut generation = None;
        self.each(Mode::One, NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() }), |answer| {
            let NfTablesMessage::NewGen(message) = answer else { return };
            for attribute in message.attributes {
                if let GenAttribute::Id(id) = attribute {
                    generation = Some(id);
                }
            }
        })?;
        Ok(generation)
    }

    /// `None` where there is no table, or a dormant one.
    pub(crate) fn handle(&mut self) -> io::Result<Option<u64>> {
        let (mut handle, mut flagged) = (None, false);
        let request = TableMessage { attributes: vec![TableAttribute::Name(TABLE.to_owned())] };
        self.each(Mode::One, NfTablesMessage::GetTable(request), |answer| {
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
            Mode::Dump,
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
        self.each(Mode::Dump, NfTablesMessage::GetSet(request), |answer| {
            let NfTablesMessage::NewSet(SetMessage { attributes }) = answer else { return };
            found.sets.extend(attributes.into_iter().filter_map(|attribute| match attribute {
                // Anonymous sets go with their rules.
                SetAttribute::Name(name) if !name.starts_with("__") => Some(name),
                _ => None,
            }));
        })?;
        for scope in Scope::ALL {
            self.each(Mode::Dump, elements(Set::Services(scope)), |answer| {
                let frontends = keys(&answer).filter_map(frontend);
                found.udp_frontends.extend(frontends.filter(|frontend| frontend.protocol == Protocol::Udp));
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
        self.socket.request(Mode::Dump, request, |_| {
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
        let request = netlink::netfilter(self.family, elements(set));
        let read = self.socket.request(Mode::Dump, request, |bytes| {
            let answer = netlink::decode(bytes).and_then(nftables);
            filled = answer.is_some_and(|answer| keys(&answer).next().is_some());
            if filled { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if filled {
            self.socket = Socket::netfilter()?;
        }
        absent_is_empty(read).map(|()| filled)
    }

    fn each(
        &mut self,
        mode: Mode,
        request: NfTablesMessage,
        mut visit: impl FnMut(NfTablesMessage),
    ) -> io::Result<()> {
        let request = netlink::netfilter(self.family, request);
        absent_is_empty(
            self.socket.each(mode, request, |answer| nftables(answer).into_iter().for_each(&mut visit)),
        )
    }
}

fn absent_is_empty(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn nftables(message: NetfilterMessage) -> Option<NfTablesMessage> {
    match message.inner {
        NetfilterMessageInner::NfTables(message) => Some(message),
        _ => None,
    }
}

fn elements(set: Set) -> NfTablesMessage {
    let attributes = vec![SetElementList::Table(TABLE.to_owned()), SetElementList::Set(set.to_string())];
    NfTablesMessage::GetSetElement(SetElementMessage { attributes })
}

/// The keys in an answer to [`elements`].
fn keys(answer: &NfTablesMessage) -> impl Iterator<Item = &[u8]> {
    let attributes = match answer {
        NfTablesMessage::NewSetElement(message) => &message.attributes[..],
        _ => &[],
    };
    let elements = attributes.iter().flat_map(|attribute| match attribute {
        SetElementList::Elements(elements) => &elements[..],
        _ => &[],
    });
    let attributes = elements.flat_map(|element| match element {
        ListAttribute::Element(attributes) => &attributes[..],
        _ => &[],
    });
    attributes.filter_map(|attribute| match attribute {
        SetElementAttribute::Key(DataAttribute::Value(key)) => Some(&key[..]),
        _ => None,
    })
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
