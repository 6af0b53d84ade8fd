//! Pod start on the real nodes. Upstream: clusterloader2's `PodStartupLatency`.

use std::time::Instant;

use serde::Deserialize;
use tokio::time::timeout;

use super::run::Run;
use super::{Error, objects};
use crate::load::Series;

#[derive(Deserialize)]
struct Pod {
    status: PodStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodStatus {
    conditions: Vec<Explained>,
    container_statuses: Vec<ContainerStatus>,
}

#[derive(Deserialize)]
struct ContainerStatus {
    state: ContainerState,
}

#[derive(Deserialize)]
struct ContainerState {
    waiting: Option<Explained>,
}

/// A condition, or the state of a waiting container.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Explained {
    reason: String,
    message: String,
}

impl Run<'_> {
    /// Starts pods one at a time. The latency is from the create request to the event that shows the pod Running.
    pub(super) async fn start_pods(&mut self, image: &str) -> Result<(), Error> {
        // Not counted: it pulls the image.
        self.start_pod(0, image).await?;
        let (begun, mut series) = (Instant::now(), Series::default());
        for number in 1..=self.options.starts {
            let (sent, running) = self.start_pod(number, image).await?;
            series.record(begun, sent, running);
        }
        self.results.add("start", &series);
        Ok(())
    }

    async fn start_pod(&self, number: usize, image: &str) -> Result<(Instant, Instant), Error> {
        let name = format!("start-{number}");
        let query = format!("fieldSelector=metadata.name%3D{name}%2Cstatus.phase%3DRunning");
        let mut running = self.watch_pods(&query).await?;
        let sent = Instant::now();
        self.api.create(&self.scope.pods(), objects::real_pod(&name, image)).await?;
        let Ok(event) = timeout(self.options.timeout, running.next()).await else {
            let why = self.why_pending(&name).await?;
            return Err(Error::Timeout(format!("pod {name} is not Running: {why}"), self.options.timeout));
        };
        let running = event.map(|_| Instant::now())?;
        self.api.delete(&self.scope.pod_path(&name)).await?;
        Ok((sent, running))
    }

    async fn why_pending(&self, name: &str) -> Result<String, Error> {
        let Pod { status } = self.api.read(&self.scope.pod_path(name)).await?;
        let waiting = status.container_statuses.into_iter().filter_map(|container| container.state.waiting);
        let first = waiting.chain(status.conditions).find(|state| !state.reason.is_empty());
        Ok(first.map_or("its node reports no status".to_owned(), |state| {
            format!("{} {}", state.reason, state.message).trim_end().to_owned()
        }))
    }
}
