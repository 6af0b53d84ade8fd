//! Image names. Upstream: `distribution/reference`.

/// An image's name, completed as runtimes complete it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Reference {
    domain: String,
    path: String,
    /// `:tag` or `@digest`.
    suffix: String,
}

impl Reference {
    pub(super) fn parse(text: &str) -> Option<Reference> {
        let (name, digest) = text.split_at(text.find('@').unwrap_or(text.len()));
        let (name, tag) =
            name.split_at(name.rfind(':').filter(|at| !name[*at..].contains('/')).unwrap_or(name.len()));
        let (domain, path) = match name.split_once('/') {
            Some(("index.docker.io", path)) => ("docker.io", path),
            Some((first, path)) if first.contains(['.', ':']) || first == "localhost" => (first, path),
            _ => ("docker.io", name),
        };
        let is_valid = |text: &str, others: &str| {
            text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '[' || c == '_')
                && text.chars().all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        // With a digest, the tag does not count.
        let suffix = [digest, tag, ":latest"].into_iter().find(|suffix| !suffix.is_empty())?;
        let library = if domain == "docker.io" && !path.contains('/') { "library/" } else { "" };
        (is_valid(domain, ".-:[]") && is_valid(path, "._-/") && is_valid(&suffix[1..], "._-:")).then(|| {
            Reference {
                domain: domain.to_owned(),
                path: format!("{library}{path}"),
                suffix: suffix.to_owned(),
            }
        })
    }

    pub(super) fn name(&self) -> String {
        self.in_registry(&self.domain)
    }

    pub(super) fn in_registry(&self, registry: &str) -> String {
        format!("{registry}/{}{}", self.path, self.suffix)
    }

    pub(super) fn with_digest(&self, digest: &str) -> String {
        format!("{}/{}@{digest}", self.domain, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_are_completed() {
        for (short, full) in [
            ("nginx", "docker.io/library/nginx:latest"),
            ("me/app:1.0", "docker.io/me/app:1.0"),
            ("index.docker.io/nginx:1", "docker.io/library/nginx:1"),
            ("localhost/app", "localhost/app:latest"),
            ("host:5000/a/b", "host:5000/a/b:latest"),
            ("quay.io/app:1@sha256:ab", "quay.io/app@sha256:ab"),
        ] {
            assert_eq!(Reference::parse(short).unwrap().name(), full);
        }
        for bad in ["", "--all", "two words", "app:", "app@", "ä", "a.b/"] {
            assert_eq!(Reference::parse(bad), None, "{bad}");
        }
    }
}
