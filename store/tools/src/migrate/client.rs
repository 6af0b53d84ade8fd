//! A client for a running etcd, with retries and authentication.
//!
//! Upstream: etcd's `client/v3` and its retry interceptor.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use parking_lot::Mutex;
use skiff_sql::endpoint::EtcdEndpoint;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{ApiError, NodeError};
use skiff_store_client::pass_through;
use skiff_store_client::services::auth_client::AuthClient;
use skiff_store_client::services::kv_client::KvClient;
use skiff_store_client::services::lease_client::LeaseClient;
use skiff_store_client::services::maintenance_client::MaintenanceClient;
use skiff_store_client::services::watch_client::WatchClient;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Status};

use super::{Credentials, Error, EtcdAccess};
use crate::etcdutl;

/// Maximum size of a response.
const MAX_MESSAGE: usize = 512 << 20;
/// Timeout of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Attempts of one call.
const MAX_ATTEMPTS: u32 = 30;
/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The connection pool, with the auth token attached.
pub(super) type Service = InterceptedService<Router, Token>;

/// Adds the auth token to every call.
#[derive(Clone, Default)]
pub(super) struct Token(Arc<Mutex<Option<MetadataValue<Ascii>>>>);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = self.0.lock().clone() {
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}

/// A client. Clones share its connections.
#[derive(Clone)]
pub(super) struct Client {
    service: Service,
    token: Token,
    credentials: Credentials,
    /// The connections close when the last clone drops this.
    _shutdown: Arc<watch::Sender<bool>>,
}

impl Client {
    /// Connects, and authenticates if there is a user.
    pub(super) async fn connect(endpoint: &EtcdEndpoint, access: &EtcdAccess) -> Result<Self, Error> {
        let (endpoints, tls) = (access.resolve)(endpoint).map_err(Error::Connect)?;
        let options = pass_through::Options { tls, ..Default::default() };
        let (shutdown, stopped) = watch::channel(false);
        let router =
            pass_through::router(watch::channel(endpoints).1, options, stopped).map_err(Error::Connect)?;
        let token = Token::default();
        let service = InterceptedService::new(router, token.clone());
        let client =
            Self { service, token, credentials: access.credentials.clone(), _shutdown: Arc::new(shutdown) };
        client.authenticate().await?;
        client.status().await?;
        Ok(client)
    }

    async fn authenticate(&self) -> Result<(), Status> {
        if self.credentials.name.is_empty() {
            return Ok(());
        }
        *self.token.0.lock() = None;
        let request = pb::AuthenticateRequest {
            name: self.credentials.name.clone(),
            password: self.credentials.password.clone(),
        };
        let response = AuthClient::new(self.service.clone()).authenticate(request).await?.into_inner();
        let token = response.token.parse().map_err(|_| Status::internal("invalid auth token"))?;
        *self.token.0.lock() = Some(token);
        Ok(())
    }

    /// Makes an idempotent call, and retries it on transient errors.
    pub(super) async fn retry<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &self,
        call: impl Fn(Service) -> F,
    ) -> Result<T, Status> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let status = match Self::call_once(call(self.service.clone())).await {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            if attempt >= MAX_ATTEMPTS || !self.should_retry(&status).await {
                return Err(status);
            }
            tracing::warn!(%status, attempt, "etcd request failed; retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Makes one attempt, with a timeout.
    pub(super) async fn call_once<T>(
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Status> {
        match tokio::time::timeout(CALL_TIMEOUT, call).await {
            Ok(response) => response.map(tonic::Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("request timed out")),
        }
    }

    /// Whether a failed call may succeed on retry. Authenticates again if the token has expired.
    pub(super) async fn should_retry(&self, status: &Status) -> bool {
        match status.code() {
            Code::Unauthenticated => self.authenticate().await.is_ok(),
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => true,
            Code::ResourceExhausted => status.message().contains(NodeError::TooManyRequests.text()),
            _ => false,
        }
    }

    pub(super) fn kv(&self) -> KvClient<Service> {
        KvClient::new(self.service.clone()).max_decoding_message_size(MAX_MESSAGE)
    }

    pub(super) fn leases(&self) -> LeaseClient<Service> {
        LeaseClient::new(self.service.clone())
    }

    pub(super) fn watches(&self) -> WatchClient<Service> {
        WatchClient::new(self.service.clone()).max_decoding_message_size(MAX_MESSAGE)
    }

    pub(super) fn auth(&self) -> AuthClient<Service> {
        AuthClient::new(self.service.clone())
    }

    /// The status of the member that responds.
    pub(super) async fn status(&self) -> Result<pb::StatusResponse, Error> {
        let call = |service| async { MaintenanceClient::new(service).status(pb::StatusRequest {}).await };
        self.retry(call).await.map_err(Error::Etcd)
    }

    /// The current revision (a linearizable read) and the number of keys.
    pub(super) async fn revision(&self) -> Result<(i64, i64), Error> {
        let request = pb::RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            count_only: true,
            ..Default::default()
        };
        let call = |service| {
            let request = request.clone();
            async { KvClient::new(service).range(request).await }
        };
        let response = self.retry(call).await?;
        Ok((response.header.map_or(0, |header| header.revision), response.count))
    }

    /// The IDs of all leases.
    pub(super) async fn lease_ids(&self) -> Result<Vec<i64>, Error> {
        let call =
            |service| async { LeaseClient::new(service).lease_leases(pb::LeaseLeasesRequest {}).await };
        let response = self.retry(call).await?;
        Ok(response.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// The granted TTL of a lease; `None` if it has expired.
    pub(super) async fn lease_ttl(&self, id: i64) -> Result<Option<i64>, Error> {
        let call = |service| async move {
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            LeaseClient::new(service).lease_time_to_live(request).await
        };
        match self.retry(call).await {
            Ok(response) => Ok((response.ttl >= 0).then_some(response.granted_ttl)),
            Err(status) if status.code() == Code::NotFound => Ok(None),
            Err(status) => Err(Error::Etcd(status)),
        }
    }

    /// Whether keys are attached to a lease.
    pub(super) async fn lease_has_keys(&self, id: i64) -> Result<bool, Error> {
        let call = |service| async move {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            LeaseClient::new(service).lease_time_to_live(request).await
        };
        match self.retry(call).await {
            Ok(response) => Ok(!response.keys.is_empty()),
            Err(status) if status.code() == Code::NotFound => Ok(false),
            Err(status) => Err(Error::Etcd(status)),
        }
    }

    /// The auth revision; `None` if this etcd does not report it.
    pub(super) async fn auth_revision(&self) -> Result<Option<u64>, Error> {
        let call = |service| async { AuthClient::new(service).auth_status(pb::AuthStatusRequest {}).await };
        match self.retry(call).await {
            Ok(response) => Ok(Some(response.auth_revision)),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(Error::Etcd(status)),
        }
    }

    /// Downloads a snapshot to a new file.
    pub(super) async fn snapshot(&self, path: &Path) -> Result<(), Error> {
        let failed = etcdutl::Error::io(path);
        let mut maintenance =
            MaintenanceClient::new(self.service.clone()).max_decoding_message_size(MAX_MESSAGE);
        let response = maintenance.snapshot(pb::SnapshotRequest {}).await;
        let mut stream = response?.into_inner();
        let mut options = tokio::fs::OpenOptions::new();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(path).await.map_err(failed)?;

        while let Some(chunk) = stream.message().await? {
            file.write_all(&chunk.blob).await.map_err(failed)?;
        }
        Ok(file.flush().await.map_err(failed)?)
    }
}

/// etcd's protocol identifies an error by its message, as in `rpctypes.Error`.
pub(super) fn is_error(status: &Status, error: ApiError) -> bool {
    status.message().contains(error.text())
}
