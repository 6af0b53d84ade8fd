//! The hash in `pod-template-hash` and `controller-revision-hash`. Stored objects are named after it, so it must
//! never change.
//!
//! Upstream: `controller.ComputeHash` and `history.HashControllerRevision`, whose values differ from these.

use serde_json::Value;

/// Without vowels and digits that look like them, so that a hash spells no word.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Hashes a JSON value, whatever the order of its fields, and a `collisionCount`.
pub(crate) fn compute_hash(value: &Value, collision_count: i64) -> String {
    let mut hash = Fnv::default();
    hash.add(value);
    if collision_count > 0 {
        hash.bytes(&collision_count.to_le_bytes());
    }
    hash.0
        .to_string()
        .bytes()
        .map(|digit| char::from(ALPHABET[usize::from(digit) % ALPHABET.len()]))
        .collect()
}

/// 32-bit FNV-1a.
struct Fnv(u32);

impl Default for Fnv {
    fn default() -> Self {
        Fnv(0x811c_9dc5)
    }
}

impl Fnv {
    fn bytes(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        }
    }

    fn add(&mut self, value: &Value) {
        match value {
            Value::Object(fields) => {
                let mut fields: Vec<_> = fields.iter().collect();
                fields.sort_by_key(|(name, _)| *name);
                self.bytes(b"{");
                for (name, value) in fields {
                    self.bytes(name.as_bytes());
                    self.bytes(b":");
                    self.add(value);
                }
                self.bytes(b"}");
            }
            Value::Array(items) => {
                self.bytes(b"[");
                items.iter().for_each(|item| self.add(item));
                self.bytes(b"]");
            }
            other => self.bytes(other.to_string().as_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_hash_depends_on_the_content_and_not_on_field_order() {
        let one = compute_hash(&json!({ "a": 1, "b": [1, 2] }), 0);
        assert_eq!(one, "7f48fb6cd8");
        assert_eq!(one, compute_hash(&json!({ "b": [1, 2], "a": 1 }), 0));
        assert_ne!(one, compute_hash(&json!({ "b": [2, 1], "a": 1 }), 0));
        assert_ne!(one, compute_hash(&json!({ "a": 1, "b": [1, 2] }), 1));
    }
}
