//! Deletes the content of a terminating namespace or CRD.
//!
//! Upstream: `deleteEachItem` in `pkg/controller/namespace/deletion`, and `deleteInstances` of the CRD finalizer.

use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use futures::FutureExt;
use tokio::time::Instant;

use crate::engine::{DeleteOptions, ListQuery, Listed, Propagation};
use crate::error::{Error, Result};
use crate::object;
use crate::request::{RequestContext, Target};
use crate::resource::Resource;
use crate::selector::Selector;
use crate::server::ApiServer;

/// Maximum objects listed to report what remains of a resource.
pub(super) const MAX_LISTED: usize = 500;
/// What failed deletions may take of one attempt at a resource. A webhook that hangs would otherwise cost its timeout
/// for each object.
const MAX_TIME_LOST: Duration = Duration::from_secs(1);

/// A namespace or a CRD whose content is being deleted.
pub(super) struct Terminating {
    pub(super) target: Target,
    pub(super) uid: String,
    /// Who deletes it.
    pub(super) ctx: Arc<RequestContext>,
}

impl Terminating {
    /// A conflict if `live` is another one of the same name.
    pub(super) fn check(&self, live: &serde_json::Value) -> Result<()> {
        match object::text(live, "metadata.uid") == self.uid {
            true => Ok(()),
            false => Err(Error::modified(&self.target.resource, &self.target.name)),
        }
    }
}

/// The deletions of one resource's objects, which go on after a failure.
#[derive(Default)]
pub(super) struct Deletions {
    first_error: Option<Error>,
    time_lost: Duration,
}

impl Deletions {
    pub(super) async fn attempt<T>(&mut self, deletion: impl Future<Output = Result<T>>) {
        let began = Instant::now();
        if self.time_lost < MAX_TIME_LOST
            && let Err(error) = deletion.await
            && !error.is_not_found()
        {
            self.time_lost += began.elapsed();
            self.first_error.get_or_insert(error);
        }
    }

    pub(super) fn result(self) -> Result<()> {
        self.first_error.map_or(Ok(()), Err)
    }
}

impl ApiServer {
    /// Fails if it is gone or replaced. Otherwise, what was listed before this call is its content.
    pub(super) async fn check_terminating(&self, terminating: &Terminating) -> Result<()> {
        terminating.check(&self.engine.get(&terminating.target, false).await?.value()?)
    }

    /// Deletes the objects of a resource in a namespace, or in all if it is empty; returns those that remain.
    pub(super) async fn delete_content(
        &self,
        terminating: &Terminating,
        resource: &Arc<Resource>,
        namespace: &str,
    ) -> Result<Listed> {
        let query = ListQuery::newest(Selector::new(resource, namespace, "", "")?);
        let one = ListQuery { limit: 1, ..query.clone() };
        let mut unreadable = Vec::new();
        let found = self.engine.list_reporting_unreadable(resource, &one, &mut unreadable).await?;
        if found.objects.is_empty() && unreadable.is_empty() {
            return Ok(found);
        }
        unreadable.clear();
        let listed = self.engine.list_reporting_unreadable(resource, &query, &mut unreadable).await?;
        self.check_terminating(terminating).await?;
        // An unreadable object has no UID to compare.
        let mut content: Vec<_> =
            unreadable.iter().map(|key| (key.split_once('/').unwrap_or(("", key)), "")).collect();
        for stored in &listed.objects {
            content.push(((stored.namespace(), stored.name()), stored.uid()));
        }
        let mut deletions = Deletions::default();
        for ((namespace, name), uid) in content {
            let options = DeleteOptions {
                propagation: Some(Propagation::Background),
                uid: uid.to_owned(),
                ..DeleteOptions::default()
            };
            let target = Target::new(resource, namespace, name);
            let delete = self.engine.delete_any(&terminating.ctx, &target, &options).boxed();
            deletions.attempt(self.filter_write(&terminating.ctx, Method::DELETE, &target, delete)).await;
        }
        deletions.result()?;
        self.engine.list(resource, &ListQuery { limit: MAX_LISTED, ..query }).await
    }
}
