//! The keys that Kubernetes' secrets are encrypted with in the datastore. Servers share them as they share
//! their token.
//!
//! Keys change in steps, so that no server meets what it cannot read: a new key is first known to all, then
//! written with, and then everything is rewritten. The steps go by K3s's names.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::random;

/// Keys that are kept once everything is rewritten: the current one, and the one before, by which a write
/// that was under way then is read.
const KEPT: usize = 2;

/// How far a change of keys is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Nothing was ever changed.
    #[default]
    Start,
    /// There is a new key, and nobody writes with it.
    Prepare,
    /// Whatever is written is as it shall be.
    Rotate,
    /// What was written before is being rewritten.
    ReencryptActive,
    /// Everything is as it shall be.
    ReencryptFinished,
}

/// A step of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    /// Makes a new key, for reading.
    Prepare,
    /// Writes with the new key.
    Rotate,
    /// Writes everything again.
    Reencrypt,
    /// Encrypts what is written.
    Enable,
    /// Does not encrypt it any more.
    Disable,
}

/// A key, by its name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// Its name, which stands before what it has encrypted.
    pub name: String,
    /// 32 bytes, in base64.
    secret: String,
}

impl Key {
    /// A new one. They are counted, so that no name comes again.
    fn new(others: &[Key]) -> Result<Key, String> {
        let number = |key: &Key| key.name.strip_prefix("key")?.parse::<u64>().ok();
        let last = others.iter().filter_map(number).max().unwrap_or(0);
        Ok(Key { name: format!("key{}", last + 1), secret: STANDARD.encode(random::bytes::<32>()?) })
    }

    /// What it encrypts with.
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

/// The keys, and what is done with them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encryption {
    /// What is written is encrypted, with the first key.
    pub enabled: bool,
    /// All that are known: what any of them has encrypted can be read.
    pub keys: Vec<Key>,
    /// How far a change is.
    pub stage: Stage,
}

impl Encryption {
    /// Encryption from a cluster's beginning.
    ///
    /// # Errors
    /// No random numbers.
    pub fn from_the_beginning() -> Result<Encryption, String> {
        Ok(Encryption { enabled: true, keys: vec![Key::new(&[])?], stage: Stage::Start })
    }

    /// Tells whether servers do the same with the same keys.
    #[must_use]
    pub fn digest(&self) -> String {
        let mut hash = Sha256::new();
        hash.update([u8::from(self.enabled)]);
        for key in &self.keys {
            hash.update(format!("{} {}\n", key.name, key.secret));
        }
        hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// Goes a step further. With `force` the order of the steps does not matter.
    ///
    /// # Errors
    /// It is not the time for this step.
    pub fn step(&self, step: Step, force: bool) -> Result<Encryption, String> {
        let mut next = self.clone();
        let at_rest = matches!(self.stage, Stage::Start | Stage::ReencryptFinished);
        match step {
            Step::Enable | Step::Disable if self.enabled == (step == Step::Enable) => {
                let state = if self.enabled { "enabled" } else { "disabled" };
                return Err(format!("encryption is already {state}"));
            }
            // The first key has to be known to all before somebody writes with it.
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

    /// As it is once everything was rewritten. With `keep` old keys stay.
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
