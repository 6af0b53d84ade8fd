//! The Helm controller, with the real helm in its Jobs.

mod charts;
mod failures;
mod interruptions;
mod repository;
mod sources;
mod undo;
mod values;

use serde_json::Value;
use skiff_test_support::needs::Fixture;
use skiff_testbed::{Cluster, Namespace, condition, eventually, helm, require, text, yaml};

/// The shared cluster, once its nodes have the image of the Jobs.
fn cluster() -> &'static Cluster {
    static IMPORTED: Fixture<()> = Fixture::new(|| {
        let (cluster, image) = (crate::shared::cluster(), helm::image());
        cluster.nodes().for_each(|node| node.add_image(&image));
        cluster.nodes().for_each(|node| node.wait_for_image(image.name()));
    });
    let () = *IMPORTED;
    crate::shared::cluster()
}

/// A HelmChart.
struct Chart<'a> {
    ns: &'a Namespace<'a>,
    name: &'a str,
}

impl<'a> Chart<'a> {
    /// Applies one; `spec` is YAML.
    fn new(ns: &'a Namespace<'a>, name: &'a str, spec: &str) -> Chart<'a> {
        let chart = Chart { ns, name };
        chart.apply("HelmChart", spec);
        chart
    }

    fn apply(&self, kind: &str, spec: &str) {
        let mut object = yaml(&format!(
            "{{apiVersion: helm.cattle.io/v1, kind: {kind}, metadata: {{name: {}}}}}",
            self.name
        ));
        object["spec"] = yaml(spec);
        self.ns.kubectl().apply(&object.to_string());
    }

    fn path(&self) -> String {
        format!("/apis/helm.cattle.io/v1/namespaces/{}/helmcharts/{}", self.ns.name, self.name)
    }

    fn job_path(&self) -> String {
        format!("/apis/batch/v1/namespaces/{}/jobs/helm-install-{}", self.ns.name, self.name)
    }

    /// Waits until the status is about the current spec, and in a state.
    #[track_caller]
    fn wait(&self, what: &str, state: impl Fn(&Value) -> bool) -> Value {
        eventually(&format!("HelmChart {} {what}", self.name), || {
            let chart = self.ns.api.get(&self.path())?;
            let is_current = chart["status"]["observedGeneration"] == chart["metadata"]["generation"];
            require(is_current && state(&chart), &chart["status"])?;
            Ok(chart)
        })
    }

    #[track_caller]
    fn wait_ready(&self) -> Value {
        self.wait("is Ready", |chart| condition(chart, "Ready")["status"] == "True")
    }

    /// Waits until the condition Failed has some text; gives all of it.
    #[track_caller]
    fn wait_failed(&self, part: &str) -> String {
        let message = |chart: &Value| text(&condition(chart, "Failed")["message"]).to_owned();
        message(&self.wait(&format!("has failed with {part:?}"), |chart| message(chart).contains(part)))
    }

    /// The values that the release of [`charts::app`] was last rendered with.
    fn values(&self) -> Result<Value, String> {
        let object = self.ns.api.get(&self.ns.path(&format!("configmaps/{}", self.name)))?;
        serde_json::from_str(text(&object["data"]["values"])).map_err(|error| error.to_string())
    }

    /// The statuses of its release's revisions, oldest first.
    fn history(&self) -> Result<Vec<String>, String> {
        let path = self.ns.path(&format!("secrets?labelSelector=owner%3Dhelm,name%3D{}", self.name));
        let mut revisions = self.ns.api.list(&path)?;
        revisions
            .sort_by_key(|revision| text(&revision["metadata"]["labels"]["version"]).parse::<u32>().ok());
        Ok(revisions
            .iter()
            .map(|revision| text(&revision["metadata"]["labels"]["status"]).to_owned())
            .collect())
    }

    #[track_caller]
    fn delete(&self) {
        self.ns.api.delete(&self.path());
        eventually("the HelmChart is gone", || self.ns.api.absent(&self.path()));
    }
}

fn uid(ns: &Namespace<'_>, rest: &str) -> Value {
    eventually(&format!("{rest} exists"), || ns.api.get(&ns.path(rest)))["metadata"]["uid"].clone()
}
