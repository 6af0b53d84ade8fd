//! The Secret through which a pod gets the inner cluster's service account tokens. Upstream: `k3k-kubelet/provider/
//! token.go`, and the kubelet's `token.Manager`.

use std::collections::BTreeMap;
use std::time::Duration;

use skiff_kube::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use skiff_kube::core::{Pod, Secret, ServiceAccountTokenProjection};
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Api, ByteString, Object, ObjectKey, Resource, now_seconds, pod};

use super::{Context, Settings};
use crate::Error;
use crate::names::strings;
use crate::reconciler::modify;

/// Marks these Secrets among a cluster's copies.
pub(super) const LABEL: &str = "skiff.io/tokens";
/// The pod's namespace and name.
const POD: &str = "skiff.io/pod";
const POD_UID: &str = "skiff.io/pod-uid";
/// A Unix time.
const REFRESH_AT: &str = "skiff.io/refresh-at";
const DEFAULT_LIFETIME: i64 = 3600;
/// A token is replaced after four fifths of its lifetime, and after a day at the latest.
const MAX_AGE: i64 = 24 * 3600;

/// No inner Secret has a name with a slash.
pub(super) fn secret_key(settings: &Settings, pod: &ObjectKey) -> ObjectKey {
    settings.host_key(&ObjectKey::new(&pod.namespace, &format!("{}/tokens", pod.name)))
}

pub(super) fn pod_of(secret: &Secret) -> Option<ObjectKey> {
    secret.annotation(POD)?.split_once('/').map(|(namespace, name)| ObjectKey::new(namespace, name))
}

/// Writes the Secret if it is missing or due, and returns when it is due next.
pub(super) async fn reconcile(
    context: &Context,
    inner: &Pod,
    tokens: &BTreeMap<String, ServiceAccountTokenProjection>,
    existing: Option<&Secret>,
) -> Result<Option<Duration>, Error> {
    let lifetimes = tokens.values().map(|token| token.expiration_seconds.unwrap_or(DEFAULT_LIFETIME));
    let Some(mut age) = lifetimes.min().map(|shortest| (shortest / 5 * 4).min(MAX_AGE)) else {
        return Ok(None);
    };
    let current = existing.filter(|secret| secret.annotation(POD_UID) == Some(inner.uid()));
    let refresh_at = current.and_then(|secret| secret.annotation(REFRESH_AT)?.parse::<i64>().ok());
    if let Some(left) = refresh_at.map(|at| at.saturating_sub(now_seconds())).filter(|left| *left > 0) {
        return Ok(Some(Duration::from_secs(left.unsigned_abs())));
    }
    let mut data = BTreeMap::new();
    for (key, token) in tokens {
        let status = request(context, inner, token).await?.status.unwrap_or_default();
        // The API server may grant less than is asked for.
        let granted = status.expiration_timestamp.map(|expiry| expiry.0.as_second() - now_seconds());
        age = age.min(granted.unwrap_or(age) / 5 * 4).max(1);
        data.insert(key.clone(), ByteString(status.token.unwrap_or_default().into_bytes()));
    }
    let (pod, refresh_at) = (inner.key().to_string(), (now_seconds() + age).to_string());
    let annotations = strings([(POD, pod.as_str()), (POD_UID, inner.uid()), (REFRESH_AT, &refresh_at)]);
    match existing {
        Some(existing) => {
            modify(&context.host, existing, "", |secret| {
                secret.metadata.annotations.get_or_insert_default().extend(annotations);
                secret.data = Some(data);
            })
            .await?
        }
        None => {
            let name = Some(secret_key(&context.settings, &inner.key()).name);
            let mut metadata = ObjectMeta {
                name,
                annotations: Some(annotations),
                ..context.settings.host_metadata(inner, BTreeMap::new())
            };
            metadata.labels.get_or_insert_default().insert(LABEL.to_owned(), "true".to_owned());
            context.on_host().create(&Secret { metadata, data: Some(data), ..Secret::default() }).await?
        }
    };
    Ok(Some(Duration::from_secs(age.unsigned_abs())))
}

async fn request(
    context: &Context,
    inner: &Pod,
    token: &ServiceAccountTokenProjection,
) -> Result<TokenRequest, Error> {
    let spec = TokenRequestSpec {
        audiences: token
            .audience
            .clone()
            .filter(|audience| !audience.is_empty())
            .map(|audience| vec![audience]),
        expiration_seconds: token.expiration_seconds,
        bound_object_ref: Some(BoundObjectReference {
            api_version: Some(Pod::API_VERSION.to_owned()),
            kind: Some(Pod::KIND.to_owned()),
            name: inner.metadata.name.clone(),
            uid: inner.metadata.uid.clone(),
        }),
    };
    let account = pod::spec(inner).service_account_name.as_deref().unwrap_or("default");
    let api = Api::service_account_token(&context.inner, inner.namespace(), account);
    Ok(api.create(&TokenRequest { spec: Some(spec), ..TokenRequest::default() }).await?)
}
