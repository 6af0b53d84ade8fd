//! The names of the admission plugins, in the order in which they run.
//!
//! Upstream: `pkg/kubeapiserver/options/plugins.go`.

/// Whether a plugin runs without a flag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Initially {
    On,
    Off,
}

macro_rules! plugins {
    ($($name:ident: $initially:ident,)*) => {
        /// An admission plugin; sorts in the order of the chain.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(in crate::admission) enum Plugin {
            $($name,)*
        }

        const PLUGINS: &[(Plugin, &str, Initially)] =
            &[$((Plugin::$name, stringify!($name), Initially::$initially),)*];
    };
}

plugins! {
    AlwaysAdmit: Off,
    NamespaceAutoProvision: Off,
    NamespaceLifecycle: On,
    NamespaceExists: Off,
    LimitPodHardAntiAffinityTopology: Off,
    LimitRanger: On,
    ServiceAccount: On,
    // Off upstream, on in K3s.
    NodeRestriction: On,
    TaintNodesByCondition: On,
    AlwaysPullImages: Off,
    ImagePolicyWebhook: Off,
    PodSecurity: On,
    PodNodeSelector: Off,
    Priority: On,
    DefaultTolerationSeconds: On,
    PodTolerationRestriction: Off,
    EventRateLimit: Off,
    ExtendedResourceToleration: Off,
    DefaultStorageClass: On,
    StorageObjectInUseProtection: On,
    PodGroupProtection: On,
    OwnerReferencesPermissionEnforcement: Off,
    PersistentVolumeClaimResize: On,
    RuntimeClass: On,
    CertificateApproval: On,
    CertificateSigning: On,
    ClusterTrustBundleAttest: On,
    CertificateSubjectRestriction: On,
    DefaultIngressClass: On,
    DenyServiceExternalIPs: Off,
    PodTopologyLabels: On,
    PodGroupWorkloadExists: On,
    NodeDeclaredFeatureValidator: On,
    JobValidation: On,
    PodResizeValidator: On,
    MutatingAdmissionPolicy: On,
    MutatingAdmissionWebhook: On,
    ValidatingAdmissionPolicy: On,
    ValidatingAdmissionWebhook: On,
    ResourceQuota: On,
    AlwaysDeny: Off,
}

impl Plugin {
    /// The plugin with this name.
    pub(super) fn named(name: &str) -> Option<Plugin> {
        PLUGINS.iter().find(|(_, known, _)| *known == name).map(|(plugin, ..)| *plugin)
    }

    /// Those that run without a flag.
    pub(super) fn defaults() -> impl Iterator<Item = Plugin> {
        PLUGINS.iter().filter(|(.., initially)| *initially != Initially::Off).map(|(plugin, ..)| *plugin)
    }
}
