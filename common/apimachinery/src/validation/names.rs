//! The formats of names and keys.

use std::fmt::Display;

use crate::field::ErrorList;

const LABEL_LENGTH: usize = 63;
const SUBDOMAIN_LENGTH: usize = 253;
const PORT_NAME_LENGTH: usize = 15;

// Messages quote these patterns; the checks do not run them.
const LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const LABEL_WITH_UNDERSCORE: &str = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?";
const NAME_PART: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";
const ALPHANUMERIC_ENDS: &str = "must start and end with an alphanumeric character";
const NAME_CHARACTERS: &str = "consist of alphanumeric characters, '-', '_' or '.'";

/// A rule, followed by examples and the pattern that expresses it.
pub fn regex_error(rule: &str, pattern: &str, examples: &[&str]) -> String {
    let examples: Vec<String> = examples.iter().map(|example| format!("'{example}', ")).collect();
    let lead = if examples.is_empty() { "" } else { "e.g. " };
    format!("{rule} ({lead}{}regex used for validation is '{pattern}')", examples.join(" or "))
}

fn unless(is_valid: bool, problem: impl FnOnce() -> String) -> Vec<String> {
    if is_valid { Vec::new() } else { vec![problem()] }
}

/// The problems of the length, counted in `unit`, and then those of the format.
fn with_length(text: &str, max: usize, unit: &str, format: Vec<String>) -> Vec<String> {
    let mut problems = unless(text.len() <= max, || format!("must be no more than {max} {unit}"));
    problems.extend(format);
    problems
}

fn is_lower_alphanumeric(byte: &u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

/// Whether a text begins and ends with `end` characters, and has only those and `inner` ones between.
fn is_word(text: &str, end: fn(&u8) -> bool, inner: &[u8]) -> bool {
    let bytes = text.as_bytes();
    bytes.first().is_some_and(end)
        && bytes.last().is_some_and(end)
        && bytes.iter().all(|byte| end(byte) || inner.contains(byte))
}

/// Whether a text has at least one character, and only alphanumeric and `extra` ones.
fn consists_of(text: &str, extra: &[u8]) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || extra.contains(&byte))
}

fn is_label(text: &str) -> bool {
    is_word(text, is_lower_alphanumeric, b"-")
}

fn is_subdomain(text: &str) -> bool {
    text.split('.').all(is_label)
}

fn is_name_part(text: &str) -> bool {
    is_word(text, u8::is_ascii_alphanumeric, b"-_.")
}

fn dotted(label: &str) -> String {
    format!("{label}(\\.{label})*")
}

fn subdomain_rule(punctuation: &str, label: &str) -> String {
    let rule = format!(
        "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, {punctuation}, and \
         {ALPHANUMERIC_ENDS}"
    );
    regex_error(&rule, &dotted(label), &["example.com"])
}

/// An RFC 1123 label.
pub fn dns1123_label(text: &str) -> Vec<String> {
    let format = unless(is_label(text), || {
        if is_subdomain(text) {
            return "must not contain dots".to_owned();
        }
        let rule = format!(
            "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and \
             {ALPHANUMERIC_ENDS}"
        );
        regex_error(&rule, LABEL, &["my-name", "123-abc"])
    });
    with_length(text, LABEL_LENGTH, "characters", format)
}

fn subdomain(text: &str, unit: &str) -> Vec<String> {
    with_length(
        text,
        SUBDOMAIN_LENGTH,
        unit,
        unless(is_subdomain(text), || subdomain_rule("'-' or '.'", LABEL)),
    )
}

/// An RFC 1123 subdomain.
pub fn dns1123_subdomain(text: &str) -> Vec<String> {
    subdomain(text, "characters")
}

/// An RFC 1123 subdomain whose labels may hold underscores, as DNS search domains do.
pub fn dns1123_subdomain_with_underscore(text: &str) -> Vec<String> {
    let is_label =
        |label: &str| is_word(label.strip_prefix('_').unwrap_or(label), is_lower_alphanumeric, b"-_");
    let format =
        unless(text.split('.').all(is_label), || subdomain_rule("'_', '-' or '.'", LABEL_WITH_UNDERSCORE));
    with_length(text, SUBDOMAIN_LENGTH, "characters", format)
}

/// `*.` and an RFC 1123 subdomain.
pub fn wildcard_dns1123_subdomain(text: &str) -> Vec<String> {
    let format = unless(text.strip_prefix("*.").is_some_and(is_subdomain), || {
        let rule = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which \
                    must consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric \
                    character";
        regex_error(rule, &format!("\\*\\.{}", dotted(LABEL)), &["*.example.com"])
    });
    with_length(text, SUBDOMAIN_LENGTH, "characters", format)
}

/// An RFC 1035 label, which begins with a letter.
pub fn dns1035_label(text: &str) -> Vec<String> {
    let format = unless(is_label(text) && text.starts_with(char::is_alphabetic), || {
        let rule = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an \
                    alphabetic character, and end with an alphanumeric character";
        regex_error(rule, "[a-z]([-a-z0-9]*[a-z0-9])?", &["my-name", "abc-123"])
    });
    with_length(text, LABEL_LENGTH, "characters", format)
}

/// A label key: a name with an optional prefix, as in `example.com/name`.
pub fn qualified_name(text: &str) -> Vec<String> {
    let rule = || {
        let rule = format!("must {NAME_CHARACTERS}, and {ALPHANUMERIC_ENDS}");
        regex_error(&rule, NAME_PART, &["MyName", "my.name", "123-abc"])
    };
    let empty = || "must be non-empty".to_owned();
    let (of_prefix, name) = match text.split_once('/') {
        None => (Vec::new(), text),
        Some((_, name)) if name.contains('/') => {
            let prefix = "with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')";
            return vec![format!("a valid label key {} {prefix}", rule())];
        }
        Some(("", name)) => (vec![empty()], name),
        Some((prefix, name)) => (subdomain(prefix, "bytes"), name),
    };
    let mut of_name = unless(!name.is_empty(), empty);
    of_name.extend(with_length(name, LABEL_LENGTH, "bytes", unless(is_name_part(name), rule)));
    let of_prefix = of_prefix.iter().map(|problem| format!("prefix part {problem}"));
    of_prefix.chain(of_name.iter().map(|problem| format!("name part {problem}"))).collect()
}

/// A label value.
pub fn label_value(text: &str) -> Vec<String> {
    let format = unless(text.is_empty() || is_name_part(text), || {
        let rule =
            format!("a valid label must be an empty string or {NAME_CHARACTERS}, and {ALPHANUMERIC_ENDS}");
        regex_error(&rule, &format!("({NAME_PART})?"), &["MyValue", "my_value", "12345"])
    });
    with_length(text, LABEL_LENGTH, "bytes", format)
}

/// A name that can be one segment of a URL's path.
pub fn path_segment_name(text: &str) -> Vec<String> {
    if matches!(text, "." | "..") {
        return vec![format!("may not be '{text}'")];
    }
    ['/', '%'].into_iter().filter(|c| text.contains(*c)).map(|c| format!("may not contain '{c}'")).collect()
}

/// An IANA service name.
pub fn port_name(text: &str) -> Vec<String> {
    let rules = [
        (
            consists_of(text, b"-") && !text.contains(char::is_uppercase),
            "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)",
        ),
        (text.bytes().any(|byte| byte.is_ascii_lowercase()), "must contain at least one letter (a-z)"),
        (!text.contains("--"), "must not contain consecutive hyphens"),
        (!text.starts_with('-') && !text.ends_with('-'), "must not begin or end with a hyphen"),
    ];
    let broken = rules.into_iter().filter(|(holds, _)| !holds).map(|(_, rule)| rule.to_owned());
    with_length(text, PORT_NAME_LENGTH, "characters", broken.collect())
}

/// Digits and `%`.
pub fn percent(text: &str) -> Vec<String> {
    let digits = text.strip_suffix('%').unwrap_or_default();
    unless(is_word(digits, u8::is_ascii_digit, b""), || {
        let rule = "a valid percent string must be a numeric string followed by an ending '%'";
        regex_error(rule, "[0-9]+%", &["1%", "93%"])
    })
}

/// The name of an HTTP header.
pub fn http_header_name(text: &str) -> Vec<String> {
    unless(consists_of(text, b"-"), || {
        let rule = "a valid HTTP header must consist of alphanumeric characters or '-'";
        regex_error(rule, "[-A-Za-z0-9]+", &["X-Header-Name"])
    })
}

/// An identifier of the C language.
pub fn c_identifier(text: &str) -> Vec<String> {
    unless(consists_of(text, b"_") && !text.starts_with(char::is_numeric), || {
        let rule = "a valid C identifier must start with alphabetic character or '_', followed by a string of \
                    alphanumeric characters or '_'";
        regex_error(rule, "[A-Za-z_][A-Za-z0-9_]*", &["my_name", "MY_NAME", "MyName"])
    })
}

/// The name of an environment variable.
pub fn relaxed_env_var_name(text: &str) -> Vec<String> {
    if text.is_empty() {
        return vec!["environment variable name must be non-empty".to_owned()];
    }
    unless(text.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'='), || {
        "a valid environment variable name must consist only of printable ASCII characters other than '='"
            .to_owned()
    })
}

/// A key of a ConfigMap or Secret, which becomes a file name.
pub fn config_map_key(text: &str) -> Vec<String> {
    let mut format = unless(consists_of(text, b"-._"), || {
        let rule = format!("a valid config key must {NAME_CHARACTERS}");
        regex_error(&rule, "[-._a-zA-Z0-9]+", &["key.name", "KEY_NAME", "key-name"])
    });
    match text {
        "." | ".." => format.push(format!("must not be '{text}'")),
        _ if text.starts_with("..") => format.push("must not start with '..'".to_owned()),
        _ => {}
    }
    with_length(text, SUBDOMAIN_LENGTH, "characters", format)
}

/// Validates a subdomain of at least `min` labels, a number that `spelled` gives in words. Returns whether it is valid.
fn validate_domain(
    name: &str,
    (min, spelled): (usize, &str),
    path: &dyn Display,
    errors: &mut ErrorList,
) -> bool {
    let problems = dns1123_subdomain(name);
    if !problems.is_empty() {
        errors.invalid(path, name, problems.join(","));
        return false;
    }
    let has_enough = name.split('.').count() >= min;
    if !has_enough {
        errors.invalid(
            path,
            name,
            format!("should be a domain with at least {spelled} segments separated by dots"),
        );
    }
    has_enough
}

/// Validates a domain of at least three labels, as webhooks are named.
pub fn validate_fully_qualified_name(name: &str, path: impl Display, errors: &mut ErrorList) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    validate_domain(name, (3, "three"), &path, errors);
}

/// Validates a domain of at least two labels; it may end in a dot.
pub fn validate_fully_qualified_domain_name(name: &str, path: impl Display, errors: &mut ErrorList) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    if validate_domain(name, (2, "two"), &path, errors)
        && let Some(label) = name.split('.').find(|label| label.len() > LABEL_LENGTH)
    {
        errors.invalid_each(path, label, dns1123_label(label));
    }
}

/// Validates a domain followed by a URL path: `acme.io/foo`.
pub fn validate_domain_prefixed_path(text: &str, path: impl Display, errors: &mut ErrorList) {
    match text.split_once('/') {
        _ if text.is_empty() => errors.required(path, ""),
        None | Some(("", _) | (_, "")) => {
            errors.invalid(path, text, "must be a domain-prefixed path (such as \"acme.io/foo\")");
        }
        Some((host, rest)) => {
            errors.invalid_each(&path, host, dns1123_subdomain(host));
            if !consists_of(rest, b"/-._~%!$&'()*+,;=:") {
                errors.invalid(
                    path,
                    rest,
                    regex_error("Invalid path", r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+", &[]),
                );
            }
        }
    }
}

/// Validates a label key that has a prefix.
pub fn validate_domain_prefixed_key(key: &str, path: impl Display, errors: &mut ErrorList) {
    errors.required_valid(path, key, |key| match qualified_name(key) {
        problems if problems.is_empty() => {
            unless(key.contains('/'), || "must be a domain-prefixed key (such as \"acme.io/foo\")".to_owned())
        }
        problems => problems,
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_tells_valid_from_invalid() {
        type Format = fn(&str) -> Vec<String>;
        let long = "a".repeat(64);
        let formats: [(Format, &[&str], &[&str]); 13] = [
            (dns1123_label, &["a", "1-a", &long[1..]], &["", "a.b", "A", "-a", "a-", "é", &long]),
            (dns1123_subdomain, &["a.b", &long], &["", "a..b", ".a", "a_b"]),
            (dns1123_subdomain_with_underscore, &["_a.b_c"], &["__a", "a_", "_"]),
            (wildcard_dns1123_subdomain, &["*.a.b"], &["*", "a.*.b", "a"]),
            (dns1035_label, &["a1"], &["1a"]),
            (qualified_name, &["A.b_c", "a.io/B"], &["", "/a", "a/", "a/b/c", "A.io/b", &long]),
            (label_value, &["", "A_1"], &["_", "a b", &long]),
            (path_segment_name, &["a:b", "..."], &[".", "..", "a/b", "%"]),
            (port_name, &["http-2"], &["", "80", "Http", "a--b", "a-", &long[..16]]),
            (percent, &["0%", "150%"], &["", "%", "5", "-1%", "1.5%"]),
            (c_identifier, &["_a1"], &["", "1a", "a-b"]),
            (relaxed_env_var_name, &["1 a.b"], &["", "a=b", "é", "a\n"]),
            (config_map_key, &[".a", "A_b-1"], &["", ".", "..", "..a", "a/b"]),
        ];
        for (format, valid, invalid) in formats {
            valid.iter().for_each(|text| assert_eq!(format(text), [""; 0], "{text}"));
            invalid.iter().for_each(|text| assert_ne!(format(text), [""; 0], "{text}"));
        }
    }
}
