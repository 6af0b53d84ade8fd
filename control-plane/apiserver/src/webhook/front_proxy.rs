//! Who this server is to programs that serve APIs behind it.

/// A certificate by which such programs believe what this server says of who asks, and what they need to check it.
#[derive(Clone, PartialEq, Eq)]
pub struct FrontProxy {
    /// The certificate, as PEM.
    pub certificate: String,
    /// Its key, as PEM.
    pub key: String,
    /// Whom it names.
    pub name: String,
    /// The authorities that have certified it, as PEM.
    pub authorities: String,
    /// The authorities of clients, as PEM: the same certificates count there.
    pub clients: String,
}

/// Without the key.
impl std::fmt::Debug for FrontProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FrontProxy").field("name", &self.name).finish_non_exhaustive()
    }
}
