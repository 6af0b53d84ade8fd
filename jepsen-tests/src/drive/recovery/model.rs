//! What the cluster must be after each step. It depends on the steps alone, never on what a server has answered.
//!
//! A step includes the owner's repair, so each ends with a cluster that serves. What it leaves behind meets the later
//! ones: outdated config files, old disks and databases, an unmounted share, another cluster's snapshots.

use std::collections::BTreeSet;

use super::options::Datastore;
use super::step::{Kind, Step};

pub(super) type Hosts = BTreeSet<u8>;

/// What a snapshot holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    /// The Secrets, by number.
    pub(super) secrets: BTreeSet<usize>,
    /// The number of the step that made the CAs; 0 for the first.
    pub(super) cas: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    /// The number of steps so far.
    pub(super) steps: usize,
    /// The number of the cluster's database; 0 for the embedded etcd.
    pub(super) database: usize,
    pub(super) content: Content,
    /// The last good backup.
    pub(super) backup: Option<Content>,
    /// The servers that run.
    pub(super) up: Hosts,
    /// The servers of the cluster that are powered off.
    pub(super) down: Hosts,
    /// The servers that were removed or left behind, and still have their data.
    pub(super) former: Hosts,
    /// Those of them that were last lost together, and how many of these can serve by themselves.
    pub(super) old_side: Hosts,
    old_quorum: usize,
    old_cas: usize,
    /// A restore has gone back before the old side's CAs, so the cluster cannot prove itself to that side.
    pub(super) predates_old_side: bool,
}

impl Model {
    /// One server, with the Secret 0.
    pub(super) fn new(datastore: Datastore) -> Model {
        Model {
            database: usize::from(datastore == Datastore::Postgres),
            content: Content { secrets: [0].into(), cas: 0 },
            up: [1].into(),
            ..Model::default()
        }
    }

    pub(super) fn is_raft(&self) -> bool {
        self.database == 0
    }

    fn quorum(&self) -> usize {
        if self.is_raft() { (self.up.len() + self.down.len()) / 2 + 1 } else { 1 }
    }

    /// Whether the cluster serves with one running server less.
    pub(super) fn tolerates_loss(&self) -> bool {
        self.up.len() > self.quorum()
    }

    /// The running servers but this one.
    pub(super) fn others(&self, host: u8) -> Hosts {
        &self.up - &Hosts::from([host])
    }

    /// Whether this step destroys the only copy of the data.
    pub(super) fn loses_data(&self, kind: Kind) -> bool {
        match kind {
            Kind::Wipe => self.is_raft() && self.up.len() == 1,
            Kind::LoseDisk => !self.is_raft() || self.up.len() == 1,
            _ => false,
        }
    }

    /// Whether the step can happen now, and the manual has a way on from it.
    pub(super) fn allows(&self, Step { kind, host }: Step) -> bool {
        let (is_up, is_down) = (self.up.contains(&host), self.down.contains(&host));
        let is_free = !is_up && !is_down;
        // As in etcd, no member is added while another is unreachable.
        let may_join = !self.is_raft() || self.down.is_empty();
        match kind {
            Kind::Write | Kind::Save | Kind::LoseShare | Kind::ChangeEndpoint | Kind::Migrate => is_up,
            Kind::RotateToken | Kind::RotateCa | Kind::RotateKey => is_up,
            Kind::Add => is_free && may_join,
            Kind::Remove => is_down || (is_up && self.up.len() > 1 && may_join),
            Kind::PowerOff => is_up && self.tolerates_loss(),
            Kind::Wipe | Kind::LoseDisk => {
                is_up && may_join && (self.backup.is_some() || !self.loses_data(kind))
            }
            Kind::RevertEndpoint => is_up && !self.is_raft(),
            Kind::Reset => is_up && self.is_raft(),
            Kind::Restore => is_up && self.backup.is_some(),
            Kind::RestoreNew | Kind::RestoreEarly => is_free && self.backup.is_some(),
            Kind::Return => is_down || (self.former.contains(&host) && may_join),
            Kind::Split => {
                self.old_side.contains(&host) && self.old_side.len() >= self.old_quorum && may_join
            }
        }
    }

    /// The state after a step that it allows.
    pub(super) fn after(&self, Step { kind, host }: Step) -> Model {
        let mut next = Model { steps: self.steps + 1, ..self.clone() };
        match kind {
            Kind::Write => next.content.secrets.extend([next.steps]),
            Kind::Save => next.backup = Some(self.content.clone()),
            Kind::RotateCa => {
                next.content.cas = next.steps;
                // The CAs before the last rotation are dropped first, which needs every server.
                if self.content.cas != 0 {
                    next.up.append(&mut next.down);
                }
            }
            Kind::RotateKey => next.up.append(&mut next.down),
            Kind::Add | Kind::Return => next.up.extend([host]),
            Kind::Split => next.up.append(&mut next.old_side),
            Kind::Remove => {
                next.up.remove(&host);
                next.down.remove(&host);
                next.former.insert(host);
            }
            Kind::PowerOff => next.down.extend(next.up.take(&host)),
            Kind::Wipe | Kind::LoseDisk if self.loses_data(kind) => next.restore(),
            Kind::Migrate => {
                next.database += 1;
                next.former.append(&mut next.down);
            }
            Kind::Reset => next.lose_all_but(host),
            Kind::Restore => next.restore(),
            Kind::RestoreNew | Kind::RestoreEarly => {
                next.lose_all_but(host);
                next.database += usize::from(!self.is_raft());
                next.restore();
            }
            Kind::Wipe | Kind::LoseDisk | Kind::LoseShare => {}
            Kind::RotateToken | Kind::ChangeEndpoint | Kind::RevertEndpoint => {}
        }
        for hosts in [&mut next.down, &mut next.former, &mut next.old_side] {
            hosts.retain(|host| !next.up.contains(host));
        }
        next
    }

    fn restore(&mut self) {
        self.content = self.backup.clone().expect("a restore is allowed only with a backup");
        self.predates_old_side |= self.content.cas < self.old_cas;
        self.former.append(&mut self.down);
    }

    fn lose_all_but(&mut self, host: u8) {
        (self.old_side, self.old_quorum) = (self.others(host), self.quorum());
        (self.old_cas, self.predates_old_side) = (self.content.cas, false);
        self.former.append(&mut self.up);
        self.former.append(&mut self.down);
        self.up.insert(host);
    }

    /// The steps without those that are not allowed at their turn.
    pub(super) fn possible(mut self, steps: impl IntoIterator<Item = Step>) -> Vec<Step> {
        let mut kept = Vec::new();
        for step in steps {
            if self.allows(step) {
                self = self.after(step);
                kept.push(step);
            }
        }
        kept
    }
}

#[cfg(test)]
pub(super) fn after(datastore: Datastore, steps: &str) -> Model {
    super::step::parse(steps).into_iter().fold(Model::new(datastore), |model, step| {
        assert!(model.allows(step), "{step} in {steps}");
        model.after(step)
    })
}

#[cfg(test)]
mod tests {
    use super::Datastore::{Postgres, Raft};
    use super::*;

    #[test]
    fn only_a_restore_loses_writes_and_only_those_after_the_backup() {
        for (datastore, steps, secrets) in [
            (Raft, "restore:1", &[0, 1][..]),
            (Raft, "wipe:1,write:1", &[0, 1, 5]),
            (Raft, "add:2,wipe:1,lose-disk:2,reset:2,migrate:2,wipe:2", &[0, 1, 3]),
            (Postgres, "add:2,lose-disk:1", &[0, 1]),
            (Postgres, "save:1,restore-new:2", &[0, 1, 3]),
        ] {
            let model = after(datastore, &format!("write:1,save:1,write:1,{steps}"));
            assert_eq!(Vec::from_iter(model.content.secrets), secrets, "{steps}");
        }
    }

    #[test]
    fn only_a_snapshot_from_before_a_ca_rotation_predates_the_old_side() {
        assert!(after(Raft, "save:1,rotate-ca:1,restore-new:2,rotate-ca:2").predates_old_side);
        assert!(!after(Raft, "rotate-ca:1,save:1,restore-new:2,rotate-ca:2").predates_old_side);
    }

    #[test]
    fn a_step_needs_its_backup_or_quorum() {
        for (datastore, steps, step, allowed) in [
            (Raft, "", "wipe:1", false),
            (Postgres, "", "wipe:1", true),
            (Raft, "", "remove:1", false),
            (Raft, "add:2", "power-off:2", false),
            (Postgres, "add:2", "power-off:2", true),
            (Raft, "add:2,reset:1", "split:2", false),
            (Raft, "add:2,add:3,reset:1", "split:2", true),
            (Raft, "add:2,add:3,reset:1,return:3", "split:2", false),
            (Raft, "save:1,restore-new:2", "split:1", true),
        ] {
            assert_eq!(
                after(datastore, steps).allows(step.parse().unwrap()),
                allowed,
                "{step} after {steps}"
            );
        }
    }
}
