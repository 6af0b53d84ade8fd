//! Maps store requests to etcd RPCs, and their responses back.

use futures::{StreamExt, stream};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::etcdserverpb::alarm_request::AlarmAction;
use skiff_store::pb::skiff::v1::auth_change::Change;
use skiff_store::pb::skiff::v1::{AuthChange, UserAdd};
use skiff_store::{ApiError, Error, Read, ReadReply, Result, Write, WriteReply};
use skiff_store_client::services::auth_client::AuthClient;
use skiff_store_client::services::kv_client::KvClient;
use skiff_store_client::services::lease_client::LeaseClient;
use skiff_store_client::services::maintenance_client::MaintenanceClient;
use tonic::{Response, Status};

use crate::client::{Answer, Ask, Client, MAX_MESSAGE, Service};

macro_rules! answers {
    ($($answer:ident)*) => {
        $(impl Answer for pb::$answer {
            fn header(&mut self) -> &mut Option<pb::ResponseHeader> {
                &mut self.header
            }
        })*
    };
}

answers! {
    RangeResponse PutResponse DeleteRangeResponse TxnResponse CompactionResponse
    LeaseGrantResponse LeaseRevokeResponse LeaseKeepAliveResponse LeaseTimeToLiveResponse LeaseLeasesResponse
    HashResponse HashKvResponse AlarmResponse StatusResponse DefragmentResponse DowngradeResponse MoveLeaderResponse
    MemberListResponse MemberAddResponse MemberRemoveResponse MemberUpdateResponse MemberPromoteResponse
    AuthStatusResponse AuthEnableResponse AuthDisableResponse
    AuthUserAddResponse AuthUserDeleteResponse AuthUserGetResponse AuthUserListResponse
    AuthUserGrantRoleResponse AuthUserRevokeRoleResponse
    AuthRoleAddResponse AuthRoleDeleteResponse AuthRoleGetResponse AuthRoleListResponse
    AuthRoleGrantPermissionResponse AuthRoleRevokePermissionResponse
}

/// A call of a generated client with a request that is cloned for each attempt.
macro_rules! call {
    ($client:expr, $ask:expr, $service:ident.$method:ident($request:expr)) => {{
        let request = $request;
        $client
                .call($ask, |service| {
                    let request = request.clone();
                    async move {
                        $service::new(service).max_decoding_message_size(MAX_MESSAGE).$method(request).await
                    }
                })
                .await
    }};
}
pub(crate) use call;

/// Fetches etcd's revision if it is unknown. A watch on "now" that started earlier resumes from it,
/// so nothing is written until then.
///
/// # Errors
/// No endpoint responds.
pub(crate) async fn meet(client: &Client) -> Result<()> {
    if client.known.revision() > 0 {
        return Ok(());
    }
    // An empty transaction needs no permission.
    match read(client, true, Read::Txn(pb::TxnRequest::default())).await {
        Err(error @ (Error::Node(_) | Error::Unavailable(_))) => Err(error),
        // If it is refused, the first successful response gives the revision.
        _ => Ok(()),
    }
}

/// Serves a read-only request.
pub(crate) async fn read(client: &Client, own: bool, read: Read) -> Result<ReadReply> {
    let ask = Ask { own, repeatable: true, leader: read.is_linearizable() };
    Ok(match read {
        Read::Range(request) => ReadReply::Range(call!(client, ask, KvClient.range(request))?),
        Read::Txn(request) => ReadReply::Txn(call!(client, ask, KvClient.txn(request))?),
        Read::LeaseTimeToLive(request) => {
            ReadReply::LeaseTimeToLive(call!(client, ask, LeaseClient.lease_time_to_live(request))?)
        }
        Read::LeaseLeases(request) => {
            ReadReply::LeaseLeases(call!(client, ask, LeaseClient.lease_leases(request))?)
        }
        Read::Hash(request) => ReadReply::Hash(call!(client, ask, MaintenanceClient.hash(request))?),
        Read::HashKv(request) => ReadReply::HashKv(call!(client, ask, MaintenanceClient.hash_kv(request))?),
        Read::Alarms => {
            let reply: pb::AlarmResponse =
                call!(client, ask, MaintenanceClient.alarm(pb::AlarmRequest::default()))?;
            client.known.alarms(reply.alarms.clone());
            ReadReply::Alarms(reply)
        }
        Read::AuthStatus => {
            ReadReply::AuthStatus(call!(client, ask, AuthClient.auth_status(pb::AuthStatusRequest {}))?)
        }
        Read::UserGet(request) => ReadReply::UserGet(call!(client, ask, AuthClient.user_get(request))?),
        Read::UserList => {
            ReadReply::UserList(call!(client, ask, AuthClient.user_list(pb::AuthUserListRequest {}))?)
        }
        Read::RoleGet(request) => ReadReply::RoleGet(call!(client, ask, AuthClient.role_get(request))?),
        Read::RoleList => {
            ReadReply::RoleList(call!(client, ask, AuthClient.role_list(pb::AuthRoleListRequest {}))?)
        }
        // etcd does not expose hashes.
        _ => return Err(ApiError::NotCapable.into()),
    })
}

/// Serves a mutating request.
pub(crate) async fn write(client: &Client, own: bool, write: Write) -> Result<WriteReply> {
    meet(client).await?;
    let ask = Ask { own, repeatable: false, leader: true };
    Ok(match write {
        Write::Put(request) => WriteReply::Put(call!(client, ask, KvClient.put(request))?),
        Write::DeleteRange(request) => {
            WriteReply::DeleteRange(call!(client, ask, KvClient.delete_range(request))?)
        }
        Write::Txn(request) => WriteReply::Txn(call!(client, ask, KvClient.txn(request))?),
        Write::Compact(request) => {
            let reply = call!(client, ask, KvClient.compact(request))?;
            client.known.compacted(request.revision);
            WriteReply::Compact(reply)
        }
        Write::LeaseGrant(request) => {
            WriteReply::LeaseGrant(call!(client, ask, LeaseClient.lease_grant(request))?)
        }
        Write::LeaseRevoke(request) => {
            WriteReply::LeaseRevoke(call!(client, ask, LeaseClient.lease_revoke(request))?)
        }
        Write::LeaseKeepAlive(request) => {
            let ask = Ask { repeatable: true, ..ask };
            let reply = client.call(ask, |service| keep_alive(service, request)).await?;
            WriteReply::LeaseKeepAlive(reply)
        }
        Write::Alarm(request) => {
            let reply: pb::AlarmResponse = call!(client, ask, MaintenanceClient.alarm(request))?;
            if request.action() == AlarmAction::Get {
                client.known.alarms(reply.alarms.clone());
            }
            WriteReply::Alarm(reply)
        }
        Write::Auth(AuthChange { change: Some(change) }) => {
            WriteReply::Done(change_auth(client, ask, change).await?)
        }
        _ => return Err(ApiError::NotCapable.into()),
    })
}

/// Renews a lease once: a stream of one request and one response.
async fn keep_alive(
    service: Service,
    request: pb::LeaseKeepAliveRequest,
) -> Result<Response<pb::LeaseKeepAliveResponse>, Status> {
    // etcd may close the stream after the last request without responding.
    let requests = stream::iter([request]).chain(stream::pending());
    let mut answers = LeaseClient::new(service).lease_keep_alive(requests).await?.into_inner();
    let answer = answers.message().await?;
    answer.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended without a response"))
}

/// Changes users and roles; returns the revision.
async fn change_auth(client: &Client, ask: Ask, change: Change) -> Result<i64> {
    fn revision(mut answer: impl Answer) -> i64 {
        answer.header().as_ref().map_or(0, |header| header.revision)
    }
    Ok(match change {
        Change::Enable(request) => revision(call!(client, ask, AuthClient.auth_enable(request))?),
        Change::Disable(request) => revision(call!(client, ask, AuthClient.auth_disable(request))?),
        Change::UserAdd(UserAdd { name, no_password: true, .. }) => {
            let options = skiff_store::pb::authpb::UserAddOptions { no_password: true };
            let request = pb::AuthUserAddRequest { name, options: Some(options), ..Default::default() };
            revision(call!(client, ask, AuthClient.user_add(request))?)
        }
        Change::UserDelete(request) => revision(call!(client, ask, AuthClient.user_delete(request))?),
        Change::UserGrant(request) => revision(call!(client, ask, AuthClient.user_grant_role(request))?),
        Change::UserRevoke(request) => revision(call!(client, ask, AuthClient.user_revoke_role(request))?),
        Change::RoleAdd(request) => revision(call!(client, ask, AuthClient.role_add(request))?),
        Change::RoleDelete(request) => revision(call!(client, ask, AuthClient.role_delete(request))?),
        Change::RoleGrant(request) => {
            revision(call!(client, ask, AuthClient.role_grant_permission(request))?)
        }
        Change::RoleRevoke(request) => {
            revision(call!(client, ask, AuthClient.role_revoke_permission(request))?)
        }
        // etcd takes passwords, and we have only their hashes.
        Change::UserAdd(_) | Change::UserPassword(_) => return Err(ApiError::NotCapable.into()),
    })
}
