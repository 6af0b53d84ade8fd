//! Subresources served by a node instead of the store. Upstream: pkg/registry/core/{pod,node,service}/rest.

use super::Resource;

/// A subresource whose requests a kubelet or a pod serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connector {
    /// `pods/attach`.
    Attach,
    /// `pods/exec`.
    Exec,
    /// `pods/log`.
    Log,
    /// `pods/portforward`.
    PortForward,
    /// `pods/proxy`.
    PodProxy,
    /// `services/proxy`.
    ServiceProxy,
    /// `nodes/proxy`.
    NodeProxy,
}

impl Connector {
    /// Its name in paths.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Connector::Attach => "attach",
            Connector::Exec => "exec",
            Connector::Log => "log",
            Connector::PortForward => "portforward",
            Connector::PodProxy | Connector::ServiceProxy | Connector::NodeProxy => "proxy",
        }
    }

    /// Its kind in discovery and admission, of the core group.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Connector::Attach => "PodAttachOptions",
            Connector::Exec => "PodExecOptions",
            Connector::Log => "Pod",
            Connector::PortForward => "PodPortForwardOptions",
            Connector::PodProxy => "PodProxyOptions",
            Connector::ServiceProxy => "ServiceProxyOptions",
            Connector::NodeProxy => "NodeProxyOptions",
        }
    }

    /// Its verbs, in the order of discovery.
    #[must_use]
    pub fn verbs(self) -> &'static [&'static str] {
        match self {
            Connector::Log => &["get"],
            Connector::Attach | Connector::Exec | Connector::PortForward => &["create", "get"],
            _ => &["create", "delete", "get", "patch", "update"],
        }
    }

    pub(crate) fn is_proxy(self) -> bool {
        matches!(self, Connector::PodProxy | Connector::ServiceProxy | Connector::NodeProxy)
    }
}

impl Resource {
    /// Its connect subresources.
    #[must_use]
    pub fn connectors(&self) -> &'static [Connector] {
        match self.builtin() {
            "Pod" => &[
                Connector::Attach,
                Connector::Exec,
                Connector::Log,
                Connector::PortForward,
                Connector::PodProxy,
            ],
            "Service" => &[Connector::ServiceProxy],
            "Node" => &[Connector::NodeProxy],
            _ => &[],
        }
    }
}
