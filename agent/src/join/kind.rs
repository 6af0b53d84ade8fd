//! The certificates of a node.

/// A kind of node certificate. File and route names are K3s's, except for the product name.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Kind {
    /// The kubelet's client certificate.
    ClientKubelet,
    /// The kubelet's serving certificate.
    ServingKubelet,
    /// kube-proxy's client certificate.
    ClientKubeProxy,
    /// The agent controllers' client certificate.
    ClientController,
}

impl Kind {
    /// All kinds; the node's own first, since it later replaces the token.
    pub const ALL: [Kind; 4] =
        [Kind::ClientKubelet, Kind::ServingKubelet, Kind::ClientKubeProxy, Kind::ClientController];

    /// Its name in files and routes, without an extension.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Kind::ClientKubelet => "client-kubelet",
            Kind::ServingKubelet => "serving-kubelet",
            Kind::ClientKubeProxy => "client-kube-proxy",
            Kind::ClientController => "client-skiff-controller",
        }
    }
}
