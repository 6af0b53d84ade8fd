//! Cluster roles that are the sum of others.

use std::time::Duration;

use async_trait::async_trait;
use serde_json::Value;
use skiff_apiserver::Client;
use skiff_apiserver::cache::Change;
use skiff_apiserver::error::Result;
use skiff_apiserver::selector::LabelSelector;

use crate::controller::Controller;
use crate::key::Key;
use crate::lister::Lister;
use crate::work::{Work, uid};

/// Keeps such roles up to date.
pub(crate) struct Roles {
    roles: Lister,
}

/// How a role finds its parts; none where it is none of these.
fn selectors(role: &Value) -> Vec<LabelSelector> {
    let selectors = role["aggregationRule"]["clusterRoleSelectors"].as_array();
    selectors.into_iter().flatten().filter_map(|selector| LabelSelector::from_object(selector).ok()).collect()
}

impl Roles {
    pub(crate) fn new(client: &Client) -> Result<Roles> {
        Ok(Roles { roles: Lister::new(client, "rbac.authorization.k8s.io", "clusterroles")? })
    }
}

#[async_trait]
impl Controller for Roles {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.roles]
    }

    fn due(&self, _kind: &str, _change: &Change) -> Vec<Key> {
        let is_sum = |role: &Value| role["aggregationRule"].is_object();
        let roles = self.roles.known();
        let sums = roles.iter().filter(|role| role.value().is_ok_and(|role| is_sum(&role)));
        sums.map(|role| Key::of(role)).collect()
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        let Some(stored) = self.roles.get(key) else { return Ok(None) };
        let role = stored.value()?;
        let selectors = selectors(&role);
        let mut rules: Vec<Value> = Vec::new();
        // In the order of their names.
        for part in self.roles.known().iter().filter(|part| part.name() != key.name) {
            if !selectors.iter().any(|selector| selector.matches(|label| part.label(label))) {
                continue;
            }
            for rule in part.value()?["rules"].as_array().into_iter().flatten() {
                if !rules.contains(rule) {
                    rules.push(rule.clone());
                }
            }
        }
        if role["rules"].as_array().map_or(&[][..], Vec::as_slice) != rules {
            let change = move |role: &mut Value| {
                role["rules"] = rules.clone().into();
                Ok(())
            };
            work.edit(&self.roles, key, uid(&role), change).await?;
        }
        Ok(None)
    }
}

pub(crate) fn start(
    context: &mut crate::manager::ControllerContext,
) -> std::result::Result<(), skiff_kube::Error> {
    context.spawn_legacy(Roles::new(&context.legacy.client)?);
    Ok(())
}
