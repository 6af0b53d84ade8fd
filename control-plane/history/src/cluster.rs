//! All segments of a cluster's history, as one sequence of edits.

use std::rc::Rc;
use std::sync::Arc;

use skiff_backup::Moment;
use skiff_store::Store;

use crate::archive::Archive;
use crate::error::Result;
use crate::kinds::Filter;
use crate::live::{self, Live};
use crate::reader::{Edit, Reader, Replay, Segment, Versions};
use crate::timeline::{now, rfc3339};
use crate::{Coverage, Selector};

/// Receives an edit and, for the net result of a gap, the revision before that gap. Returns whether to continue.
type VisitEdit<'v> = &'v mut dyn FnMut(&mut Reader<'_>, &Edit, Option<i64>) -> Result<bool>;

pub(crate) struct Cluster<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) live: Live,
    /// This server's samples of the revision, up to now.
    pub(crate) samples: Vec<Moment>,
    /// What has been walked.
    pub(crate) coverage: Vec<Coverage>,
    /// Why some snapshots could not be listed.
    pub(crate) problems: Vec<String>,
    /// Becomes a problem once snapshots are needed.
    pub(crate) bucket_error: Option<String>,
    archive: Option<Rc<Archive>>,
}

impl<'a> Cluster<'a> {
    pub(crate) fn open(
        mut reader: Reader<'a>,
        store: Arc<dyn Store>,
        mut samples: Vec<Moment>,
    ) -> Result<Self> {
        let live = reader.task.wait(Live::open(store))??;
        samples.push(Moment { revision: live.last, at: now() });
        reader.timeline.add_samples(samples[0].revision, &samples);
        let (coverage, problems) = (Vec::new(), Vec::new());
        Ok(Cluster { reader, live, samples, coverage, problems, bucket_error: None, archive: None })
    }

    /// Lists the files on first use, so that an unreachable bucket does not delay a read of the live history.
    pub(crate) fn archive(&mut self) -> Result<Rc<Archive>> {
        if let Some(archive) = &self.archive {
            return Ok(archive.clone());
        }
        let task = self.reader.task;
        let listing = task.wait(self.reader.repository.list())?;
        let problems = listing.problems.iter().map(ToString::to_string).chain(self.bucket_error.take());
        self.problems.extend(problems.map(|problem| format!("failed to list snapshots: {problem}")));
        let current = task.wait(live::revision(self.live.store.as_ref()))??;
        Ok(self.archive.insert(Rc::new(Archive::new(listing.found, current))).clone())
    }

    /// Resolves a selector's kinds, by the CRDs of ever older segments.
    pub(crate) fn filter(&mut self, selector: &Selector) -> Result<Filter> {
        let resolve = |reader: &Reader<'_>| reader.kinds.filter(std::slice::from_ref(selector));
        if resolve(&self.reader).is_err() {
            self.reader.load_crds(Segment::Live(&self.live), self.live.first, self.live.last)?;
        }
        if resolve(&self.reader).is_err() {
            for segment in self.archive()?.chains.iter().map(Segment::Files) {
                self.reader.load_crds(segment, 0, segment.last())?;
                if resolve(&self.reader).is_ok() {
                    break;
                }
            }
        }
        resolve(&self.reader)
    }

    /// Visits edits, newest first, and opens no segment that ends before the time `since`, except to close a gap.
    pub(crate) fn walk(&mut self, filter: &Filter, since: i64, visit: VisitEdit<'_>) -> Result<()> {
        let live = self.live.clone();
        let replay = self.reader.replay(Segment::Live(&live), filter, live.first, live.last)?;
        self.cover(live::SOURCE.to_owned(), live.first, live.last, true);
        // The keys at `oldest`, after which all edits have been visited.
        let Some(mut newer) = self.rewind(replay, visit)? else { return Ok(()) };
        let mut oldest = live.first;
        if self.reaches(oldest, since) {
            return Ok(());
        }
        let archive = self.archive()?;
        for segment in archive.chains.iter().map(Segment::Files) {
            let (first, last) = (self.reader.first(segment)?, segment.last().min(oldest));
            if first >= oldest {
                continue;
            }
            let replay = self.reader.replay(segment, filter, first, last)?;
            if last < oldest {
                self.cover(archive.gap_cause(last, oldest), last, oldest, false);
                for edit in net_edits(&replay.versions, &newer, oldest).iter().rev() {
                    if !visit(&mut self.reader, edit, Some(last))? {
                        return Ok(());
                    }
                }
            }
            self.cover(segment.source(), first, last, true);
            match self.rewind(replay, visit)? {
                Some(versions) if !self.reaches(first, since) => (newer, oldest) = (versions, first),
                _ => break,
            }
        }
        Ok(())
    }

    /// Whether nothing up to a revision was written after a time.
    fn reaches(&self, revision: i64, since: i64) -> bool {
        revision <= 1 || self.reader.timeline.bound(revision).is_some_and(|at| at < since)
    }

    /// Visits and undoes a replay's edits. Returns the keys at its start, unless `visit` stops.
    fn rewind(&mut self, replay: Replay<'_>, visit: VisitEdit<'_>) -> Result<Option<Versions>> {
        let Replay { mut versions, edits, .. } = replay;
        for edit in edits.into_iter().rev() {
            if !visit(&mut self.reader, &edit, None)? {
                return Ok(None);
            }
            versions.remove(&edit.key);
            versions.extend(edit.before.map(|before| (edit.key.clone(), before)));
        }
        Ok(Some(versions))
    }

    fn cover(&mut self, source: String, from_revision: i64, to_revision: i64, exact: bool) {
        let since = self.reader.timeline.bound(from_revision).map(rfc3339);
        self.coverage.push(Coverage { source, from_revision, to_revision, since, exact });
    }
}

/// The edits that lead from one state to the one at revision `end`, oldest first.
fn net_edits(older: &Versions, newer: &Versions, end: i64) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (key, before) in older {
        let revision = match newer.get(key) {
            None => end,
            Some(after) if after.create_revision != before.create_revision => after.create_revision - 1,
            Some(_) => continue,
        };
        edits.push(Edit { key: key.clone(), revision, before: Some(*before), after: None });
    }
    for (key, after) in newer {
        let before = older.get(key).copied().filter(|before| before.create_revision == after.create_revision);
        let revision = match before {
            None => after.create_revision,
            Some(before) if before.mod_revision != after.mod_revision => after.mod_revision,
            Some(_) => continue,
        };
        edits.push(Edit { key: key.clone(), revision, before, after: Some(*after) });
    }
    edits.sort_by_key(|edit| edit.revision);
    edits
}
