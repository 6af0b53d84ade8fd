//! The selectors of Services, by which pods without a controller are spread.
//!
//! Upstream: `DefaultSelector` in `plugins/helper`.

use std::collections::BTreeMap;

use serde::Deserialize;
use skiff_kube::core::Service;
use skiff_kube::labels::{MAX_REQUIREMENTS, Selector};
use skiff_kube::{ObjectKey, WatchEvent};

use crate::framework::PodInfo;

#[derive(Deserialize)]
struct Fields {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    selector: Option<BTreeMap<String, String>>,
}

#[derive(Default)]
pub(crate) struct ServiceSelectors(BTreeMap<ObjectKey, Vec<(String, String)>>);

impl ServiceSelectors {
    pub(crate) fn apply(&mut self, event: &WatchEvent<Service>) {
        let Some(service) = event.objects().last() else { return };
        let selector = event.new.as_ref().and_then(|service| service.project::<Fields>().ok()?.spec.selector);
        match selector.filter(|selector| selector.len() <= MAX_REQUIREMENTS) {
            Some(selector) => self.0.insert(service.key(), selector.into_iter().collect()),
            None => self.0.remove(&service.key()),
        };
    }

    /// Selects the pods that are in all of a pod's Services; `None` if it is in none.
    pub(crate) fn of(&self, pod: &PodInfo) -> Option<Box<Selector>> {
        let services = self.0.range(ObjectKey::new(&pod.key.namespace, "")..);
        let labels: BTreeMap<String, String> = services
            .take_while(|(key, _)| key.namespace == pod.key.namespace)
            .filter(|(_, selector)| selector.iter().all(|(key, value)| pod.label(key) == Some(value)))
            .flat_map(|(_, selector)| selector.iter().cloned())
            .collect();
        (1..=MAX_REQUIREMENTS).contains(&labels.len()).then(|| Box::new(Selector::from_set(&labels)))
    }
}
