//! When revisions were written. The datastore does not record it, so it is known from samples of the revision.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use skiff_backup::Moment;

#[derive(Default)]
pub(crate) struct Timeline {
    /// The earliest time at which each revision is known to have existed.
    bounds: BTreeMap<i64, i64>,
    /// For each sampled revision, the revision of the sample before it, and its own time.
    samples: BTreeMap<i64, (i64, i64)>,
}

impl Timeline {
    pub(crate) fn add_bound(&mut self, moment: Moment) {
        let at = self.bounds.entry(moment.revision).or_insert(moment.at);
        *at = moment.at.min(*at);
    }

    /// Adds the samples of a sampler that has been running since revision `previous`.
    pub(crate) fn add_samples(&mut self, mut previous: i64, moments: &[Moment]) {
        for moment in moments {
            self.add_bound(*moment);
            if moment.revision > previous {
                self.samples.entry(moment.revision).or_insert((previous, moment.at));
                previous = moment.revision;
            }
        }
    }

    /// The time of the first sample after a revision, if it was written while a sampler ran.
    pub(crate) fn sampled(&self, revision: i64) -> Option<i64> {
        let (_, &(previous, at)) = self.samples.range(revision..).next()?;
        (previous < revision).then_some(at)
    }

    /// A time by which a revision had been written.
    pub(crate) fn bound(&self, revision: i64) -> Option<i64> {
        self.bounds.range(revision..).next().map(|(_, at)| *at)
    }
}

/// The revision of the last sample up to a time. It has no later change, even if the clock was set back.
pub(crate) fn revision_at(moments: &[Moment], at: i64) -> Option<i64> {
    moments.iter().take_while(|moment| moment.at <= at).last().map(|moment| moment.revision)
}

/// The time, in Unix milliseconds.
pub(crate) fn now() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}

pub(crate) fn rfc3339(millis: i64) -> String {
    skiff_apiserver::object::timestamp(millis / 1000)
}
