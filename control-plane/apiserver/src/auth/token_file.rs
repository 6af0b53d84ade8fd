//! Static tokens: the CSV file of `token-auth-file`. Upstream: authentication/token/tokenfile.

use std::collections::HashMap;
use std::path::Path;

use sha2::{Digest, Sha256};

use super::config::files;
use super::{AuthenticationConfigError, User};

/// Users by the SHA-256 of their token, so that the lookup time reveals nothing about a token.
pub(super) struct TokenFile(HashMap<[u8; 32], User>);

impl std::fmt::Debug for TokenFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenFile").field("tokens", &self.0.len()).finish()
    }
}

impl TokenFile {
    /// Reads lines of `token,user,uid,"group,group"`. Messages name a line, never its content.
    pub(super) fn load(path: &Path) -> Result<TokenFile, AuthenticationConfigError> {
        let mut users = HashMap::new();
        for (line, text) in (1_usize..).zip(files::read_text(path)?.lines()) {
            let malformed =
                |why: &str| AuthenticationConfigError::malformed(path, format!("line {line}: {why}"));
            let warn = |why: &str| tracing::warn!(file = %path.display(), line, "token-auth-file: {why}");
            if text.trim_start().starts_with('#') {
                continue;
            }
            let columns = columns(text).ok_or_else(|| malformed("a quote is not closed"))?;
            if columns.iter().all(String::is_empty) {
                continue;
            }
            let [token, name, uid, rest @ ..] = columns.as_slice() else {
                return Err(malformed("expected at least 3 columns with commas: token, user name, user uid"));
            };
            // Parsed as a record, a header line would make its first word a valid token.
            if token.is_empty() || token.eq_ignore_ascii_case("token") {
                warn("skipped a header or a line without a token");
                continue;
            }
            if name.is_empty() {
                return Err(malformed("the user name is empty"));
            }
            if rest.iter().skip(1).any(|column| !column.is_empty()) {
                warn("columns after the fourth are ignored; several groups need double quotes around them");
            }
            let groups = rest.iter().take(1).flat_map(|groups| groups.split(','));
            let groups = groups.map(str::trim).filter(|group| !group.is_empty()).map(str::to_owned).collect();
            let user = User { name: name.clone(), uid: uid.clone(), groups, ..User::default() };
            if users.insert(Sha256::digest(token).into(), user.authenticated()).is_some() {
                warn("duplicate token; the last line takes effect");
            }
        }
        Ok(TokenFile(users))
    }

    pub(super) fn user(&self, token: &str) -> Option<User> {
        self.0.get(&<[u8; 32]>::from(Sha256::digest(token))).cloned()
    }
}

/// The trimmed columns of a CSV line; none where a quote stays open.
fn columns(line: &str) -> Option<Vec<String>> {
    let (mut columns, mut column, mut quoted) = (Vec::new(), String::new(), false);
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if quoted && characters.next_if_eq(&'"').is_some() => column.push('"'),
            '"' => quoted = !quoted,
            ',' if !quoted => columns.push(std::mem::take(&mut column)),
            other => column.push(other),
        }
    }
    columns.push(column);
    (!quoted).then(|| columns.iter().map(|column| column.trim().to_owned()).collect())
}
