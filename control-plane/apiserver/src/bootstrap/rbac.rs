//! Reconciles the default roles and bindings at every start: what is missing is added, nothing is removed.
//! Upstream: `EnsureRBACPolicy` in pkg/registry/rbac/rest, component-helpers/auth/rbac/reconciliation.

use std::collections::HashMap;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::Value;

use super::CONCURRENCY;
use crate::bootstrap_policy::rbac::{self as policy, AUTOUPDATE, GROUP};
use crate::engine::{Change, DeleteOptions, ListQuery};
use crate::error::Result;
use crate::object;
use crate::rbac::PolicyRule;
use crate::request::{RequestContext, Target};
use crate::selector::Selector;
use crate::server::ApiServer;
use crate::storage::Stored;

/// How earlier releases of Skiff spelled [`AUTOUPDATE`]; their clusters may protect roles by it.
const FORMER_AUTOUPDATE: &str = "rbac.authorization.k8s.io/autoupdate";
const RESOURCES: [&str; 4] = ["clusterroles", "roles", "clusterrolebindings", "rolebindings"];

impl ApiServer {
    /// Returns once the authorizer has synced. With nothing to change it costs one list of each resource.
    pub(super) async fn reconcile_rbac(&self) -> Result<()> {
        let mut existing = HashMap::new();
        for plural in RESOURCES {
            let resource = self.target(GROUP, plural, "", "")?.resource;
            let listed = self.engine.list(&resource, &ListQuery::newest(Selector::default())).await?;
            for object in listed.objects {
                existing.insert((plural, resource.key(object.namespace(), object.name())), object);
            }
        }
        let mut reconciles = Vec::new();
        for (plural, namespace, expected) in policy::all() {
            let target = self.target(GROUP, plural, namespace, object::text(&expected, "metadata.name"))?;
            let found = existing.remove(&(plural, target.key()));
            reconciles.push(async move {
                self.reconcile_default(&target, found, expected).await.map(|revision| (plural, revision))
            });
        }
        // The store commits concurrent writes together.
        let written: Vec<(&str, i64)> =
            stream::iter(reconciles).buffer_unordered(CONCURRENCY).try_collect().await?;
        for plural in RESOURCES {
            let newest = written.iter().filter(|(of, _)| *of == plural).map(|(_, revision)| *revision).max();
            let cache = self.engine.caches.of(&self.target(GROUP, plural, "", "")?.resource)?;
            cache.wait_for_revision(newest.unwrap_or(1)).await?;
        }
        Ok(())
    }

    /// Returns the revision of the reconciled object.
    async fn reconcile_default(
        &self,
        target: &Target,
        found: Option<Arc<Stored>>,
        expected: Value,
    ) -> Result<i64> {
        let writer = RequestContext::server();
        let revision = |object: Value| object::text(&object, "metadata.resourceVersion").parse().unwrap_or(1);
        let mut creates = true;
        if let Some(found) = found {
            let current = found.value()?;
            creates = !is_protected(&current) && current["roleRef"] != expected["roleRef"];
            if creates {
                // A roleRef is immutable.
                let options = DeleteOptions {
                    uid: object::text(&current, "metadata.uid").to_owned(),
                    ..DeleteOptions::default()
                };
                self.engine.delete(&writer, target, &options).await?;
            } else if !merge(&mut current.clone(), &expected) {
                return Ok(found.revision);
            }
        }
        if creates {
            match self.engine.create(&writer, &target.resource, &target.namespace, expected.clone()).await {
                // Another server was faster.
                Err(error) if error.code() == 409 => {}
                created => return created.map(revision),
            }
        }
        let change = Change::edit(move |current| {
            merge(current, &expected);
            Ok(())
        });
        Ok(revision(self.engine.update(&writer, target, &change).await?.0))
    }
}

fn is_protected(object: &Value) -> bool {
    [AUTOUPDATE, FORMER_AUTOUPDATE].iter().any(|key| object["metadata"]["annotations"][key] == "false")
}

/// Adds what `current` lacks of `expected`; returns whether that changed it.
fn merge(current: &mut Value, expected: &Value) -> bool {
    if is_protected(current) || current["roleRef"] != expected["roleRef"] {
        return false;
    }
    let before = current.clone();
    for field in ["labels", "annotations"] {
        for (key, value) in expected["metadata"][field].as_object().into_iter().flatten() {
            if current["metadata"][field][key].is_null() {
                current["metadata"][field][key] = value.clone();
            }
        }
    }
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let missing = |path: &str| {
        let [has, wanted] = [&before, expected].map(|of| items(object::at(of, path).unwrap_or(&Value::Null)));
        wanted.into_iter().filter(|item| !has.contains(item)).collect::<Vec<_>>()
    };
    let mut append = |path: &str, more: Vec<Value>| {
        if !more.is_empty() {
            let list = path.split('.').fold(&mut *current, |value, field| &mut value[field]);
            *list = items(list).into_iter().chain(more).collect();
        }
    };
    append("subjects", missing("subjects"));
    // The rules of an aggregated role are the controller's.
    if expected["aggregationRule"].is_object() {
        append("aggregationRule.clusterRoleSelectors", missing("aggregationRule.clusterRoleSelectors"));
    } else {
        let held = PolicyRule::all(&before);
        append(
            "rules",
            missing("rules").into_iter().filter(|rule| !PolicyRule::read(rule).is_covered(&held)).collect(),
        );
        if let Some(fields) = current.as_object_mut() {
            fields.shift_remove("aggregationRule");
        }
    }
    *current != before
}
