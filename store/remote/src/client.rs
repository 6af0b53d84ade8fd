//! One call to the etcd, made again where that is safe.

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

use crate::error::error_of;
use crate::known::Known;
use crate::options::Options;

/// Largest message taken: etcd bounds none of its answers.
pub(crate) const MAX_MESSAGE: usize = 512 << 20;
/// How long one attempt of a call may take that can be made again.
const ATTEMPT: Duration = Duration::from_secs(5);
/// Pauses between attempts: the first, and the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Pause between attempts to log in.
const LOGIN_PAUSE: Duration = Duration::from_millis(100);
/// How often a call may find that we are not who we were.
const MAX_LOGINS: u32 = 3;

/// The connections, with what a call says of itself.
pub(crate) type Service = InterceptedService<Router, Credentials>;

type Token = MetadataValue<Ascii>;

/// How a call is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ask {
    /// For this process itself, and not for a client of ours.
    pub(crate) own: bool,
    /// It changes nothing, or the same however often it is made.
    pub(crate) repeatable: bool,
    /// Only a member that has a leader shall answer: for whatever is not of one
    /// member alone. One without a leader then refuses before it does anything.
    pub(crate) leader: bool,
}

/// What is told beside a request.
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
            // etcd then does not look at whose the certificate is.
            metadata.insert("grpcgateway-accept", MetadataValue::from_static("skiff"));
        }
        Ok(request)
    }
}

/// An answer with a header.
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

    /// Makes a call, and answers with a header that holds the revision alone.
    ///
    /// # Errors
    /// As the seam has them: a [`NodeError`] where it may have happened.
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

    /// The connections, for a stream that stays.
    pub(crate) fn streams(&self, ask: Ask) -> Service {
        let credentials = Credentials { token: self.token(ask), own: ask.own, leader: ask.leader };
        InterceptedService::new(self.streams.clone(), credentials)
    }

    /// Our token, where there is one and the call is ours.
    pub(crate) fn token(&self, ask: Ask) -> Option<Token> {
        self.token.lock().clone().filter(|_| ask.own)
    }

    /// Whether calls of our own say who we are.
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

    /// Gets a token in place of the one that did not count any more, unless another
    /// call was faster.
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
                    // Nobody is there to say who we are; the deadline ends this.
                    Err(status) if may_repeat(&status, ask) => tokio::time::sleep(LOGIN_PAUSE).await,
                    answer => break answer,
                }
            };
            let token = match answer {
                Ok(answer) => Some(answer.into_inner().token),
                Err(status) if status.message() == ApiError::AuthNotEnabled.text() => None,
                Err(status) => return Err(error_of(&status)),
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

/// Whether who we are has to be found out anew. The request was refused for it.
fn is_stale(status: &Status) -> bool {
    let errors = [ApiError::InvalidAuthToken, ApiError::AuthOldRevision, ApiError::UserEmpty];
    errors.iter().any(|error| status.message() == error.text())
}

/// Whether the call may be made again: it was not looked at, or does no harm.
fn may_repeat(status: &Status, ask: Ask) -> bool {
    let untouched = is_unserved(status) || (ask.leader && status.message() == NodeError::NoLeader.text());
    let passes = match status.code() {
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted | Code::Internal => true,
        _ => status.message() == NodeError::TooManyRequests.text(),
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
        // It was not asked for, so that this may be said of a write under way.
        assert!(!may_repeat(&leaderless, Ask { leader: false, ..WRITE }));
        let refused = skiff_store_client::to_status(ApiError::Compacted);
        assert!(!may_repeat(&refused, READ));
    }
}
