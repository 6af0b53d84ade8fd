//! Calls to etcd, retried when that is safe.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use parking_lot::Mutex;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{ApiError, Error, NodeError, Result};
use skiff_store_client::pass_through::is_unserved;
use skiff_store_client::services::auth_client::AuthClient;
use tokio::time::{Instant, timeout_at};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Response, Status};

use crate::error::{error_of, known};
use crate::known::Known;
use crate::options::Options;

/// Maximum message size: etcd does not limit its responses.
pub(crate) const MAX_MESSAGE: usize = 512 << 20;
/// Timeout of one attempt of a retryable call.
const ATTEMPT: Duration = Duration::from_secs(5);
/// Retry backoff: initial and maximum.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Delay between login attempts.
const LOGIN_PAUSE: Duration = Duration::from_millis(100);
/// Maximum re-authentications per call.
const MAX_LOGINS: u32 = 3;

/// The connections, with per-call metadata.
pub(crate) type Service = InterceptedService<Router, Credentials>;

type Token = MetadataValue<Ascii>;

/// Per-call options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ask {
    /// On behalf of this process, not of one of its clients.
    pub(crate) own: bool,
    /// The call is read-only or idempotent.
    pub(crate) repeatable: bool,
    /// Require a leader, for any call that is not member-local. A member without a leader then
    /// rejects the call before executing it.
    pub(crate) leader: bool,
}

/// Metadata sent with a request.
#[derive(Clone)]
pub(crate) struct Credentials {
    token: Option<Token>,
    own: bool,
    leader: bool,
}

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        if self.leader {
            metadata.insert("hasleader", MetadataValue::from_static("true"));
        }
        if let Some(token) = &self.token {
            metadata.insert("token", token.clone());
        }
        if !self.own {
            // etcd then ignores the certificate's common name.
            metadata.insert("grpcgateway-accept", MetadataValue::from_static("skiff"));
        }
        Ok(request)
    }
}

/// A response with a header.
pub(crate) trait Answer {
    fn header(&mut self) -> &mut Option<pb::ResponseHeader>;
}

/// Makes calls.
#[derive(Clone)]
pub(crate) struct Client {
    calls: Router,
    streams: Router,
    options: Arc<Options>,
    pub(crate) known: Arc<Known>,
    token: Arc<Mutex<Option<Token>>>,
    logging_in: Arc<tokio::sync::Mutex<()>>,
}

impl Client {
    pub(crate) fn new(calls: Router, streams: Router, options: Arc<Options>) -> Self {
        Client {
            calls,
            streams,
            options,
            known: Arc::new(Known::new()),
            token: Arc::default(),
            logging_in: Arc::default(),
        }
    }

    /// Makes a call; the response header holds only the revision.
    ///
    /// # Errors
    /// As in the store contract: a [`NodeError`] if the outcome is unknown.
    pub(crate) async fn call<T: Answer, F>(&self, ask: Ask, call: impl Fn(Service) -> F) -> Result<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + self.options.timeout;
        let mut pause = FIRST_PAUSE;
        let mut logins = 0;
        loop {
            let token = self.token(ask);
            let end = if ask.repeatable { deadline.min(Instant::now() + ATTEMPT) } else { deadline };
            let status = match timeout_at(end, call(self.service(ask, token.clone()))).await {
                Ok(Ok(answer)) => return Ok(self.taken(answer.into_inner())),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("timed out waiting for a response"),
            };
            if is_stale(&status) && ask.own && logins < MAX_LOGINS {
                logins += 1;
                self.log_in(token, deadline).await?;
                continue;
            }
            let next = Instant::now() + pause;
            if next >= deadline || !may_repeat(&status, ask) {
                return Err(error_of(&status));
            }
            tracing::debug!(%status, "retrying an etcd request");
            tokio::time::sleep_until(next).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// The connections, for one call.
    fn service(&self, ask: Ask, token: Option<Token>) -> Service {
        let credentials = Credentials { token, own: ask.own, leader: ask.leader };
        InterceptedService::new(self.calls.clone(), credentials)
    }

    /// The connections, for a long-lived stream.
    pub(crate) fn streams(&self, ask: Ask) -> Service {
        let credentials = Credentials { token: self.token(ask), own: ask.own, leader: ask.leader };
        InterceptedService::new(self.streams.clone(), credentials)
    }

    /// Our token, if we have one and the call is our own.
    pub(crate) fn token(&self, ask: Ask) -> Option<Token> {
        self.token.lock().clone().filter(|_| ask.own)
    }

    /// Whether our own calls are authenticated.
    pub(crate) fn has_identity(&self) -> bool {
        let certificate = self.options.tls.as_ref().map(|tls| tls());
        self.options.login.is_some()
            || certificate.is_some_and(|tls| tls.client_auth_cert_resolver.has_certs())
    }

    fn taken<T: Answer>(&self, mut answer: T) -> T {
        if let Some(header) = answer.header() {
            self.known.header(header);
            *header = pb::ResponseHeader { revision: header.revision, ..Default::default() };
        }
        answer
    }

    /// Replaces a stale token, unless another call already did.
    pub(crate) async fn log_in(&self, stale: Option<Token>, deadline: Instant) -> Result<()> {
        let Some(login) = &self.options.login else { return Ok(()) };
        let work = async {
            let _turn = self.logging_in.lock().await;
            if *self.token.lock() != stale {
                return Ok(());
            }
            let ask = Ask { own: true, repeatable: true, leader: true };
            let request =
                pb::AuthenticateRequest { name: login.name.clone(), password: login.password.clone() };
            let answer = loop {
                let answer = AuthClient::new(self.service(ask, None)).authenticate(request.clone()).await;
                match answer {
                    // No member is available to authenticate; retry until the deadline.
                    Err(status) if may_repeat(&status, ask) => tokio::time::sleep(LOGIN_PAUSE).await,
                    answer => break answer,
                }
            };
            let token = match answer {
                Ok(answer) => Some(answer.into_inner().token),
                Err(status) => match known(status.message()) {
                    Some(Error::Api(ApiError::AuthNotEnabled)) => None,
                    _ => return Err(error_of(&status)),
                },
            };
            let token = token.map(|token| token.parse());
            let token =
                token.transpose().map_err(|_| Error::Other("etcd returned an invalid auth token".into()))?;
            *self.token.lock() = token;
            Ok(())
        };
        timeout_at(deadline, work).await.unwrap_or(Err(NodeError::Timeout.into()))
    }
}

/// Whether the request was rejected because we must re-authenticate.
fn is_stale(status: &Status) -> bool {
    let errors = [ApiError::InvalidAuthToken, ApiError::AuthOldRevision, ApiError::UserEmpty];
    matches!(known(status.message()), Some(Error::Api(error)) if errors.contains(&error))
}

/// Whether the call can be retried: it was not processed, or is idempotent.
fn may_repeat(status: &Status, ask: Ask) -> bool {
    let error = known(status.message());
    let untouched =
        is_unserved(status) || (ask.leader && matches!(error, Some(Error::Node(NodeError::NoLeader))));
    let passes = match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted | Code::Internal => true,
        _ => matches!(error, Some(Error::Node(NodeError::TooManyRequests))),
    };
    untouched || (ask.repeatable && passes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: Ask = Ask { own: true, repeatable: false, leader: true };
    const READ: Ask = Ask { own: true, repeatable: true, leader: true };

    #[test]
    fn only_what_did_not_happen_is_done_again() {
        let status = |code, text: &str| Status::new(code, text);
        let lost = status(Code::Unavailable, "connection lost");
        assert!(!may_repeat(&lost, WRITE) && may_repeat(&lost, READ));
        let late = status(Code::DeadlineExceeded, "");
        assert!(!may_repeat(&late, WRITE) && may_repeat(&late, READ));
        let leaderless = skiff_store_client::to_status(NodeError::NoLeader);
        assert!(may_repeat(&leaderless, WRITE));
        // No leader was required, so an in-flight write may get this error.
        assert!(!may_repeat(&leaderless, Ask { leader: false, ..WRITE }));
        let refused = skiff_store_client::to_status(ApiError::Compacted);
        assert!(!may_repeat(&refused, READ));
    }
}
