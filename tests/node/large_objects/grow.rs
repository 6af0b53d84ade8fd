//! Makes a field larger in ways that may keep its object valid.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use serde_json::{Value, json};
use skiff_apimachinery::limits::BYTES;

use super::fields::Field;

/// The keys in which the items of a list may have to differ. Deeper in an item, `name` is a reference.
const IDENTITIES: [&str; 16] = [
    "addresses",
    "cidr",
    "conditionType",
    "containerPort",
    "devicePath",
    "hostPort",
    "hostname",
    "ip",
    "key",
    "mountPath",
    "name",
    "path",
    "port",
    "prefix",
    "topologyKey",
    "uid",
];
/// Stands for a list's item that is no object.
const ITSELF: &str = "";

/// One way to grow a field.
#[derive(Clone, Debug)]
pub(super) struct Growth {
    pub(super) field: Field,
    how: How,
}

#[derive(Clone, Debug)]
enum How {
    /// Adds a letter at the end, or leading zeros.
    String { zeros: bool },
    /// Adds keys with this prefix.
    Map { prefix: &'static str },
    /// Adds copies of an item that differ in these keys.
    List { item: usize, distinct: Vec<&'static str> },
}

impl Growth {
    /// The ways to try, the most varied first. A list's begin at the item `first`.
    pub(super) fn candidates(scene: &Value, field: &Field, first: usize) -> Vec<Growth> {
        let ways: Vec<How> = match scene.pointer(&field.pointer).expect("a field of this scene") {
            Value::Array(list) => {
                let copies = |item: usize| {
                    let mut keys = BTreeSet::new();
                    identities(&mut list[item].clone(), 0, &mut |key, _| keys.extend([key]));
                    subsets(keys).into_iter().map(move |distinct| How::List { item, distinct })
                };
                (first..first + list.len()).map(|item| item % list.len()).flat_map(copies).collect()
            }
            Value::Object(_) => {
                ["k", "lab.test/k", "kubernetes.io/k"].map(|prefix| How::Map { prefix }).into()
            }
            _ => [false, true].map(|zeros| How::String { zeros }).into(),
        };
        ways.into_iter().map(|how| Growth { field: field.clone(), how }).collect()
    }

    pub(super) fn is_string(&self) -> bool {
        matches!(self.how, How::String { .. })
    }

    /// Whether it may take ports or addresses that another scene with the same growth could not have.
    pub(super) fn is_exclusive(&self) -> bool {
        let name = self.field.name.as_str();
        matches!(name, "Service.spec.ports" | "Service.spec.externalIPs")
            || matches!(&self.how, How::List { distinct, .. } if distinct.contains(&"hostPort"))
    }

    /// Adds so many characters, entries or items; `None` if no request could hold them.
    pub(super) fn apply(&self, scene: &mut Value, count: usize) -> Option<()> {
        let fits = |each: usize| (count * each <= BYTES).then_some(());
        match (&self.how, scene.pointer_mut(&self.field.pointer)?) {
            (How::String { zeros: false }, Value::String(text)) => text.push_str(&"a".repeat(count)),
            (How::String { zeros: true }, Value::String(text)) => text.insert_str(0, &"0".repeat(count)),
            (How::Map { prefix }, Value::Object(map)) => {
                let value = map.values().next()?.clone();
                fits(value.to_string().len() + prefix.len() + 5)?;
                map.extend((1..=count).map(|number| (format!("{prefix}{number:05x}"), value.clone())));
            }
            (How::List { item, distinct }, Value::Array(list)) => {
                fits(list[*item].to_string().len() + 1)?;
                for number in 1..=count {
                    let mut copy = list[*item].clone();
                    identities(&mut copy, 0, &mut |key, value| {
                        if distinct.contains(&key) {
                            vary(value, number as u32);
                        }
                    });
                    list.push(copy);
                }
            }
            (how, value) => panic!("{how:?} does not fit {value}"),
        }
        Some(())
    }
}

/// The largest first.
fn subsets(keys: BTreeSet<&'static str>) -> Vec<Vec<&'static str>> {
    let mut subsets = vec![Vec::new()];
    for key in keys {
        subsets = subsets.into_iter().flat_map(|subset| [[&subset[..], &[key]].concat(), subset]).collect();
    }
    subsets.sort_by_key(|subset| std::cmp::Reverse(subset.len()));
    subsets
}

/// Visits the values by which a list's item can differ from the others.
fn identities(value: &mut Value, depth: usize, visit: &mut dyn FnMut(&'static str, &mut Value)) {
    match value {
        Value::Object(map) => {
            // These refer to a volume or to a Secret's key, and copies that refer to nothing would cost nothing.
            let has = |keys: &[&str]| keys.iter().any(|key| map.contains_key(*key));
            let (name_refers, key_refers) =
                (depth > 0 || has(&["mountPath", "keys"]), has(&["path", "name"]));
            for (key, value) in map {
                match IDENTITIES.into_iter().find(|identity| identity == key) {
                    Some("name") if name_refers => {}
                    Some("key") if key_refers => {}
                    Some(key) => visit(key, value),
                    None => identities(value, depth + 1, visit),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(|item| identities(item, depth + 1, visit)),
        _ if depth == 0 => visit(ITSELF, value),
        _ => {}
    }
}

/// Gives a number, an address, a CIDR or a name its own value for each `number`. Their lengths hardly differ, so that
/// sizes can be extrapolated, and ports lie above those of the other scenes.
fn vary(value: &mut Value, number: u32) {
    // Every other address, so that no ranges merge.
    let octets = [10, 100 + number / 75 / 150, 100 + number / 75 % 150, 100 + number % 75 * 2];
    let address = Ipv4Addr::from(octets.map(|octet| octet as u8));
    let is_address = |text: &str| text.parse::<Ipv4Addr>().is_ok();
    match value {
        Value::Array(list) => list.iter_mut().take(1).for_each(|item| vary(item, number)),
        Value::Number(first) => *value = json!(first.as_u64().unwrap_or(0) + 1000 + u64::from(number)),
        Value::String(text) if is_address(text) => *text = address.to_string(),
        Value::String(text) if text.split('/').next().is_some_and(is_address) => {
            *text = format!("{address}/32")
        }
        Value::String(text) => *text = format!("{text}{number:05x}"),
        _ => {}
    }
}
