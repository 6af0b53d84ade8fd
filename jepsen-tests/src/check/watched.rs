//! Watches, and up to where they told everything.

use std::collections::BTreeMap;

use crate::history::{Body, Delivery, Event, History, Request, Revision, Watch, within};

/// One watch and what came of it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Watched<'h> {
    /// Where it is in the history.
    pub(crate) index: usize,
    pub(crate) request: &'h Watch,
    pub(crate) deliveries: &'h [Delivery],
    /// The first revision it had to tell of; 0 where that is not known.
    pub(crate) from: Revision,
}

impl<'h> Watched<'h> {
    /// All of a history.
    pub(crate) fn all(history: &'h History) -> impl Iterator<Item = Self> {
        history.operations.iter().enumerate().filter_map(|(index, operation)| {
            let (Request::Watch(request), Some(answer)) = (&operation.request, operation.answer()) else {
                return None;
            };
            let Body::Watched { created, deliveries, .. } = &answer.body else { return None };
            let from = match request.start_revision {
                0 if *created > 0 => created + 1,
                start => start,
            };
            Some(Self { index, request, deliveries, from })
        })
    }

    pub(crate) fn events(&self) -> impl Iterator<Item = &'h Event> + use<'h> {
        self.deliveries.iter().flat_map(|delivery| &delivery.events)
    }

    /// Whether it asked for this key, and for changes of this sort.
    pub(crate) fn wants(&self, key: &str, deleted: bool) -> bool {
        let wanted = if deleted { !self.request.no_delete } else { !self.request.no_put };
        wanted && within(key, &self.request.key, &self.request.range_end)
    }

    /// The last revision of which it told everything. The events of one revision come together.
    pub(crate) fn until(&self) -> Revision {
        self.deliveries.iter().map(Delivery::shows).max().unwrap_or(0)
    }
}

/// Which revisions were told of in full, by the range of keys that a watch was over.
#[derive(Debug, Default)]
pub(crate) struct Coverage<'h>(BTreeMap<(&'h str, &'h str), Vec<(Revision, Revision)>>);

impl<'h> Coverage<'h> {
    pub(crate) fn of(history: &'h History) -> Self {
        let mut ranges: BTreeMap<_, Vec<(Revision, Revision)>> = BTreeMap::new();
        for watched in Watched::all(history).filter(|watched| watched.from > 0) {
            let request = watched.request;
            if !request.no_put && !request.no_delete {
                let spans = ranges.entry((&request.key[..], &request.range_end[..])).or_default();
                spans.push((watched.from, watched.until()));
            }
        }
        for spans in ranges.values_mut() {
            spans.sort_unstable();
            // One watch goes on where another one ended.
            let mut joined: Vec<(Revision, Revision)> = Vec::new();
            for (from, until) in spans.drain(..) {
                match joined.last_mut() {
                    Some((_, last)) if from <= *last + 1 => *last = until.max(*last),
                    _ => joined.push((from, until)),
                }
            }
            *spans = joined;
        }
        Self(ranges)
    }

    /// Whether some watch was told of every change of these keys after `since` and up to `until`.
    pub(crate) fn covers(&self, (key, end): (&str, &str), since: Revision, until: Revision) -> bool {
        self.0.iter().any(|((first, last), spans)| {
            let ends_within = match (end, *last) {
                ("", _) | (_, "\0") => true,
                ("\0", _) => false,
                _ => end <= *last,
            };
            let at = spans.partition_point(|(from, _)| *from <= since + 1);
            ends_within
                && within(key, first, last)
                && at.checked_sub(1).is_some_and(|at| spans[at].1 >= until)
        })
    }
}
