//! The engine as the [`Listers`] and [`WriteClient`] of admission plugins and authenticators.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;

use super::{Change, Engine, RequestContext, Target};
use crate::admission::compat::Host;
use crate::cache::Caches;
use crate::error::Result;
use crate::lister::{Listers, Mutator, WriteClient};
use crate::resource::Resource;
use crate::storage::Stored;

#[async_trait]
impl Listers for Engine {
    fn caches(&self) -> &Caches {
        &self.caches
    }

    async fn get(&self, target: &Target, stale: bool) -> Result<Stored> {
        Engine::get(self, target, stale).await
    }

    fn client(&self) -> &dyn WriteClient {
        self
    }
}

#[async_trait]
impl WriteClient for Engine {
    async fn create(&self, resource: &Arc<Resource>, namespace: &str, object: Value) -> Result<()> {
        Engine::create(self, &RequestContext::server(), resource, namespace, object).await.map(drop)
    }

    async fn update(&self, target: &Target, mutate: Mutator) -> Result<()> {
        Engine::update(self, &RequestContext::server(), target, &Change::edit(mutate)).await.map(drop)
    }
}

impl Host for () {
    type Engine = Engine;
}
