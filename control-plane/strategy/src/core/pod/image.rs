//! The pull policy that an image reference implies.
//!
//! Upstream: `ParseImageName` in `pkg/util/parsers`, and the grammar of `github.com/distribution/reference`.

const MAX_PATH_BYTES: usize = 255;

/// `Always` for a valid reference that means the tag `latest`, otherwise `IfNotPresent`.
pub(crate) fn default_pull_policy(reference: &str) -> &'static str {
    let (tagged, digest) = reference.split_once('@').map_or((reference, None), |(a, b)| (a, Some(b)));
    let (name, is_latest) = match tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        Some((name, tag)) => (name, tag == "latest"),
        None => (tagged, digest.is_none()),
    };
    let is_image_id = is_hex(reference, 64);
    match is_latest && !is_image_id && digest.is_none_or(is_digest) && is_name(name) {
        true => "Always",
        false => "IfNotPresent",
    }
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

fn is_digest(digest: &str) -> bool {
    [("sha256:", 64), ("sha384:", 96), ("sha512:", 128)]
        .iter()
        .any(|(algorithm, length)| digest.strip_prefix(algorithm).is_some_and(|hex| is_hex(hex, *length)))
}

fn is_name(name: &str) -> bool {
    let (path, implied) = match name.split_once('/') {
        Some((registry, path)) if is_registry(registry) => (path, ""),
        Some(_) => (name, ""),
        None => (name, "library/"),
    };
    implied.len() + path.len() <= MAX_PATH_BYTES && path.split('/').all(is_path_component)
}

/// Whether the first component of a name is a host with an optional port, and not a part of the path.
fn is_registry(text: &str) -> bool {
    let is_port = |port: &str| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let host = text.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(text, |(host, _)| host);
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => !address.is_empty() && address.chars().all(|c| c.is_ascii_hexdigit() || c == ':'),
        None => host.split('.').all(is_label),
    };
    is_host && (text == "localhost" || text.contains(|c: char| c == '.' || c == ':' || c.is_uppercase()))
}

fn is_path_component(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_separator = |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|byte| byte == b'-');
    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.split(is_alphanumeric).all(is_separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_reference_to_latest_is_always_pulled() {
        let hex = "ab".repeat(32);
        let pinned = format!("a:latest@sha256:{hex}");
        for latest in ["nginx", "a/b__c:latest", "host:5000/a", "[::1]:5000/a--b", "Host/a", &pinned] {
            assert_eq!(default_pull_policy(latest), "Always", "{latest}");
        }
        let (digest, long) = (format!("a@sha256:{hex}"), "a".repeat(248));
        for other in
            ["", "a:1", "a:", "Nginx", "a b", "a//b", "a..b", "a:latest@sha256:0", &hex, &digest, &long]
        {
            assert_eq!(default_pull_policy(other), "IfNotPresent", "{other}");
        }
    }
}
