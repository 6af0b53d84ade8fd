//! The target of a migration.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use skiff_raft::node::NodeConfig;
use skiff_sql::db::{self, PoolOptions};
use skiff_sql::endpoint::Endpoint;
use skiff_sql::transfer::Import;
use skiff_store::mvcc::{ExportView, Mvcc};

use super::client::Client;
use super::etcd_target::EtcdTarget;
use super::source::Source;
use super::{Error, Location, Options, auth, blocking};
use crate::etcdutl::{self, ReadOptions};

/// An open target.
pub(super) enum Target {
    /// An SQL database.
    Database(Box<Import>),
    /// A running etcd.
    Etcd(Box<EtcdTarget>),
    /// The data directory of a new member.
    DataDir(Box<NodeConfig>),
    /// A snapshot file, written to `partial` until it is complete.
    Snapshot { path: PathBuf, partial: PathBuf },
}

/// The state that was read back from a target.
pub(super) struct ReadBack {
    pub(super) chronicle: ExportView,
    _source: Option<Source>,
}

impl Target {
    /// Opens a target that is empty, or holds an unfinished migration of the source `identity`.
    pub(super) async fn open(
        options: &Options,
        identity: u64,
        chronicle: &ExportView,
    ) -> Result<Self, Error> {
        let compacted = chronicle.stored().compact_revision;
        match &options.to {
            Location::Database(endpoint) => {
                let db = db::connect(endpoint, &PoolOptions::default()).await?;
                Ok(Target::Database(Box::new(Import::begin(db, identity, compacted, options.restart).await?)))
            }
            Location::Etcd(endpoint, access) => {
                if !options.skip_auth {
                    auth::check_importable(chronicle)?;
                }
                let client = Client::connect(endpoint, access).await?;
                Ok(Target::Etcd(Box::new(EtcdTarget::open(client, identity, compacted).await?)))
            }
            Location::DataDir(path) => Self::data_dir(path, options),
            Location::Snapshot(path) => Self::snapshot(path),
        }
    }

    fn data_dir(path: &Path, options: &Options) -> Result<Self, Error> {
        let member = options.member.clone().ok_or(Error::NoMember)?;
        etcdutl::check_empty(path)?;
        Ok(Target::DataDir(Box::new(NodeConfig { data_dir: path.to_owned(), ..member })))
    }

    fn snapshot(path: &Path) -> Result<Self, Error> {
        if path.exists() {
            return Err(Error::FileExists(path.to_owned()));
        }
        Ok(Target::Snapshot { path: path.to_owned(), partial: etcdutl::partial_path(path)? })
    }

    /// Checks the target without changing it, for a dry run. Returns a line that describes it.
    pub(super) async fn probe(options: &Options) -> Result<String, Error> {
        let creatable = |_: Target| "the target can be created".to_owned();
        match &options.to {
            // Connecting to a database would create it if it is missing.
            Location::Database(Endpoint::Sqlite(file)) => Ok(match file.path.exists() {
                true => format!("{} exists; a dry run does not check that it is empty", file.path.display()),
                false => format!("{} will be created", file.path.display()),
            }),
            Location::Database(_) => Ok("a dry run does not check that the database is empty".to_owned()),
            Location::Etcd(endpoint, access) => {
                let (revision, keys) = Client::connect(endpoint, access).await?.revision().await?;
                Ok(format!("the target is reachable, at revision {revision} with {keys} keys"))
            }
            Location::DataDir(path) => Self::data_dir(path, options).map(creatable),
            Location::Snapshot(path) => Self::snapshot(path).map(creatable),
        }
    }

    /// The revision up to which the target is complete.
    pub(super) fn revision(&self) -> i64 {
        match self {
            Target::Database(import) => import.through(),
            Target::Etcd(etcd) => etcd.revision(),
            // Files are written in one step, by `finish`.
            Target::DataDir(_) | Target::Snapshot { .. } => 0,
        }
    }

    /// Whether the target is written revision by revision.
    pub(super) fn is_incremental(&self) -> bool {
        matches!(self, Target::Database(..) | Target::Etcd(_))
    }

    /// Writes the revisions that the target lacks. After an error, another attempt resumes where this stopped.
    pub(super) async fn append(
        &mut self,
        chronicle: Arc<ExportView>,
        report: impl Fn(i64),
    ) -> Result<(), Error> {
        match self {
            Target::Database(import) => Ok(import.append(chronicle, report).await?),
            Target::Etcd(etcd) => etcd.append(chronicle, report).await,
            Target::DataDir(_) | Target::Snapshot { .. } => Ok(()),
        }
    }

    /// Completes the target after all revisions have been appended. Only a running etcd can be left without
    /// users and roles. The target is [released](Target::release) once it has been verified.
    pub(super) async fn finish(&mut self, mvcc: &Arc<Mvcc>, with_auth: bool) -> Result<(), Error> {
        match self {
            Target::Database(import) => Ok(import.finish(&mvcc.export_view()).await?),
            Target::Etcd(etcd) => etcd.finish(&mvcc.export_view(), with_auth).await,
            Target::DataDir(member) => {
                let (member, mvcc) = (member.clone(), mvcc.clone());
                blocking(move || {
                    etcdutl::create_data_dir(&member, None, |dir| mvcc.checkpoint(dir).map(drop))?;
                    Ok(())
                })
                .await
            }
            Target::Snapshot { path, partial } => {
                let (path, partial, mvcc) = (path.clone(), partial.clone(), mvcc.clone());
                blocking(move || Ok(etcdutl::write_snapshot(&mvcc, &partial, &path).map(drop)?)).await
            }
        }
    }

    /// Allows a verified target to serve.
    pub(super) async fn release(&mut self, chronicle: &ExportView, with_auth: bool) -> Result<(), Error> {
        match self {
            Target::Database(import) => Ok(import.release().await?),
            Target::Etcd(etcd) => etcd.release(chronicle, with_auth).await,
            Target::DataDir(_) | Target::Snapshot { .. } => Ok(()),
        }
    }

    /// Reads the target back while the source is still written to, so that verification only has to read the
    /// rest. Returns true after a full read, which takes time.
    pub(super) async fn read_ahead(&mut self, chronicle: &ExportView, scratch: &Path) -> Result<bool, Error> {
        match self {
            // Users and roles are written last, and no watch reports them.
            Target::Etcd(etcd)
                if chronicle.users().next().is_none() && chronicle.roles().next().is_none() =>
            {
                etcd.read_ahead(scratch).await
            }
            _ => Ok(false),
        }
    }

    /// Reads a completed target as any client would.
    pub(super) async fn read_back(&mut self, scratch: &Path, read: &ReadOptions) -> Result<ReadBack, Error> {
        let location = match self {
            Target::Database(import) => {
                let reader = import.read_back(scratch.join("target")).await?;
                let chronicle = reader.mvcc().export_view();
                return Ok(ReadBack { chronicle, _source: Some(Source::Database(reader)) });
            }
            Target::Etcd(etcd) => {
                return Ok(ReadBack { chronicle: etcd.read_back(scratch).await?, _source: None });
            }
            Target::DataDir(member) => Location::DataDir(member.data_dir.clone()),
            Target::Snapshot { path, .. } => Location::Snapshot(path.clone()),
        };
        let source = Source::open(&location, scratch, read).await?;
        Ok(ReadBack { chronicle: source.mvcc().export_view(), _source: Some(source) })
    }
}
