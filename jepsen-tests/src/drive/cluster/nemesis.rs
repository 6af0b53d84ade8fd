//! The faults: how each is injected and undone, and what may stop working meanwhile.

use clap::ValueEnum;
use reqwest::Method;
use serde_json::json;
use skiff_test_support::{Fault, disk};

use super::fleet::{AGENTS, Fleet, SERVERS, address, node_name, other_server};
use super::observers::NODES;
use super::session::Session;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Nemesis {
    /// a server gets SIGTERM
    Stop,
    /// a server gets SIGKILL
    Kill,
    /// a server's host loses power, and what it has not synced
    Power,
    /// a server gets SIGSTOP
    Freeze,
    /// a server's host sends IP packets, but receives none
    CutInbound,
    /// a server's host receives IP packets, but sends none
    CutOutbound,
    /// a server stays reachable, but its packets to its peers or its database are dropped
    CutDatastore,
    /// a server's connections to its peers or its database are refused; peers still connect to it
    RefuseDatastore,
    /// a healthy server receives nothing from the agents
    CutAgents,
    /// the disk of a server's host is full
    DiskFull,
    /// a server's host is lost, its Node is deleted, and an empty host joins under its name
    Replace,
    /// the database is killed; with Raft, all servers lose power at once
    DatastoreDown,
    /// an agent's host loses power
    AgentPower,
    /// an agent's host sends no IP packets, while its pods keep running
    AgentCut,
}

impl Nemesis {
    /// The hosts that it can hit.
    pub(super) fn targets(self) -> &'static [u8] {
        if matches!(self, Nemesis::AgentPower | Nemesis::AgentCut) { &AGENTS } else { &SERVERS }
    }

    /// Whether the rest of the cluster has to keep working.
    pub(super) fn is_survivable(self) -> bool {
        self != Nemesis::DatastoreDown
    }

    /// Whether its target's Node stays, without heartbeats.
    pub(super) fn silences_node(self) -> bool {
        use Nemesis::*;
        matches!(self, Stop | Kill | Power | Freeze | CutInbound | CutOutbound | AgentPower | AgentCut)
    }

    /// The nodes that may go NotReady. That of a server without its datastore is not among them.
    pub(super) fn unhealthy(self, fleet: &Fleet<'_>, target: u8) -> Vec<u8> {
        match self {
            Nemesis::DatastoreDown if fleet.database.is_none() => SERVERS.to_vec(),
            Nemesis::DatastoreDown
            | Nemesis::CutDatastore
            | Nemesis::RefuseDatastore
            | Nemesis::CutAgents => Vec::new(),
            _ => vec![target],
        }
    }

    pub(super) fn inject(self, session: &mut Session<'_>, target: u8) -> Result<(), Fault> {
        let fleet = &mut session.fleet;
        let port = fleet.database.as_ref().and_then(|database| database.port());
        let ports = port.map_or("{ 2379, 2380 }".to_owned(), |port| port.to_string());
        match self {
            Nemesis::Stop => fleet.node(target).end("TERM"),
            Nemesis::Kill => fleet.node(target).end("KILL"),
            Nemesis::Freeze => signal(fleet, target, "STOP")?,
            Nemesis::Power | Nemesis::AgentPower => session.power_off(&[target]),
            Nemesis::CutInbound => filter(fleet, target, "prerouting", "iif eth0 drop")?,
            Nemesis::CutOutbound | Nemesis::AgentCut => {
                filter(fleet, target, "postrouting", "oif eth0 drop")?
            }
            Nemesis::CutDatastore => {
                let rules = format!("oif eth0 tcp dport {ports} drop; oif eth0 tcp sport {ports} drop");
                filter(fleet, target, "postrouting", &rules)?;
            }
            Nemesis::RefuseDatastore => {
                filter(
                    fleet,
                    target,
                    "output",
                    &format!("oif eth0 tcp dport {ports} reject with tcp reset"),
                )?;
            }
            Nemesis::CutAgents => {
                let agents = AGENTS.map(address).join(", ");
                filter(fleet, target, "prerouting", &format!("ip saddr {{ {agents} }} drop"))?;
            }
            Nemesis::DiskFull => {
                // Allocating is quick, but cannot take the last blocks.
                let dir = fleet.node(target).host.path("/var/lib");
                let most = disk::free(&dir)?.saturating_sub(8 << 20);
                fleet.script(
                    target,
                    &format!("fallocate -l {most} /var/lib/ballast || test -s /var/lib/ballast"),
                )?;
                disk::leave_free(&dir, 0)?;
            }
            Nemesis::Replace => {
                session.power_off(&[target]);
                session.apply(Method::DELETE, &format!("{NODES}/{}", node_name(target)), &json!({}))?;
            }
            Nemesis::DatastoreDown => match &mut fleet.database {
                Some(database) => database.kill(),
                None => session.power_off(&SERVERS),
            },
        }
        Ok(())
    }

    pub(super) fn heal(self, session: &mut Session<'_>, target: u8) -> Result<(), Fault> {
        let fleet = &mut session.fleet;
        match self {
            Nemesis::Stop | Nemesis::Kill => fleet.node(target).start(),
            Nemesis::Freeze => signal(fleet, target, "CONT")?,
            Nemesis::Power | Nemesis::AgentPower => session.power_on(target)?,
            Nemesis::CutInbound
            | Nemesis::CutOutbound
            | Nemesis::CutDatastore
            | Nemesis::RefuseDatastore
            | Nemesis::CutAgents
            | Nemesis::AgentCut => unfilter(fleet, target)?,
            Nemesis::DiskFull => drop(fleet.script(target, "rm /var/lib/ballast /var/lib/filler")?),
            Nemesis::Replace => session.reinstall(target, other_server(target))?,
            Nemesis::DatastoreDown => match &mut fleet.database {
                Some(database) => database.resume(),
                None => SERVERS.into_iter().try_for_each(|server| session.power_on(server))?,
            },
        }
        Ok(())
    }
}

/// Leaves an agent's load balancer no server but this one, until [`unfilter`].
pub(super) fn pin(fleet: &Fleet<'_>, agent: u8, server: u8) -> Result<(), Fault> {
    let rule = format!("oif eth0 ip daddr != {} tcp dport 6443 reject with tcp reset", address(server));
    filter(fleet, agent, "output", &rule)
}

fn signal(fleet: &Fleet<'_>, host: u8, signal: &str) -> Result<(), Fault> {
    fleet.script(host, &format!("kill -{signal} {}", fleet.node(host).pid())).map(drop)
}

fn filter(fleet: &Fleet<'_>, host: u8, hook: &str, rules: &str) -> Result<(), Fault> {
    let chain = format!("chain cut {{ type filter hook {hook} priority -500; {rules}; }}");
    fleet.script(host, &format!("echo 'table inet nemesis {{ {chain}; }}' | nft -f -")).map(drop)
}

pub(super) fn unfilter(fleet: &Fleet<'_>, host: u8) -> Result<(), Fault> {
    fleet.script(host, "nft delete table inet nemesis").map(drop)
}
