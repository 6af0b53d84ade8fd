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
    NamespaceLifecycle: On,
    LimitRanger: On,
    ServiceAccount: On,
    // Off upstream, on in K3s.
    NodeRestriction: On,
    PodSecurity: On,
    Priority: On,
    DefaultTolerationSeconds: On,
    MutatingAdmissionPolicy: On,
    MutatingAdmissionWebhook: On,
    ValidatingAdmissionPolicy: On,
    ValidatingAdmissionWebhook: On,
    ResourceQuota: On,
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
