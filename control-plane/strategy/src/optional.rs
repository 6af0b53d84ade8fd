//! Reads optional fields as Go does, where an absent string or list is an empty one.

/// An optional string.
pub(crate) trait OptionalText {
    /// The string; empty if absent.
    fn text(&self) -> &str;

    /// Sets it if it is absent or empty: the default of a Go `string`.
    fn default_to(&mut self, value: &str);
}

impl OptionalText for Option<String> {
    fn text(&self) -> &str {
        self.as_deref().unwrap_or_default()
    }

    fn default_to(&mut self, value: &str) {
        if self.text().is_empty() {
            *self = Some(value.to_owned());
        }
    }
}

/// An optional list.
pub(crate) trait OptionalList<T> {
    /// The items; none if absent.
    fn items(&self) -> &[T];

    /// The same, mutable.
    fn items_mut(&mut self) -> &mut [T];
}

impl<T> OptionalList<T> for Option<Vec<T>> {
    fn items(&self) -> &[T] {
        self.as_deref().unwrap_or_default()
    }

    fn items_mut(&mut self) -> &mut [T] {
        self.as_deref_mut().unwrap_or_default()
    }
}
