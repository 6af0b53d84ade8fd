//! Names of routes and headers, and codes of errors, between agents and servers.

/// Serves the CA bundle, without authentication.
pub const CA_CERTS: &str = "/cacerts";
/// Responds with `pong`, without authentication.
pub const PING: &str = "/ping";
/// The prefix of the supervisor's routes.
pub const PREFIX: &str = "/v1-skiff";
/// The same routes under the name that K3s gives them.
pub const K3S_PREFIX: &str = "/v1-k3s";
/// Below [`PREFIX`]: the websocket of a tunnel.
pub const CONNECT: &str = "/connect";
/// Below [`PREFIX`]: a POST reserves the name of a node that already has its certificates.
pub const NODE_CLAIM: &str = "/node-name";
/// Below [`PREFIX`]: a POST of the UID of a node's Node, in JSON, returns a receipt.
pub const NODE_REGISTRATION: &str = "/node-registration";
/// Below [`PREFIX`]: a POST of such a receipt returns whether a restore has lost the Node, in JSON.
pub const NODE_RECOVERY: &str = "/node-registration/recover";
/// Below [`PREFIX`]: the client CA bundle.
pub const CLIENT_CA: &str = "/client-ca.crt";
/// Below [`PREFIX`]: a JSON list of `host:port` of the API servers.
pub const API_SERVERS: &str = "/apiservers";
/// Below [`PREFIX`]: the server's version and the cluster's settings.
pub const CONFIG: &str = "/config";

/// The node name.
pub const NODE_NAME: &str = "skiff-node-name";
/// The node password, which reserves the node name.
pub const NODE_PASSWORD: &str = "skiff-node-password";
/// The node's addresses, separated by commas.
pub const NODE_IP: &str = "skiff-node-ip";

/// The content type of a certificate signing request: PKCS #10, in DER.
pub const CSR_TYPE: &str = "application/pkcs10";
/// The largest response that an agent reads, and the largest request that a server should read.
pub const MAX_BODY: usize = 1 << 20;

/// The content type of a JSON Lines response, also used in `Accept`.
pub const LINES: &str = "application/x-ndjson";
/// Below the root, as with K3s, and below [`PREFIX`]: requests about snapshots.
pub const SNAPSHOT: &str = "/db/snapshot";

/// The header with the reason for a rejection: one of [`Refused`]'s names.
pub const REFUSED: &str = "skiff-refused";

/// Why a server rejects a node. Without a [`REFUSED`] header, status 401 means an invalid token.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refused {
    /// No such token, or a wrong password; status 401.
    Token,
    /// An expired bootstrap token; status 401.
    TokenExpired,
    /// The name belongs to a node with a different password; status 403.
    NodePassword,
}

impl Refused {
    /// Every reason.
    pub const ALL: [Refused; 3] = [Refused::Token, Refused::TokenExpired, Refused::NodePassword];

    /// The value of the header.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Refused::Token => "token",
            Refused::TokenExpired => "token-expired",
            Refused::NodePassword => "node-password",
        }
    }

    /// The status that goes with it.
    #[must_use]
    pub fn status(self) -> u16 {
        match self {
            Refused::Token | Refused::TokenExpired => 401,
            Refused::NodePassword => 403,
        }
    }

    /// Parses a response's status and header.
    #[must_use]
    pub fn read(status: u16, header: Option<&str>) -> Option<Self> {
        let named = Self::ALL.into_iter().find(|reason| Some(reason.name()) == header);
        match (named, status) {
            (Some(reason), status) if status == reason.status() => Some(reason),
            (_, 401) => Some(Refused::Token),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_read_as_it_is_sent() {
        for reason in Refused::ALL {
            assert_eq!(Refused::read(reason.status(), Some(reason.name())), Some(reason));
        }
        assert_eq!(Refused::read(401, None), Some(Refused::Token));
        assert_eq!(Refused::read(401, Some("node-password")), Some(Refused::Token), "the status decides");
        assert_eq!(Refused::read(403, None), None);
        assert_eq!(Refused::read(503, Some("token")), None);
    }
}
