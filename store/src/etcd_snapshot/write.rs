//! Writing.

use std::fs::File;
use std::io::{self, BufWriter, Write};

use prost::Message;
use sha2::{Digest, Sha256};

use super::revision::Revision;
use super::{BUFFER, CHECKSUM, FORMAT, bucket, entry, io_failed};
use crate::api::SnapshotSpec;
use crate::bbolt;
use crate::error::{ApiError, Result};
use crate::mvcc::{ExportView, Mvcc, Sorted};
use crate::pb::authpb;
use crate::pb::mvccpb::KeyValue;
use crate::pb::skiff::v1::{StoredRole, StoredUser};

/// What was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// Revision of the state.
    pub revision: i64,
    /// Bytes of the file, its checksum included.
    pub size: u64,
}

/// Writes the state as of now, or what the spec asks for of it, into an empty file, which is
/// durable when this returns. Writes to `mvcc` go on meanwhile. Blocks.
///
/// # Errors
/// [`ApiError::Compacted`] and [`ApiError::FutureRevision`] for a
/// [`SnapshotSpec::since`] that is not kept any more or was never reached;
/// [`Error::Storage`](crate::Error::Storage) where the disk fails; faults of the engine.
pub fn write(mvcc: &Mvcc, file: File, spec: &SnapshotSpec) -> Result<Written> {
    let contents = Contents::of(&mvcc.export_view(), spec)?;
    let mut out = BufWriter::with_capacity(BUFFER, Summed { out: file, sum: Sha256::new() });
    contents.write(&mut out)?;
    let Summed { mut out, sum } = out.into_inner().map_err(|error| io_failed(error.into_error()))?;
    out.write_all(&sum.finalize()).and_then(|()| out.sync_all()).map_err(io_failed)?;
    Ok(Written { revision: contents.revision, size: contents.size() + CHECKSUM })
}

/// Sums up what passes.
struct Summed<W> {
    out: W,
    sum: Sha256,
}

impl<W: Write> Write for Summed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.out.write(bytes)?;
        self.sum.update(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// All that a snapshot holds. The state that it is of can go.
pub(super) struct Contents {
    /// In the order of their names.
    buckets: Vec<(&'static str, Pairs)>,
    versions: Sorted,
    /// Revision of the newest version.
    newest: i64,
    layout: bbolt::Layout,
    /// Revision of the state.
    pub(super) revision: i64,
}

/// Keys with their values, in order.
type Few = Vec<(Vec<u8>, Vec<u8>)>;

/// What a bucket holds.
enum Pairs {
    Few(Few),
    /// Of keys, up to the revision of the state.
    Versions,
}

impl Contents {
    /// As [`write()`].
    pub(super) fn of(export: &ExportView, spec: &SnapshotSpec) -> Result<Self> {
        let stored = export.stored();
        if spec.since.is_some_and(|since| since > stored.revision) {
            return Err(ApiError::FutureRevision.into());
        }
        let mut buckets = vec![
            (bucket::ALARM, Pairs::Few(alarms(export))),
            (bucket::AUTH, Pairs::Few(auth(export))),
            (bucket::ROLES, Pairs::Few(export.roles().map(etcd_role).collect())),
            (bucket::USERS, Pairs::Few(export.users().map(etcd_user).collect())),
            (bucket::CLUSTER, Pairs::Few(Vec::new())),
            (bucket::KEY, Pairs::Versions),
            (bucket::LEASE, Pairs::Few(leases(export))),
            (bucket::MEMBERS, Pairs::Few(Vec::new())),
            (bucket::REMOVED, Pairs::Few(Vec::new())),
            (bucket::META, Pairs::Few(meta(export))),
        ];
        if *spec != SnapshotSpec::default() {
            buckets.push((bucket::OWN, Pairs::Few(own(spec))));
        }
        let versions = export.kept(spec.since)?;
        // What is taken for the revision of a state without versions.
        let mut newest = stored.compact_revision.max(spec.since.unwrap_or(0)).max(1);
        let mut zeros = Vec::new();
        let layout = bbolt::Layout::of(|out| {
            tell(&buckets, out, |out| {
                versions.heads(&mut |head| {
                    newest = newest.max(head.revision);
                    let len = head.len as usize;
                    zeros.resize(zeros.len().max(len), 0);
                    Revision { main: head.revision, sub: head.sub }
                        .with_key(head.deleted, |key| out.put(key, &zeros[..len]))
                })?;
                hole(newest, stored.revision, out)
            })
        })?;
        Ok(Self { buckets, versions, layout, newest, revision: stored.revision })
    }

    /// Bytes of the database.
    pub(super) fn size(&self) -> u64 {
        self.layout.size()
    }

    /// Writes the database, without a checksum.
    ///
    /// # Errors
    /// [`Error::Storage`](crate::Error::Storage) where `out` or the disk fails.
    pub(super) fn write(&self, out: &mut dyn Write) -> Result<()> {
        self.layout.write(out, |out| {
            tell(&self.buckets, out, |out| {
                self.versions.each(&mut |head, pair| {
                    Revision { main: head.revision, sub: head.sub }
                        .with_key(head.deleted, |key| out.put(key, pair))
                })?;
                hole(self.newest, self.revision, out)
            })
        })
    }
}

fn tell(
    buckets: &[(&'static str, Pairs)],
    out: &mut bbolt::Writer<'_>,
    versions: impl FnOnce(&mut bbolt::BucketWriter<'_, '_>) -> Result<()>,
) -> Result<()> {
    let mut versions = Some(versions);
    buckets.iter().try_for_each(|(name, pairs)| {
        out.bucket(name, |out| match pairs {
            Pairs::Few(pairs) => pairs.iter().try_for_each(|(key, value)| out.put(key, value)),
            Pairs::Versions => versions.take().map_or(Ok(()), |versions| versions(out)),
        })
    })
}

/// Where nothing changed at the newest revision, something has to stand there: etcd would count on from the newest
/// change and give revisions out twice.
fn hole(newest: i64, revision: i64, out: &mut bbolt::BucketWriter<'_, '_>) -> Result<()> {
    match newest < revision {
        true => {
            out.put(&Revision { main: revision, sub: 0 }.encode(true), &KeyValue::default().encode_to_vec())
        }
        false => Ok(()),
    }
}

fn alarms(export: &ExportView) -> Few {
    let mut alarms: Vec<_> = export.stored().alarms.iter().map(Message::encode_to_vec).collect();
    alarms.sort();
    alarms.dedup();
    alarms.into_iter().filter(|alarm| !alarm.is_empty()).map(|alarm| (alarm, Vec::new())).collect()
}

fn auth(export: &ExportView) -> Few {
    let stored = export.stored();
    let revision = stored.auth_revision.max(1).to_be_bytes();
    vec![
        (entry::ENABLED.to_vec(), vec![u8::from(stored.auth_enabled)]),
        (entry::AUTH_REVISION.to_vec(), revision.to_vec()),
    ]
}

fn own(spec: &SnapshotSpec) -> Few {
    let mut pairs = vec![(entry::FORMAT.to_vec(), FORMAT.to_be_bytes().to_vec())];
    if !spec.notes.is_empty() {
        pairs.push((entry::NOTES.to_vec(), spec.notes.to_vec()));
    }
    pairs.extend(spec.since.map(|since| (entry::SINCE.to_vec(), since.to_be_bytes().to_vec())));
    pairs
}

fn leases(export: &ExportView) -> Few {
    let mut leases = export.leases();
    // Ids below 0 come last in etcd's order.
    leases.sort_by_key(|lease| lease.id as u64);
    // Field by field the message that etcd keeps.
    leases.iter().map(|lease| (lease.id.to_be_bytes().to_vec(), lease.encode_to_vec())).collect()
}

fn meta(export: &ExportView) -> Few {
    let stored = export.stored();
    let mut pairs = vec![(entry::INDEX.to_vec(), stored.applied_index.to_be_bytes().to_vec())];
    if stored.compact_revision >= 0 {
        let compacted = Revision { main: stored.compact_revision, sub: 0 }.encode(false);
        pairs.push((entry::FINISHED.to_vec(), compacted.clone()));
        pairs.push((entry::SCHEDULED.to_vec(), compacted));
    }
    if !stored.cluster_version.is_empty() {
        pairs.push((entry::STORAGE_VERSION.to_vec(), stored.cluster_version.clone().into_bytes()));
    }
    pairs.push((entry::TERM.to_vec(), stored.applied_term.to_be_bytes().to_vec()));
    pairs
}

fn etcd_user(user: &StoredUser) -> (Vec<u8>, Vec<u8>) {
    let message = authpb::User {
        name: user.name.clone().into(),
        password: user.password_hash.clone(),
        roles: user.roles.clone(),
        options: Some(authpb::UserAddOptions { no_password: user.no_password }),
    };
    (user.name.clone().into_bytes(), message.encode_to_vec())
}

fn etcd_role(role: &StoredRole) -> (Vec<u8>, Vec<u8>) {
    let message = authpb::Role { name: role.name.clone().into(), key_permission: role.permissions.clone() };
    (role.name.clone().into_bytes(), message.encode_to_vec())
}
