//! Finds the state at a point. A time or a revision that cannot be read is an error, never an older state.

use skiff_control_plane::reset::{NEWEST, Until};
use skiff_control_plane::snapshots::Selection;

use crate::archive::Chain;
use crate::changes::is_terminating;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::reader::{Segment, Versions, moments};
use crate::spool::Version;
use crate::timeline::{now, revision_at, rfc3339};
use crate::{Point, Selector, State};

const MAX_SELECTORS: usize = 1000;

impl Cluster<'_> {
    /// The state without its objects, and their versions for the reader to decode.
    pub(crate) fn state(&mut self, selectors: &[Selector], point: &Point) -> Result<(State, Versions)> {
        if selectors.len() > MAX_SELECTORS {
            return Err(Error::Invalid(format!("a request takes at most {MAX_SELECTORS} selectors")));
        }
        let mut warnings = Vec::new();
        let (revision, named) = match point {
            Point::Revision(revision) => (*revision, None),
            Point::Time(at) => (self.revision_at(*at)?, None),
            Point::BeforeDeletion => (self.before_deletion(selectors.first(), &mut warnings)?, None),
            Point::Snapshot(name) => {
                let chain = self.named(name)?;
                (self.reader.last(&chain)?, Some(chain))
            }
        };
        // An increment's name does not outlast the next merge.
        let full = named.as_ref().filter(|chain| chain.increments.is_empty());
        let point = full.map_or(Point::Revision(revision), |chain| Point::Snapshot(chain.base.name.clone()));
        let chain = if named.is_some() { named } else { self.chain_with(revision)? };
        let segment = chain.as_ref().map_or(Segment::Live(&self.live), Segment::Files);
        let versions = self.reader.select(segment, selectors, revision)?;
        warnings.append(&mut self.problems);
        Ok((State { point, revision, source: segment.source(), warnings, objects: Vec::new() }, versions))
    }

    fn named(&mut self, name: &str) -> Result<Chain> {
        let (task, repository) = (self.reader.task, self.reader.repository);
        self.problems.extend(self.bucket_error.take());
        // The history is that of the running cluster.
        let argument = match (name, repository.cluster()) {
            (NEWEST, Some(cluster)) => format!("{NEWEST}:{cluster}"),
            _ => name.to_owned(),
        };
        let selection = task.wait(Selection::new(repository, &argument, Until::End))??;
        let files = selection.chain()?;
        self.problems.extend(selection.warnings);
        Chain::new(files).ok_or_else(|| Error::NotFound(format!("snapshot {name}")))
    }

    /// The chain that has a revision; `None` if the live history has it.
    fn chain_with(&mut self, revision: i64) -> Result<Option<Chain>> {
        let point = format!("revision {revision}");
        if revision > self.live.last {
            return Err(Error::Future(point));
        }
        let mut oldest = self.live.first;
        if revision >= oldest {
            return Ok(None);
        }
        let archive = self.archive()?;
        let (later, earlier): (Vec<&Chain>, Vec<&Chain>) =
            archive.chains.iter().partition(|chain| chain.last().revision >= revision);
        // A full snapshot of a later revision has it too, unless it had been compacted by then.
        let distance =
            |chain: &&Chain| (chain.base.revision > revision, chain.base.revision.abs_diff(revision));
        if let Some(chain) = later.into_iter().min_by_key(distance) {
            oldest = oldest.min(self.reader.first(Segment::Files(chain))?);
            if revision >= oldest {
                return Ok(Some(chain.clone()));
            }
        }
        Err(match earlier.first().map(|chain| chain.last()) {
            Some(last) => Error::Gap {
                point,
                cause: archive.gap_cause(last.revision, oldest),
                before: last.name.clone(),
            },
            None => {
                let lost = archive.missing(0, oldest).map(|name| format!(" because {name} is missing"));
                Error::TooOld { point, oldest: format!("revision {oldest}{}", lost.unwrap_or_default()) }
            }
        })
    }

    fn revision_at(&mut self, at: i64) -> Result<i64> {
        let point = rfc3339(at);
        if at > now() {
            return Err(Error::Future(point));
        }
        if let Some(revision) = revision_at(&self.samples, at) {
            return Ok(revision);
        }
        let archive = self.archive()?;
        let (earlier, later): (Vec<&Chain>, Vec<&Chain>) =
            archive.chains.iter().partition(|chain| chain.base.created <= at);
        if let Some(info) = earlier.iter().flat_map(|chain| &chain.increments).find(|info| info.created >= at)
        {
            let moments = moments(info, &self.reader.open(info)?)?;
            return Ok(revision_at(&moments, at).or(info.since).unwrap_or_default());
        }
        let starts = later.iter().map(|chain| (chain.base.created, chain.base.revision));
        let (next_time, next_revision) =
            starts.fold((self.samples[0].at, self.samples[0].revision), Ord::min);
        let Some(last) = earlier.first().map(|chain| chain.last()) else {
            let oldest =
                format!("{}; skiff history lists any older revisions for --to-revision", rfc3339(next_time));
            return Err(Error::TooOld { point, oldest });
        };
        if last.revision == next_revision {
            return Ok(next_revision);
        }
        Err(Error::Gap {
            point,
            cause: archive.gap_cause(last.revision, next_revision),
            before: last.name.clone(),
        })
    }

    /// The last readable revision before an object's latest deletion began.
    fn before_deletion(&mut self, selector: Option<&Selector>, warnings: &mut Vec<String>) -> Result<i64> {
        let mut selector = selector.cloned().unwrap_or_default();
        if selector.kind.is_none() {
            (selector.kind, selector.name) = (Some("namespace".to_owned()), selector.namespace.take());
        }
        let filter = self.filter(&selector)?;
        let Some(namespace) = filter.single_namespace() else {
            return Err(Error::Invalid(
                "select one object or one namespace, or set --to-time, --to-revision or --snapshot"
                    .to_owned(),
            ));
        };
        let mut name = [selector.kind, selector.name].map(Option::unwrap_or_default).join("/");
        if !namespace.is_empty() {
            name.extend([" in namespace ", namespace]);
        }
        let (mut found, mut is_recreated) = (None, false);
        self.walk(&filter, i64::MIN, &mut |reader, edit, gap| {
            let mut is_intact = |version: Option<Version>| match version {
                Some(version) => reader.object(&edit.key, version).map(|one| !is_terminating(&one.value)),
                None => Ok(false),
            };
            if edit.before.is_none() || is_intact(edit.after)? {
                is_recreated |= found.is_none();
                return Ok(found.is_none());
            }
            let was_intact = is_intact(edit.before)?;
            found = Some((edit.revision, gap, was_intact));
            Ok(!was_intact)
        })?;
        let Some((revision, gap, was_intact)) = found else { return Err(Error::NotDeleted(name)) };
        if is_recreated {
            warnings.push(format!("{name} has been created again since its deletion"));
        }
        if !was_intact {
            warnings.push(format!(
                "the deletion of {name} began before the history: its dependents may be missing"
            ));
        }
        let Some(previous) = gap else { return Ok(revision - 1) };
        let archive = self.archive()?;
        if let Some(last) = archive.chains.iter().map(Chain::last).find(|last| last.revision == previous) {
            if archive.missing(previous, revision).is_some() {
                let (point, cause) =
                    (format!("the deletion of {name}"), archive.gap_cause(previous, revision));
                return Err(Error::Gap { point, cause, before: last.name.clone() });
            }
            warnings.push(format!(
                "the last known state of {name} is that of {}, taken at {}: later changes were not archived",
                last.name,
                rfc3339(last.created)
            ));
        }
        Ok(previous)
    }
}
