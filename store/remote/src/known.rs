//! Cached etcd status, updated from response headers and by polling a member every few seconds.

use std::sync::OnceLock;

use parking_lot::Mutex;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{Status, Vitals};
use tokio::sync::watch;

/// The latest observed status.
pub(crate) struct Known {
    status: Mutex<Status>,
    leader: watch::Sender<u64>,
    /// The first revision observed.
    first: OnceLock<i64>,
}

impl Known {
    pub(crate) fn new() -> Self {
        Known { status: Mutex::default(), leader: watch::Sender::new(0), first: OnceLock::new() }
    }

    /// Records a response header.
    pub(crate) fn header(&self, header: &pb::ResponseHeader) {
        let mut status = self.status.lock();
        status.cluster_id = header.cluster_id;
        status.member_id = header.member_id;
        status.raft_term = status.raft_term.max(header.raft_term);
        // Lagging members respond too.
        status.revision = status.revision.max(header.revision);
        if status.revision > 0 {
            self.first.get_or_init(|| status.revision);
        }
    }

    /// Records a member's status response.
    pub(crate) fn status(&self, told: pb::StatusResponse) {
        let mut status = self.status.lock();
        status.leader = told.leader;
        status.raft_term = status.raft_term.max(told.raft_term);
        status.raft_index = told.raft_index;
        status.raft_applied_index = told.raft_applied_index;
        status.db_size = told.db_size;
        status.db_size_in_use = told.db_size_in_use;
        status.db_size_quota = told.db_size_quota;
        status.is_learner = told.is_learner;
        status.alarms = told.errors.iter().filter_map(|error| alarm(error)).collect();
        status.errors = told.errors.into_iter().filter(|error| alarm(error).is_none()).collect();
        status.cluster_version = told.version;
        status.storage_version = told.storage_version;
        status.downgrade = told.downgrade_info;
        drop(status);
        self.leader(told.leader);
    }

    /// Records the leader; 0 for none.
    pub(crate) fn leader(&self, leader: u64) {
        self.status.lock().leader = leader;
        self.leader.send_if_modified(|known| std::mem::replace(known, leader) != leader);
    }

    /// Records all alarms.
    pub(crate) fn alarms(&self, alarms: Vec<pb::AlarmMember>) {
        self.status.lock().alarms = alarms;
    }

    /// Records a compaction.
    pub(crate) fn compacted(&self, revision: i64) {
        let mut status = self.status.lock();
        status.compact_revision = status.compact_revision.max(revision);
    }

    pub(crate) fn revision(&self) -> i64 {
        self.status.lock().revision
    }

    /// The first revision observed; 0 until there is one.
    pub(crate) fn first_revision(&self) -> i64 {
        self.first.get().copied().unwrap_or_default()
    }

    /// Whether watch progress requests are reliable. Before 3.4.25 and 3.5.8, etcd may report a
    /// revision before it has sent that revision's events.
    pub(crate) fn tells_progress(&self) -> bool {
        let status = self.status.lock();
        let mut numbers = status.cluster_version.split('.').map(|part| part.parse::<u32>().unwrap_or(0));
        let mut next = || numbers.next().unwrap_or(0);
        match (next(), next(), next()) {
            (3, 4, patch) => patch >= 25,
            (3, 5, patch) => patch >= 8,
            version => version >= (3, 6, 0),
        }
    }

    pub(crate) fn as_status(&self) -> Status {
        self.status.lock().clone()
    }

    /// etcd handles auth, so it is reported as disabled here.
    pub(crate) fn vitals(&self) -> Vitals {
        let status = self.status.lock();
        Vitals {
            cluster_id: status.cluster_id,
            member_id: status.member_id,
            leader: status.leader,
            raft_term: status.raft_term,
            revision: status.revision,
            is_learner: status.is_learner,
            auth_enabled: false,
            auth_revision: 0,
        }
    }

    pub(crate) fn follow_leader(&self) -> watch::Receiver<u64> {
        self.leader.subscribe()
    }
}

/// Parses an alarm from a member's errors: `memberID:1 alarm:NOSPACE `.
fn alarm(error: &str) -> Option<pb::AlarmMember> {
    let (member, kind) = error.trim_end().rsplit_once("alarm:")?;
    let member_id = match member.trim_end() {
        "" => 0,
        member => member.strip_prefix("memberID:")?.parse().ok()?,
    };
    Some(pb::AlarmMember { member_id, alarm: pb::AlarmType::from_str_name(kind)?.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_stand_among_the_errors() {
        let known = Known::new();
        let errors = ["etcdserver: no leader", "memberID:12 alarm:NOSPACE ", "alarm:CORRUPT "];
        let errors = errors.map(str::to_owned).into();
        known.status(pb::StatusResponse { errors, leader: 7, ..Default::default() });
        let status = known.as_status();
        assert_eq!(status.errors, ["etcdserver: no leader"]);
        let alarms: Vec<_> = status.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm())).collect();
        assert_eq!(alarms, [(12, pb::AlarmType::Nospace), (0, pb::AlarmType::Corrupt)]);
        assert_eq!(*known.follow_leader().borrow(), 7);
    }

    #[test]
    fn versions_that_tell_progress_too_early_are_not_asked() {
        for (version, expected) in [
            ("", false),
            ("3.3.27", false),
            ("3.4.24", false),
            ("3.4.25", true),
            ("3.5.1", false),
            ("3.5.8", true),
            ("3.6.0-rc.1", true),
            ("4.0.0", true),
        ] {
            let known = Known::new();
            known.status(pb::StatusResponse { version: version.to_owned(), ..Default::default() });
            assert_eq!(known.tells_progress(), expected, "{version}");
        }
    }

    #[test]
    fn a_member_that_is_behind_takes_nothing_back() {
        let known = Known::new();
        for revision in [5, 3] {
            known.header(&pb::ResponseHeader { revision, member_id: 1, ..Default::default() });
        }
        assert_eq!((known.revision(), known.vitals().revision), (5, 5));
        known.header(&pb::ResponseHeader { revision: 8, ..Default::default() });
        assert_eq!((known.first_revision(), known.revision()), (5, 8));
    }
}
