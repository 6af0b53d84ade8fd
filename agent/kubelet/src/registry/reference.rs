//! The name of an image. Upstream: `github.com/distribution/reference`.

const DOCKER_HUB: &str = "docker.io";
const MAX_NAME: usize = 255;
const MAX_TAG: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reference {
    /// With the registry: `docker.io/library/nginx`.
    pub(crate) repository: String,
    /// As it was written, with `:latest` where it has neither tag nor digest.
    pub(crate) tagged: String,
    /// Whether the tag is `latest`, written or not.
    pub(crate) is_latest: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ReferenceError {
    #[error("invalid reference format")]
    Format,
    #[error("invalid reference format: repository name must be lowercase")]
    UpperCase,
}

impl Reference {
    pub(crate) fn parse(text: &str) -> Result<Reference, ReferenceError> {
        let (named, digest) =
            text.split_once('@').map_or((text, None), |(named, digest)| (named, Some(digest)));
        let (name, tag) = match named.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            _ => (named, None),
        };
        let (registry, path) = match name.split_once('/') {
            Some((first, path))
                if first == "localhost"
                    || first.contains(|c: char| ".:".contains(c) || c.is_ascii_uppercase()) =>
            {
                (first, path)
            }
            _ => (DOCKER_HUB, name),
        };
        if path.contains(|c: char| c.is_ascii_uppercase()) {
            return Err(ReferenceError::UpperCase);
        }
        let well_formed = name.len() <= MAX_NAME
            && registry.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]".contains(c))
            && path.split('/').all(is_component)
            && tag.is_none_or(is_tag)
            && digest.is_none_or(is_digest);
        if !well_formed {
            return Err(ReferenceError::Format);
        }
        let registry = canonical_registry(registry);
        let library = if registry == DOCKER_HUB && !path.contains('/') { "library/" } else { "" };
        let bare = tag.is_none() && digest.is_none();
        Ok(Reference {
            repository: format!("{registry}/{library}{path}"),
            tagged: if bare { format!("{text}:latest") } else { text.to_owned() },
            is_latest: bare || tag == Some("latest"),
        })
    }
}

/// Docker Hub has several names.
pub(crate) fn canonical_registry(registry: &str) -> &str {
    if matches!(registry, "index.docker.io" | "registry-1.docker.io") { DOCKER_HUB } else { registry }
}

fn is_component(text: &str) -> bool {
    let alphanumeric = |c: char| c.is_ascii_alphanumeric();
    let is_separator =
        |between: &str| matches!(between, "." | "_" | "__") || between.chars().all(|c| c == '-');
    text.starts_with(alphanumeric)
        && text.ends_with(alphanumeric)
        && text.split(alphanumeric).all(is_separator)
}

fn is_tag(text: &str) -> bool {
    (1..=MAX_TAG).contains(&text.len())
        && !text.starts_with(['.', '-'])
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

fn is_digest(text: &str) -> bool {
    let (algorithm, hex) = text.split_once(':').unwrap_or_default();
    matches!((algorithm, hex.len()), ("sha256", 64) | ("sha384", 96) | ("sha512", 128))
        && hex.chars().all(|c| matches!(c, '0'..='9' | 'a'..='f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_are_completed_and_malformed_ones_refused() {
        let pinned = format!("a/b@sha256:{}", "0".repeat(64));
        for (text, repository, tagged) in [
            ("nginx", "docker.io/library/nginx", "nginx:latest"),
            ("index.docker.io/nginx:1.2-b_c", "docker.io/library/nginx", "index.docker.io/nginx:1.2-b_c"),
            ("localhost:5000/a--b/c__d", "localhost:5000/a--b/c__d", "localhost:5000/a--b/c__d:latest"),
            (&pinned, "docker.io/a/b", &pinned),
        ] {
            let reference = Reference::parse(text).unwrap();
            assert_eq!((reference.repository.as_str(), reference.tagged.as_str()), (repository, tagged));
        }
        assert_eq!(Reference::parse("Nginx"), Err(ReferenceError::UpperCase));
        for text in
            ["", "a b", "a:", "a//b", "a..b", "https://r.example/a", "a@sha256:12", "a:-b", "{{image}}"]
        {
            assert_eq!(Reference::parse(text), Err(ReferenceError::Format), "{text}");
        }
    }
}
