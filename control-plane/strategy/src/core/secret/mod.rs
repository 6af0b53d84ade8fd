//! Secrets. No error or warning quotes a value, not even one character of it.
//!
//! Upstream: `pkg/registry/core/secret`, and `ValidateSecret` in `pkg/apis/core/validation`.

mod key_pair;

use serde::de::IgnoredAny;
use skiff_kube::core::Secret;
use skiff_kube::{ByteString, Object};

use super::config_map::{MAX_DATA_BYTES, forbid_changes, validate_key};
use crate::prelude::*;

const TLS: &str = "kubernetes.io/tls";
const TLS_KEYS: [&str; 2] = ["tls.crt", "tls.key"];
const SERVICE_ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";

impl Strategy for Secret {
    fn set_defaults(&mut self) {
        self.type_.default_to("Opaque");
        // `stringData` is write-only. It is merged here because admission and managedFields see only `data`.
        for (key, text) in self.string_data.take().into_iter().flatten() {
            self.data.get_or_insert_default().insert(key, ByteString(text.into_bytes()));
        }
    }

    // A mutating webhook may have set `stringData` again.
    fn prepare_for_create(&mut self) {
        self.set_defaults();
    }

    fn prepare_for_update(&mut self, _old: &Self) {
        self.set_defaults();
    }

    fn validate(&self, errors: &mut ErrorList) {
        self.data.iter().flatten().for_each(|(key, _)| validate_key("data", key, errors));
        if self.data.iter().flatten().map(|(_, value)| value.0.len()).sum::<usize>() > MAX_DATA_BYTES {
            errors.too_long("data", MAX_DATA_BYTES);
        }
        let data = Path::new("data");
        let lacks = |key: &&str| value(self, key).is_none();
        let missing: Vec<&str> = match self.type_.text() {
            "kubernetes.io/service-account-token" => {
                if self.annotation(SERVICE_ACCOUNT_NAME).is_none_or(str::is_empty) {
                    errors.required(Path::new("metadata.annotations").key(SERVICE_ACCOUNT_NAME), "");
                }
                return;
            }
            "kubernetes.io/dockercfg" => return validate_json(self, ".dockercfg", errors),
            "kubernetes.io/dockerconfigjson" => return validate_json(self, ".dockerconfigjson", errors),
            "kubernetes.io/basic-auth" if ["username", "password"].iter().all(lacks) => {
                vec!["username", "password"]
            }
            "kubernetes.io/ssh-auth" if value(self, "ssh-privatekey").is_none_or(<[u8]>::is_empty) => {
                vec!["ssh-privatekey"]
            }
            TLS => TLS_KEYS.into_iter().filter(lacks).collect(),
            _ => return,
        };
        missing.into_iter().for_each(|key| errors.required(data.key(key), ""));
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        errors.immutable("type", &self.type_, &old.type_);
        if old.immutable == Some(true) {
            forbid_changes(
                &[("immutable", self.immutable != old.immutable), ("data", self.data != old.data)],
                errors,
            );
        }
        self.validate(errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        if self.type_.text() != TLS {
            return Vec::new();
        }
        let [certificate, key] = TLS_KEYS.map(|key| value(self, key).unwrap_or_default());
        key_pair::check(certificate, key).err().iter().map(ToString::to_string).collect()
    }
}

fn value<'a>(secret: &'a Secret, key: &str) -> Option<&'a [u8]> {
    secret.data.as_ref()?.get(key).map(|value| value.0.as_slice())
}

/// Validates a value that must be a JSON object.
fn validate_json(secret: &Secret, key: &str, errors: &mut ErrorList) {
    let path = Path::new("data").key(key);
    let Some(json) = value(secret, key) else { return errors.required(path, "") };
    let problem = match serde_json::from_slice::<IgnoredAny>(json) {
        Err(error) if error.is_eof() => "unexpected end of JSON input".to_owned(),
        Err(error) => format!("invalid character at line {}, column {}", error.line(), error.column()),
        Ok(_) => {
            let found = match json.trim_ascii_start().first() {
                Some(b'{' | b'n') => return,
                Some(b'[') => "array",
                Some(b'"') => "string",
                Some(b't' | b'f') => "bool",
                _ => "number",
            };
            format!("json: cannot unmarshal {found} into Go value of type map[string]interface {{}}")
        }
    };
    errors.invalid(path, "<secret contents redacted>", problem);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::testing::{assert_errors, create_with, update, yaml};

    const SECRET: &str = "{apiVersion: v1, kind: Secret, metadata: {name: a}, data: {a: eA==, b: eA==}}";

    #[test]
    fn each_type_has_its_keys() {
        assert_errors(
            SECRET,
            &[
                ("{stringData: {a/b: x}}", "data[a/b]: FieldValueInvalid"),
                ("{type: kubernetes.io/tls, stringData: {tls.crt: ''}}", "data[tls.key]: FieldValueRequired"),
                ("{type: kubernetes.io/basic-auth, stringData: {password: ''}}", ""),
                (
                    "{type: kubernetes.io/basic-auth}",
                    "data[username]: FieldValueRequired; data[password]: FieldValueRequired",
                ),
                (
                    "{type: kubernetes.io/ssh-auth, stringData: {ssh-privatekey: ''}}",
                    "data[ssh-privatekey]: FieldValueRequired",
                ),
                ("{type: kubernetes.io/dockercfg, stringData: {.dockercfg: '{}'}}", ""),
                (
                    "{type: kubernetes.io/dockercfg, stringData: {.dockercfg: '[]'}}",
                    "data[.dockercfg]: FieldValueInvalid",
                ),
                ("{type: kubernetes.io/dockerconfigjson}", "data[.dockerconfigjson]: FieldValueRequired"),
                (
                    "{type: kubernetes.io/service-account-token}",
                    "metadata.annotations[kubernetes.io/service-account.name]: FieldValueRequired",
                ),
            ],
        );
        assert_eq!(update(SECRET, "{type: other}").errors, ["type: FieldValueInvalid"]);
    }

    #[test]
    fn string_data_replaces_data() {
        let secret = create_with(SECRET, "{stringData: {b: z}}").object;
        assert_eq!((&secret["data"], secret.get("stringData")), (&json!({"a": "eA==", "b": "eg=="}), None));
    }

    #[test]
    fn errors_do_not_quote_values() {
        let secret =
            yaml("{metadata: {name: a}, type: kubernetes.io/dockercfg, data: {.dockercfg: WlpaWg==}}");
        let errors = crate::lookup("", "v1", "Secret").unwrap().validate(&secret).errors;
        assert_eq!(
            errors[0].body(),
            r#"Invalid value: "<secret contents redacted>": invalid character at line 1, column 1"#
        );
    }
}
