//! The enabled admission plugins, in upstream's order.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/chain.go` and `reinvocation.go`.

use std::sync::Arc;

use serde_json::Value;
use tokio::sync::watch;

use super::affinity::LimitPodHardAntiAffinityTopology;
use super::attributes::{Getter, forbidden};
use super::config::{AdmissionConfig, Plugin};
use super::deny::AlwaysDeny;
use super::event_rate_limit::EventRateLimit;
use super::external_ips::DenyServiceExternalIps;
use super::images::AlwaysPullImages;
use super::namespace::{NamespaceAutoProvision, NamespaceExists};
use super::node_selector::PodNodeSelector;
use super::node_taint::TaintNodesByCondition;
use super::owner_references::OwnerReferencesPermissionEnforcement;
use super::resize::{NodeDeclaredFeatureValidator, PodResizeValidator};
use super::resource_claims::ResourceClaims;
use super::storage::{PersistentVolumeClaimResize, StorageObjectInUseProtection};
use super::toleration_restriction::PodTolerationRestriction;
use super::tolerations::ExtendedResourceToleration;
use super::topology::PodTopologyLabels;
use super::{
    AdmissionPlugin, Attributes, Classes, ConnectAttributes, Escalation, LimitRanger, MutableAttributes,
    NamespaceLifecycle, NodeRestriction, Operation, PodSecurity, Policies, Priority, ResourceQuota,
    ServiceAccount, SigningRequests, Webhooks, reinvocation,
};
use crate::auth::Authorizer;
use crate::error::Result;
use crate::lister::Listers;
use crate::request::{RequestContext, Target};
use crate::resource::Registry;
use crate::webhook::WebhookClient;

/// The admission chain.
pub(crate) struct Chain {
    /// The plugins before the policies and webhooks of users.
    builtin: Vec<Box<dyn AdmissionPlugin>>,
    /// Those, and the plugins after them.
    dynamic: Vec<Box<dyn AdmissionPlugin>>,
    /// Checks that upstream runs in a resource's storage, between the two phases. No flag disables them.
    strategies: Vec<Box<dyn AdmissionPlugin>>,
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
    webhook_client: &Arc<WebhookClient>,
) -> Result<Chain> {
    let registry = served.borrow().clone();
    let policies = |mutates| Policies::new(&registry, served.subscribe(), authorizer.clone(), mutates);
    let webhooks = |mutates, users| {
        Webhooks::new(served.subscribe(), authorizer.clone(), webhook_client.clone(), mutates, users)
    };
    let namespaces = || Getter::new(&registry, "", "namespaces");
    let nodes = || Getter::new(&registry, "", "nodes");
    let (mut builtin, mut dynamic) = (Vec::new(), Vec::new());
    for &name in &config.enabled {
        let plugin: Box<dyn AdmissionPlugin> = match name {
            Plugin::NamespaceAutoProvision => Box::new(NamespaceAutoProvision(namespaces()?)),
            Plugin::NamespaceLifecycle => Box::new(NamespaceLifecycle::new(&registry)?),
            Plugin::NamespaceExists => Box::new(NamespaceExists(namespaces()?)),
            Plugin::LimitPodHardAntiAffinityTopology => Box::new(LimitPodHardAntiAffinityTopology),
            Plugin::LimitRanger => Box::new(LimitRanger::new(&registry)?),
            Plugin::ServiceAccount => Box::new(ServiceAccount::new(&registry)?),
            Plugin::NodeRestriction => Box::new(NodeRestriction),
            Plugin::TaintNodesByCondition => Box::new(TaintNodesByCondition),
            Plugin::AlwaysPullImages => Box::new(AlwaysPullImages),
            Plugin::PodSecurity => Box::new(PodSecurity::new(&registry)?.with(config.pod_security.clone())),
            Plugin::PodNodeSelector => {
                Box::new(PodNodeSelector { namespaces: namespaces()?, config: config.node_selectors.clone() })
            }
            Plugin::Priority => Box::new(Priority::new(&registry)?),
            Plugin::DefaultTolerationSeconds => Box::new(config.toleration_seconds),
            Plugin::PodTolerationRestriction => Box::new(PodTolerationRestriction {
                namespaces: namespaces()?,
                config: config.tolerations.clone(),
            }),
            Plugin::EventRateLimit => Box::new(EventRateLimit::new(&config.event_limits)),
            Plugin::ExtendedResourceToleration => Box::new(ExtendedResourceToleration),
            Plugin::DefaultStorageClass | Plugin::RuntimeClass | Plugin::DefaultIngressClass => {
                Box::new(Classes::new(&registry)?.only(name))
            }
            Plugin::StorageObjectInUseProtection => Box::new(StorageObjectInUseProtection),
            Plugin::OwnerReferencesPermissionEnforcement => Box::new(OwnerReferencesPermissionEnforcement {
                served: served.subscribe(),
                authorizer: authorizer.clone(),
            }),
            Plugin::PersistentVolumeClaimResize => Box::new(PersistentVolumeClaimResize(Getter::new(
                &registry,
                "storage.k8s.io",
                "storageclasses",
            )?)),
            Plugin::DenyServiceExternalIPs => Box::new(DenyServiceExternalIps),
            Plugin::PodTopologyLabels => Box::new(PodTopologyLabels(nodes()?)),
            Plugin::NodeDeclaredFeatureValidator => Box::new(NodeDeclaredFeatureValidator(nodes()?)),
            Plugin::PodResizeValidator => Box::new(PodResizeValidator(nodes()?)),
            Plugin::MutatingAdmissionPolicy => Box::new(policies(true)?),
            Plugin::MutatingAdmissionWebhook => {
                Box::new(webhooks(true, config.mutating_webhook_users.clone())?)
            }
            Plugin::ValidatingAdmissionPolicy => Box::new(policies(false)?),
            Plugin::ValidatingAdmissionWebhook => {
                Box::new(webhooks(false, config.validating_webhook_users.clone())?)
            }
            Plugin::ResourceQuota => Box::new(ResourceQuota::new(&registry)?.with(config.quota.clone())),
            Plugin::AlwaysDeny => Box::new(AlwaysDeny),
            // `SigningRequests` has these.
            Plugin::CertificateApproval
            | Plugin::CertificateSigning
            | Plugin::CertificateSubjectRestriction => {
                continue;
            }
            // Upstream they do nothing unless a feature gate is set, whose API is not served here.
            Plugin::PodGroupProtection
            | Plugin::ClusterTrustBundleAttest
            | Plugin::PodGroupWorkloadExists
            | Plugin::JobValidation => continue,
            // The first does nothing; `AdmissionConfig` refuses the second.
            Plugin::AlwaysAdmit | Plugin::ImagePolicyWebhook => continue,
        };
        if name < Plugin::MutatingAdmissionPolicy { &mut builtin } else { &mut dynamic }.push(plugin);
    }
    let strategies: Vec<Box<dyn AdmissionPlugin>> = vec![
        Box::new(SigningRequests::new(authorizer.clone()).with(config)),
        Box::new(Escalation::new(authorizer.clone())),
        Box::new(ResourceClaims { namespaces: namespaces()?, authorizer: authorizer.clone() }),
    ];
    Ok(Chain { builtin, dynamic, strategies, authorizer: authorizer.clone() })
}

impl Chain {
    /// The mutating phase. Returns the first denial.
    pub(crate) async fn admit(&self, listers: &dyn Listers, mut attrs: MutableAttributes<'_>) -> Result<()> {
        admit_all(&self.builtin, listers, &mut attrs).await?;
        reinvocation::scope(self.admit_dynamic(listers, &mut attrs)).await?;
        admit_all(&self.strategies, listers, &mut attrs).await
    }

    /// Runs the policies and webhooks of users, and then everything again if one of them changed the object: a
    /// sidecar that a webhook has injected needs its token and its default resources too.
    async fn admit_dynamic(&self, listers: &dyn Listers, attrs: &mut MutableAttributes<'_>) -> Result<()> {
        admit_all(&self.dynamic, listers, attrs).await?;
        if !reinvocation::begin_second_round() {
            return Ok(());
        }
        // Built-in plugins change only pods and new objects.
        let may_change = attrs.operation == Operation::Create || attrs.attributes().written("Pod").is_some();
        // As text, which is a fraction of a copy's size. It is parsed to rule out a mere change of order.
        let snapshot = |attrs: &MutableAttributes<'_>| {
            attrs.object.as_deref().filter(|_| may_change).and_then(|object| serde_json::to_vec(object).ok())
        };
        let before = snapshot(attrs);
        admit_all(&self.builtin, listers, attrs).await?;
        if before != snapshot(attrs)
            && before.is_some_and(|text| {
                serde_json::from_slice::<Value>(&text).ok().as_ref() != attrs.object.as_deref()
            })
        {
            reinvocation::changed();
        }
        admit_all(&self.dynamic, listers, attrs).await
    }

    /// The validating phase. Quota is last, so that a rejected request is not charged.
    pub(crate) async fn validate(&self, listers: &dyn Listers, attributes: Attributes<'_>) -> Result<()> {
        for plugins in [&self.strategies, &self.builtin, &self.dynamic] {
            for plugin in plugins {
                plugin.validate(listers, attributes).await?;
            }
        }
        Ok(())
    }

    /// Both phases for a resource that is not stored, on which the built-in plugins have no say.
    pub(crate) async fn admit_virtual(
        &self,
        listers: &dyn Listers,
        mut attrs: MutableAttributes<'_>,
    ) -> Result<()> {
        admit_all(&self.dynamic, listers, &mut attrs).await?;
        for plugin in &self.dynamic {
            plugin.validate(listers, attrs.attributes()).await?;
        }
        Ok(())
    }

    /// Both phases of a CONNECT request.
    pub(crate) async fn admit_connect(
        &self,
        listers: &dyn Listers,
        attrs: ConnectAttributes<'_>,
    ) -> Result<()> {
        for plugins in [&self.builtin, &self.dynamic] {
            for plugin in plugins {
                plugin
                    .admit_connect(listers, ConnectAttributes { options: &mut *attrs.options, ..attrs })
                    .await?;
            }
        }
        Ok(())
    }

    /// A patch or an update that creates its object needs the verb `create` too.
    pub(crate) async fn authorize_create(&self, writer: &RequestContext, target: &Target) -> Result<()> {
        let attributes = Attributes { writer, target, operation: Operation::Create, object: None, old: None };
        let authz = attributes.authorizer_attributes("create");
        if self.authorizer.allows(&authz).await? {
            return Ok(());
        }
        let scope = match authz.namespace {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {namespace:?}"),
        };
        let why = format!(
            "User {:?} cannot create resource {:?} in API group {:?} {scope}",
            writer.user.name, authz.resource, authz.group
        );
        Err(forbidden(target, why))
    }
}

async fn admit_all(
    plugins: &[Box<dyn AdmissionPlugin>],
    listers: &dyn Listers,
    attrs: &mut MutableAttributes<'_>,
) -> Result<()> {
    for plugin in plugins {
        plugin.admit(listers, attrs.reborrow()).await?;
    }
    Ok(())
}
