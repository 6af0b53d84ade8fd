//! The formats of object names.

use skiff_apimachinery::field::ErrorList;
use skiff_apimachinery::validation;

/// The format of object names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Names {
    /// An RFC 1123 subdomain.
    Subdomain,
    /// An RFC 1123 label.
    Label,
    /// Any valid path segment.
    Path,
    /// An IP address in canonical form.
    Address,
}

impl Names {
    /// Why a name is invalid; `None` if it is valid.
    #[must_use]
    pub fn problem(self, name: &str) -> Option<String> {
        self.format()(name).into_iter().next()
    }

    pub(in crate::resource) fn format(self) -> fn(&str) -> Vec<String> {
        match self {
            Names::Subdomain => validation::dns1123_subdomain,
            Names::Label => validation::dns1123_label,
            Names::Path => validation::path_segment_name,
            Names::Address => |name| {
                let mut errors = ErrorList::default();
                validation::validate_ip(name, "", &mut errors);
                errors.into_iter().map(|error| error.detail).collect()
            },
        }
    }
}
