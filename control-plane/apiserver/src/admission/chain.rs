//! The enabled admission plugins, in upstream's order.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/chain.go`.

use std::sync::Arc;

use tokio::sync::watch;

use super::config::{AdmissionConfig, Plugin};
use super::{
    Admission, Classes, DefaultTolerationSeconds, Escalation, LimitRanger, NamespaceLifecycle,
    NodeRestriction, PodSecurity, Policies, Priority, ResourceQuota, ServiceAccount, SigningRequests,
    Webhooks,
};
use crate::auth::{Authorizer, Question};
use crate::engine::{Target, Writer};
use crate::error::{Error, Result};
use crate::resource::Registry;
use crate::webhook::Caller;

/// What every write has to pass.
pub(crate) struct Chain {
    pub(crate) plugins: Vec<Box<dyn Admission>>,
    authorizer: Arc<Authorizer>,
}

/// Builds the chain that `config` asks for. `served` holds the built-in resources now, and custom ones later.
///
/// # Errors
/// The registry lacks a resource that a plugin reads.
pub(crate) fn chain(
    config: &AdmissionConfig,
    served: &watch::Sender<Arc<Registry>>,
    authorizer: &Arc<Authorizer>,
    caller: &Arc<Caller>,
) -> Result<Chain> {
    let registry = served.borrow().clone();
    let policies = |mutates| Policies::new(&registry, served.subscribe(), authorizer.clone(), mutates);
    let webhooks = |mutates| Webhooks::new(&registry, authorizer.clone(), caller.clone(), mutates);
    let all: Vec<(Option<Plugin>, Box<dyn Admission>)> = vec![
        (Some(Plugin::NamespaceLifecycle), Box::new(NamespaceLifecycle::new(&registry)?)),
        (Some(Plugin::LimitRanger), Box::new(LimitRanger::new(&registry)?)),
        (Some(Plugin::ServiceAccount), Box::new(ServiceAccount::new(&registry)?)),
        (Some(Plugin::NodeRestriction), Box::new(NodeRestriction)),
        (Some(Plugin::Priority), Box::new(Priority::new(&registry)?)),
        (Some(Plugin::DefaultTolerationSeconds), Box::new(DefaultTolerationSeconds)),
        (None, Box::new(Classes::new(&registry)?)),
        (None, Box::new(SigningRequests::new(authorizer.clone()))),
        (Some(Plugin::MutatingAdmissionPolicy), Box::new(policies(true)?)),
        (Some(Plugin::MutatingAdmissionWebhook), Box::new(webhooks(true)?)),
        (Some(Plugin::LimitRanger), Box::new(LimitRanger::new(&registry)?)),
        (Some(Plugin::PodSecurity), Box::new(PodSecurity::new(&registry)?)),
        (None, Box::new(Escalation::new(authorizer.clone()))),
        (Some(Plugin::ValidatingAdmissionPolicy), Box::new(policies(false)?)),
        (Some(Plugin::ValidatingAdmissionWebhook), Box::new(webhooks(false)?)),
        (Some(Plugin::ResourceQuota), Box::new(ResourceQuota::new(&registry)?)),
    ];
    let enabled = all.into_iter().filter(|(name, _)| name.is_none_or(|name| config.enabled.contains(&name)));
    Ok(Chain { plugins: enabled.map(|(_, plugin)| plugin).collect(), authorizer: authorizer.clone() })
}

impl Chain {
    /// A patch or an update that creates its object needs the verb `create` too.
    pub(crate) async fn authorize_create(&self, writer: &Writer, target: &Target) -> Result<()> {
        let question = Question {
            user: &writer.user,
            verb: "create",
            group: &target.resource.group,
            resource: &target.resource.plural,
            subresource: "",
            namespace: &target.namespace,
            name: &target.name,
            path: "",
            selector: "",
        };
        if self.authorizer.allows(&question).await? {
            return Ok(());
        }
        let scope = match question.namespace {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {namespace:?}"),
        };
        let why = format!(
            "User {:?} cannot create resource {:?} in API group {:?} {scope}",
            writer.user.name, question.resource, question.group
        );
        Err(Error::forbidden(&target.resource, &target.name, why))
    }
}
