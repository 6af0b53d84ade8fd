//! Who asks.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// Whoever is in it may everything.
const MASTERS: &str = "system:masters";
/// Everybody who is known is in it.
pub(crate) const AUTHENTICATED: &str = "system:authenticated";

const UNAUTHENTICATED: &str = "system:unauthenticated";
const ANONYMOUS: &str = "system:anonymous";
/// The extra that tells one credential of a user from another.
pub(crate) const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

/// Who asks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// His name.
    pub name: String,
    /// His id, where names may be given again.
    pub uid: String,
    /// The groups he is in.
    pub groups: Vec<String>,
    /// What else is known of him.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// Somebody who is known.
    #[must_use]
    pub fn known(name: &str, groups: Vec<String>) -> User {
        let mut user = User { name: name.to_owned(), groups, ..User::default() };
        if !user.is_in(AUTHENTICATED) {
            user.groups.push(AUTHENTICATED.to_owned());
        }
        user
    }

    /// Somebody who has shown nothing.
    #[must_use]
    pub fn anonymous() -> User {
        let groups = vec![UNAUTHENTICATED.to_owned()];
        User { name: ANONYMOUS.to_owned(), groups, ..User::default() }
    }

    /// Adds `system:authenticated`, unless the authenticator has said otherwise.
    pub(crate) fn authenticated(mut self) -> User {
        if self.name != ANONYMOUS && !self.is_in(AUTHENTICATED) && !self.is_in(UNAUTHENTICATED) {
            self.groups.push(AUTHENTICATED.to_owned());
        }
        self
    }

    /// This server itself.
    #[must_use]
    pub fn server() -> User {
        User::known("system:apiserver", vec![MASTERS.to_owned()])
    }

    /// Whether he is in a group.
    #[must_use]
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|known| known == group)
    }

    /// The name of the node that he is.
    #[must_use]
    pub fn node(&self) -> Option<&str> {
        self.name.strip_prefix("system:node:").filter(|name| !name.is_empty() && self.is_in("system:nodes"))
    }

    /// Whether he may everything.
    #[must_use]
    pub fn is_master(&self) -> bool {
        self.is_in(MASTERS)
    }

    /// As reviews describe him.
    #[must_use]
    pub fn info(&self) -> Value {
        let mut info = json!({ "username": self.name });
        if !self.uid.is_empty() {
            info["uid"] = self.uid.clone().into();
        }
        info["groups"] = json!(self.groups);
        if !self.extra.is_empty() {
            info["extra"] = json!(self.extra);
        }
        info
    }
}
