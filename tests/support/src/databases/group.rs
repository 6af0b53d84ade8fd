//! A private replication group of MySQL servers that all take writes.

use super::Disk;
use super::mysql::MysqlServer;
use super::process::{Stop, free_port, wait_until};
use crate::wait::expect_contains;

/// The group's name.
const NAME: &str = "8a2f0c5e-93a1-4c7d-9d34-6b1f5a7c2e10";

/// Members of one group, each a primary.
pub struct MysqlGroup {
    members: Vec<MysqlServer>,
}

impl MysqlGroup {
    /// Starts a group; `None` where there is no MySQL.
    pub fn start(count: usize) -> Option<Self> {
        let ports: Vec<u16> = (0..count).map(|_| free_port()).collect();
        let seeds: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let member = |(at, address): (usize, &String)| {
            let arguments = [
                format!("--server-id={}", at + 1),
                format!("--group-replication-local-address={address}"),
                format!("--group-replication-group-seeds={}", seeds.join(",")),
                format!("--group-replication-group-name={NAME}"),
                "--plugin-load-add=group_replication.so".to_owned(),
                // It takes writes for itself then until it is told to join, which nobody must make use of.
                "--group-replication-start-on-boot=OFF".to_owned(),
                "--group-replication-member-expel-timeout=0".to_owned(),
                "--group-replication-single-primary-mode=OFF".to_owned(),
                "--group-replication-enforce-update-everywhere-checks=ON".to_owned(),
                "--group-replication-recovery-get-public-key=ON".to_owned(),
                "--gtid-mode=ON".to_owned(),
                "--enforce-gtid-consistency=ON".to_owned(),
                "--log-bin=log".to_owned(),
                "--report-host=127.0.0.1".to_owned(),
            ];
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            MysqlServer::start_with(Disk::Relaxed, &arguments)
        };
        let members = seeds.iter().enumerate().map(member).collect::<Option<Vec<_>>>()?;
        let group = Self { members };
        group.join(0, true);
        (1..count).for_each(|at| group.join(at, false));
        Some(group)
    }

    fn join(&self, at: usize, first: bool) {
        let member = &self.members[at];
        member.administer(
            "CHANGE REPLICATION SOURCE TO SOURCE_USER='skiff', SOURCE_PASSWORD='skiff' FOR CHANNEL \
             'group_replication_recovery'",
        );
        match first {
            true => member.administer(
                "SET GLOBAL group_replication_bootstrap_group = ON; START GROUP_REPLICATION; SET GLOBAL \
                 group_replication_bootstrap_group = OFF",
            ),
            false => member.administer("START GROUP_REPLICATION"),
        };
        let state = "SELECT MEMBER_STATE FROM performance_schema.replication_group_members WHERE MEMBER_ID = \
                     @@server_uuid";
        wait_until("the member is online", || expect_contains(&member.administer(state), "ONLINE"));
    }

    /// Stops a member.
    pub fn stop(&mut self, at: usize, how: Stop) {
        self.members[at].stop(how);
    }

    /// Starts it again, and waits until it has what it missed.
    pub fn resume(&mut self, at: usize) {
        self.members[at].restart(Stop::Kill);
        self.join(at, false);
    }

    /// Has a member leave the group: it answers, takes no writes, and learns of none.
    pub fn leave(&self, at: usize) {
        self.members[at].administer("STOP GROUP_REPLICATION");
    }

    /// Has it come back.
    pub fn come_back(&self, at: usize) {
        self.join(at, false);
    }

    /// The endpoint of `database` on a member.
    pub fn endpoint(&self, at: usize, database: &str) -> String {
        self.members[at].endpoint(database)
    }
}
