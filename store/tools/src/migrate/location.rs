//! The source or target of a migration, as a user writes it.

use std::fmt;
use std::path::PathBuf;

use sha2::{Digest, Sha256};
use skiff_sql::endpoint::{Endpoint, EndpointError, EtcdEndpoint, TlsFiles};
use skiff_store_client::pass_through::{self, TlsSource};

/// Path prefixes that select the kind of a location.
const DATA_DIR: &str = "data-dir:";
const SNAPSHOT: &str = "snapshot:";

/// Where a store is, or will be.
#[derive(Debug, Clone)]
pub enum Location {
    /// A database of `skiff kine` or of kine.
    Database(Endpoint),
    /// A running etcd, `skiff etcd` or `skiff kine`.
    Etcd(EtcdEndpoint, EtcdAccess),
    /// The data directory of a stopped `skiff etcd`.
    DataDir(PathBuf),
    /// A snapshot in etcd's or the native format.
    Snapshot(PathBuf),
}

/// Parses the addresses of an etcd and loads its TLS files. The error is shown to the user.
pub type ResolveEndpoints =
    fn(&EtcdEndpoint) -> Result<(Vec<pass_through::Endpoint>, Option<TlsSource>), String>;

/// How to connect and authenticate to a running etcd.
#[derive(Debug, Clone)]
pub struct EtcdAccess {
    /// The user.
    pub credentials: Credentials,
    /// Called before each connection.
    pub resolve: ResolveEndpoints,
}

/// An etcd user. An empty name means no authentication.
#[derive(Clone, Default)]
pub struct Credentials {
    /// The user name.
    pub name: String,
    /// The password; omitted from `Debug` output.
    pub password: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.name)
    }
}

/// Why a location is invalid. Never contains a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LocationError {
    /// The text is empty.
    #[error("the location is empty")]
    Empty,
    /// Nothing follows this prefix.
    #[error("missing path after {0}")]
    MissingPath(&'static str),
    /// A source path cannot be accessed.
    #[error("{0}: {1}")]
    Path(String, std::io::Error),
    /// A target path has no prefix.
    #[error(
        "{0:?} could be a data directory or a snapshot: write data-dir:{0} or snapshot:{0}; a database or a \
         server needs a scheme, such as postgres:// or http://"
    )]
    Ambiguous(String),
    /// The URL is invalid.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
}

impl Location {
    /// Parses a source. A plain path is a data directory or a snapshot, depending on what is there.
    ///
    /// # Errors
    /// The text is invalid, or the path does not exist.
    pub fn source(text: &str, tls: TlsFiles, access: EtcdAccess) -> Result<Self, LocationError> {
        if let Some(location) = Self::explicit(text, tls, access)? {
            return Ok(location);
        }
        let path = PathBuf::from(text);
        match path.metadata() {
            Ok(found) if found.is_dir() => Ok(Location::DataDir(path)),
            Ok(_) => Ok(Location::Snapshot(path)),
            Err(error) => Err(LocationError::Path(text.to_owned(), error)),
        }
    }

    /// Parses a target.
    ///
    /// # Errors
    /// The text is invalid, or is a path without a prefix.
    pub fn target(text: &str, tls: TlsFiles, access: EtcdAccess) -> Result<Self, LocationError> {
        Self::explicit(text, tls, access)?.ok_or_else(|| LocationError::Ambiguous(text.to_owned()))
    }

    /// Parses a location with a prefix or a URL scheme; `None` for a plain path.
    fn explicit(text: &str, tls: TlsFiles, access: EtcdAccess) -> Result<Option<Self>, LocationError> {
        for (prefix, kind) in [(DATA_DIR, Self::DataDir as fn(PathBuf) -> Self), (SNAPSHOT, Self::Snapshot)] {
            match text.strip_prefix(prefix) {
                Some("") => return Err(LocationError::MissingPath(prefix)),
                Some(path) => return Ok(Some(kind(PathBuf::from(path)))),
                None => {}
            }
        }
        if text.is_empty() {
            return Err(LocationError::Empty);
        }
        if !Endpoint::is_one(text) {
            return Ok(None);
        }
        Ok(Some(match Endpoint::parse(text, tls)? {
            Endpoint::Etcd(etcd) => Location::Etcd(etcd, access),
            endpoint => Location::Database(endpoint),
        }))
    }

    /// Identifies a source across attempts, by the ID of its store or, if that is 0, by its location.
    /// Targets store the value, so it must never change.
    pub(super) fn identity(&self, store_id: u64) -> u64 {
        let kind = match self {
            Location::Database(_) => "database",
            Location::Etcd(..) => "etcd",
            Location::DataDir(_) | Location::Snapshot(_) => "file",
        };
        let mut hash = Sha256::new();
        hash.update(kind);
        // A cluster has one identity, whichever member is contacted.
        match store_id {
            0 => hash.update(self.to_string()),
            id => hash.update(id.to_be_bytes()),
        }
        let hash: [u8; 32] = hash.finalize().into();
        // It becomes a lease ID, so it must be positive.
        hash.first_chunk::<8>().map_or(1, |first| (u64::from_be_bytes(*first) >> 1).max(1))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Location::Database(endpoint) => endpoint.fmt(f),
            Location::Etcd(etcd, _) => f.write_str(&etcd.addresses.join(",")),
            Location::DataDir(path) => write!(f, "{DATA_DIR}{}", path.display()),
            Location::Snapshot(path) => write!(f, "{SNAPSHOT}{}", path.display()),
        }
    }
}
