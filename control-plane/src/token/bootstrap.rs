//! Expiring join tokens, in the format of Kubernetes bootstrap tokens but stored as the servers' own records.
//! K3s: `pkg/kubeadm`.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff_store::Error;
use skiff_token::Bootstrap;

use super::random;
use super::secrets::Denied;
use crate::records::{Change, Records};

// Former names.
#[doc(hidden)]
pub use self::TokenSpec as Wanted;

/// The key prefix of the records.
const PREFIX: &str = "/skiff/token/bootstrap/";
/// The default lifetime.
pub const DEFAULT_TTL: Duration = Duration::from_secs(24 * 60 * 60);
/// The valid usages.
pub const USAGES: [&str; 2] = ["authentication", "signing"];
/// The required prefix of extra groups.
const GROUP_PREFIX: &str = "system:bootstrappers:";
/// The default group, which lets a node join.
pub const DEFAULT_GROUP: &str = "system:bootstrappers:skiff:default-node-token";
/// How long an expired token is kept.
const KEPT: Duration = Duration::from_secs(24 * 60 * 60);
/// Longest description, in bytes.
const MAX_DESCRIPTION: usize = 1024;

/// A bootstrap token.
#[derive(Clone, Serialize, Deserialize)]
pub struct BootstrapToken {
    /// The public part.
    pub id: String,
    /// The secret part. Empty where tokens are listed.
    #[serde(default)]
    pub secret: String,
    /// When it expires, in Unix seconds; `None` for never.
    pub expires: Option<u64>,
    /// Its allowed usages.
    pub usages: Vec<String>,
    /// The groups that it authenticates as.
    pub groups: Vec<String>,
    /// A free-form description.
    pub description: String,
}

impl std::fmt::Debug for BootstrapToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BootstrapToken").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The parameters of a new token.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TokenSpec {
    /// The token itself; generated if unset.
    pub token: Option<String>,
    /// Its lifetime in seconds; 0 never expires.
    pub ttl_seconds: u64,
    /// Its allowed usages; all if empty.
    pub usages: Vec<String>,
    /// The groups that it authenticates as; [`DEFAULT_GROUP`] if empty.
    pub groups: Vec<String>,
    /// Its purpose.
    pub description: String,
}

impl BootstrapToken {
    /// Validates the parameters and builds the token.
    ///
    /// # Errors
    /// The token, a usage or a group has the wrong form.
    pub fn new(spec: TokenSpec, now: SystemTime) -> Result<BootstrapToken, String> {
        let text = match spec.token {
            Some(text) => text,
            None => random::bootstrap_token()?,
        };
        let parsed = Bootstrap::parse(&text)
            .ok_or("a bootstrap token must match [a-z0-9]{6}.[a-z0-9]{16}; omit it to generate one")?;
        if let Some(wrong) = spec.usages.iter().find(|usage| !USAGES.contains(&usage.as_str())) {
            return Err(format!("invalid token usage {wrong:?}: expected {}", USAGES.join(" and ")));
        }
        let is_group = |group: &String| group.strip_prefix(GROUP_PREFIX).is_some_and(|rest| !rest.is_empty());
        if let Some(wrong) = spec.groups.iter().find(|group| !is_group(group)) {
            return Err(format!("the group {wrong:?} must begin with {GROUP_PREFIX}"));
        }
        if spec.description.len() > MAX_DESCRIPTION {
            return Err(format!("the description is longer than {MAX_DESCRIPTION} bytes"));
        }
        let or = |given: Vec<String>, default: &[&str]| match given.is_empty() {
            true => default.iter().map(|text| (*text).to_owned()).collect(),
            false => given,
        };
        Ok(BootstrapToken {
            id: parsed.id,
            secret: parsed.secret,
            expires: Some(spec.ttl_seconds)
                .filter(|ttl| *ttl > 0)
                .map(|ttl| seconds(now).saturating_add(ttl)),
            usages: or(spec.usages, &USAGES),
            groups: or(spec.groups, &[DEFAULT_GROUP]),
            description: spec.description,
        })
    }

    /// Its key and value in the datastore.
    ///
    /// # Errors
    /// Serialization failed.
    pub fn record(&self) -> Result<(String, Bytes), Error> {
        let text = serde_json::to_vec(self).map_err(|e| Error::Other(e.to_string()))?;
        Ok((format!("{PREFIX}{}", self.id), text.into()))
    }

    fn is_expired(&self, now: SystemTime) -> bool {
        self.expires.is_some_and(|end| end <= seconds(now))
    }

    fn read(bytes: &[u8]) -> Result<BootstrapToken, String> {
        serde_json::from_slice(bytes).map_err(|e| format!("corrupt bootstrap token record: {e}"))
    }
}

fn seconds(at: SystemTime) -> u64 {
    at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Stores a new token; returns false if its ID is in use.
///
/// # Errors
/// The datastore request failed.
pub async fn create(records: &Records, token: &BootstrapToken) -> Result<bool, Error> {
    let (key, text) = token.record()?;
    // An expired token is kept for a while, but its ID can be reused.
    let ended = records.get(&key).await?.filter(|record| {
        BootstrapToken::read(&record.value).is_ok_and(|known| known.is_expired(SystemTime::now()))
    });
    let free = Change::Expect(key.clone(), ended.map_or(0, |record| record.revision));
    records.change(&[free, Change::Put(key, text)]).await
}

/// Lists the unexpired tokens, without their secrets.
///
/// # Errors
/// The datastore request failed, or a record is corrupt.
pub async fn list(records: &Records) -> Result<Vec<BootstrapToken>, String> {
    let found = records.list(PREFIX).await.map_err(|e| e.to_string())?;
    let now = SystemTime::now();
    let mut tokens = Vec::new();
    for (_, record) in found {
        let token = BootstrapToken::read(&record.value)?;
        if !token.is_expired(now) {
            tokens.push(BootstrapToken { secret: String::new(), ..token });
        }
    }
    Ok(tokens)
}

/// Deletes one by its ID; returns whether it existed.
///
/// # Errors
/// The datastore request failed.
pub async fn delete(records: &Records, id: &str) -> Result<bool, Error> {
    records.delete(&format!("{PREFIX}{id}")).await
}

/// Deletes tokens that expired more than a day ago; until then a client gets "expired" and not "invalid".
///
/// # Errors
/// The datastore request failed, or a record is corrupt.
pub async fn sweep(records: &Records, now: SystemTime) -> Result<usize, String> {
    let mut deleted = 0;
    for (id, record) in records.list(PREFIX).await.map_err(|e| e.to_string())? {
        if BootstrapToken::read(&record.value)?.is_expired(now - KEPT) {
            let change = Change::DeleteAt(format!("{PREFIX}{id}"), record.revision);
            deleted += usize::from(records.change(&[change]).await.map_err(|e| e.to_string())?);
        }
    }
    Ok(deleted)
}

/// Authenticates a bootstrap token.
pub(super) async fn check(records: &Records, shown: &Bootstrap) -> Result<(), Denied> {
    let found = records.get(&format!("{PREFIX}{}", shown.id)).await;
    let Some(record) = found.map_err(|e| Denied::Unknown(e.to_string()))? else { return Err(Denied::Wrong) };
    let token = BootstrapToken::read(&record.value).map_err(Denied::Unknown)?;
    if !shown.is(&token.secret) || !token.usages.iter().any(|usage| usage == USAGES[0]) {
        return Err(Denied::Wrong);
    }
    if token.is_expired(SystemTime::now()) {
        return Err(Denied::Expired);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::in_memory;

    fn spec(token: &str, ttl_seconds: u64) -> TokenSpec {
        TokenSpec { token: Some(token.to_owned()), ttl_seconds, ..TokenSpec::default() }
    }

    #[tokio::test]
    async fn one_lets_in_until_it_ends_or_is_deleted() {
        let records = in_memory();
        let text = "abcdef.0123456789abcdef";
        let now = SystemTime::now();
        let token = BootstrapToken::new(spec(text, 60), now).unwrap();
        assert!(create(&records, &token).await.unwrap() && !create(&records, &token).await.unwrap());
        let shown = Bootstrap::parse(text).unwrap();
        assert_eq!(check(&records, &shown).await, Ok(()));
        let wrong = Bootstrap::parse("abcdef.0123456789abcdee").unwrap();
        assert_eq!(check(&records, &wrong).await, Err(Denied::Wrong));
        let listed = list(&records).await.unwrap();
        assert_eq!((listed.len(), listed[0].secret.as_str()), (1, ""));
        assert_eq!(sweep(&records, now + Duration::from_secs(61)).await, Ok(0));
        assert_eq!(sweep(&records, now + Duration::from_secs(61) + KEPT).await, Ok(1));
        assert_eq!(check(&records, &shown).await, Err(Denied::Wrong));

        let past = BootstrapToken::new(spec(text, 1), now - Duration::from_secs(10)).unwrap();
        create(&records, &past).await.unwrap();
        assert_eq!(check(&records, &shown).await, Err(Denied::Expired));
        assert!(list(&records).await.unwrap().is_empty());
        assert!(create(&records, &token).await.unwrap(), "its id is free again");
        assert_eq!(check(&records, &shown).await, Ok(()));
        assert!(delete(&records, "abcdef").await.unwrap() && !delete(&records, "abcdef").await.unwrap());

        let signing = TokenSpec { usages: vec!["signing".into()], ..spec(text, 0) };
        create(&records, &BootstrapToken::new(signing, now).unwrap()).await.unwrap();
        assert_eq!(check(&records, &shown).await, Err(Denied::Wrong));
    }

    #[test]
    fn what_has_the_wrong_form_is_refused() {
        let now = SystemTime::now();
        assert!(BootstrapToken::new(spec("short.token", 1), now).is_err());
        let usage = TokenSpec { usages: vec!["anything".into()], ..TokenSpec::default() };
        assert!(BootstrapToken::new(usage, now).unwrap_err().contains("authentication"));
        let group = TokenSpec { groups: vec!["system:masters".into()], ..TokenSpec::default() };
        assert!(BootstrapToken::new(group, now).unwrap_err().contains("system:bootstrappers:"));
        let made = BootstrapToken::new(TokenSpec::default(), now).unwrap();
        assert_eq!((made.expires, made.groups), (None, vec![DEFAULT_GROUP.to_owned()]));
    }
}
