//! A cluster's token, CAs and kubeconfig. Upstream: `pkg/controller/cluster/token.go`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use skiff_control_plane::token::random;
use skiff_kube::core::{PersistentVolumeClaim, Secret};
use skiff_kube::meta::{ObjectMeta, OwnerReference};
use skiff_kube::{ByteString, Object, Resource, now_seconds};
use skiff_token::{CaBundle, Credentials, Password, Token};

use super::Host;
use super::plan::Plan;
use crate::credentials::{self, Authorities, User, value_of};
use crate::endpoint::Endpoint;
use crate::names::{self, Component, KUBECONFIG_KEY, TOKEN_KEY, strings};
use crate::reconciler::{apply, modify};
use crate::{Error, rest};

/// On the kubeconfig's Secret: a digest of its server and CAs, and the Unix time of its renewal.
const DIGEST: &str = "skiff.io/digest";
const RENEW_AT: &str = "skiff.io/renew-at";

/// Returns the token and the CAs, which it generates once.
pub(super) async fn reconcile(host: &Host, plan: &Plan<'_>) -> Result<(String, Authorities), Error> {
    let secrets = host.api::<Secret>(plan.namespace());
    let cas = match secrets.get_optional(&plan.name_of("ca")).await? {
        Some(cas) => adopt(host, cas).await?,
        None => {
            let data = credentials::generate(&secrets, plan.spec.custom_cas.as_ref()).await?;
            secrets.create(&unowned(plan, "ca", data)).await?
        }
    };
    let authorities = Authorities::of(&cas)?;
    let token = match secrets.get_optional(&plan.token_secret()).await? {
        Some(token) => adopt(host, token).await?,
        None if plan.spec.token_secret_ref.is_some() => return Err(Error::NoSecret(plan.token_secret())),
        None => {
            let token = ByteString(generate_token(&authorities)?.into_bytes());
            secrets.create(&unowned(plan, "token", [(TOKEN_KEY.to_owned(), token)].into())).await?
        }
    };
    let token = String::from_utf8_lossy(value_of(&token, TOKEN_KEY)?).trim().to_owned();
    token.parse::<Token>()?;
    Ok((token, authorities))
}

/// With the hash of the CA, so that whoever joins verifies the server.
fn generate_token(authorities: &Authorities) -> Result<String, Error> {
    let ca_hash = Some(CaBundle::from_pem(authorities.server_pem.clone()).map_err(rest::pki)?.hash());
    let password = Password { user: "server".to_owned(), password: random::password().map_err(Error::Pki)? };
    Ok(Token { ca_hash, credentials: Credentials::Password(password) }.reveal())
}

/// The finalizer deletes it: the data on the claims is of no use without it.
fn unowned(plan: &Plan<'_>, part: &str, data: BTreeMap<String, ByteString>) -> Secret {
    let metadata = ObjectMeta { owner_references: None, ..plan.metadata(Component::Server, part) };
    Secret { metadata, data: Some(data), ..Secret::default() }
}

/// Takes a Secret back from the claim that it was kept with.
async fn adopt(host: &Host, secret: Secret) -> Result<Secret, Error> {
    let is_claim = |owner: &OwnerReference| owner.kind == PersistentVolumeClaim::KIND;
    modify(&host.client, &secret, "", |secret| {
        secret.metadata.owner_references.take_if(|owners| owners.iter().any(is_claim));
    })
    .await
}

/// Keeps `k3k-NAME-kubeconfig`, for pods of the host, and renews it after two thirds of its lifetime.
pub(super) async fn reconcile_kubeconfig(
    host: &Host,
    plan: &Plan<'_>,
    authorities: &Authorities,
    address: SocketAddr,
) -> Result<(), Error> {
    let endpoint = Endpoint::internal(address);
    let cas = String::from_utf8_lossy(&[&authorities.server_pem[..], &authorities.client_pem].concat())
        .into_owned();
    let digest = names::digest(&[plan.cluster.uid(), &endpoint.url(), &cas]);
    let is_current = |secret: &Secret| {
        let renew_at = secret.annotation(RENEW_AT).and_then(|at| at.parse::<i64>().ok());
        secret.annotation(DIGEST) == Some(&digest) && renew_at.is_some_and(|at| at > now_seconds())
    };
    let existing = host.api::<Secret>(plan.namespace()).get_optional(&plan.name_of("kubeconfig")).await?;
    if existing.as_ref().is_some_and(is_current) {
        return Ok(());
    }
    let admin = User::default();
    let renew_at = now_seconds().saturating_add_unsigned(admin.lifetime.as_secs() * 2 / 3).to_string();
    let annotations = Some(strings([(DIGEST, digest.as_str()), (RENEW_AT, &renew_at)]));
    let kubeconfig = ByteString(authorities.kubeconfig(&endpoint, &admin)?.into_bytes());
    let secret = Secret {
        metadata: ObjectMeta { annotations, ..plan.metadata(Component::Server, "kubeconfig") },
        data: Some([(KUBECONFIG_KEY.to_owned(), kubeconfig)].into()),
        ..Secret::default()
    };
    apply(&host.client, &secret).await.map(drop)
}
