//! Making a state of a snapshot, or of a whole one and the increments on top of it.

use std::fs::File;
use std::sync::Arc;

use prost::Message;

use super::read::{compare, damaged, decode, revision};
use super::revision::Revision;
use super::{Checksum, EtcdSnapshot, bucket, entry, io_failed};
use crate::aside;
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::mvcc::{Filler, StoredPair};
use crate::pb::authpb;
use crate::pb::etcdserverpb::AlarmMember;
use crate::pb::mvccpb::KeyValue;
use crate::pb::skiff::v1::{StoredLease, StoredRole, StoredState, StoredUser};

/// Seconds that the keys of a lease have left where the state is that of an earlier
/// revision than the snapshot's, and the lease had ended in between: how long it still
/// had is not known, and a key must not live for ever that was to go.
pub const ENDED_LEASE_TTL: i64 = 60;

impl EtcdSnapshot {
    /// Fills an empty engine with the state. Blocks. What it writes is durable
    /// once the engine is flushed.
    ///
    /// # Errors
    /// As [`fill_chain`].
    pub fn fill(&self, engine: Arc<dyn Engine>) -> Result<()> {
        fill_chain(std::slice::from_ref(self), None, engine).map(drop)
    }
}

/// Fills an empty engine with the state of a snapshot's file, and compares its checksum meanwhile: the state
/// must not be used unless this succeeds. Otherwise as [`EtcdSnapshot::fill`].
///
/// # Errors
/// As [`EtcdSnapshot::open`] and [`fill_chain`].
pub fn unpack(file: File, checksum: Checksum, engine: Arc<dyn Engine>) -> Result<()> {
    let fill = |file| EtcdSnapshot::open(file, Checksum::Ignore).and_then(|snapshot| snapshot.fill(engine));
    if checksum == Checksum::Ignore {
        return fill(file);
    }
    let summed = file.try_clone().map_err(io_failed)?;
    let (compared, filled) = aside("skiff-compare", || compare(&summed), || fill(file))?;
    // What is damaged contradicts itself for that reason.
    compared.and(filled)
}

/// Fills an empty engine with the state that a whole snapshot and the increments on top
/// of it, in order, lead to: the newest one, or as it was at the revision `until`.
/// Answers its revision. Blocks. What it writes is durable once the engine is flushed.
///
/// Leases, users, roles and alarms are those of the last snapshot that is needed, and
/// begin with the time they had there. Keys whose lease has ended by then get it back for
/// [`ENDED_LEASE_TTL`].
///
/// # Errors
/// [`Error::Other`] where the snapshots do not follow each other, or `until` cannot be
/// read in them; [`Error::Corruption`] where one contradicts itself; faults of the engine.
pub fn fill_chain(chain: &[EtcdSnapshot], until: Option<i64>, engine: Arc<dyn Engine>) -> Result<i64> {
    let (needed, last) = needed(chain, until)?;
    let until = until.unwrap_or(last.revision());
    let mut filler = Filler::new(engine)?;
    let mut told = Told::default();
    for snapshot in needed {
        snapshot.versions(until, &mut told, &mut filler)?;
    }
    last.each(bucket::LEASE, |_, value| filler.lease(&decode::<StoredLease>(value, "a lease")?))?;
    last.each(bucket::USERS, |_, value| filler.user(&user(decode(value, "a user")?)?))?;
    last.each(bucket::ROLES, |_, value| filler.role(&role(decode(value, "a role")?)?))?;
    if until < last.revision() {
        for id in filler.missing_leases()? {
            filler.lease(&StoredLease { id, ttl: ENDED_LEASE_TTL, remaining_ttl: 0 })?;
        }
    }
    filler.fresh_state(last.state(until, &told)?);
    filler.finish()?;
    Ok(until)
}

/// The snapshots that `until` needs, and the last of them.
fn needed(chain: &[EtcdSnapshot], until: Option<i64>) -> Result<(&[EtcdSnapshot], &EtcdSnapshot)> {
    let [whole, ..] = chain else { return Err(refused("no snapshot was given")) };
    if let Some(since) = whole.since() {
        return Err(refused(format_args!(
            "the snapshot is incremental from revision {since}, and its base snapshot is missing"
        )));
    }
    for (before, after) in chain.iter().zip(&chain[1..]) {
        if after.since() != Some(before.revision()) {
            let begins =
                after.since().map_or("is a full snapshot".into(), |since| format!("begins at {since}"));
            return Err(refused(format_args!(
                "the snapshots are not consecutive: one ends at revision {}, the next one {begins}",
                before.revision()
            )));
        }
    }
    let count = match until {
        None => chain.len(),
        Some(until) if until < whole.compact_revision().max(1) => {
            return Err(refused(format_args!(
                "revision {until} has been compacted: the oldest revision in the snapshots is {}",
                whole.compact_revision().max(1)
            )));
        }
        Some(until) => 1 + chain.iter().take_while(|snapshot| snapshot.revision() < until).count(),
    };
    let newest = chain[chain.len() - 1].revision();
    let needed = chain.get(..count).and_then(|needed| Some((needed, needed.last()?)));
    needed.ok_or_else(|| {
        refused(format_args!("the snapshots end at revision {newest}, before the requested revision"))
    })
}

/// Of the versions that were read.
#[derive(Default)]
struct Told {
    last: Option<Revision>,
    /// The newest revision at which something changed.
    newest: i64,
    /// The newest revision before it at which nothing did.
    newest_hole: i64,
}

impl EtcdSnapshot {
    /// Gives every version up to a revision to the filler.
    fn versions(&self, until: i64, told: &mut Told, filler: &mut Filler) -> Result<()> {
        let since = self.since().unwrap_or(0);
        self.each(bucket::KEY, |key, value| {
            let (at, deleted) = revision(&key)?;
            if at.main <= since || told.last.is_some_and(|last| last >= at) {
                return Err(damaged(format_args!("revision {}.{} is out of order", at.main, at.sub)));
            }
            told.last = Some(at);
            let decoded = || decode::<KeyValue>(value.clone(), "a key version");
            let Some(kv) = StoredPair::decode(&value) else {
                // The full decoder names the cause.
                return decoded().and(Err(damaged("a key version is not a key-value")));
            };
            let empty = kv.key.is_empty() && (deleted || kv == StoredPair::default());
            if at.main > until || empty {
                // Too new; or only there so that etcd knows the revision, as ours and those that
                // `etcdutl snapshot restore --bump-revision` leaves.
                return Ok(());
            }
            if kv.key.is_empty() || (!deleted && kv.mod_revision != at.main) {
                return Err(damaged(format_args!(
                    "revision {}.{} contains a change to key {:?} with mod revision {}",
                    at.main,
                    at.sub,
                    String::from_utf8_lossy(kv.key),
                    kv.mod_revision
                )));
            }
            if at.main > told.newest.max(1) + 1 {
                told.newest_hole = at.main - 1;
            }
            told.newest = at.main;
            let mut add = |pair: &[u8]| filler.encoded(kv.key, (at.main, at.sub), pair);
            match deleted {
                true => add(&[]),
                // As every etcd writes it: it can be kept as it is.
                false if value.len() == kv.encoded_len() => add(&value[..]),
                false => add(&decoded()?.encode_to_vec()[..]),
            }
        })
    }

    fn state(&self, revision: i64, told: &Told) -> Result<StoredState> {
        let compact_revision = self.compact_revision();
        let mut stored = StoredState { revision, compact_revision, ..Default::default() };
        self.each(bucket::AUTH, |key, value| {
            if key == entry::ENABLED {
                stored.auth_enabled = match value[..] {
                    [0] => false,
                    [1] => true,
                    _ => return Err(damaged("invalid authEnabled value")),
                };
            } else if key == entry::AUTH_REVISION {
                let number = value[..].try_into().map(u64::from_be_bytes);
                stored.auth_revision = number.map_err(|_| damaged("the auth revision is not a number"))?;
            }
            Ok(())
        })?;
        self.each(bucket::ALARM, |key, _| {
            stored.alarms.push(decode::<AlarmMember>(key, "an alarm")?);
            Ok(())
        })?;
        // No etcd leaves revisions out; what was moved out of a database may.
        let newest_hole = if told.newest < revision { revision } else { told.newest_hole };
        stored.sparse = newest_hole > compact_revision.max(1);
        Ok(stored)
    }
}

fn user(user: authpb::User) -> Result<StoredUser> {
    let mut roles = user.roles;
    roles.sort();
    Ok(StoredUser {
        name: text(&user.name, "a user")?,
        password_hash: user.password,
        no_password: user.options.is_some_and(|options| options.no_password),
        roles,
    })
}

fn role(role: authpb::Role) -> Result<StoredRole> {
    let mut permissions = role.key_permission;
    permissions.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(StoredRole { name: text(&role.name, "a role")?, permissions })
}

fn text(bytes: &[u8], what: &str) -> Result<String> {
    let text = std::str::from_utf8(bytes).ok().filter(|text| !text.is_empty());
    text.map(str::to_owned).ok_or_else(|| damaged(format_args!("{what} has invalid name {bytes:02x?}")))
}

fn refused(what: impl std::fmt::Display) -> Error {
    Error::Other(what.to_string())
}
