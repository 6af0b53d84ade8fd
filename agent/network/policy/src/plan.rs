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
use skiff_nftables::Family;

use crate::builder::{Builder, fields, id};
use crate::ruleset::{Chain, Ruleset, Set};
use crate::size::{MAX_ENTRIES, MAX_SETS, Size};
use crate::spec::{Direction, Policy};
use crate::topology::Topology;

/// What one policy adds.
pub(crate) struct Part {
    pub(crate) object: Arc<NetworkPolicy>,
    pub(crate) ruleset: Ruleset,
    pub(crate) problem: Option<String>,
}

#[derive(Default)]
pub(crate) struct Plan {
    /// What isolates; every policy's chains are in it, empty.
    pub(crate) base: Ruleset,
    /// The policies that select a pod of this node.
    pub(crate) parts: Vec<Part>,
}

impl Part {
    fn too_large(&mut self) {
        self.ruleset = Ruleset::default();
        self.problem = Some(format!(
            "The policy isolates its pods and allows nothing: it is the largest on a node whose policies need \
             more than {MAX_SETS} nftables sets, or {MAX_ENTRIES} rules and addresses"
        ));
    }
}

impl Plan {
    /// `bridge` is that of the node's pods.
    pub(crate) fn new(policies: &[Arc<NetworkPolicy>], topology: &Topology, bridge: Option<&str>) -> Plan {
        let mut plan = Plan::default();
        let mut builder = Builder::new(topology);
        // An upper bound, which counts shared sets several times.
        let mut size = Size::default();
        let mut jumps = BTreeMap::<(Direction, IpAddr), Vec<String>>::new();
        for object in policies {
            let mut local = topology.local(object.namespace()).peekable();
            let Some(policy) = local.peek().map(|_| Policy::new(object)) else { continue };
            let selected: Vec<_> = local.filter(|endpoint| policy.selects(&endpoint.pod)).collect();
            if selected.is_empty() {
                continue;
            }
            for (&direction, rules) in &policy.rules {
                let name = format!("policy-{}-{direction}", id(object.key()));
                // The DNS forwards queries as the node.
                for endpoint in
                    selected.iter().filter(|own| direction == Direction::Ingress || !topology.is_dns(own))
                {
                    jumps.entry((direction, endpoint.address)).or_default().push(format!("jump {name}"));
                }
                builder.add_chain(name.clone(), object.namespace(), direction, rules);
                plan.base.add_chain(name, Vec::new());
            }
            let (ruleset, own) = builder.take();
            plan.parts.push(Part { object: object.clone(), ruleset, problem: policy.problem });
            if !own.fits() {
                plan.parts.last_mut().into_iter().for_each(Part::too_large);
            }
            size += own;
            if !size.fits() {
                size = plan.shrink();
            }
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

    /// Takes the rules of the largest policies out until the others fit, and gives the size of those.
    fn shrink(&mut self) -> Size {
        loop {
            let size = Size::of(self.parts.iter().map(|part| &part.ruleset));
            let largest = self
                .parts
                .iter_mut()
                .filter(|_| !size.fits())
                .max_by_key(|part| Size::of([&part.ruleset]).share());
            match largest {
                Some(part) => part.too_large(),
                None => return size,
            }
        }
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
