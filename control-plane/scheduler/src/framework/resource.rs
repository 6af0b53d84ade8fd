//! Amounts of what nodes have and pods ask for.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use skiff_schema::Quantity;

/// Amounts by name: processors in thousandths, everything else as it is counted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Resources(BTreeMap<Box<str>, i64>);

/// What a pod that asks for nothing is taken to use, where nodes are compared.
const USUAL: [(&str, i64); 2] = [("cpu", 100), ("memory", 200 << 20)];

/// More than any node has, and so little that sums of it are numbers.
const MOST: i64 = 1 << 53;

impl Resources {
    /// From a map of quantities. What is none is taken for nothing.
    pub(super) fn read(amounts: Option<&Map<String, Value>>) -> Resources {
        let amount = |name: &str, text: &Value| -> Option<i64> {
            let text = text.as_str().map(str::to_owned).unwrap_or_else(|| text.to_string());
            let unit = if name == "cpu" { 1_000_000 } else { 1_000_000_000 };
            let nanos = text.parse::<Quantity>().ok()?.nanos();
            // Who asks for a part gets a whole one.
            let whole = nanos.saturating_add(unit - 1) / unit;
            Some(i64::try_from(whole).unwrap_or(MOST).clamp(0, MOST))
        };
        let amounts = amounts.into_iter().flatten();
        Resources(
            amounts.filter_map(|(name, text)| Some((name.as_str().into(), amount(name, text)?))).collect(),
        )
    }

    pub(super) fn get(&self, name: &str) -> i64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, other: &Resources) {
        for (name, amount) in &other.0 {
            let own = self.0.entry(name.clone()).or_default();
            *own = own.saturating_add(*amount);
        }
    }

    pub(super) fn take(&mut self, other: &Resources) {
        for (name, amount) in &other.0 {
            if let Some(own) = self.0.get_mut(name) {
                *own = own.saturating_sub(*amount);
            }
        }
    }

    /// The larger amount of each.
    fn most(&mut self, other: &Resources) {
        for (name, amount) in &other.0 {
            let own = self.0.entry(name.clone()).or_default();
            *own = (*own).max(*amount);
        }
    }

    /// With the usual amounts where nothing is asked for.
    pub(super) fn or_usual(&self) -> Resources {
        let mut usual = self.clone();
        for (name, amount) in USUAL {
            if usual.get(name) == 0 {
                usual.0.insert(name.into(), amount);
            }
        }
        usual
    }

    /// What is asked for and is not left.
    pub(super) fn lacking<'a>(
        &'a self,
        has: &'a Resources,
        used: &'a Resources,
    ) -> impl Iterator<Item = &'a str> {
        let asked = self.0.iter().map(|(name, amount)| (&**name, *amount)).filter(|(_, amount)| *amount > 0);
        asked
            .filter(|(name, amount)| used.get(name).saturating_add(*amount) > has.get(name))
            .map(|(name, _)| name)
    }

    /// What a pod asks for: all that runs at a time, or what one of its first containers needs
    /// alone. Containers that begin first and stay count with all that come after them.
    pub(super) fn of_pod(spec: &Value) -> Resources {
        let requests = |container: &Value| Resources::read(container["resources"]["requests"].as_object());
        let list = |name: &str| spec[name].as_array().into_iter().flatten();
        let (mut stay, mut first) = (Resources::default(), Resources::default());
        for container in list("initContainers") {
            let mut now = stay.clone();
            now.add(&requests(container));
            first.most(&now);
            if container["restartPolicy"] == "Always" {
                stay = now;
            }
        }
        let mut total = stay;
        list("containers").for_each(|container| total.add(&requests(container)));
        total.most(&first);
        total.add(&Resources::read(spec["overhead"].as_object()));
        total
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_asks_for_what_runs_at_a_time() {
        let with = |cpu: &str| json!({ "resources": { "requests": { "cpu": cpu, "memory": "1Ki" } } });
        let mut stays = with("200m");
        stays["restartPolicy"] = "Always".into();
        let spec = json!({ "containers": [with("100m"), with("0.3")], "initContainers": [with("500m"), stays, with("0.5")] });
        let asks = Resources::of_pod(&spec);
        assert_eq!((asks.get("cpu"), asks.get("memory")), (700, 3 << 10));
        let endless = json!({ "containers": [with("170141183460469231731687303"), with("170141183460469231731687303")] });
        assert!(
            Resources::of_pod(&endless).get("cpu") >= MOST,
            "nobody asks for nothing by asking for too much"
        );
        let node = json!({ "cpu": "1", "memory": "1Mi" });
        let (node, mut used) = (Resources::read(node.as_object()), Resources::default());
        assert_eq!(asks.lacking(&node, &used).count(), 0);
        used.add(&asks);
        assert_eq!(asks.lacking(&node, &used).collect::<Vec<_>>(), ["cpu"]);
        used.take(&asks);
        assert_eq!(used.get("cpu"), 0);
    }
}
