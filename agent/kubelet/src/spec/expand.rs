//! References to variables: `$(NAME)`. Upstream: `third_party/forked/golang/expansion`.

use std::cell::LazyCell;
use std::collections::HashMap;

use skiff_kube::core::Container;

use super::SpecError;

/// What all of a container's variables and arguments may come to. Each may double the one before.
const MAX_BYTES: usize = 8 << 20;
/// The same for a pod, whose containers have equal shares. The runtime keeps it all in memory.
const MAX_POD_BYTES: usize = 32 << 20;
/// What a probe's command may come to, and what all pods may expand at the same time.
const SMALL_BYTES: usize = 128 << 10;
/// What a variable costs beside its text.
pub(super) const VARIABLE_BYTES: usize = 32;

/// Expands texts within one limit.
pub(super) struct Expander {
    limit: usize,
    left: usize,
}

impl Expander {
    /// With a limit that nearly all containers are within.
    pub(super) fn new() -> Expander {
        Expander { limit: SMALL_BYTES, left: SMALL_BYTES }
    }

    /// With the limit of each container in a pod of so many.
    pub(super) fn large(containers: usize) -> Expander {
        let limit = (MAX_POD_BYTES / containers.max(1)).min(MAX_BYTES);
        Expander { limit, left: limit }
    }

    /// Counts bytes against the limit.
    pub(super) fn spend(&mut self, bytes: usize) -> Result<(), SpecError> {
        self.left = self.left.checked_sub(bytes).ok_or(SpecError::TooLarge(self.limit))?;
        Ok(())
    }

    /// `$$` is one `$`, and a reference to an unknown name stays as it is.
    pub(super) fn expand<'v>(
        &mut self,
        text: &str,
        mut lookup: impl FnMut(&str) -> Option<&'v str>,
    ) -> Result<String, SpecError> {
        let (mut expanded, mut rest) = (String::new(), text);
        let last_closer = text.rfind(')').map_or(usize::MAX, |at| text.len() - at);
        while let Some(at) = rest.find('$') {
            expanded.push_str(&rest[..at]);
            rest = &rest[at..];
            let reference = rest
                .strip_prefix("$(")
                .filter(|inner| inner.len() >= last_closer)
                .and_then(|inner| inner.split_once(')'));
            let (piece, length) = match reference {
                Some((name, _)) => (lookup(name).unwrap_or(&rest[..name.len() + 3]), name.len() + 3),
                None => ("$", if rest.starts_with("$$") { 2 } else { 1 }),
            };
            self.spend(piece.len())?;
            expanded.push_str(piece);
            rest = &rest[length..];
        }
        Ok(expanded + rest)
    }
}

/// Expands the command of a probe, which knows only the variables that have a literal value.
pub(crate) fn expand_static(container: &Container, command: &[String]) -> Result<Vec<String>, SpecError> {
    let literals = LazyCell::new(|| {
        let variables = container.env.iter().flatten();
        variables
            .map(|v| (v.name.as_str(), v.value.as_deref().unwrap_or_default()))
            .collect::<HashMap<_, _>>()
    });
    let lookup = |name: &str| literals.get(name).copied();
    let mut expander = Expander::new();
    command.iter().map(|word| expander.expand(word, lookup)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_expanded_once_and_escapes_kept() {
        let lookup = |name: &str| {
            [("A", "a"), ("REF", "$(A)"), ("EMPTY", "")]
                .iter()
                .find(|(key, _)| *key == name)
                .map(|pair| pair.1)
        };
        for (text, expected) in [
            ("x$(A)-$(A)$(EMPTY)", "xa-a"),
            ("$(REF)", "$(A)"),
            ("$$(A) $$$(A) $$$$", "$(A) $a $$"),
            ("$(B) $() $A ${A} é$", "$(B) $() $A ${A} é$"),
            ("$(A)$(A", "a$(A"),
            ("$(x$(A))", "$(x$(A))"),
        ] {
            assert_eq!(Expander::new().expand(text, lookup).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn doubling_ends_at_the_limit() {
        let (mut expander, mut value) = (Expander::large(1), "x".to_owned());
        let doubled = (0..64)
            .try_for_each(|_| expander.expand("$(V)$(V)", |_| Some(&value)).map(|longer| value = longer));
        assert!(matches!(doubled, Err(SpecError::TooLarge(MAX_BYTES))) && value.len() <= MAX_BYTES);
    }
}
