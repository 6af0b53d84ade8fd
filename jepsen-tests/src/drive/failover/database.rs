//! What a nemesis asks of a replicated database.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use crate::drive::machine::Machine;

/// Why the primary changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Switchover,
    /// A switchover that leaves the old primary running, read-only.
    Fence,
    /// It has vanished.
    Death,
    /// It is cut off from the other nodes.
    Partition,
}

/// What can happen to the servers' sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    TerminateAll,
    /// Of those that wait for a standby.
    TerminateWaiting,
    /// The same, for their statements alone.
    CancelWaiting,
}

/// Nodes with the database `skiff`, and an account of that name that is no administrator. Nodes are given by index.
pub(super) trait Database {
    fn nodes(&self) -> &[Machine];

    /// An administrator's client, which reads statements from its input and prints each row at once.
    fn client(&self, node: usize) -> Command;

    /// Waits until every node has what is committed now, and a failover is possible. Returns the primary.
    fn settle(&mut self) -> usize;

    /// Replaces the primary. Returns the new one as soon as it is promoted.
    fn promote(&mut self, old: usize, cause: Cause) -> usize;

    /// Brings the former primary back as a standby.
    fn rejoin(&mut self, old: usize, cause: Cause);

    fn interrupt(&self, node: usize, how: Interruption);

    /// Crashes the primary, and waits until it has recovered in that role.
    fn crash(&self, node: usize);

    /// Drops the packets between a node and the others.
    fn stall(&self, node: usize) {
        let (nodes, own) = (self.nodes(), self.nodes()[node].address());
        let others: Vec<_> =
            nodes.iter().map(|other| other.address()).filter(|other| *other != own).collect();
        let [from, to] = ["saddr", "daddr"].map(|end| format!("ip {end} {{ {} }}", others.join(", ")));
        nodes[node].drop_packets(&[&from, &to]);
    }

    /// Also cuts it off from whatever elects the primary.
    fn partition(&self, node: usize) {
        self.stall(node);
    }
}

/// Does something while every server that writes through this node has to queue for the writers' lock.
pub(super) fn with_write_lock<T>(database: &dyn Database, node: usize, work: impl FnOnce() -> T) -> T {
    let mut client = database.client(node);
    let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("the client starts");
    let input = client.stdin.as_mut().expect("it is piped");
    input.write_all(b"BEGIN;\nSELECT 1 FROM skiff_head FOR UPDATE;\n").expect("the client reads");
    // Galera may abort the statement in favour of another node's commit; the client has ended then.
    let mut output = BufReader::new(client.stdout.take().expect("it is piped"));
    output.read_line(&mut String::new()).expect("the client's output");
    let result = work();
    // This closes its input, which ends the transaction.
    client.wait().expect("the client ends");
    result
}
