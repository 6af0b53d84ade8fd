//! The versions of the HelmCharts. Helm runs again for each after a takeover, as after an upgrade of K3s, and would
//! move one without an exact version to the newest.

use std::collections::BTreeMap;

use skiff_helm::pin::{self, FloatingChart};
use skiff_kube::ObjectKey;
use skiff_kube::core::{ConfigMap, Secret};

use crate::object::Unstructured;

/// The HelmCharts and the releases of a cluster.
#[derive(Default)]
pub struct Charts {
    floating: BTreeMap<ObjectKey, FloatingChart>,
    /// The chart version of each release: of its deployed revision, or else of its last.
    installed: BTreeMap<ObjectKey, ((bool, u64), String)>,
    packaged_traefik: Option<String>,
}

impl Charts {
    pub(crate) fn add(&mut self, object: &Unstructured) {
        if let Some(key) = chart_key(object) {
            if object.annotation("objectset.rio.cattle.io/owner-name") == Some("traefik") {
                let found = object.value["spec"]["chart"].as_str().and_then(traefik_chart);
                self.packaged_traefik = found.map(str::to_owned).or(self.packaged_traefik.take());
            }
            self.floating
                .extend(FloatingChart::of(object.value.to_string().as_bytes()).map(|chart| (key, chart)));
        } else if object.label("owner") == Some("helm") {
            self.add_revision(object);
        }
    }

    fn add_revision(&mut self, object: &Unstructured) -> Option<()> {
        let release = ObjectKey::new(object.namespace(), object.label("name")?);
        let rank = (object.label("status")? == "deployed", object.label("version")?.parse().ok()?);
        if self.installed.get(&release).is_none_or(|(best, _)| *best < rank) {
            let stored = match object.typed::<Secret>() {
                Some(secret) => secret.data?.remove("release")?.0,
                None => object.typed::<ConfigMap>()?.data?.remove("release")?.into_bytes(),
            };
            self.installed.insert(release, (rank, pin::installed_version(&stored)?));
        }
        Some(())
    }

    fn version(&self, chart: &FloatingChart) -> Option<&str> {
        self.installed.get(&chart.release()).map(|(_, version)| version.as_str())
    }

    /// The HelmCharts without an exact version, each with the one that it is pinned at if it has a release.
    pub fn floating(&self) -> impl Iterator<Item = (&ObjectKey, Option<&str>)> {
        self.floating.iter().map(|(key, chart)| (key, self.version(chart)))
    }

    /// The chart version of the Traefik that K3s has packaged, if that is installed.
    pub fn packaged_traefik(&self) -> Option<&str> {
        self.packaged_traefik.as_deref()
    }

    /// The JSON of a HelmChart with its pin; `None` for any other object.
    pub(crate) fn pinned(&self, object: &Unstructured) -> Option<Vec<u8>> {
        let chart = self.floating.get(&chart_key(object)?)?;
        let mut value = object.value.clone();
        value["metadata"]["annotations"][pin::ANNOTATION] = chart.pin(self.version(chart)?).into();
        Some(value.to_string().into_bytes())
    }
}

fn chart_key(object: &Unstructured) -> Option<ObjectKey> {
    let is_chart = object.kind() == "HelmChart" && object.value["apiVersion"] == "helm.cattle.io/v1";
    is_chart.then(|| ObjectKey::new(object.namespace(), object.name()))
}

/// The version of the packaged Traefik chart whose URL is in a text.
pub(crate) fn traefik_chart(text: &str) -> Option<&str> {
    let mut names = text.split("/static/charts/traefik-").skip(1);
    Some(names.find(|rest| rest.starts_with(|first: char| first.is_ascii_digit()))?.split_once(".tgz")?.0)
}
