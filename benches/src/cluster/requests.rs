//! Creates, patches, gets and lists of pods that are bound to the fake nodes.

use std::time::Instant;

use serde_json::json;

use super::Error;
use super::objects::running_status;
use super::run::Run;
use crate::gauge::mebibytes;
use crate::load::Series;

/// The label and the name prefix of these pods.
pub(super) const PLACED: &str = "placed";
/// How often each pod is read: once would be over too soon to time.
const GETS: usize = 5;
/// How often each list is read.
const LISTS: usize = 3;

impl Run<'_> {
    pub(super) async fn create_pods(&mut self) -> Result<(), Error> {
        let (size, path) = (&self.options.size, self.scope.pods());
        let pod = |number| self.scope.pod(PLACED, number, Some(number % size.nodes.max(1)));
        let series = self.each(size.pods, |number| self.api.create_pod(&path, pod(number))).await?;
        self.results.note_rate(format!("{} pods made", size.pods), &series, "/s");
        self.results.add("create", &series);
        Ok(())
    }

    pub(super) async fn patch_pods(&mut self) -> Result<(), Error> {
        let this = &*self;
        let patch = |number| async move {
            let patch = json!({ "metadata": { "labels": { "patched": "true" } } });
            this.api.patch(&this.placed_pod(number), patch).await
        };
        let series = this.each(this.options.size.pods, patch).await?;
        self.results.add("patch", &series);
        Ok(())
    }

    /// Reports each pod as running, with a patch of its status as a kubelet does.
    pub(super) async fn update_statuses(&mut self) -> Result<(), Error> {
        let this = &*self;
        let update = |number| async move {
            this.api.patch(&format!("{}/status", this.placed_pod(number)), running_status()).await
        };
        let series = this.each(this.options.size.pods, update).await?;
        self.results.add("status", &series);
        Ok(())
    }

    pub(super) async fn get_pods(&mut self) -> Result<(), Error> {
        let (this, pods) = (&*self, self.options.size.pods);
        let get = |number| async move { this.api.get(&this.placed_pod(number % pods)).await };
        let series = this.each(pods.saturating_mul(GETS), get).await?;
        self.results.add("get", &series);
        Ok(())
    }

    pub(super) async fn list_pods(&mut self) -> Result<(), Error> {
        for (operation, what, query) in [
            ("list", "list of all pods", ""),
            ("list rv=0", "list of all pods, from memory", "?resourceVersion=0"),
            ("list 500", "page of 500 pods", "?limit=500"),
        ] {
            let (begun, path) = (Instant::now(), format!("{}{query}", self.scope.pods()));
            let (mut series, mut best, mut bytes) = (Series::default(), f64::MAX, 0);
            for _ in 0..LISTS {
                let sent = Instant::now();
                bytes = self.api.get(&path).await?;
                best = best.min(sent.elapsed().as_secs_f64() * 1e3);
                series.record(begun, sent, Instant::now());
            }
            self.results.note(format!("{what} ({:.1} MiB)", mebibytes(bytes as u64)), best, "ms");
            self.results.add(operation, &series);
        }
        Ok(())
    }

    /// The path of one of the pods.
    pub(super) fn placed_pod(&self, number: usize) -> String {
        self.scope.pod_path(format_args!("{PLACED}-{number}"))
    }
}
