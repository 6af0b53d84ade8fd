//! Copies users and roles to a running etcd.

use skiff_store::ApiError;
use skiff_store::mvcc::ExportView;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::pb::skiff::v1::{StoredRole, StoredUser};
use skiff_store_client::services::auth_client::AuthClient;
use tonic::Status;

use super::Error;
use super::client::{Client, is_error};

/// Refuses users with passwords: etcd's API takes no password hashes.
pub(super) fn check_importable(chronicle: &ExportView) -> Result<(), Error> {
    match chronicle.users().filter(|user| !user.no_password).count() {
        0 => Ok(()),
        count => Err(Error::PasswordUsers(count)),
    }
}

/// Creates all roles, then all users.
pub(super) async fn import(client: &Client, chronicle: &ExportView) -> Result<(), Error> {
    for role in chronicle.roles() {
        add_role(client, role).await?;
    }
    for user in chronicle.users() {
        add_user(client, user).await?;
    }
    Ok(())
}

async fn add_role(client: &Client, role: &StoredRole) -> Result<(), Error> {
    let name = &role.name;
    let call = |service| async {
        AuthClient::new(service).role_add(pb::AuthRoleAddRequest { name: name.clone() }).await
    };
    ignore_exists(client.retry(call).await)?;
    for permission in &role.permissions {
        let request =
            pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(permission.clone()) };
        let call = |service| async { AuthClient::new(service).role_grant_permission(request.clone()).await };
        ignore_exists(client.retry(call).await)?;
    }
    Ok(())
}

async fn add_user(client: &Client, user: &StoredUser) -> Result<(), Error> {
    let request = pb::AuthUserAddRequest {
        name: user.name.clone(),
        options: Some(skiff_store::pb::authpb::UserAddOptions { no_password: user.no_password }),
        ..Default::default()
    };
    let call = |service| async { AuthClient::new(service).user_add(request.clone()).await };
    ignore_exists(client.retry(call).await)?;
    for role in &user.roles {
        let request = pb::AuthUserGrantRoleRequest { user: user.name.clone(), role: role.clone() };
        let call = |service| async { AuthClient::new(service).user_grant_role(request.clone()).await };
        ignore_exists(client.retry(call).await)?;
    }
    Ok(())
}

/// Ignores "already exists": an earlier attempt may have got this far.
pub(super) fn ignore_exists<T>(result: Result<T, Status>) -> Result<(), Error> {
    match result {
        Err(status)
            if !is_error(&status, ApiError::UserExists) && !is_error(&status, ApiError::RoleExists) =>
        {
            Err(Error::Etcd(status))
        }
        _ => Ok(()),
    }
}
