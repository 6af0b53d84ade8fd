//! Regroups the subsets of an Endpoints object: each port gets all its endpoints, and ports that have the same share
//! a subset. Everything keeps its order, so subsets that are so already do not change.
//!
//! Upstream: `RepackSubsets` in `pkg/api/v1/endpoints`.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::Hash;

use skiff_kube::Error;
use skiff_kube::api::discovery::v1::{Endpoint, EndpointPort};

use super::limits;

/// Each of the endpoints serves each of the ports.
pub(super) struct Subset {
    pub(super) ports: Vec<EndpointPort>,
    pub(super) endpoints: Vec<Endpoint>,
}

/// The values of each key, in the order in which the keys first appear.
fn group<K: Hash + Eq, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Vec<Vec<V>> {
    let (mut positions, mut groups) = (HashMap::new(), BTreeMap::<usize, Vec<V>>::new());
    for (key, value) in pairs {
        let position = *positions.entry(key).or_insert(groups.len());
        groups.entry(position).or_default().push(value);
    }
    groups.into_values().collect()
}

fn identity(endpoint: &Endpoint) -> (&[String], Option<&str>) {
    (&endpoint.addresses, endpoint.target_ref.as_ref().and_then(|target| target.uid.as_deref()))
}

fn is_ready(endpoint: &Endpoint) -> bool {
    endpoint.conditions.as_ref().is_some_and(|conditions| conditions.ready == Some(true))
}

/// The ports that occur in the same subsets, with the indexes of those.
fn port_groups(subsets: &[Subset]) -> Vec<(Vec<&EndpointPort>, Vec<usize>)> {
    let occurrences = subsets.iter().enumerate().flat_map(|(index, subset)| {
        let ports = subset.ports.iter().map(Some).chain(subset.ports.is_empty().then_some(None));
        ports.map(move |port| {
            (port.map(|port| (&port.name, port.port, &port.protocol, &port.app_protocol)), (port, index))
        })
    });
    let ports = group(occurrences).into_iter().map(|same| {
        let indexes: Vec<usize> = same.iter().map(|(_, index)| *index).collect();
        (indexes.clone(), (same[0].0, indexes))
    });
    let groups = group(ports).into_iter();
    groups.map(|same| (same.iter().filter_map(|(port, _)| *port).collect(), same[0].1.clone())).collect()
}

pub(super) fn repack(subsets: &[Subset]) -> Result<Vec<Subset>, Error> {
    let size = |subset: &Subset| serde_json::to_vec(&subset.endpoints).map(|json| json.len());
    let sizes = subsets.iter().map(size).collect::<Result<Vec<_>, _>>()?;
    let groups = port_groups(subsets);
    let indexes = groups.iter().flat_map(|(_, indexes)| indexes);
    limits::check_mirrored(indexes.map(|index| sizes[*index]).fold(0, usize::saturating_add))?;
    let (mut packed, mut by_members) = (Vec::<Subset>::new(), HashMap::<_, (usize, HashSet<_>)>::new());
    for (ports, indexes) in groups {
        let all = indexes.iter().flat_map(|index| &subsets[*index].endpoints);
        // An endpoint that is listed as both ready and not ready is not ready.
        let endpoints: Vec<&Endpoint> = group(all.map(|endpoint| (identity(endpoint), endpoint)))
            .into_iter()
            .filter_map(|same| same.into_iter().min_by_key(|endpoint| is_ready(endpoint)))
            .collect();
        let members: BTreeMap<_, _> =
            endpoints.iter().copied().map(|one| (identity(one), is_ready(one))).collect();
        let names: HashSet<_> = ports.iter().copied().map(|port| &port.name).collect();
        let ports = ports.into_iter().cloned();
        match by_members.get_mut(&members) {
            // The names of a slice's ports must differ.
            Some((position, taken)) if taken.is_disjoint(&names) => {
                taken.extend(names);
                packed[*position].ports.extend(ports);
            }
            _ => {
                by_members.insert(members, (packed.len(), names));
                packed.push(Subset {
                    ports: ports.collect(),
                    endpoints: endpoints.into_iter().cloned().collect(),
                });
            }
        }
    }
    Ok(packed)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// From ports like `a:1` and addresses, with a `!` if not ready.
    fn subset(text: &str) -> Subset {
        let (mut ports, mut endpoints) = (Vec::new(), Vec::new());
        for word in text.split(' ') {
            if let Some((name, port)) = word.split_once(':') {
                ports.push(EndpointPort {
                    name: Some(name.to_owned()),
                    port: port.parse().ok(),
                    ..EndpointPort::default()
                });
            } else {
                let (address, ready) = (word.trim_matches('!'), !word.contains('!'));
                let endpoint = json!({ "addresses": [address], "conditions": { "ready": ready } });
                endpoints.push(serde_json::from_value(endpoint).unwrap());
            }
        }
        Subset { ports, endpoints }
    }

    #[test]
    fn ports_with_the_same_endpoints_share_a_subset() {
        let parse = |text: &str| text.split(", ").map(subset).collect::<Vec<_>>();
        let fields =
            |all: Vec<Subset>| all.into_iter().map(|one| (one.ports, one.endpoints)).collect::<Vec<_>>();
        for (written, packed) in [
            ("b:2 a:1 y x, c:3 z, w", "b:2 a:1 y x, c:3 z, w"),
            ("a:1 x y, b:2 y x", "a:1 b:2 x y"),
            ("a:1 x, a:1 y !x", "a:1 !x y"),
            ("a:1 b:2 x, b:2 y", "a:1 x, b:2 x y"),
            ("a:1 x, a:2 x", "a:1 x, a:2 x"),
        ] {
            assert_eq!(fields(repack(&parse(written)).unwrap()), fields(parse(packed)), "{written}");
        }
    }

    #[test]
    fn a_large_subset_is_not_repeated_for_many_ports() {
        let ports: Vec<String> = (0..20).map(|number| format!("p{number}:1")).collect();
        let mut subsets: Vec<_> = ports.iter().map(|port| subset(&format!("{port} x"))).collect();
        subsets.push(subset(&format!("{} {}", ports.join(" "), "y".repeat(1 << 20))));
        assert!(repack(&subsets).is_err());
    }
}
