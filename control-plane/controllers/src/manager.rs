//! All controllers, or the scheduler, on the server that leads.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use skiff_apiserver::error::Result;
use skiff_apiserver::{ApiServer, Client};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::autoscaling::{Autoscalers, Figures};
use crate::budgets::Budgets;
use crate::certificates::{Certificates, Signer};
use crate::controller::{self, Controller};
use crate::cron::CronJobs;
use crate::daemons::DaemonSets;
use crate::deployments::Deployments;
use crate::election::Candidate;
use crate::endpoints::{Endpoints, Mirrors};
use crate::events::Recorder;
use crate::jobs::Jobs;
use crate::leftovers::{Leftovers, TERMINATED_POD_GC_THRESHOLD};
use crate::nodes::Nodes;
use crate::quotas::Quotas;
use crate::ranges::{NodeRanges, PodNetworks};
use crate::replicas::Replicas;
use crate::roles::Roles;
use crate::stateful::StatefulSets;
use crate::storage_protection::StorageProtection;
use crate::tokens;
use crate::work::Tools;
use crate::{garbage, scheduler};

/// Pause after a fault that should never be.
const PAUSE: Duration = Duration::from_secs(5);

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Component {
    /// Bring objects in order.
    Controllers,
    /// Give pods to nodes.
    Scheduler,
}

impl Component {
    /// The name of the lease, and of who manages fields.
    fn name(self) -> &'static str {
        match self {
            Component::Controllers => "kube-controller-manager",
            Component::Scheduler => "kube-scheduler",
        }
    }
}

/// Does the work of a component.
pub struct Manager {
    component: Component,
    client: Client,
    candidate: Candidate,
    signer: Option<Arc<dyn Signer>>,
    figures: Arc<dyn Figures>,
    networks: Option<PodNetworks>,
    terminated_pod_gc_threshold: usize,
}

impl Manager {
    /// For a server; `identity` is different on each.
    ///
    /// # Errors
    /// None in practice: all resources are built in.
    pub fn new(server: Arc<ApiServer>, component: Component, identity: &str) -> Result<Manager> {
        let client = Client::new(server, &format!("system:{}", component.name()), component.name());
        let candidate = Candidate::new(&client, component.name(), identity)?;
        let figures = Arc::new(client.clone());
        Ok(Manager {
            component,
            client,
            candidate,
            signer: None,
            figures,
            networks: None,
            terminated_pod_gc_threshold: TERMINATED_POD_GC_THRESHOLD,
        })
    }

    /// Has requests for certificates signed, which else wait for somebody who does.
    #[must_use]
    pub fn with_signer(self, signer: Arc<dyn Signer>) -> Manager {
        Manager { signer: Some(signer), ..self }
    }

    /// Has autoscalers go by these figures, and not by those that the cluster's own APIs answer.
    #[must_use]
    pub fn with_figures(self, figures: Arc<dyn Figures>) -> Manager {
        Manager { figures, ..self }
    }

    /// Gives every node ranges of these networks for its pods.
    #[must_use]
    pub fn with_networks(self, networks: PodNetworks) -> Manager {
        Manager { networks: Some(networks), ..self }
    }

    /// Deletes the oldest terminated pods where there are more than so many; 0 keeps all.
    #[must_use]
    pub fn with_terminated_pod_gc_threshold(self, terminated_pod_gc_threshold: usize) -> Manager {
        Manager { terminated_pod_gc_threshold, ..self }
    }

    /// Works whenever this server leads, until it is to stop.
    pub fn run(&self, stop: watch::Receiver<bool>) -> BoxFuture<'_, ()> {
        async move { self.candidate.run(stop, || self.work()).await }.boxed()
    }

    /// Works for as long as it is polled, whoever leads.
    async fn work(&self) {
        loop {
            match self.tasks() {
                // None ends by itself.
                Ok(mut tasks) => match tasks.join_next().await {
                    Some(Err(error)) => {
                        tracing::error!(%error, "a controller has failed; all are started anew")
                    }
                    _ => tracing::error!("a controller has ended; all are started anew"),
                },
                Err(error) => tracing::error!(%error, "a component of the control plane cannot start"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn tasks(&self) -> Result<JoinSet<()>> {
        let client = &self.client;
        let (events, scribe) = Recorder::new(client.clone())?;
        let tools = Tools { client: client.clone(), events };
        let mut tasks = JoinSet::new();
        tasks.spawn(scribe.run());
        if self.component == Component::Scheduler {
            tasks.spawn(scheduler::run(tools));
            return Ok(tasks);
        }
        tasks.spawn(garbage::run(client.clone()));
        let certificates = Certificates::new(client, self.signer.clone())?;
        tasks.spawn(controller::run(Arc::new(certificates), tools.clone()));
        let scalers = Autoscalers::new(client, self.figures.clone())?;
        tasks.spawn(controller::run(Arc::new(scalers), tools.clone()));
        if let Some(networks) = &self.networks {
            let ranges = NodeRanges::new(client, networks.clone())?;
            tasks.spawn(controller::run(Arc::new(ranges), tools.clone()));
        }
        let leftovers = Leftovers::new(client, self.terminated_pod_gc_threshold)?;
        tasks.spawn(controller::run(Arc::new(leftovers), tools.clone()));
        for controller in controllers(client)? {
            tasks.spawn(controller::run(controller, tools.clone()));
        }
        Ok(tasks)
    }
}

fn controllers(client: &Client) -> Result<Vec<Arc<dyn Controller>>> {
    Ok(vec![
        Arc::new(Replicas::sets(client)?),
        Arc::new(Replicas::controllers(client)?),
        Arc::new(Deployments::new(client)?),
        Arc::new(StatefulSets::new(client)?),
        Arc::new(DaemonSets::new(client)?),
        Arc::new(Jobs::new(client)?),
        Arc::new(CronJobs::new(client)?),
        Arc::new(Endpoints::new(client)?),
        Arc::new(Mirrors::new(client)?),
        Arc::new(Nodes::new(client)?),
        Arc::new(Roles::new(client)?),
        Arc::new(Budgets::new(client)?),
        Arc::new(Quotas::new(client)?),
        Arc::new(StorageProtection::claims(client)?),
        Arc::new(StorageProtection::volumes(client)?),
        Arc::new(StorageProtection::attributes_classes(client)?),
        Arc::new(tokens::Cleaner::new(client)?),
        Arc::new(tokens::Signer::new(client)?),
    ])
}
