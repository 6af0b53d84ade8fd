//! The service account tokens that a CSIDriver's `tokenRequests` asks for. Upstream: `podServiceAccountTokenAttrs`.

use std::collections::BTreeMap;

use skiff_kube::api::authentication::v1::{
    BoundObjectReference, TokenRequest, TokenRequestSpec, TokenRequestStatus,
};
use skiff_kube::api::storage::v1 as storage;
use skiff_kube::{Api, now_seconds};

use crate::spec::Spec;
use crate::{Context, Error, request};

/// Where the driver finds them, in `volume_context` or `secrets`.
pub(crate) const KEY: &str = "csi.storage.k8s.io/serviceAccount.tokens";
const MAX_AGE_SECONDS: i64 = 24 * 3600;

/// Those of one pod. No `Debug`: they are secret.
#[derive(Default)]
pub(crate) struct Tokens {
    requests: Vec<storage::TokenRequest>,
    by_audience: BTreeMap<String, TokenRequestStatus>,
    /// The Unix time at which the first has lived 80 % of its life.
    due: i64,
}

impl Tokens {
    pub(crate) async fn renew_if_due(
        &mut self,
        context: &Context,
        spec: &Spec,
        requests: &[storage::TokenRequest],
    ) -> Result<(), Error> {
        let now = now_seconds();
        if self.requests == requests && now < self.due {
            return Ok(());
        }
        let api =
            Api::service_account_token(&context.config.client, &spec.pod.namespace, &spec.service_account);
        let mut renewed =
            Tokens { requests: requests.to_vec(), due: now + MAX_AGE_SECONDS, ..Tokens::default() };
        for storage::TokenRequest { audience, expiration_seconds } in requests {
            let wanted = TokenRequestSpec {
                audiences: (!audience.is_empty()).then(|| vec![audience.clone()]),
                bound_object_ref: Some(BoundObjectReference {
                    api_version: Some("v1".to_owned()),
                    kind: Some("Pod".to_owned()),
                    name: Some(spec.pod.name.clone()),
                    uid: Some(spec.pod.uid.clone()),
                }),
                expiration_seconds: *expiration_seconds,
            };
            let wanted = TokenRequest { spec: Some(wanted), ..TokenRequest::default() };
            let issued =
                request(format!("request a token for audience {audience:?}"), api.create(&wanted)).await?;
            let status = issued.status.unwrap_or_default();
            let life = status.expiration_timestamp.as_ref().map_or(0, |expiry| expiry.0.as_second() - now);
            renewed.due = renewed.due.min(now + life - life / 5);
            renewed.by_audience.insert(audience.clone(), status);
        }
        *self = renewed;
        Ok(())
    }

    /// The value of [`KEY`], if there are any.
    pub(crate) fn json(&self) -> Option<String> {
        serde_json::to_string(&self.by_audience).ok().filter(|_| !self.by_audience.is_empty())
    }

    pub(crate) fn values(&self) -> Vec<String> {
        self.by_audience.values().filter_map(|status| status.token.clone()).collect()
    }
}
