//! Installs the Metrics API in the API server.

use std::marker::PhantomData;
use std::sync::Arc;

use async_trait::async_trait;
use serde_json::Value;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::rest::{Item, Predicate, Storage, TableColumn};
use skiff_kube::{LoopbackServer, ObjectKey};
use skiff_metrics_server::{GROUP, Metrics, MetricsServer, NodeMetrics, PodMetrics, Read, VERSION};
use tokio::task::JoinSet;

use super::{Context, Started};

const COMPONENT: &str = "metrics-server";

pub(super) fn start(context: &Context<'_>, tasks: &mut JoinSet<()>) -> Started {
    if context.is_enabled(COMPONENT) {
        let api = &context.api;
        let server =
            Arc::new(MetricsServer::new(api.clone().loopback(skiff_addons::USER, COMPONENT), api.clone()));
        let storages = [Rest::<NodeMetrics>::storage(&server), Rest::<PodMetrics>::storage(&server)];
        api.install_api(GROUP, VERSION, &storages);
        let mut stop = context.stop.clone();
        tasks.spawn(async move {
            stop.wait().await;
            drop(storages);
        });
    }
    Ok(skiff_metrics_server::manifests())
}

/// The resource of a kind, and its objects, as the API server takes them.
struct Rest<K>(Arc<MetricsServer>, PhantomData<K>);
struct Object<K>(K);

impl<K: Read> Rest<K> {
    fn storage(server: &Arc<MetricsServer>) -> Arc<dyn Storage> {
        Arc::new(Rest::<K>(server.clone(), PhantomData))
    }
}

fn item(object: impl Metrics) -> Box<dyn Item> {
    Box::new(Object(object))
}

#[async_trait]
impl<K: Read> Storage for Rest<K> {
    fn kind(&self) -> &'static str {
        K::KIND
    }

    fn plural(&self) -> &'static str {
        K::PLURAL
    }

    fn is_namespaced(&self) -> bool {
        K::NAMESPACED
    }

    fn schema(&self) -> Value {
        K::schema()
    }

    fn columns(&self) -> &'static [TableColumn] {
        K::COLUMNS
    }

    async fn get(&self, key: &ObjectKey) -> Result<Box<dyn Item>> {
        K::get(&self.0, key).await.map(item)
    }

    async fn list(&self, namespace: &str, selects: Predicate<'_>) -> Result<Vec<Box<dyn Item>>> {
        Ok(K::list(&self.0, namespace, selects).await?.into_iter().map(item).collect())
    }
}

impl<K: Metrics> Item for Object<K> {
    fn to_json(&self) -> Result<Value> {
        serde_json::to_value(&self.0).map_err(Error::internal)
    }

    fn to_protobuf(&self) -> Vec<u8> {
        self.0.to_protobuf()
    }

    fn cells(&self) -> Vec<String> {
        self.0.cells()
    }
}
