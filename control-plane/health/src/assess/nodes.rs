//! The problems of nodes: those that a Node shows, and those that only its process or a server knows.

use std::collections::{BTreeMap, BTreeSet};

use super::{Assessment, Observed, with_cause};
use crate::report::{Area, NodeRow};

impl Assessment<'_> {
    pub(super) fn nodes(&mut self) -> Option<Vec<NodeRow>> {
        let Observed { local, nodes, tunnels, .. } = self.observed;
        if local.is_agent && !local.is_running {
            self.problem(Area::Nodes, Some(&local.name), "the agent is not running on this host".to_owned());
        }
        let (nodes, expected) = (self.listed(Area::Nodes, nodes.as_ref()), expected_nodes(self.observed));
        if let Some(nodes) = &nodes {
            let registered: BTreeSet<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
            for (name, faults) in expected.iter().filter(|(name, _)| !registered.contains(**name)) {
                let remedy = faults.is_empty().then(|| {
                    format!("See the log of skiff on {name}. If its Node was deleted, restart or uninstall skiff there.")
                });
                self.problem_with(Area::Nodes, Some(name), format!("node {name} is not registered"), remedy);
            }
            nodes.iter().for_each(|node| self.node(node));
        }
        for (name, faults) in expected {
            for fault in faults {
                self.problem(Area::Nodes, Some(name), format!("on {name}: {fault}"));
            }
        }
        for (server, health) in tunnels {
            if let Err(error) = health {
                let message = format!("failed to read the health of nodes from server {server}: {error}");
                self.problem(Area::Nodes, Some(server), message);
            }
        }
        nodes
    }

    fn node(&mut self, node: &NodeRow) {
        let (Observed { local, tunnels, .. }, name) = (self.observed, &node.name);
        if !node.ready {
            let message = with_cause(format!("node {name} is not Ready"), node.message.as_deref());
            self.problem(Area::Nodes, Some(name), message);
        }
        for condition in &node.conditions {
            let message =
                with_cause(format!("node {name} has {}", condition.r#type), condition.message.as_deref());
            self.problem(Area::Nodes, Some(name), message);
        }
        // A Node stays Ready for a while after its process has ended, and for good while it reaches one server.
        let unreached = tunnels.iter().filter(|(server, health)| {
            health.as_ref().is_ok_and(|health| health.disconnected.contains(name))
                && !self.policy.ignored.contains(server)
        });
        let unreached: Vec<&str> = unreached.map(|(server, _)| server.as_str()).collect();
        if node.ready && !unreached.is_empty() && (!local.is_agent || local.is_running) {
            let message = format!("node {name} has no tunnel to {}", unreached.join(", "));
            let remedy =
                format!("Check that skiff runs on {name}, and that it can reach every server's port.");
            self.problem_with(Area::Nodes, Some(name), message, Some(remedy));
        }
    }
}

/// The names that should have a Node, with their faults. Several servers report the same ones.
fn expected_nodes(observed: &Observed) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut nodes: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    if observed.local.is_agent {
        nodes.entry(&observed.local.name).or_default();
    }
    let statuses = observed.servers.iter().filter_map(|server| server.status());
    for status in statuses.filter(|status| status.description.has_node) {
        let faults = status.faults.iter().filter(|fault| Area::from(fault.area) == Area::Nodes);
        nodes.entry(&status.description.name).or_default().extend(faults.map(|fault| fault.message.as_str()));
    }
    let reports = observed.tunnels.iter().filter_map(|(_, health)| health.as_ref().ok());
    for (name, faults) in reports.flat_map(|health| &health.connected) {
        nodes.entry(name).or_default().extend(faults.iter().map(String::as_str));
    }
    nodes
}
