//! Creates the ServiceAccounts that the enabled controllers act as. They do not wait for it.
//!
//! Upstream: `getOrCreateServiceAccount` in `k8s.io/controller-manager/pkg/clientbuilder`.

use std::collections::BTreeSet;

use async_trait::async_trait;
use futures::stream::{self, BoxStream, StreamExt};
use skiff_kube::controller::names::ACCOUNT_NAMESPACE;
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::ServiceAccount;
use skiff_kube::{Error, Lister, ObjectKey};

use crate::manager::{ControllerContext, ControllerName};

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    let names = context.options.controllers.iter().filter_map(ControllerName::account);
    let wanted = names.map(|name| ObjectKey::new(ACCOUNT_NAMESPACE, name)).collect();
    context.spawn_with(context.client.clone(), AccountController { accounts: context.lister()?, wanted });
    Ok(())
}

struct AccountController {
    accounts: Lister<ServiceAccount>,
    wanted: BTreeSet<ObjectKey>,
}

#[async_trait]
impl Controller for AccountController {
    fn name(&self) -> &'static str {
        "controller-accounts"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![
            self.accounts
                .watch(|event| event.keys().into_iter().filter(|key| self.wanted.contains(key)).collect()),
        ]
    }

    fn other_keys(&self) -> BoxStream<'_, Vec<ObjectKey>> {
        stream::iter([Vec::from_iter(self.wanted.clone())]).boxed()
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        if self.accounts.get(key).is_none() {
            let mut account = ServiceAccount::default();
            account.metadata.namespace = Some(key.namespace.clone());
            account.metadata.name = Some(key.name.clone());
            context.create(&self.accounts, &account).await?;
        }
        Ok(None)
    }
}
