//! Makes a call of the history, and says what came of it.

use std::error::Error;
use std::time::Duration;

use jepsen_tests::history::{Action, Answer, Body, Outcome, Request, Txn};
use skiff_test_support::Client;
use skiff_test_support::pb::etcdserverpb as pb;
use skiff_test_support::pb::v3lockpb::{LockRequest, UnlockRequest};
use tonic::{Code, ConnectError, Status};

use super::{decode, encode};

/// Sends a request and waits for its answer. Watches and logical transactions are no calls.
pub(super) async fn call(client: &Client, request: &Request) -> Outcome {
    match answer(client, request).await {
        Ok(answer) => Outcome::Ok(answer),
        Err(status) if !may_write(request) || surely_undone(&status) => Outcome::Failed(said(&status)),
        Err(status) => Outcome::Unknown(said(&status)),
    }
}

async fn answer(client: &Client, request: &Request) -> Result<Answer, Status> {
    let (header, body) = match request {
        Request::Kv(Action::Put(put)) => {
            let mut answer = client.put(encode::put(put)).await?;
            (answer.header.take(), Body::Kv(decode::put(answer)))
        }
        Request::Kv(Action::Range(range)) => {
            let mut answer = client.range(encode::range(range)).await?;
            (answer.header.take(), Body::Kv(decode::range(answer)))
        }
        Request::Kv(Action::Delete(delete)) => {
            let mut answer = client.delete_range(encode::delete(delete)).await?;
            (answer.header.take(), Body::Kv(decode::delete(answer)))
        }
        Request::Txn(txn) => {
            let answer = client.txn(encode::txn(txn)).await?;
            let done = answer.responses.into_iter().filter_map(decode::action).collect();
            (answer.header, Body::Txn { succeeded: answer.succeeded, done })
        }
        Request::Compact(revision) => {
            let request = pb::CompactionRequest { revision: *revision, ..Default::default() };
            (client.compact(request).await?.header, Body::Nothing)
        }
        Request::LeaseGrant { id, ttl } => {
            let answer = client.lease_grant(pb::LeaseGrantRequest { id: *id, ttl: *ttl }).await?;
            (answer.header, Body::Lease { id: answer.id, ttl: answer.ttl })
        }
        Request::LeaseRevoke(id) => {
            (client.lease_revoke(pb::LeaseRevokeRequest { id: *id }).await?.header, Body::Nothing)
        }
        Request::LeaseKeepAlive(id) => keep_alive(client, *id).await?,
        Request::Lock { name, lease } => return locked(client, name, *lease).await,
        Request::Unlock { key } => {
            let answer = client.unlock(UnlockRequest { key: key.clone().into() }).await?;
            (answer.header, Body::Nothing)
        }
        Request::Watch(_) | Request::Steps(_) => {
            return Err(Status::invalid_argument("this request is not a unary call"));
        }
    };
    Ok(Answer { revision: decode::revision(header.as_ref()), body })
}

async fn keep_alive(client: &Client, id: i64) -> Result<(Option<pb::ResponseHeader>, Body), Status> {
    let mut stream = client.lease_keep_alive(pb::LeaseKeepAliveRequest { id }).await?;
    let answer = stream.next(client.deadline()).await?;
    let answer = answer.ok_or_else(|| Status::unavailable("the stream closed without a response"))?;
    Ok((answer.header, Body::Lease { id: answer.id, ttl: answer.ttl }))
}

/// Takes a lock; its token is the create revision of its key, which etcd's answer does not tell.
async fn locked(client: &Client, name: &str, lease: i64) -> Result<Answer, Status> {
    let answer = client.lock(LockRequest { name: name.to_owned().into(), lease }).await?;
    let revision = decode::revision(answer.header.as_ref());
    let range = pb::RangeRequest { key: answer.key.clone(), ..Default::default() };
    let mut patience = 5;
    let held = loop {
        match client.range(range.clone()).await {
            Ok(held) => break held,
            Err(status) if patience == 0 => return Err(status),
            Err(_) => patience -= 1,
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    let gone = || Status::unavailable("the lock was lost before its revision could be read");
    let token = held.kvs.first().ok_or_else(gone)?.create_revision;
    let key = String::from_utf8_lossy(&answer.key).into_owned();
    Ok(Answer { revision, body: Body::Locked { key, token } })
}

/// Whether a request may change anything.
fn may_write(request: &Request) -> bool {
    let writes = |actions: &[Action]| actions.iter().any(|action| !matches!(action, Action::Range(_)));
    match request {
        Request::Kv(action) => writes(std::slice::from_ref(action)),
        Request::Txn(Txn { success, failure, .. }) => writes(success) || writes(failure),
        _ => true,
    }
}

/// Whether an error means that a write did not take place, nor will. NOSPACE does not: etcd answers it to the
/// write that fills the quota, which it does nevertheless.
fn surely_undone(status: &Status) -> bool {
    match status.code() {
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::OutOfRange
        | Code::FailedPrecondition
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::Unimplemented => true,
        Code::ResourceExhausted => status.message() == "etcdserver: too many requests",
        _ => never_sent(status),
    }
}

/// Whether there was no connection to send it on.
fn never_sent(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

fn said(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

#[cfg(test)]
mod tests {
    use jepsen_tests::history::{Put, Range};

    use super::*;

    #[tokio::test]
    async fn what_was_never_sent_has_failed_for_sure() {
        let client = Client::new(&format!("127.0.0.1:{}", skiff_test_support::ports::free_port()));
        let put = Request::Kv(Action::Put(Put { key: "k".into(), ..Put::default() }));
        let outcome = call(&client, &put).await;
        assert!(matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
    }

    #[tokio::test]
    async fn a_connection_that_breaks_leaves_a_write_in_doubt() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let client = Client::new(&listener.local_addr().expect("its address").to_string());
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        let put = Request::Kv(Action::Put(Put { key: "k".into(), ..Put::default() }));
        let outcome = call(&client, &put).await;
        assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
        let read = Request::Kv(Action::Range(Range { key: "k".into(), ..Range::default() }));
        let outcome = call(&client, &read).await;
        assert!(matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
    }
}
