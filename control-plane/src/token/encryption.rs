//! The keys for encryption of Secrets at rest, shared between servers like the token. K3s:
//! `pkg/secretsencrypt`.
//!
//! Keys rotate in K3s's stages, so that no server meets data that it cannot decrypt: a new key is first
//! distributed, then used for writes, and then everything is rewritten.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::random;

/// The keys kept after re-encryption: the current one, and the previous one for writes that were in flight.
const KEPT: usize = 2;

/// The stage of a key rotation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// No rotation has happened.
    #[default]
    Start,
    /// A new key is distributed but not used for writes.
    Prepare,
    /// New writes use the new configuration.
    Rotate,
    /// Existing data is being rewritten.
    ReencryptActive,
    /// All data uses the new configuration.
    ReencryptFinished,
}

/// A step of a key rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Generates a new key, for reading only.
    Prepare,
    /// Writes with the new key.
    Rotate,
    /// Rewrites all Secrets.
    Reencrypt,
    /// Encrypts new writes.
    Enable,
    /// Stops encrypting writes.
    Disable,
}

/// A key, by its name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// Its name, which prefixes the values that it encrypts.
    pub name: String,
    /// 32 bytes, in base64.
    secret: String,
}

impl Key {
    /// Generates a key; names are numbered so that none is reused.
    fn new(others: &[Key]) -> Result<Key, String> {
        let last = others.iter().filter_map(Key::number).max().unwrap_or(0);
        Ok(Key { name: format!("key{}", last + 1), secret: STANDARD.encode(random::bytes::<32>()?) })
    }

    fn number(&self) -> Option<u64> {
        self.name.strip_prefix("key")?.parse().ok()
    }

    /// The raw key.
    ///
    /// # Errors
    /// It is corrupt.
    pub fn secret(&self) -> Result<[u8; 32], String> {
        let bytes = STANDARD.decode(&self.secret).ok();
        bytes
            .and_then(|bytes| bytes.try_into().ok())
            .ok_or_else(|| format!("the key {} is corrupt", self.name))
    }
}

/// The configuration of encryption at rest.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    /// New writes are encrypted, with the first key.
    pub enabled: bool,
    /// All keys that can decrypt.
    pub keys: Vec<Key>,
    /// The rotation stage.
    pub stage: Stage,
}

impl Encryption {
    /// The configuration of a cluster that is created with encryption.
    ///
    /// # Errors
    /// No random numbers.
    pub fn from_the_beginning() -> Result<Encryption, String> {
        Ok(Encryption { enabled: true, keys: vec![Key::new(&[])?], stage: Stage::Start })
    }

    /// A digest for comparing the servers' configurations.
    #[must_use]
    pub fn digest(&self) -> String {
        let mut hash = Sha256::new();
        hash.update([u8::from(self.enabled)]);
        for key in &self.keys {
            hash.update(format!("{} {}\n", key.name, key.secret));
        }
        hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Applies a step; `force` allows it out of order.
    ///
    /// # Errors
    /// The step is out of order.
    pub fn step(&self, step: Step, force: bool) -> Result<Encryption, String> {
        let mut next = self.clone();
        let at_rest = matches!(self.stage, Stage::Start | Stage::ReencryptFinished);
        match step {
            Step::Enable | Step::Disable if self.enabled == (step == Step::Enable) => {
                let state = if self.enabled { "enabled" } else { "disabled" };
                return Err(format!("encryption is already {state}"));
            }
            // The first key must reach all servers before any of them writes with it.
            Step::Enable if self.keys.is_empty() => {
                next.keys.push(Key::new(&self.keys)?);
                next.stage = Stage::Prepare;
            }
            Step::Enable | Step::Disable => {
                next.enabled = step == Step::Enable;
                next.stage = Stage::Rotate;
            }
            _ if !self.enabled && step != Step::Reencrypt => {
                return Err("encryption is disabled: run skiff secrets-encrypt enable".to_owned());
            }
            Step::Prepare if at_rest || force => {
                next.keys.push(Key::new(&self.keys)?);
                next.stage = Stage::Prepare;
            }
            Step::Rotate if self.stage == Stage::Prepare || force => {
                next.keys.rotate_right(1);
                next.stage = Stage::Rotate;
            }
            Step::Reencrypt if matches!(self.stage, Stage::Rotate | Stage::ReencryptActive) || force => {
                next.stage = Stage::ReencryptActive;
            }
            Step::Prepare => {
                return Err("a new key is already prepared or in use: continue the rotation from that stage"
                    .to_owned());
            }
            Step::Rotate => return Err("there is no new key yet: run prepare first".to_owned()),
            Step::Reencrypt => return Err("nothing has changed: run rotate first".to_owned()),
        }
        Ok(next)
    }

    /// The key that encrypts writes, if `stored` predates it: the database has lost the commit that added it.
    pub(crate) fn write_key_lost_from(&self, stored: &Encryption) -> Option<&Key> {
        let newest = stored.keys.iter().filter_map(Key::number).max();
        self.keys.first().filter(|key| self.enabled && key.number() > newest)
    }

    /// The configuration after re-encryption; `keep` retains all old keys.
    #[must_use]
    pub fn finished(&self, keep: bool) -> Encryption {
        let mut next = self.clone();
        next.stage = Stage::ReencryptFinished;
        if !keep {
            next.keys.truncate(KEPT);
        }
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(encryption: &Encryption) -> Vec<&str> {
        encryption.keys.iter().map(|key| key.name.as_str()).collect()
    }

    #[test]
    fn a_key_is_lost_if_the_configuration_went_back_and_not_if_it_was_retired() {
        let rotated = |from: &Encryption| {
            from.step(Step::Prepare, false).unwrap().step(Step::Rotate, false).unwrap().finished(false)
        };
        let first = Encryption::from_the_beginning().unwrap();
        let third = rotated(&rotated(&first));
        assert_eq!(third.write_key_lost_from(&first).unwrap().name, "key3");
        assert!(first.write_key_lost_from(&Encryption::default()).is_some());
        assert!(first.write_key_lost_from(&third).is_none() && third.write_key_lost_from(&third).is_none());
    }

    #[test]
    fn a_key_is_known_before_it_is_written_with_and_stays_for_a_while() {
        let mut now = Encryption::default();
        assert!(now.step(Step::Prepare, false).is_err() && now.step(Step::Disable, false).is_err());
        now = now.step(Step::Enable, false).unwrap();
        assert!(!now.enabled && names(&now) == ["key1"]);
        now = now.step(Step::Enable, false).unwrap();
        assert!(now.enabled && now.step(Step::Enable, false).is_err());
        now = now.step(Step::Reencrypt, false).unwrap().finished(false);
        for (new, after) in
            [("key2", ["key2", "key1"]), ("key3", ["key3", "key2"]), ("key4", ["key4", "key3"])]
        {
            assert!(now.step(Step::Rotate, false).is_err() && now.step(Step::Reencrypt, false).is_err());
            let writing = now.keys[0].name.clone();
            now = now.step(Step::Prepare, false).unwrap();
            assert_eq!((names(&now)[0], *names(&now).last().unwrap()), (writing.as_str(), new));
            assert!(now.step(Step::Prepare, false).is_err());
            now = now.step(Step::Rotate, false).unwrap();
            now = now.step(Step::Reencrypt, false).unwrap();
            now = now.step(Step::Reencrypt, false).unwrap().finished(false);
            assert_eq!(names(&now), after);
        }
        now = now.step(Step::Disable, false).unwrap();
        assert!(!now.enabled && names(&now) == ["key4", "key3"]);
        assert!(now.step(Step::Prepare, true).is_err());
        now.step(Step::Reencrypt, false).unwrap();
    }

    #[test]
    fn the_digest_tells_what_matters() {
        let one = Encryption::from_the_beginning().unwrap();
        assert_eq!(one.digest(), one.step(Step::Reencrypt, true).unwrap().digest());
        assert_ne!(one.digest(), one.step(Step::Disable, false).unwrap().digest());
        assert_ne!(one.digest(), Encryption::from_the_beginning().unwrap().digest());
        assert_eq!(one.keys[0].secret().unwrap().len(), 32);
    }
}
