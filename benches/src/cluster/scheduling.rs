//! How fast pods are bound to the fake nodes: pending pods, and those of a Deployment.
//!
//! Upstream: clusterloader2's `SchedulingThroughput`.

use std::collections::HashMap;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::time::timeout;

use super::Error;
use super::run::Run;
use super::watch::RetryWatcher;
use crate::load::Series;

/// The labels and name prefixes of the two kinds of pods.
const PENDING: &str = "pending";
const REPLICA: &str = "replica";

impl Run<'_> {
    /// A pod's latency is from its create request to the event that shows it bound.
    pub(super) async fn schedule(&mut self) -> Result<(), Error> {
        let (count, path) = (self.options.size.pending, self.scope.pods());
        let watch = self.watch_bound(PENDING).await?;
        let (begun, sent) = (Instant::now(), Mutex::new(Vec::new()));
        let create = |number| {
            sent.lock().push((format!("{PENDING}-{number}"), Instant::now()));
            self.api.create_pod(&path, self.scope.pod(PENDING, number, None))
        };
        let (_, bound) = tokio::try_join!(self.each(count, create), self.bound(watch, count))?;
        let mut series = Series::default();
        for (name, sent) in sent.into_inner() {
            if let Some(bound) = bound.get(&name) {
                series.record(begun, sent, *bound);
            }
        }
        self.results.note_rate(format!("{count} pods made and given nodes"), &series, "/s");
        self.results.add("schedule", &series);
        Ok(())
    }

    /// A pod's latency is from the Deployment's create request to the event that shows the pod bound.
    pub(super) async fn deploy(&mut self) -> Result<(), Error> {
        let replicas = self.options.replicas;
        if replicas == 0 {
            return Ok(());
        }
        let watch = self.watch_bound(REPLICA).await?;
        let begun = Instant::now();
        self.api.create(&self.scope.deployments(), self.scope.deployment(REPLICA, replicas)).await?;
        let mut series = Series::default();
        for bound in self.bound(watch, replicas).await?.into_values() {
            series.record(begun, begun, bound);
        }
        self.results.add("replica", &series);
        Ok(())
    }

    async fn watch_bound(&self, kind: &str) -> Result<RetryWatcher, Error> {
        self.watch_pods(&format!("labelSelector=kind%3D{kind}&fieldSelector=spec.nodeName%21%3D")).await
    }

    /// Waits until so many pods are bound; returns when each was first seen so, by its name.
    async fn bound(&self, mut watch: RetryWatcher, count: usize) -> Result<HashMap<String, Instant>, Error> {
        let (mut bound, limit) = (HashMap::new(), self.options.timeout);
        let mut progressed = Instant::now();
        while bound.len() < count {
            let late = |_| {
                let what = format!(
                    "{} of {count} pods are bound; are the scheduler and the controllers running?",
                    bound.len()
                );
                Error::Timeout(what, limit)
            };
            let name =
                timeout(limit.saturating_sub(progressed.elapsed()), watch.next()).await.map_err(late)??;
            progressed = progressed.max(*bound.entry(name).or_insert_with(Instant::now));
        }
        Ok(bound)
    }
}
