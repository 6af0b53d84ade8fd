//! Binds namespaces to VirtualClusterPolicies. Upstream: `cli/cmds/policy_*.go`.

use serde_json::json;
use skiff_kube::core::Namespace;
use skiff_kube::meta::ObjectMeta;
use skiff_kube::{Object, Patch, Selector};

use super::{Error, Host};
use crate::api::VirtualClusterPolicy;
use crate::names::POLICY_LABEL;

/// What becomes of a namespace that exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Existing {
    /// It must have the policy already.
    MustMatch,
    /// It gets the policy if it has none.
    Bind,
    /// It gets the policy in place of any other.
    Overwrite,
}

/// Creates a namespace if it is missing, and sees to it that it has a policy.
pub async fn ensure_namespace(
    host: &Host,
    name: &str,
    policy: Option<&str>,
    existing: Existing,
) -> Result<(), Error> {
    let (api, policy) = (host.api::<Namespace>(""), policy.filter(|policy| !policy.is_empty()));
    if let Some(policy) = policy {
        host.api::<VirtualClusterPolicy>("").get(policy).await?;
    }
    let namespace = match api.get_optional(name).await {
        // A user who was given one namespace may not read it.
        Err(error) if error.is_forbidden() && policy.is_none() => return Ok(()),
        found => found?,
    };
    let Some(namespace) = namespace else {
        let labels = policy.map(|policy| [(POLICY_LABEL.to_owned(), policy.to_owned())].into());
        api.create(&Namespace {
            metadata: ObjectMeta { name: Some(name.to_owned()), labels, ..Default::default() },
            ..Default::default()
        })
        .await?;
        return Ok(());
    };
    let other = |has: String, advice| Err(Error::OtherPolicy { namespace: name.to_owned(), has, advice });
    match (namespace.label(POLICY_LABEL), existing) {
        (has, _) if policy.is_none() || has == policy => Ok(()),
        (None, Existing::MustMatch) => other("no policy".to_owned(), "`policy create --namespace` binds it"),
        (Some(has), Existing::MustMatch | Existing::Bind) => {
            other(format!("the policy {has}"), "`policy create --overwrite` replaces that")
        }
        _ => bind(host, &namespace, policy).await,
    }
}

/// Sets or removes a namespace's policy.
pub async fn bind(host: &Host, namespace: &Namespace, policy: Option<&str>) -> Result<(), Error> {
    let patch = Patch::Merge(json!({"metadata": {"labels": {POLICY_LABEL: policy}}}));
    Ok(host.api::<Namespace>("").patch(namespace.name(), &patch).await.map(drop)?)
}

/// The namespaces that have a policy.
pub async fn bound_namespaces(host: &Host) -> Result<Vec<Namespace>, Error> {
    Ok(host.api("").list(&Selector { labels: POLICY_LABEL.to_owned(), ..Selector::default() }).await?.items)
}
