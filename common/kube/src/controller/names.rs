//! The controllers of kube-controller-manager: their names in `--controllers`, and the users that they act as.
//!
//! Upstream: `cmd/kube-controller-manager/names` and the `ControllerDescriptor`s.

/// The namespace of the controllers' ServiceAccounts.
pub const ACCOUNT_NAMESPACE: &str = "kube-system";

macro_rules! controllers {
    ($($variant:ident: $name:literal $(| $alias:literal)? $(as $account:literal)?,)*) => {
        /// One of upstream's controllers.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum ControllerName {
            $(#[doc = $name] $variant,)*
        }

        impl ControllerName {
            const ALL: &[ControllerName] = &[$(ControllerName::$variant),*];

            fn parse(name: &str) -> Option<ControllerName> {
                match name {
                    $($name $(| $alias)? => Some(ControllerName::$variant),)*
                    _ => None,
                }
            }

            /// Its ServiceAccount; none if it acts as the controller manager itself.
            pub fn account(self) -> Option<&'static str> {
                let accounts: &[&'static str] = match self {
                    $(ControllerName::$variant => &[$($account)?],)*
                };
                accounts.first().copied()
            }
        }
    };
}

controllers! {
    AttachDetach: "persistentvolume-attach-detach-controller" | "attachdetach" as "attachdetach-controller",
    BootstrapSigner: "bootstrap-signer-controller" | "bootstrapsigner" as "bootstrap-signer",
    ClusterRoleAggregation: "clusterrole-aggregation-controller" | "clusterrole-aggregation"
        as "clusterrole-aggregation-controller",
    CronJob: "cronjob-controller" | "cronjob" as "cronjob-controller",
    CsrApproving: "certificatesigningrequest-approving-controller" | "csrapproving"
        as "certificate-controller",
    CsrCleaner: "certificatesigningrequest-cleaner-controller" | "csrcleaner" as "certificate-controller",
    CsrSigning: "certificatesigningrequest-signing-controller" | "csrsigning" as "certificate-controller",
    DaemonSet: "daemonset-controller" | "daemonset" as "daemon-set-controller",
    Deployment: "deployment-controller" | "deployment" as "deployment-controller",
    DeviceTaintEviction: "device-taint-eviction-controller" as "device-taint-eviction-controller",
    Disruption: "disruption-controller" | "disruption" as "disruption-controller",
    Endpoints: "endpoints-controller" | "endpoint" as "endpoint-controller",
    EndpointSlice: "endpointslice-controller" | "endpointslice" as "endpointslice-controller",
    EndpointSliceMirroring: "endpointslice-mirroring-controller" | "endpointslicemirroring"
        as "endpointslicemirroring-controller",
    EphemeralVolume: "ephemeral-volume-controller" | "ephemeral-volume" as "ephemeral-volume-controller",
    GarbageCollector: "garbage-collector-controller" | "garbagecollector" as "generic-garbage-collector",
    HorizontalPodAutoscaler: "horizontal-pod-autoscaler-controller" | "horizontalpodautoscaling"
        as "horizontal-pod-autoscaler",
    Job: "job-controller" | "job" as "job-controller",
    LegacyTokenCleaner: "legacy-serviceaccount-token-cleaner-controller" | "legacy-service-account-token-cleaner"
        as "legacy-service-account-token-cleaner",
    Namespace: "namespace-controller" | "namespace" as "namespace-controller",
    NodeIpam: "node-ipam-controller" | "nodeipam" as "node-controller",
    NodeLifecycle: "node-lifecycle-controller" | "nodelifecycle" as "node-controller",
    PodGc: "pod-garbage-collector-controller" | "podgc" as "pod-garbage-collector",
    PolicyStatus: "validatingadmissionpolicy-status-controller"
        as "validatingadmissionpolicy-status-controller",
    PvBinder: "persistentvolume-binder-controller" | "persistentvolume-binder" as "persistent-volume-binder",
    PvcProtection: "persistentvolumeclaim-protection-controller" | "pvc-protection"
        as "pvc-protection-controller",
    PvExpander: "persistentvolume-expander-controller" | "persistentvolume-expander" as "expand-controller",
    PvProtection: "persistentvolume-protection-controller" | "pv-protection" as "pv-protection-controller",
    ReplicaSet: "replicaset-controller" | "replicaset" as "replicaset-controller",
    ReplicationController: "replicationcontroller-controller" | "replicationcontroller"
        as "replication-controller",
    ResourceClaim: "resourceclaim-controller" | "resource-claim-controller" as "resource-claim-controller",
    ResourceQuota: "resourcequota-controller" | "resourcequota" as "resourcequota-controller",
    RootCaPublisher: "root-ca-certificate-publisher-controller" | "root-ca-cert-publisher"
        as "root-ca-cert-publisher",
    ServiceAccount: "serviceaccount-controller" | "serviceaccount" as "service-account-controller",
    ServiceAccountToken: "serviceaccount-token-controller" | "serviceaccount-token",
    ServiceCidr: "service-cidr-controller" as "service-cidrs-controller",
    StatefulSet: "statefulset-controller" | "statefulset" as "statefulset-controller",
    TaintEviction: "taint-eviction-controller" as "node-controller",
    TokenCleaner: "token-cleaner-controller" | "tokencleaner" as "token-cleaner",
    Ttl: "ttl-controller" | "ttl" as "ttl-controller",
    TtlAfterFinished: "ttl-after-finished-controller" | "ttl-after-finished"
        as "ttl-after-finished-controller",
    VacProtection: "volumeattributesclass-protection-controller"
        as "volumeattributesclass-protection-controller",
}

/// Upstream's controllers that K3s does not run by default and Skiff lacks, without the suffix `-controller`.
const ABSENT: &[&str] = &[
    "cloud-node-lifecycle",
    "kube-apiserver-serving-clustertrustbundle-publisher",
    "node-route",
    "podcertificaterequest-cleaner",
    "podgroup-protection",
    "resourcepoolstatusrequest",
    "route",
    "selinux-warning",
    "service",
    "service-lb",
    "storage-version-gc",
    "storage-version-migrator",
    "storageversion-garbage-collector",
    "svm",
];

impl ControllerName {
    /// Whether upstream has a controller with this name or alias.
    pub fn is_known(name: &str) -> bool {
        ControllerName::parse(name).is_some() || ABSENT.contains(&name.trim_end_matches("-controller"))
    }

    /// The name of the user that it acts as.
    pub fn user(self) -> String {
        match self.account() {
            Some(account) => format!("system:serviceaccount:{ACCOUNT_NAMESPACE}:{account}"),
            None => "system:kube-controller-manager".to_owned(),
        }
    }
}

/// The controllers that run; by default all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EnabledControllers {
    disabled: Vec<ControllerName>,
}

impl EnabledControllers {
    /// From the items of `--controllers`. The first `name` or `-name` of a controller decides, and `*` enables the
    /// rest. Unlike upstream's, that includes the bootstrap signer and the token cleaner.
    pub fn from_list(items: &[String]) -> EnabledControllers {
        let is_disabled = |controller: &ControllerName| {
            let names =
                |item: &&String| ControllerName::parse(item.trim_start_matches('-')) == Some(*controller);
            match items.iter().find(names) {
                Some(item) => item.starts_with('-'),
                None => !items.iter().any(|item| item == "*"),
            }
        };
        EnabledControllers { disabled: ControllerName::ALL.iter().copied().filter(is_disabled).collect() }
    }

    /// Turns one off.
    pub fn disable(&mut self, controller: ControllerName) {
        self.disabled.push(controller);
    }

    /// Whether it runs.
    pub fn contains(&self, controller: ControllerName) -> bool {
        !self.disabled.contains(&controller)
    }

    /// All that run.
    pub fn iter(&self) -> impl Iterator<Item = ControllerName> {
        ControllerName::ALL.iter().copied().filter(|controller| self.contains(*controller))
    }
}
