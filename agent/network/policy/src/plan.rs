//! The chains and sets that a node needs. It does no I/O.
//!
//! ```text
//! HOOK-DIRECTION      base chain; looks the local pod's address up in the map DIRECTION-FAMILY
//! DIRECTION-ADDRESS   jumps to each policy that selects the pod, then drops
//! policy-ID-DIRECTION matches peers: the sets peers-ID-FAMILY, and ipBlocks
//! ports-ID            matches ports; named ones by the sets named-ID-FAMILY
//! ```
//!
//! Each direction has base chains of its own, so that an accept for egress still leaves ingress to decide. An ID
//! is a hash: no text of a user's reaches nft, and equal peers share their sets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use skiff_kube::Object;
use skiff_kube::api::networking::v1::NetworkPolicy;
use skiff_kube::recovery::{Panicked, recover_sync};
use skiff_nftables::Family;

use crate::budget::{Budget, MAX_NAMESPACE_STEPS, MAX_POLICY_STEPS};
use crate::builder::{Builder, fields, id};
use crate::ruleset::{Chain, Ruleset, Set};
use crate::shares::Shares;
use crate::size::{MAX_ELEMENTS, MAX_RULES, MAX_SETS};
use crate::spec::{Direction, Policy};
use crate::topology::Topology;

/// What one policy adds.
pub(crate) struct Part {
    pub(crate) object: Arc<NetworkPolicy>,
    pub(crate) ruleset: Ruleset,
    /// The pods whose chains jump to its own.
    pub(crate) jumps: Vec<(Direction, IpAddr)>,
    pub(crate) problem: Option<String>,
}

/// Why a valid policy allows nothing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "it is the largest of the namespace that uses most of a node's limits of {MAX_SETS} nftables sets, \
         {MAX_RULES} rules and {MAX_ELEMENTS} addresses"
    )]
    TooLarge,
    #[error(
        "matching its peers and rules with the pods exceeds the limit of {MAX_POLICY_STEPS} steps for a policy, or \
         {MAX_NAMESPACE_STEPS} for a namespace"
    )]
    TooCostly,
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

#[derive(Default)]
pub(crate) struct Plan {
    /// What isolates; every policy's chains are in it, empty.
    pub(crate) base: Ruleset,
    /// The policies that select a pod of this node.
    pub(crate) parts: Vec<Part>,
}

impl Part {
    pub(crate) fn refuse(&mut self, refusal: Refusal) {
        (self.ruleset, self.jumps) = Default::default();
        self.problem = Some(format!("The policy isolates its pods and allows nothing: {refusal}"));
    }

    fn chain(&self, direction: Direction) -> String {
        format!("policy-{}-{direction}", id(self.object.key()))
    }

    /// Until the selector has been applied, it isolates the whole namespace: so does a panic.
    fn build(&mut self, topology: &Topology, builder: &mut Builder, budget: &Budget) -> Result<(), Refusal> {
        let namespace = self.object.namespace();
        let isolated = |policy: Option<&Policy>| {
            let selected =
                topology.local(namespace).filter(|own| policy.is_none_or(|policy| policy.selects(&own.pod)));
            let both = selected.flat_map(|own| [(Direction::Egress, own), (Direction::Ingress, own)]);
            // The DNS forwards queries as the node.
            both.filter(|(direction, own)| *direction == Direction::Ingress || !topology.is_dns(own))
                .filter(|(direction, _)| policy.is_none_or(|policy| policy.rules.contains_key(direction)))
                .map(|(direction, own)| (direction, own.address))
                .collect()
        };
        self.jumps = isolated(None);
        let policy = Policy::new(&self.object);
        self.jumps = isolated(Some(&policy));
        if self.jumps.is_empty() {
            return Ok(());
        }
        let chains =
            policy.rules.iter().map(|(direction, rules)| (self.chain(*direction), *direction, &rules[..]));
        let (ruleset, size) = builder.policy(namespace, chains);
        (self.ruleset, self.problem) = (ruleset, policy.problem);
        // The kernel validates a policy's rules again for each pod that jumps to them.
        budget.spend(self.jumps.len().saturating_mul(self.ruleset.rules_with_jumps()));
        budget.left().ok_or(Refusal::TooCostly)?;
        if size.fits() { Ok(()) } else { Err(Refusal::TooLarge) }
    }
}

impl Plan {
    /// `bridge` is that of the node's pods.
    pub(crate) fn new(policies: &[Arc<NetworkPolicy>], topology: &Topology, bridge: Option<&str>) -> Plan {
        let (budget, mut shares, mut steps_left) = (Budget::default(), Shares::default(), BTreeMap::new());
        let mut builder = Builder::new(topology, &budget);
        let mut jumps = BTreeMap::<(Direction, IpAddr), Vec<String>>::new();
        for object in policies.iter().filter(|object| topology.local(object.namespace()).next().is_some()) {
            let mut part = Part {
                object: object.clone(),
                ruleset: Ruleset::default(),
                jumps: Vec::new(),
                problem: None,
            };
            let left = steps_left.entry(object.namespace()).or_insert(MAX_NAMESPACE_STEPS);
            let granted = MAX_POLICY_STEPS.min(*left);
            budget.reset(granted);
            let built = recover_sync(|| part.build(topology, &mut builder, &budget));
            *left -= granted - budget.left().unwrap_or(0);
            if part.jumps.is_empty() {
                continue;
            }
            jumps.extend(part.jumps.iter().map(|pod| (*pod, Vec::new())));
            if let Err(refusal) = built {
                part.refuse(refusal);
            }
            shares.add(part);
        }
        let mut plan = Plan { base: Ruleset::default(), parts: shares.parts };
        for part in &plan.parts {
            let mut chains = BTreeMap::new();
            for &(direction, address) in &part.jumps {
                let name = chains.entry(direction).or_insert_with(|| part.chain(direction));
                jumps.entry((direction, address)).or_default().push(format!("jump {name}"));
            }
            chains.into_values().for_each(|name| plan.base.add_chain(name, Vec::new()));
        }
        if jumps.is_empty() {
            return Plan::default();
        }
        let isolates_pods = |wanted| {
            jumps
                .keys()
                .any(|(direction, address)| *direction == wanted && !topology.dns.addresses.contains(address))
        };
        plan.add_base_chains(bridge, isolates_pods(Direction::Egress), isolates_pods(Direction::Ingress));
        plan.add_pod_chains(jumps);
        plan
    }

    /// The table, with the rules of the policies that `include` accepts.
    pub(crate) fn ruleset(&self, include: impl Fn(&Part) -> bool) -> Ruleset {
        let mut ruleset = self.base.clone();
        self.parts.iter().filter(|part| include(part)).for_each(|part| ruleset.extend(&part.ruleset));
        ruleset
    }

    fn add_base_chains(&mut self, bridge: Option<&str>, egress: bool, ingress: bool) {
        // Packets that pass between neighbours, and do not have the addresses by which pods are known.
        let unattributed = [
            ("forward", Direction::Ingress, "ip6 saddr fe80::/10", egress || ingress),
            ("forward", Direction::Ingress, "ip6 daddr fe80::/10", ingress),
            ("forward", Direction::Ingress, "meta pkttype { broadcast, multicast }", ingress),
            ("input", Direction::Egress, "ip6 saddr fe80::/10", egress),
        ];
        for (direction, priority) in [(Direction::Egress, -11), (Direction::Ingress, -10)] {
            // The input hook sees what pods send to their own node, the built-in DNS included.
            for hook in ["forward", "input"] {
                let mut rules = vec![
                    "ct state established,related accept".to_owned(),
                    "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } ip6 hoplimit 255 accept"
                        .to_owned(),
                ];
                rules.extend((hook == "input").then(|| "iifname \"lo\" accept".to_owned()));
                for (.., packets, _) in
                    unattributed.iter().filter(|row| (row.0, row.1, row.3) == (hook, direction, true))
                {
                    rules.extend(bridge.map(|bridge| format!("iifname \"{bridge}\" {packets} counter drop")));
                }
                let own = fields(direction).0;
                rules.extend(Family::ALL.map(|family| format!("{family} {own} vmap @{direction}-{family}")));
                let header = format!("type filter hook {hook} priority {priority}; policy accept;");
                self.base.chains.insert(format!("{hook}-{direction}"), Chain { hook: Some(header), rules });
            }
        }
    }

    fn add_pod_chains(&mut self, jumps: BTreeMap<(Direction, IpAddr), Vec<String>>) {
        let mut maps = BTreeMap::<_, BTreeSet<String>>::new();
        for ((direction, address), mut rules) in jumps {
            let (family, name) = (Family::of(address), format!("{direction}-{address}").replace(':', "_"));
            // A pod always reaches itself, also through a Service.
            rules.push(format!("{family} {} {address} ct status dnat accept", fields(direction).1));
            // Not a reject: the SYN of a new pod that this node does not know yet is sent again.
            rules.push("counter drop".to_owned());
            maps.entry((direction, family)).or_default().insert(format!("{address} : goto {name}"));
            self.base.add_chain(name, rules);
        }
        for direction in [Direction::Egress, Direction::Ingress] {
            for family in Family::ALL {
                let kind = format!("{} : verdict", family.address_type());
                let elements = maps.remove(&(direction, family)).unwrap_or_default();
                self.base.sets.insert(format!("{direction}-{family}"), Arc::new(Set { kind, elements }));
            }
        }
    }
}
