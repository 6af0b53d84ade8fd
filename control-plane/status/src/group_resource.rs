//! How errors name a resource. Upstream: `schema.GroupResource` and `schema.GroupKind`.

use std::fmt;
use std::sync::Arc;

/// A resource, whatever its version. It is displayed as `deployments.apps`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupResource<'a> {
    /// The API group; empty for the core group.
    pub group: &'a str,
    /// The plural name.
    pub resource: &'a str,
    /// The kind of its objects.
    pub kind: &'a str,
}

impl fmt::Display for GroupResource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.group {
            "" => f.write_str(self.resource),
            group => write!(f, "{}.{group}", self.resource),
        }
    }
}

/// The subject of an error.
pub trait AsGroupResource {
    /// Its names.
    fn group_resource(&self) -> GroupResource<'_>;
}

impl AsGroupResource for GroupResource<'_> {
    fn group_resource(&self) -> GroupResource<'_> {
        *self
    }
}

impl<T: AsGroupResource> AsGroupResource for Arc<T> {
    fn group_resource(&self) -> GroupResource<'_> {
        T::group_resource(self)
    }
}

impl<T: AsGroupResource> AsGroupResource for &T {
    fn group_resource(&self) -> GroupResource<'_> {
        T::group_resource(self)
    }
}
