//! Detects K3s's bootstrap data, which uses the same keys as Skiff's. K3s: `pkg/cluster/encrypt.go`.

/// The error for a K3s datastore, with the migration steps.
pub const K3S_DATASTORE: &str = "this is a K3s datastore, which skiff server cannot use in place; its data is unchanged. To move in, stop K3s \
     and run `skiff takeover`, which copies it into a data directory and datastore of Skiff's own";

/// Whether a value below `/bootstrap/` has K3s's form: a salt in hexadecimal, a colon, and base64.
#[must_use]
pub fn is_k3s(value: &[u8]) -> bool {
    value.iter().position(|b| !b.is_ascii_hexdigit()).is_some_and(|end| end > 0 && value[end] == b':')
}
