//! What the steps of a run share, and their order.

use std::time::Instant;

use futures::stream::{self, StreamExt, TryStreamExt};
use serde_json::json;
use tokio::task::JoinSet;

use super::api::Api;
use super::objects::Scope;
use super::{Error, Options, Results, Target};
use crate::gauge::{mebibytes, memory};
use crate::load::Series;

/// One run, in its namespace.
pub(super) struct Run<'a> {
    pub(super) target: &'a Target,
    pub(super) options: &'a Options,
    pub(super) api: Api,
    pub(super) scope: Scope,
    pub(super) results: Results,
    /// The heartbeats, which end when this is dropped.
    pub(super) background: JoinSet<()>,
    pub(super) begun: Instant,
}

impl Run<'_> {
    pub(super) async fn steps(&mut self, progress: impl Fn(&str)) -> Result<(), Error> {
        self.service_account().await.map_err(Error::during("service account"))?;
        if let Some(image) = &self.options.image {
            progress("starting pods on real nodes");
            self.start_pods(image).await.map_err(Error::during("pod start"))?;
        }
        progress("creating nodes");
        self.create_nodes().await.map_err(Error::during("nodes"))?;
        let node_watches = self.start_node_watches().await.map_err(Error::during("node watches"))?;
        progress("creating pods");
        self.create_pods().await.map_err(Error::during("pods"))?;
        self.memory("memory with all pods")?;
        progress("patching and getting");
        self.patch_pods().await.map_err(Error::during("patches"))?;
        if self.options.status_updates {
            self.update_statuses().await.map_err(Error::during("status updates"))?;
        }
        self.get_pods().await.map_err(Error::during("gets"))?;
        progress("listing");
        self.list_pods().await.map_err(Error::during("lists"))?;
        self.memory("memory after lists")?;
        progress("watching");
        self.watch_delay().await.map_err(Error::during("watches"))?;
        self.memory("memory after watches")?;
        progress("scheduling");
        self.schedule().await.map_err(Error::during("scheduling"))?;
        self.deploy().await.map_err(Error::during("Deployment"))?;
        self.memory("memory at the end")?;
        if let Some(watches) = node_watches {
            self.finish_node_watches(watches).await.map_err(Error::during("node watches"))?;
        }
        Ok(())
    }

    /// Pods need the account that a controller gives every namespace, a moment later.
    async fn service_account(&self) -> Result<(), Error> {
        let accounts = format!("{}/serviceaccounts", self.scope.path());
        match self.api.create(&accounts, json!({ "metadata": { "name": "default" } })).await {
            Ok(_) | Err(Error::Status(409, _)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn memory(&mut self, what: &str) -> Result<(), Error> {
        if let Some(mib) = resident_mib(self.options)? {
            self.results.note_memory(what, self.begun.elapsed(), mib);
        }
        Ok(())
    }

    /// More connections, for so many calls at once.
    pub(super) async fn connect(&self, calls: usize) -> Result<Api, Error> {
        Api::open(self.target, calls, self.options.timeout).await
    }

    /// Makes so many requests, as many at once as there are clients.
    pub(super) async fn each<F>(&self, count: usize, request: impl Fn(usize) -> F) -> Result<Series, Error>
    where
        F: Future<Output = Result<usize, Error>>,
    {
        let (begun, request) = (Instant::now(), &request);
        let timed = |number| async move {
            let sent = Instant::now();
            request(number).await.map(|_| (sent, Instant::now()))
        };
        let mut responses =
            stream::iter(0..count).map(timed).buffer_unordered(self.options.size.clients.max(1));
        let mut series = Series::default();
        while let Some((sent, received)) = responses.try_next().await? {
            series.record(begun, sent, received);
        }
        Ok(series)
    }
}

/// The resident memory of the server's processes together; `None` if none is given.
pub(super) fn resident_mib(options: &Options) -> Result<Option<f64>, Error> {
    let mut total = None;
    for pid in &options.pids {
        *total.get_or_insert(0) += memory(*pid).map_err(Error::Memory)?.0;
    }
    Ok(total.map(mebibytes))
}
