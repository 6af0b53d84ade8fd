//! The annotations in which a node lists the Services and ports that it serves. K3s has `svclb` pods in their place.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use skiff_kube::core::{Node, Service};
use skiff_kube::{Api, Backoff, Object, ObjectKey, Patch};
use tokio::sync::watch;

use crate::port::{Port, Protocol, load_balancer_ports};

/// Its key. Its value is a comma-separated list of [`entry`]s.
pub const KEY: &str = "servicelb.skiff.io/services";
/// The most Services that a node serves; their entries fill half of what a Node's annotations may hold.
pub const MAX_SERVICES: usize = 1000;
/// The key of their ports. For each Service it has the last part of its [`entry`], and then each port after its
/// protocol's initial: `1f0c27aa T80 T443,9b3e5d01 U53`.
pub const PORTS_KEY: &str = "servicelb.skiff.io/ports";
/// The most ports that a node serves; they fill another third.
pub(crate) const MAX_PORTS: usize = 10_000;
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// A Service's namespace, its name, and enough of its UID to tell it from a predecessor.
pub fn entry(service: &Service) -> String {
    let uid = service.uid();
    format!("{}/{}", service.key(), uid.get(..8).unwrap_or(uid))
}

/// The Service that an entry names.
pub fn key_of(entry: &str) -> Option<ObjectKey> {
    let mut parts = entry.split('/');
    Some(ObjectKey::new(parts.next()?, parts.next()?))
}

/// The entries in the annotation's value, up to [`MAX_SERVICES`].
pub fn parse(value: &str) -> BTreeSet<String> {
    value.split_terminator(',').take(MAX_SERVICES).map(str::to_owned).collect()
}

fn id(entry: &str) -> &str {
    entry.rsplit('/').next().unwrap_or_default()
}

/// What a node serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Served(pub(crate) BTreeMap<String, Vec<Port>>);

impl Served {
    pub(crate) fn of(services: &[Arc<Service>]) -> Served {
        Served(
            services.iter().map(|service| (entry(service), load_balancer_ports(service).collect())).collect(),
        )
    }

    /// From the annotations that a function looks up. A node of an earlier version lists no ports.
    pub fn parse<'a>(annotation: impl Fn(&str) -> Option<&'a str>) -> Served {
        let port = |word: &str| {
            let (initial, number) = word.split_at_checked(1)?;
            let protocol = Protocol::ALL.into_iter().find(|protocol| protocol.name().starts_with(initial))?;
            Some(Port { protocol, number: number.parse().ok()? })
        };
        let lists = annotation(PORTS_KEY).unwrap_or_default().split(',');
        let mut lists: BTreeMap<_, _> = lists.filter_map(|list| list.split_once(' ')).collect();
        let with_ports = |entry: String| {
            let list = lists.remove(id(&entry)).unwrap_or_default();
            (entry, list.split(' ').filter_map(port).collect())
        };
        Served(parse(annotation(KEY).unwrap_or_default()).into_iter().map(with_ports).collect())
    }

    /// Each port's protocol and number, after the namespace of its Service.
    pub fn ports(&self) -> impl Iterator<Item = (&str, &'static str, u16)> {
        self.0.iter().flat_map(|(entry, ports)| {
            let namespace = entry.split('/').next().unwrap_or_default();
            ports.iter().map(move |port| (namespace, port.protocol.name(), port.number))
        })
    }

    /// The values of [`KEY`] and [`PORTS_KEY`].
    fn values(&self) -> [Option<String>; 2] {
        let list = |(entry, ports): (&String, &Vec<Port>)| {
            let words = ports.iter().map(|port| format!(" {:.1}{}", port.protocol.name(), port.number));
            std::iter::once(id(entry).to_owned()).chain(words).collect::<String>()
        };
        let values: [Vec<String>; 2] = [self.0.keys().cloned().collect(), self.0.iter().map(list).collect()];
        values.map(|items| (!items.is_empty()).then(|| items.join(",")))
    }
}

/// Keeps the annotations equal to `served`, once that is known; also when the Node is registered again.
pub(crate) async fn maintain(
    api: Api<Node>,
    mut node: watch::Receiver<Option<Arc<Node>>>,
    mut served: watch::Receiver<Option<Served>>,
) -> Infallible {
    let mut backoff = RETRY;
    loop {
        let current = node.borrow_and_update().clone();
        let values = served.borrow_and_update().as_ref().map(Served::values);
        if let (Some(current), Some([services, ports])) = (current, values) {
            let known = [KEY, PORTS_KEY].map(|key| current.annotation(key));
            if known != [services.as_deref(), ports.as_deref()] {
                let annotations = json!({ KEY: services, PORTS_KEY: ports });
                let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
                if let Err(error) = api.patch(current.name(), &patch).await {
                    tracing::warn!(%error, "failed to annotate the Node with its load balancers; retrying");
                    tokio::time::sleep(backoff.jittered()).await;
                    continue;
                }
                backoff.reset();
            }
        }
        tokio::select! {
            Ok(()) = node.changed() => {}
            Ok(()) = served.changed() => {}
            else => return std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_back_and_count_only_for_a_listed_service() {
        let read = |services, ports| Served::parse(|key| Some(if key == KEY { services } else { ports }));
        let (services, ports) = ("a/b/1,c/d/2", "1 T80 U53,2 S9");
        let served = read(services, ports);
        assert_eq!(Vec::from_iter(served.ports()), [("a", "TCP", 80), ("a", "UDP", 53), ("c", "SCTP", 9)]);
        assert_eq!(served.values(), [services, ports].map(|value| Some(value.to_owned())));
        assert_eq!(read("a/b/3", "1 T80,3 é X1 T70000").ports().count(), 0);
    }

    #[test]
    fn entries_name_their_service_and_are_bounded() {
        let service = json!({"metadata": {"namespace": "a", "name": "b", "uid": "01234567-89ab"}});
        let entry = entry(&serde_json::from_value(service).unwrap());
        assert_eq!((&*entry, key_of(&entry)), ("a/b/01234567", Some(ObjectKey::new("a", "b"))));
        assert_eq!((parse("").len(), key_of("nonsense")), (0, None));
        let many: String = (0..2 * MAX_SERVICES).map(|number| format!("a/{number}/0,")).collect();
        assert_eq!(parse(&many).len(), MAX_SERVICES);
    }
}
