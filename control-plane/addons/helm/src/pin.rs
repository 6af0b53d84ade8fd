//! Holds a chart that names no exact version at the one that is installed. `skiff takeover` pins such charts, since
//! helm runs again for each afterwards. Upstream has no counterpart.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use skiff_kube::{Object, ObjectKey};

use crate::release::Revision;
use crate::types::{HelmChart, Spec};

/// The annotation of a pinned HelmChart.
pub const ANNOTATION: &str = "helm.skiff.io/pinned-version";

/// Its value.
#[derive(Deserialize, Serialize)]
struct Pin {
    version: String,
    /// It holds for as long as the spec has this repo, chart and version.
    source: [String; 3],
}

fn source(spec: &Spec) -> [String; 3] {
    [spec.repo.clone(), spec.chart.clone(), spec.version.clone()]
}

/// A HelmChart for which a repository chooses the version.
#[derive(Debug)]
pub struct FloatingChart(HelmChart);

impl FloatingChart {
    /// From the JSON of a HelmChart; `None` if that names an archive or an exact version.
    pub fn of(json: &[u8]) -> Option<FloatingChart> {
        let chart = HelmChart::decode(json).ok()?;
        let Spec { chart: name, version, chart_content, .. } = &chart.spec;
        let is_archive =
            !chart_content.is_empty() || name.starts_with("http://") || name.starts_with("https://");
        let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
        let core = version.trim_start_matches('v').split(['-', '+']).next().unwrap_or_default();
        let is_exact = core.split('.').map(|part| part.parse::<u64>().is_ok()).eq([true; 3]);
        (!is_archive && !has_tag && !is_exact).then_some(FloatingChart(chart))
    }

    /// The namespace and name of its release.
    pub fn release(&self) -> ObjectKey {
        ObjectKey::new(self.0.target_namespace(), self.0.name())
    }

    /// The value of [`ANNOTATION`] that holds it at a version.
    pub fn pin(&self, version: &str) -> String {
        serde_json::to_string(&Pin { version: version.to_owned(), source: source(&self.0.spec) })
            .unwrap_or_default()
    }
}

/// The chart's version in the key `release` of one of helm's Secrets or ConfigMaps.
pub fn installed_version(release: &[u8]) -> Option<String> {
    Revision::decode(release).ok()?.chart_version().map(str::to_owned)
}

fn pin_of(chart: &HelmChart) -> Option<Pin> {
    serde_json::from_str(chart.annotation(ANNOTATION)?).ok()
}

/// A chart with the version that it is pinned at.
pub(crate) fn resolve(chart: &HelmChart) -> Cow<'_, HelmChart> {
    let mut chart = Cow::Borrowed(chart);
    if let Some(pin) = pin_of(&chart).filter(|pin| pin.source == source(&chart.spec)) {
        chart.to_mut().spec.version = pin.version;
    }
    chart
}

/// Removes a pin that has ended, or the spec's return to what it was would downgrade the release.
pub(crate) fn remove_ended(chart: &mut HelmChart) {
    if pin_of(chart).is_some_and(|pin| pin.source != source(&chart.spec)) {
        chart.metadata.annotations.get_or_insert_default().remove(ANNOTATION);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn floating(chart: &str, version: &str) -> Option<FloatingChart> {
        FloatingChart::of(json!({ "spec": { "chart": chart, "version": version } }).to_string().as_bytes())
    }

    #[test]
    fn only_a_chart_without_an_exact_version_floats() {
        for (chart, version) in
            [("a", ""), ("a", "1.x.x"), ("a", "^1.2.3"), ("a", "1.2"), ("oci://r:5000/a", "")]
        {
            assert!(floating(chart, version).is_some(), "{chart} {version}");
        }
        for (chart, version) in [("a", "v1.2.3-rc.1"), ("https://r/a.tgz", ""), ("oci://r/a:1.0.0", "")] {
            assert!(floating(chart, version).is_none(), "{chart} {version}");
        }
    }

    #[test]
    fn a_pin_ends_when_the_spec_names_another_version() {
        let floating = floating("a", "1.x").unwrap();
        let mut chart = floating.0.clone();
        chart.metadata.annotations = Some([(ANNOTATION.to_owned(), floating.pin("1.2.3"))].into());
        assert_eq!(resolve(&chart).spec.version, "1.2.3");
        chart.spec.version = "2.x".to_owned();
        assert_eq!(resolve(&chart).spec.version, "2.x");
        remove_ended(&mut chart);
        assert_eq!(chart.annotation(ANNOTATION), None);
    }
}
