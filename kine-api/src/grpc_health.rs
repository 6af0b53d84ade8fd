//! `grpc.health.v1.Health`. As in etcd, the empty service name is served and any other is not known.

use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::Health;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::api::Api;

/// How often a Watch looks for a change.
const POLL: Duration = Duration::from_secs(1);

/// Answers NOT_SERVING while the store has a [storage fault](skiff_store::Store::storage_fault).
pub(crate) struct HealthService(pub(crate) Api);

fn current(api: &Api) -> HealthCheckResponse {
    let status = match api.store.storage_fault() {
        None => ServingStatus::Serving,
        Some(_) => ServingStatus::NotServing,
    };
    HealthCheckResponse { status: status as i32 }
}

fn check_known(request: &Request<HealthCheckRequest>) -> Result<(), Status> {
    if request.get_ref().service.is_empty() {
        Ok(())
    } else {
        Err(Status::not_found("service not registered"))
    }
}

#[async_trait]
impl Health for HealthService {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        check_known(&request)?;
        Ok(Response::new(current(&self.0)))
    }

    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        check_known(&request)?;
        let changes = stream::unfold((self.0.clone(), None), |(api, sent)| async move {
            loop {
                let now = current(&api);
                if sent != Some(now.status) {
                    let sent = Some(now.status);
                    return Some((Ok(now), (api, sent)));
                }
                tokio::time::sleep(POLL).await;
            }
        });
        Ok(Response::new(changes.boxed()))
    }
}
