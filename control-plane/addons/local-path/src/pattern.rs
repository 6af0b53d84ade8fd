//! The class parameter `pathPattern`: the part of Go's `text/template` that makes sense for a path.
//!
//! Upstream: `pathFromPattern` of rancher/local-path-provisioner.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::vec::IntoIter;

use skiff_kube::Object;
use skiff_kube::core::PersistentVolumeClaim;

/// The longest pattern, and the deepest parentheses.
const MAX_PATTERN: usize = 1024;
const MAX_DEPTH: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("it is longer than {MAX_PATTERN} bytes, or nested deeper than {MAX_DEPTH}")]
    TooLarge,
    #[error("unclosed {0}")]
    Unclosed(&'static str),
    #[error(
        "unexpected {0:?}; supported are .PVName, .PVC.Name, .PVC.Namespace, .PVC.UID, .PVC.Labels, \
         .PVC.Annotations, strings, index, or, and if with else"
    )]
    Unexpected(String),
    #[error("the claim has no value for {0}")]
    Missing(String),
}

type Result<T> = std::result::Result<T, PatternError>;
type Tokens<'a> = Peekable<IntoIter<&'a str>>;

fn unexpected<T>(token: &str) -> Result<T> {
    Err(PatternError::Unexpected(token.to_owned()))
}

struct Data<'a> {
    volume: &'a str,
    claim: &'a PersistentVolumeClaim,
}

/// Expands a pattern. An action that yields nothing is an error, since it would merge the paths of claims.
pub(crate) fn expand(pattern: &str, volume: &str, claim: &PersistentVolumeClaim) -> Result<String> {
    if pattern.len() > MAX_PATTERN {
        return Err(PatternError::TooLarge);
    }
    let (data, mut rest, mut path) = (Data { volume, claim }, pattern.trim(), String::new());
    // For each open `if`, whether its current branch is taken.
    let mut branches: Vec<bool> = Vec::new();
    while let Some((text, after)) = rest.split_once("{{") {
        let (action, after) = after.split_once("}}").ok_or(PatternError::Unclosed("action"))?;
        let (text, action) =
            action.strip_prefix("- ").map_or((text, action), |action| (text.trim_end(), action));
        let (action, after) =
            action.strip_suffix(" -").map_or((action, after), |action| (action, after.trim_start()));
        rest = after;
        let is_taken = !branches.contains(&false);
        if is_taken {
            path.push_str(text);
        }
        let mut tokens = tokenize(action)?;
        match (tokens.next_if(|word| matches!(*word, "if" | "else" | "end")), branches.last_mut()) {
            (Some("if"), _) => branches.push(!data.command(&mut tokens, 0)?.is_empty()),
            (Some("else"), Some(taken)) => *taken = !*taken,
            (Some("end"), Some(_)) => _ = branches.pop(),
            (Some(word), _) => return unexpected(word),
            (None, _) => match data.command(&mut tokens, 0)? {
                _ if !is_taken => {}
                "" => return Err(PatternError::Missing(action.trim().to_owned())),
                value => path.push_str(value),
            },
        }
        if let Some(token) = tokens.next() {
            return unexpected(token);
        }
    }
    if branches.is_empty() { Ok(path + rest) } else { Err(PatternError::Unclosed("if")) }
}

fn tokenize(action: &str) -> Result<Tokens<'_>> {
    let (mut tokens, mut rest) = (Vec::new(), action.trim_start());
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '(' | ')' => 1,
            '"' | '`' => rest[1..].find(first).ok_or(PatternError::Unclosed("string"))? + 2,
            _ => rest.find(|next: char| next.is_whitespace() || "()".contains(next)).unwrap_or(rest.len()),
        };
        tokens.push(&rest[..length]);
        rest = rest[length..].trim_start();
    }
    Ok(tokens.into_iter().peekable())
}

/// A string literal without escapes.
fn literal(token: &str) -> Option<&str> {
    let quoted = |quote| token.strip_prefix(quote)?.strip_suffix(quote);
    quoted('"').filter(|text| !text.contains('\\')).or_else(|| quoted('`'))
}

impl<'a> Data<'a> {
    fn command(&self, tokens: &mut Tokens<'a>, depth: usize) -> Result<&'a str> {
        match tokens.next_if(|word| matches!(*word, "or" | "index")) {
            Some("or") => {
                let mut value = self.operand(tokens, depth)?;
                while tokens.peek().is_some_and(|token| *token != ")") {
                    let next = self.operand(tokens, depth)?;
                    value = if value.is_empty() { next } else { value };
                }
                Ok(value)
            }
            Some(_) => {
                let map = tokens.next().unwrap_or("}}");
                self.entry(map, self.operand(tokens, depth)?).map_or_else(|| unexpected(map), Ok)
            }
            None => self.operand(tokens, depth),
        }
    }

    fn operand(&self, tokens: &mut Tokens<'a>, depth: usize) -> Result<&'a str> {
        let token = tokens.next().unwrap_or("}}");
        if token != "(" {
            return literal(token).or_else(|| self.field(token)).map_or_else(|| unexpected(token), Ok);
        }
        if depth == MAX_DEPTH {
            return Err(PatternError::TooLarge);
        }
        let value = self.command(tokens, depth + 1)?;
        tokens.next_if_eq(&")").map(|_| value).ok_or(PatternError::Unclosed("parenthesis"))
    }

    fn field(&self, name: &str) -> Option<&'a str> {
        match name {
            ".PVName" => Some(self.volume),
            ".PVC.Name" => Some(self.claim.name()),
            ".PVC.Namespace" => Some(self.claim.namespace()),
            ".PVC.UID" => Some(self.claim.uid()),
            _ => name.rsplit_once('.').and_then(|(map, key)| self.entry(map, key)),
        }
    }

    /// Empty for a missing key; `None` for what is no map.
    fn entry(&self, map: &str, key: &str) -> Option<&'a str> {
        let map: &'a Option<BTreeMap<String, String>> = match map {
            ".PVC.Labels" => &self.claim.metadata.labels,
            ".PVC.Annotations" => &self.claim.metadata.annotations,
            _ => return None,
        };
        Some(map.as_ref().and_then(|map| map.get(key)).map_or("", String::as_str))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(pattern: &str) -> String {
        let claim = br#"{"metadata": {"namespace": "ns", "name": "c", "uid": "u", "labels": {"app": "db"},
            "annotations": {"a.io/dir": "{{ .PVName }}"}}}"#;
        let claim = PersistentVolumeClaim::decode(claim).unwrap();
        expand(pattern, "pv", &claim).unwrap_or_else(|error| error.to_string())
    }

    #[test]
    fn the_usual_forms_expand() {
        for (pattern, path) in [
            ("{{ .PVC.Namespace }}/{{.PVC.Name}}/{{ .PVName }}-{{ .PVC.UID }}\r\n", "ns/c/pv-u"),
            ("é \n {{- .PVC.Labels.app -}} \n b", "édbb"),
            (r#"{{ index .PVC.Annotations "a.io/dir" }}"#, "{{ .PVName }}"),
            (r#"{{ or (index .PVC.Labels `x`) .PVC.Labels.y "z z" .PVName }}"#, "z z"),
            (
                "{{ if .PVC.Labels.x }}{{ .PVC.Labels.x }}{{ if .PVName }}a{{ end }}{{ else }}b{{ end }}c",
                "bc",
            ),
        ] {
            assert_eq!(expanded(pattern), path);
        }
    }

    #[test]
    fn errors_name_their_cause() {
        for (pattern, cause) in [
            ("{{ .PVName", "unclosed action"),
            ("{{ if .PVName }}", "unclosed if"),
            ("{{ (.PVName }}", "unclosed parenthesis"),
            ("{{ \"é }}", "unclosed string"),
            ("{{ end }}", "unexpected \"end\""),
            ("{{}}", "unexpected \"}}\""),
            ("{{ .PVC.Spec }}", "unexpected \".PVC.Spec\""),
            ("{{ .PVName | lower }}", "unexpected \"|\""),
            ("{{ .PVC.Labels.x }}", "no value for .PVC.Labels.x"),
            (&format!("{{{{ {} }}}}", "(".repeat(99)), "nested deeper"),
        ] {
            assert!(expanded(pattern).contains(cause), "{pattern}: {}", expanded(pattern));
        }
    }
}
