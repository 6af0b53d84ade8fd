//! The calls that are made.

use http::Uri;

use super::Address;

/// A call of etcd's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    Put,
    Range,
    Txn,
    Watch,
    LeaseGrant,
    LeaseKeepAlive,
    Authenticate,
    Status,
    Snapshot,
    RangeStream,
    Compact,
}

impl Method {
    /// The client sends more than one message.
    pub(super) fn goes_on(self) -> bool {
        matches!(self, Method::Watch | Method::LeaseKeepAlive)
    }
}

const PATHS: [(Method, &str); 11] = [
    (Method::Put, "/etcdserverpb.KV/Put"),
    (Method::Range, "/etcdserverpb.KV/Range"),
    (Method::Txn, "/etcdserverpb.KV/Txn"),
    (Method::Watch, "/etcdserverpb.Watch/Watch"),
    (Method::LeaseGrant, "/etcdserverpb.Lease/LeaseGrant"),
    (Method::LeaseKeepAlive, "/etcdserverpb.Lease/LeaseKeepAlive"),
    (Method::Authenticate, "/etcdserverpb.Auth/Authenticate"),
    (Method::Status, "/etcdserverpb.Maintenance/Status"),
    (Method::Snapshot, "/etcdserverpb.Maintenance/Snapshot"),
    (Method::RangeStream, "/etcdserverpb.KV/RangeStream"),
    (Method::Compact, "/etcdserverpb.KV/Compact"),
];

/// The methods' addresses at one server, made once.
#[derive(Debug, Clone)]
pub(super) struct Uris(Vec<Uri>);

impl Uris {
    pub(super) fn new(address: &Address) -> Result<Self, http::Error> {
        let uri = |path: &str| {
            Uri::builder()
                .scheme(address.scheme())
                .authority(address.authority.clone())
                .path_and_query(path)
                .build()
        };
        PATHS.iter().map(|(_, path)| uri(path)).collect::<Result<_, _>>().map(Uris)
    }

    pub(super) fn of(&self, method: Method) -> Uri {
        self.0.get(method as usize).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_finds_its_own_path() {
        let uris = Uris::new(&"h:1".parse().unwrap()).unwrap();
        for (method, path) in PATHS {
            assert_eq!(uris.of(method).path(), path);
        }
    }
}
