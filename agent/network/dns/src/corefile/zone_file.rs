//! Records as text (RFC 1035, 5), and a zone made of them. CoreDNS: `plugin/file`, without delegations and DNSSEC.
//!
//! Not hickory's parser: its `$INCLUDE` would read the node's files, and one faulty record would cost the zone.

use std::collections::BTreeMap;
use std::str::FromStr;

use hickory_proto::rr::rdata::{A, AAAA, CNAME, MX, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::txt::parse_ttl;

use super::Zones;
use super::parser::Parser;
use crate::custom::{Cause, invalid, unsupported};
use crate::name;
use crate::zone::{Found, Question};

const DEFAULT_TTL: u32 = 3600;
const MAX_STRING: usize = 255;

pub(super) struct ZoneFile {
    origin: String,
    fallthrough: Zones,
    /// By key. The names between a record's and the origin are there without records.
    names: BTreeMap<String, Vec<Record>>,
}

/// A line, or several within parentheses.
#[derive(Default)]
struct Entry {
    line: usize,
    /// It has the owner of the entry before it.
    indented: bool,
    words: Vec<String>,
}

/// What an entry takes from those before it.
struct Context {
    origin: String,
    owner: String,
    ttl: u32,
}

fn entries(text: &str) -> Vec<Entry> {
    let (mut entries, mut entry, mut is_open) = (Vec::new(), Entry::default(), false);
    for (index, line) in text.lines().enumerate() {
        if !is_open {
            let next = Entry { line: index + 1, indented: line.starts_with([' ', '\t']), words: Vec::new() };
            entries.extend(Some(std::mem::replace(&mut entry, next)).filter(|last| !last.words.is_empty()));
        }
        let mut chars = line.chars().peekable();
        while let Some(first) = chars.next().filter(|first| *first != ';') {
            match first {
                '(' | ')' => is_open = first == '(',
                '"' => entry.words.push(String::from_iter(std::iter::from_fn(|| match chars.next()? {
                    '"' => None,
                    '\\' => chars.next(),
                    other => Some(other),
                }))),
                _ if first.is_whitespace() => {}
                _ => {
                    let rest = std::iter::from_fn(|| {
                        chars.next_if(|next| !next.is_whitespace() && !"();".contains(*next))
                    });
                    entry.words.push(std::iter::once(first).chain(rest).collect());
                }
            }
        }
    }
    entries.extend(Some(entry).filter(|last| !last.words.is_empty()));
    entries
}

fn value<T: FromStr>(word: &str, expected: &'static str) -> Result<T, Cause> {
    word.parse().map_err(|_| invalid(word, expected))
}

fn seconds(word: &str) -> Result<u32, Cause> {
    parse_ttl(word).map_err(|_| invalid(word, "a duration"))
}

impl Context {
    fn new(origin: &str) -> Context {
        Context { origin: origin.to_owned(), owner: origin.to_owned(), ttl: DEFAULT_TTL }
    }

    fn key(&self, word: &str) -> String {
        match word.strip_suffix('.') {
            _ if word == "@" => self.origin.clone(),
            None if !self.origin.is_empty() => format!("{word}.{}", self.origin).to_ascii_lowercase(),
            absolute => absolute.unwrap_or(word).to_ascii_lowercase(),
        }
    }

    fn name(&self, word: &str) -> Result<Name, Cause> {
        let key = self.key(word);
        if key.is_empty() {
            Ok(Name::root())
        } else {
            name::join(&[&key]).ok_or_else(|| invalid(word, "a DNS name"))
        }
    }

    /// `None` for a directive.
    fn read(&mut self, entry: &Entry) -> Result<Option<Record>, Cause> {
        let words: Vec<&str> = entry.words.iter().map(String::as_str).collect();
        let mut rest = match &words[..] {
            ["$ORIGIN", origin] => {
                self.origin = name::key(&self.name(origin)?);
                return Ok(None);
            }
            ["$TTL", ttl] => {
                self.ttl = seconds(ttl)?;
                return Ok(None);
            }
            [first, ..] if first.starts_with('$') => return Err(unsupported(&[first])),
            [owner, rest @ ..] if !entry.indented => {
                self.owner = self.key(owner);
                rest
            }
            all => all,
        };
        let mut ttl = self.ttl;
        while let [word, data @ ..] = rest {
            if word.starts_with(|first: char| first.is_ascii_digit()) {
                ttl = seconds(word)?;
            } else if !word.eq_ignore_ascii_case("IN") {
                let owner = name::join(&[&self.owner]).ok_or_else(|| invalid(&self.owner, "a DNS name"))?;
                return Ok(Some(Record::from_rdata(owner, ttl, self.data(word, data)?)));
            }
            rest = data;
        }
        Err(Cause::Form("NAME [TTL] [IN] TYPE DATA"))
    }

    fn data(&self, kind: &str, words: &[&str]) -> Result<RData, Cause> {
        let number = |word: &str| value::<u16>(word, "a number up to 65535");
        let interval = |word: &str| seconds(word).map(u32::cast_signed);
        Ok(match (&*kind.to_ascii_uppercase(), words) {
            ("A", [address]) => RData::A(A(value(address, "an IPv4 address")?)),
            ("AAAA", [address]) => RData::AAAA(AAAA(value(address, "an IPv6 address")?)),
            ("CNAME", [target]) => RData::CNAME(CNAME(self.name(target)?)),
            ("NS", [target]) => RData::NS(NS(self.name(target)?)),
            ("PTR", [target]) => RData::PTR(PTR(self.name(target)?)),
            ("MX", [preference, target]) => RData::MX(MX::new(number(preference)?, self.name(target)?)),
            ("SRV", [priority, weight, port, target]) => {
                RData::SRV(SRV::new(number(priority)?, number(weight)?, number(port)?, self.name(target)?))
            }
            ("TXT", [_, ..]) => {
                let strings = words.iter().flat_map(|word| {
                    word.as_bytes().chunks(MAX_STRING).chain(word.is_empty().then_some(&[][..]))
                });
                RData::TXT(TXT::try_new(strings).map_err(|_| Cause::Limit(u16::MAX.into(), "bytes of text"))?)
            }
            ("SOA", [server, mailbox, serial, refresh, retry, expire, minimum]) => RData::SOA(SOA::new(
                self.name(server)?,
                self.name(mailbox)?,
                value(serial, "a serial number")?,
                interval(refresh)?,
                interval(retry)?,
                interval(expire)?,
                seconds(minimum)?,
            )),
            ("A" | "AAAA" | "CNAME" | "NS" | "PTR" | "MX" | "SRV" | "TXT" | "SOA", _) => {
                return Err(invalid(&words.join(" "), "the data of a record of that type"));
            }
            _ => return Err(unsupported(&[kind])),
        })
    }
}

/// One record, with absolute names.
pub(super) fn record(text: &str) -> Result<Record, Cause> {
    let entry = entries(text.trim()).into_iter().next().unwrap_or_default();
    Context::new("").read(&entry)?.ok_or_else(|| invalid(text, "a record"))
}

/// The answer with these records, in which `key` stands for the name that was asked. A lone CNAME is followed.
pub(super) fn found(
    key: &str,
    question: &Question,
    mut answers: Vec<Record>,
    additionals: Vec<Record>,
) -> Found {
    if let [Record { data: RData::CNAME(target), .. }] = &answers[..] {
        return Found::Alias(target.0.clone());
    }
    for record in answers.iter_mut().filter(|record| name::key(&record.name) == key) {
        record.name = question.name.clone();
    }
    Found::Records { answers, additionals }
}

impl ZoneFile {
    pub(super) fn parse(
        parser: &mut Parser,
        path: &str,
        origin: &str,
        fallthrough: Zones,
    ) -> Result<ZoneFile, Cause> {
        if origin.is_empty() {
            return Err(Cause::Form("file PATH ZONE..."));
        }
        parser.count_entries(1)?;
        let ((key, text), mut context) = (parser.file(path)?, Context::new(origin));
        let mut file = ZoneFile { origin: origin.to_owned(), fallthrough, names: BTreeMap::new() };
        for entry in entries(text) {
            let before = file.names.len();
            let added = context
                .read(&entry)
                .and_then(|record| record.map_or(Ok(()), |record| file.add(&context.owner, record)));
            if let Err(cause) = added {
                parser.report(key, entry.line, cause);
            }
            parser.count_entries((file.names.len() - before).max(1))?;
        }
        Ok(file)
    }

    fn add(&mut self, owner: &str, record: Record) -> Result<(), Cause> {
        let relative = name::below(owner, &self.origin).ok_or_else(|| invalid(owner, "in the zone"))?;
        if record.record_type() == RecordType::NS && !relative.is_empty() {
            return Err(unsupported(&[owner, "NS"]));
        }
        for above in name::suffixes(owner).skip(1).take_while(|above| above.len() >= self.origin.len()) {
            self.names.entry(above.to_owned()).or_default();
        }
        self.names.entry(owner.to_owned()).or_default().push(record);
        Ok(())
    }

    /// `None` passes the name on.
    pub(super) fn answer(&self, key: &str, question: &Question) -> Option<Found> {
        name::below(key, &self.origin)?;
        // That of the closest name that exists (RFC 4592).
        let wildcard = || {
            let encloser = name::suffixes(key).find(|above| self.names.contains_key(*above))?;
            self.names.get(&format!("*.{encloser}"))
        };
        let Some(records) = self.names.get(key).or_else(wildcard) else {
            return (!self.fallthrough.contains(key)).then_some(Found::Missing);
        };
        let is_wanted = |kind| kind == RecordType::CNAME || question.wants(kind);
        let wanted = records.iter().filter(|record| is_wanted(record.record_type()));
        let answers =
            wanted.map(|record| Record::from_rdata(question.name.clone(), record.ttl, record.data.clone()));
        Some(found(key, question, answers.take(question.most_records()).collect(), Vec::new()))
    }
}
