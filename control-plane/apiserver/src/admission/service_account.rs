//! The plugin `ServiceAccount`: every pod has a service account, its token and its image pull secrets.
//!
//! Upstream: `plugin/pkg/admission/serviceaccount`.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Value, json};

use super::attributes::{CONTAINER_LISTS, forbidden, items, items_mut, project, push};
use super::{AdmissionPlugin, Attributes, MutableAttributes};
use crate::error::{Error, Result};
use crate::lister::Listers;
use crate::object;
use crate::request::Target;
use crate::resource::{Registry, Resource, SubresourceKind};

/// The mount path of the token.
const PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Name prefix of the token volume.
const VOLUME_PREFIX: &str = "kube-api-access-";
/// The token's lifetime; the kubelet refreshes it well before.
const TOKEN_SECONDS: i64 = 3607;
/// Marks the mirror pod of a static pod.
pub(super) const MIRROR: &str = "kubernetes.io/config.mirror";
/// On a service account: its pods may use only the secrets that it lists.
const ENFORCE_MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

/// What the plugin reads of a ServiceAccount.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Account {
    metadata: Metadata,
    automount_service_account_token: Option<bool>,
    #[serde(default)]
    secrets: Value,
    /// Pods get it as it is stored.
    #[serde(default)]
    image_pull_secrets: Value,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
    annotations: Option<BTreeMap<String, String>>,
}

/// Gives pods their service accounts.
pub struct ServiceAccount {
    accounts: Arc<Resource>,
}

impl ServiceAccount {
    /// Creates the plugin.
    ///
    /// # Errors
    /// The registry has no ServiceAccounts.
    pub fn new(registry: &Registry) -> Result<ServiceAccount> {
        let accounts = registry.get("", "v1", "serviceaccounts").cloned();
        Ok(ServiceAccount { accounts: accounts.ok_or_else(Error::unknown_resource)? })
    }

    async fn account(&self, listers: &dyn Listers, pod: &Target, name: &str, stale: bool) -> Result<Account> {
        match listers.get_shared(&Target::new(&self.accounts, &pod.namespace, name), stale).await {
            Err(error) if error.is_not_found() => {
                let namespace = &pod.namespace;
                let why = format!(
                    "error looking up service account {namespace}/{name}: serviceaccount {name:?} not found"
                );
                Err(forbidden(pod, why))
            }
            found => found.and_then(|found| project(&found)),
        }
    }
}

fn is_mirror(pod: &Value) -> bool {
    !pod["metadata"]["annotations"][MIRROR].is_null()
}

#[async_trait]
impl AdmissionPlugin for ServiceAccount {
    async fn admit(&self, listers: &dyn Listers, attrs: MutableAttributes<'_>) -> Result<()> {
        let target = attrs.target;
        let Some(pod) = attrs.created("Pod") else { return Ok(()) };
        if is_mirror(pod) {
            return check_mirror(target, &pod["spec"]);
        }
        let name = match object::text(pod, "spec.serviceAccountName") {
            "" => "default".to_owned(),
            name => name.to_owned(),
        };
        let account = self.account(listers, target, &name, false).await?;
        let spec = &mut pod["spec"];
        spec["serviceAccountName"] = name.clone().into();
        spec["serviceAccount"] = name.into();
        let automounts = spec["automountServiceAccountToken"].as_bool();
        if automounts.or(account.automount_service_account_token).unwrap_or(true) {
            mount(spec);
        }
        if !account.image_pull_secrets.is_null()
            && spec.get("imagePullSecrets").is_none_or(|own| items(own).next().is_none())
        {
            spec["imagePullSecrets"] = account.image_pull_secrets;
        }
        Ok(())
    }

    async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        let (target, is_ephemeral) =
            (attributes.target, attributes.part() == Some(SubresourceKind::EphemeralContainers));
        let Some(pod) = (if is_ephemeral { attributes.object } else { attributes.created("Pod") }) else {
            return Ok(());
        };
        if is_mirror(pod) && !is_ephemeral {
            return check_mirror(target, &pod["spec"]);
        }
        let name = object::text(pod, "spec.serviceAccountName");
        if name.is_empty() {
            let why = format!("no service account specified for pod {}/{}", target.namespace, target.name);
            return Err(forbidden(target, why));
        }
        // For a new pod, `admit` has just brought this server up to date.
        let account = self.account(listers, target, name, !is_ephemeral).await?;
        let annotations = account.metadata.annotations.as_ref();
        let enforces = annotations.and_then(|all| all.get(ENFORCE_MOUNTABLE_SECRETS)).map(String::as_str);
        if !matches!(enforces, Some("1" | "t" | "T" | "true" | "TRUE" | "True")) {
            return Ok(());
        }
        let spec = match is_ephemeral {
            true => &json!({ "ephemeralContainers": pod["spec"]["ephemeralContainers"] }),
            false => &pod["spec"],
        };
        unlisted_secret(spec, &account).map_or(Ok(()), |why| Err(forbidden(target, why)))
    }
}

/// A secret that a pod names.
struct SecretUse<'a> {
    name: &'a str,
    /// The referrer, for messages.
    user: String,
}

/// The secrets in the secret volumes and the environment of a pod.
fn secret_uses(spec: &Value) -> Vec<SecretUse<'_>> {
    let mut uses = Vec::new();
    for volume in items(&spec["volumes"]).filter(|volume| volume["secret"].is_object()) {
        uses.push(SecretUse {
            name: object::text(volume, "secret.secretName"),
            user: "volume with".to_owned(),
        });
    }
    for (list, noun) in
        CONTAINER_LISTS.into_iter().zip(["init container", "container", "ephemeral container"])
    {
        for container in items(&spec[list]) {
            let name = object::text(container, "name");
            for variable in items(&container["env"]) {
                let Some(reference) = object::at(variable, "valueFrom.secretKeyRef") else { continue };
                let user =
                    format!("{noun} {name} with envVar {} referencing", object::text(variable, "name"));
                uses.push(SecretUse { name: object::text(reference, "name"), user });
            }
            for reference in items(&container["envFrom"]).filter_map(|source| source.get("secretRef")) {
                let user = format!("{noun} {name} with envFrom referencing");
                uses.push(SecretUse { name: object::text(reference, "name"), user });
            }
        }
    }
    uses
}

/// The first use of a secret that the service account does not list.
fn unlisted_secret(spec: &Value, account: &Account) -> Option<String> {
    fn names(list: &Value) -> impl Iterator<Item = &str> {
        items(list).map(|reference| object::text(reference, "name"))
    }
    let because =
        format!("is not allowed because service account {} does not reference that", account.metadata.name);
    let mountable: HashSet<&str> = names(&account.secrets).collect();
    if let Some(SecretUse { name, user }) =
        secret_uses(spec).into_iter().find(|used| !mountable.contains(used.name))
    {
        return Some(format!("{user} secret.secretName=\"{name}\" {because} secret"));
    }
    let listed: HashSet<&str> = names(&account.image_pull_secrets).collect();
    let (index, name) =
        names(&spec["imagePullSecrets"]).enumerate().find(|(_, name)| !listed.contains(name))?;
    Some(format!("imagePullSecrets[{index}].name=\"{name}\" {because} imagePullSecret"))
}

/// A node could read whatever its mirror pods refer to.
fn check_mirror(target: &Target, spec: &Value) -> Result<()> {
    let sources = || items(&spec["volumes"]).filter_map(Value::as_object).flat_map(|volume| volume.values());
    let projects =
        |kind: &str| sources().flat_map(|source| items(&source["sources"])).any(|one| one[kind].is_object());
    let has_credentials = |source: &Value| {
        ["secretRef", "nodePublishSecretRef", "secretName"].iter().any(|field| !source[*field].is_null())
    };
    let why = if !object::text(spec, "serviceAccountName").is_empty() {
        "a mirror pod may not reference service accounts"
    } else if !secret_uses(spec).is_empty()
        || items(&spec["imagePullSecrets"]).next().is_some()
        || sources().any(has_credentials)
        || projects("secret")
    {
        "a mirror pod may not reference secrets"
    } else if projects("serviceAccountToken") {
        "a mirror pod may not use ServiceAccountToken volume projections"
    } else {
        return Ok(());
    };
    Err(forbidden(target, why))
}

/// Mounts the token, the cluster's CA and the namespace in every container that has nothing at that path.
fn mount(spec: &mut Value) {
    let existing = items(spec.get("volumes").unwrap_or(&Value::Null))
        .map(|volume| object::text(volume, "name"))
        .find(|name| name.starts_with(VOLUME_PREFIX))
        .map(str::to_owned);
    let name = existing
        .clone()
        .unwrap_or_else(|| format!("{VOLUME_PREFIX}{:05x}", rand::random::<u32>() & 0xf_ffff));
    let mut used = false;
    for list in ["initContainers", "containers"] {
        for container in items_mut(spec, list) {
            let mounts = &mut container["volumeMounts"];
            if items(mounts).all(|mount| mount["mountPath"] != PATH) {
                push(mounts, json!({ "name": name, "readOnly": true, "mountPath": PATH }));
                used = true;
            }
        }
    }
    if !used || existing.is_some() {
        return;
    }
    let volume = json!({"name": name, "projected": {"sources": [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}
        ]}},
    ], "defaultMode": 420}});
    push(&mut spec["volumes"], volume);
}
