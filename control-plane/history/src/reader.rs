//! Replays one segment of the history.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use skiff_backup::{Info, Moment, Notes, Progress, Repository};
use skiff_control_plane::token::secrets;
use skiff_store::etcd_snapshot::EtcdSnapshot;
use skiff_store::pb::mvccpb::KeyValue;

use crate::archive::Chain;
use crate::decode::{Credentials, Decoder};
use crate::error::{Error, Result};
use crate::kinds::{Filter, Kinds};
use crate::live::{self, Live};
use crate::spool::{Spool, Version};
use crate::task::Task;
use crate::timeline::Timeline;
use crate::{Object, Selector};

/// The maximum number of keys and edits of a replay.
const MAX_VERSIONS: usize = 500_000;

/// A source that has every revision of a range.
#[derive(Clone, Copy)]
pub(crate) enum Segment<'a> {
    Live(&'a Live),
    Files(&'a Chain),
}

impl Segment<'_> {
    pub(crate) fn last(self) -> i64 {
        match self {
            Segment::Live(live) => live.last,
            Segment::Files(chain) => chain.last().revision,
        }
    }

    pub(crate) fn source(self) -> String {
        match self {
            Segment::Live(_) => live::SOURCE.to_owned(),
            Segment::Files(chain) => chain.source(),
        }
    }
}

/// The keys at a revision.
pub(crate) type Versions = BTreeMap<Rc<str>, Version>;

/// A change of a key.
pub(crate) struct Edit {
    pub(crate) key: Rc<str>,
    pub(crate) revision: i64,
    pub(crate) before: Option<Version>,
    pub(crate) after: Option<Version>,
}

/// The selected keys of a range of revisions.
pub(crate) struct Replay<'a> {
    filter: &'a Filter,
    from: i64,
    until: i64,
    /// The keys at its end.
    pub(crate) versions: Versions,
    /// The changes in it, oldest first.
    pub(crate) edits: Vec<Edit>,
}

/// Reports the download of a file.
struct Download<'a>(&'a Task, &'a str);

impl Progress for Download<'_> {
    fn at(&self, _: &'static str, done: u64, total: u64) {
        self.0.progress(self.1, done, total);
    }
}

pub(crate) struct Reader<'a> {
    pub(crate) task: &'a Task,
    pub(crate) repository: &'a Repository,
    pub(crate) timeline: Timeline,
    pub(crate) kinds: Kinds,
    decoder: Decoder,
    spool: Spool,
    /// The full snapshot that was unpacked last, which is usually read again.
    base: Option<(String, Rc<EtcdSnapshot>)>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(
        task: &'a Task,
        repository: &'a Repository,
        credentials: Credentials,
        scratch: &Path,
    ) -> Self {
        let (decoder, spool) = (Decoder::new(credentials), Spool::new(scratch));
        let (timeline, kinds) = (Timeline::default(), Kinds::builtin());
        Reader { task, repository, timeline, kinds, decoder, spool, base: None }
    }

    pub(crate) fn object(&mut self, key: &str, version: Version) -> Result<Object> {
        self.task.check_canceled()?;
        let kv = self.spool.get(key, version)?;
        self.decoder.object(self.task, key, kv)
    }

    /// The oldest readable revision of a segment.
    pub(crate) fn first(&mut self, segment: Segment<'_>) -> Result<i64> {
        match segment {
            Segment::Live(live) => Ok(live.first),
            Segment::Files(chain) => Ok(self.base(chain)?.compact_revision().max(1)),
        }
    }

    /// The newest revision of a chain, also of a file without metadata.
    pub(crate) fn last(&mut self, chain: &Chain) -> Result<i64> {
        Ok(self.base(chain)?.revision().max(chain.last().revision))
    }

    /// Adds the kinds of the CRDs that existed at any time in a range of revisions.
    pub(crate) fn load_crds(&mut self, segment: Segment<'_>, from: i64, until: i64) -> Result<()> {
        let filter = self.kinds.filter(&[Selector::parse(Some("customresourcedefinitions"), None)?])?;
        let Replay { versions, edits, .. } = self.replay(segment, &filter, from, until)?;
        let deleted = edits.into_iter().rev().filter(|edit| edit.after.is_none());
        for (key, version) in
            versions.into_iter().chain(deleted.filter_map(|edit| Some((edit.key, edit.before?))))
        {
            let crd = self.object(&key, version)?;
            self.kinds.add_crd(&crd.value);
        }
        Ok(())
    }

    /// The selected keys at a revision.
    pub(crate) fn select(
        &mut self,
        segment: Segment<'_>,
        selectors: &[Selector],
        revision: i64,
    ) -> Result<Versions> {
        if self.kinds.filter(selectors).is_err() {
            self.load_crds(segment, revision, revision)?;
        }
        let filter = self.kinds.filter(selectors)?;
        Ok(self.replay(segment, &filter, revision, revision)?.versions)
    }

    /// Reads the state at revision `from`, and the changes from there up to `until`.
    pub(crate) fn replay<'f>(
        &mut self,
        segment: Segment<'_>,
        filter: &'f Filter,
        from: i64,
        until: i64,
    ) -> Result<Replay<'f>> {
        let mut replay = Replay { filter, from, until, versions: Versions::new(), edits: Vec::new() };
        match segment {
            Segment::Live(live) => {
                let task = self.task;
                let mut visit = |kv: &KeyValue, deleted: bool| self.apply(&mut replay, kv, deleted);
                live.range(task, secrets::KEY, from, &mut visit)?;
                live.range(task, &filter.key_prefix(), from, &mut visit)?;
                live.events(task, from, until, &mut visit)?;
            }
            Segment::Files(chain) => self.replay_files(chain, &mut replay)?,
        }
        Ok(replay)
    }

    fn replay_files(&mut self, chain: &Chain, replay: &mut Replay<'_>) -> Result<()> {
        let base = self.base(chain)?;
        let mut reached = base.revision();
        self.timeline.add_bound(Moment { revision: reached, at: chain.base.created });
        self.scan(&chain.base, &base, replay)?;
        for (done, info) in chain.increments.iter().enumerate() {
            if reached >= replay.until {
                break;
            }
            self.task.progress(&info.name, done as u64, chain.increments.len() as u64);
            let file = self.open(info)?;
            if file.since() != Some(reached) {
                return Err(damaged(info, format_args!("it does not begin at revision {reached}")));
            }
            self.timeline.add_samples(reached, &moments(info, &file)?);
            self.scan(info, &file, replay)?;
            reached = file.revision();
        }
        Ok(())
    }

    fn scan(&mut self, info: &Info, file: &EtcdSnapshot, replay: &mut Replay<'_>) -> Result<()> {
        let mut versions = file.key_versions().map_err(|error| damaged(info, error))?;
        versions.try_for_each(|version| {
            let (kv, deleted) = version.map_err(|error| damaged(info, error))?;
            self.task.check_canceled()?;
            self.apply(replay, &kv, deleted)
        })
    }

    fn apply(&mut self, replay: &mut Replay<'_>, kv: &KeyValue, deleted: bool) -> Result<()> {
        self.decoder.observe(kv);
        let key = std::str::from_utf8(&kv.key).unwrap_or_default();
        if kv.mod_revision > replay.until || !replay.filter.matches(key) {
            return Ok(());
        }
        if replay.versions.len() + replay.edits.len() >= MAX_VERSIONS {
            return Err(Error::TooLarge("500,000 versions"));
        }
        let (key, before) = match replay.versions.remove_entry(key) {
            Some((key, before)) => (key, Some(before)),
            None => (Rc::from(key), None),
        };
        let after = if deleted { None } else { Some(self.spool.push(kv)?) };
        replay.versions.extend(after.map(|after| (key.clone(), after)));
        if kv.mod_revision > replay.from {
            replay.edits.push(Edit { key, revision: kv.mod_revision, before, after });
        }
        Ok(())
    }

    fn base(&mut self, chain: &Chain) -> Result<Rc<EtcdSnapshot>> {
        let cached = self.base.take().filter(|(name, _)| *name == chain.base.name);
        let file = match cached {
            Some((_, file)) => file,
            None => Rc::new(self.open(&chain.base)?),
        };
        self.base = Some((chain.base.name.clone(), file.clone()));
        Ok(file)
    }

    /// Unpacks and verifies a file.
    pub(crate) fn open(&self, info: &Info) -> Result<EtcdSnapshot> {
        let download = Download(self.task, &info.name);
        // The archive deletes increments as it merges them.
        let file =
            self.task.wait(self.repository.unpack(&info.name, &download))??.ok_or(Error::Superseded)?;
        if file.since() != info.since || ![0, file.revision()].contains(&info.revision) {
            return Err(damaged(info, "its file in .metadata is missing, or describes other revisions"));
        }
        Ok(file)
    }
}

/// The samples of the revision that an increment carries.
pub(crate) fn moments(info: &Info, file: &EtcdSnapshot) -> Result<Vec<Moment>> {
    let mut moments = Notes::decode(&info.name, &file.notes())?.unwrap_or_default().moments;
    moments.push(Moment { revision: file.revision(), at: info.created });
    Ok(moments)
}

fn damaged(info: &Info, what: impl std::fmt::Display) -> Error {
    skiff_backup::Error::Damaged { name: info.location.clone(), what: what.to_string() }.into()
}
