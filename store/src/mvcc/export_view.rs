//! A state as it is at one moment, to be written out elsewhere in the order in
//! which it came about.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use prost::Message;

use crate::engine::{Cf, Engine};
use crate::error::{ApiError, Error, NodeError, Result};
use crate::mvcc::evaluate::EVENT_DELETE;
use crate::mvcc::export;
use crate::mvcc::sorter::{Head, Sorted, Sorter};
use crate::mvcc::state::{ROLE_PREFIX, USER_PREFIX, named_row};
use crate::mvcc::view::{View, event_user_key};
use crate::mvcc::{Export, KeyRange, Mvcc, SmallRow, Version, keys};
use crate::pb::mvccpb::KeyValue;
use crate::pb::skiff::v1::{StoredLease, StoredRole, StoredState, StoredUser};
use crate::scratch::ScratchDir;

/// Bytes of memory used to put versions in order.
const SORTED_AT_ONCE: usize = 32 << 20;

/// The state at one moment: what is written later does not change it.
pub struct ExportView {
    pub(super) view: Arc<View>,
    pub(crate) scratch: ScratchDir,
    /// Where a received state replaces this one, its directory stays while this is there.
    pub(crate) engine: Arc<dyn Engine>,
    /// Nobody waits for it once this is gone.
    wanted: Option<Weak<()>>,
}

impl Mvcc {
    /// The state as it is now.
    pub fn export_view(&self) -> ExportView {
        let (engine, view) = self.shared.current.read().clone();
        ExportView { view, scratch: ScratchDir::beside(engine.as_ref()), engine, wanted: None }
    }

    #[doc(hidden)]
    pub fn chronicle(&self) -> ExportView {
        self.export_view()
    }
}

impl ExportView {
    /// The same, that fails in the middle once `wanted` is gone.
    pub(crate) fn while_wanted(self, wanted: Weak<()>) -> Self {
        Self { wanted: Some(wanted), ..self }
    }

    fn check_wanted(&self) -> Result<()> {
        match &self.wanted {
            Some(wanted) if wanted.strong_count() == 0 => Err(NodeError::RequestCanceled.into()),
            _ => Ok(()),
        }
    }

    /// The state's own record.
    pub fn stored(&self) -> &StoredState {
        &self.view.state.stored
    }

    /// The leases, as last checkpointed.
    pub fn leases(&self) -> Vec<StoredLease> {
        self.view.state.leases.iter().map(|(_, lease)| lease.stored).collect()
    }

    /// The users, by name.
    pub fn users(&self) -> impl Iterator<Item = &StoredUser> {
        let auth = &self.view.state.auth;
        auth.users().filter_map(|name| auth.user(name).ok())
    }

    /// The roles, by name.
    pub fn roles(&self) -> impl Iterator<Item = &StoredRole> {
        let auth = &self.view.state.auth;
        auth.roles().filter_map(|name| auth.role(name).ok())
    }

    /// Leases, users and roles as the rows that hold them.
    pub fn small_rows(&self) -> Vec<SmallRow> {
        let row = |cf, key, value: Vec<u8>| SmallRow { cf, key, value: Some(value.into()) };
        let leases = self.leases().into_iter();
        let leases = leases.map(|lease| row(Cf::Leases, keys::lease_key(lease.id), lease.encode_to_vec()));
        let users = self.users();
        let users = users.map(|user| row(Cf::Meta, named_row(USER_PREFIX, &user.name), user.encode_to_vec()));
        let roles = self.roles();
        let roles = roles.map(|role| row(Cf::Meta, named_row(ROLE_PREFIX, &role.name), role.encode_to_vec()));
        leases.chain(users).chain(roles).collect()
    }

    /// Gives `visit` every version that can be read or watched, in the order of
    /// revisions: of each key the newest one up to the compacted revision
    /// (deletions below it are not kept), and every later one.
    ///
    /// # Errors
    /// Faults of the engine; what `visit` fails with.
    pub fn versions(&self, visit: &mut dyn FnMut(Version) -> Result<()>) -> Result<()> {
        self.versions_sorted(SORTED_AT_ONCE, visit)
    }

    /// Gives `visit` every change after a revision, in order.
    ///
    /// # Errors
    /// As [`ExportView::versions`]; [`ApiError::Compacted`] where changes after
    /// that revision are not kept any more.
    pub fn since(&self, revision: i64, visit: &mut dyn FnMut(Version) -> Result<()>) -> Result<()> {
        self.rows_since(revision, &mut |head, pair| visit(version(head, pair)?))
    }

    /// What a key was before its first change of a revision above the compacted
    /// one, with the sub-revision of its row; `None` where it did not exist.
    ///
    /// # Errors
    /// Faults of the engine.
    pub fn before(&self, key: &[u8], revision: i64) -> Result<Option<(KeyValue, u32)>> {
        self.view.row_at(key, revision - 1)
    }

    /// As [`ExportView::versions`], with so many bytes of memory.
    pub(super) fn versions_sorted(
        &self,
        room: usize,
        visit: &mut dyn FnMut(Version) -> Result<()>,
    ) -> Result<()> {
        self.sorted(None, room)?.each(&mut |head, pair| {
            self.check_wanted()?;
            visit(version(head, Bytes::copy_from_slice(pair))?)
        })
    }

    /// What [`ExportView::versions`] gives, or [`ExportView::since`], put in order, to be read
    /// when the state is not there any more.
    ///
    /// # Errors
    /// As these.
    pub(crate) fn kept(&self, since: Option<i64>) -> Result<Sorted> {
        self.sorted(since, SORTED_AT_ONCE)
    }

    fn sorted(&self, since: Option<i64>, room: usize) -> Result<Sorted> {
        let mut sorter = Sorter::new(&self.scratch, room);
        if let Some(since) = since {
            self.rows_since(since, &mut |head, pair| sorter.add(head, &pair))?;
            return sorter.finish();
        }
        let all = Export { range: KeyRange::From(Bytes::new()), revision: 0, history: true };
        export::rows(&self.view, &all, self.stored().revision, &mut |row| {
            self.check_wanted()?;
            let head = Head { revision: row.revision, sub: row.sub, deleted: row.pair.is_empty(), len: 0 };
            match head.deleted {
                true => sorter.add(head, &row.deletion()?.encode_to_vec()),
                false => sorter.add(head, row.pair),
            }
        })?;
        sorter.finish()
    }

    /// As [`ExportView::since`], as it is stored.
    fn rows_since(&self, revision: i64, visit: &mut dyn FnMut(Head, Bytes) -> Result<()>) -> Result<()> {
        if revision < self.stored().compact_revision {
            return Err(ApiError::Compacted.into());
        }
        let mut events = self.view.snapshot.cursor(Cf::Events, false);
        events.seek(&keys::event_key(revision + 1, 0))?;
        while events.valid() {
            self.check_wanted()?;
            let (revision, sub) = keys::event_place(events.key())?;
            let key = event_user_key(events.as_ref())?;
            let deleted = events.value().first() == Some(&EVENT_DELETE);
            let pair = if deleted {
                KeyValue { key: Bytes::copy_from_slice(key), ..Default::default() }.encode_to_vec().into()
            } else {
                let missing =
                    || Error::Corruption(format!("the version of revision {revision}.{sub} is missing"));
                let pair = self.view.snapshot.get(Cf::Kv, &keys::version_key(key, revision, sub))?;
                pair.filter(|pair| !pair.is_empty()).ok_or_else(missing)?
            };
            visit(Head { revision, sub, deleted, len: pair.len() as u32 }, pair)?;
            events.next()?;
        }
        Ok(())
    }
}

fn version(Head { revision, sub, deleted, .. }: Head, pair: Bytes) -> Result<Version> {
    let kv = KeyValue::decode(pair)
        .map_err(|error| Error::Corruption(format!("the version of revision {revision}.{sub}: {error}")))?;
    let kv = if deleted { KeyValue { mod_revision: revision, ..kv } } else { kv };
    Ok(Version { kv, sub, deleted })
}
