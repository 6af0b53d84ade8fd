//! The hashes in `pod-template-hash` and `controller-revision-hash`, after which objects are named.
//!
//! Upstream: `history.HashControllerRevision`, and `controller.ComputeHash`, whose values differ from these since it
//! hashes a dump of Go structs.

use serde_json::Value;

/// Without vowels and digits that look like them, so that a hash spells no word.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
const FNV_OFFSET: u32 = 0x811c_9dc5;
const FNV_PRIME: u32 = 0x0100_0193;

/// Hashes a JSON value, whatever the order of its fields, and a `collisionCount`.
pub(crate) fn compute_hash(value: &Value, collision_count: i64) -> String {
    let mut hash = Fnv::default();
    hash.add(value);
    if collision_count > 0 {
        hash.bytes(&collision_count.to_le_bytes());
    }
    encode(hash.0)
}

/// Hashes the data of a ControllerRevision, whose keys are sorted, and a `collisionCount`: FNV-1 of Go's JSON.
pub(crate) fn hash_revision(data: &Value, collision_count: i32) -> String {
    let mut text = data.to_string();
    // These occur only in strings.
    for escaped in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        text = text.replace(escaped, &format!("\\u{:04x}", u32::from(escaped)));
    }
    text.push_str(&collision_count.to_string());
    encode(text.bytes().fold(FNV_OFFSET, |hash, byte| hash.wrapping_mul(FNV_PRIME) ^ u32::from(byte)))
}

fn encode(hash: u32) -> String {
    hash.to_string().bytes().map(|digit| char::from(ALPHABET[usize::from(digit) % ALPHABET.len()])).collect()
}

/// 32-bit FNV-1a.
struct Fnv(u32);

impl Default for Fnv {
    fn default() -> Self {
        Fnv(FNV_OFFSET)
    }
}

impl Fnv {
    fn bytes(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u32::from(*byte)).wrapping_mul(FNV_PRIME);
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
