//! The result of `skiff status`. Its JSON form is a released format: fields may be added, but not changed.

use serde::{Serialize, Serializer};
use skiff_control_plane::identity::ClusterIdentity;
use skiff_control_plane::supervisor::Role;

/// The health of a cluster, and its details.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The verdict.
    pub health: Health,
    pub(crate) problems: Vec<Problem>,
    pub(crate) local: LocalRow,
    pub(crate) datastore: Option<Datastore>,
    pub(crate) servers: Vec<ServerRow>,
    /// The newest that can be restored.
    pub(crate) snapshot: Option<Snapshot>,
    /// The one that expires first.
    pub(crate) certificate: Option<Certificate>,
    /// `None` if no API server told.
    pub(crate) nodes: Option<Vec<NodeRow>>,
    pub(crate) addons: Option<Vec<AddonRow>>,
    /// How many more servers may fail.
    pub(crate) failure_tolerance: Option<usize>,
    pub(crate) leaders: Option<Vec<LeaderRow>>,
    pub(crate) cluster: Option<ClusterIdentity>,
}

/// Whether a cluster serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It has no problem.
    Healthy,
    /// It serves, but has problems.
    Degraded,
    /// No server is ready.
    Unavailable,
}

/// What a problem is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Area {
    /// The servers and their leader elections.
    Servers,
    /// Quorum, lag and alarms.
    Datastore,
    /// Saving snapshots, and their age.
    Snapshots,
    /// The validity of certificates.
    Certificates,
    /// Nodes and their tunnels.
    Nodes,
    /// Manifests and Helm charts.
    Addons,
}

impl Area {
    /// Every area.
    pub const ALL: [Area; 6] =
        [Area::Servers, Area::Datastore, Area::Snapshots, Area::Certificates, Area::Nodes, Area::Addons];

    /// Its name in `--check` and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Area::Servers => "servers",
            Area::Datastore => "datastore",
            Area::Snapshots => "snapshots",
            Area::Certificates => "certificates",
            Area::Nodes => "nodes",
            Area::Addons => "addons",
        }
    }
}

impl From<skiff_health::Area> for Area {
    fn from(area: skiff_health::Area) -> Area {
        match area {
            skiff_health::Area::Node => Area::Nodes,
            skiff_health::Area::Datastore => Area::Datastore,
            skiff_health::Area::Snapshots => Area::Snapshots,
            skiff_health::Area::Certificates => Area::Certificates,
            skiff_health::Area::Addons => Area::Addons,
            _ => Area::Servers,
        }
    }
}

impl Serialize for Area {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct Problem {
    pub(crate) area: Area,
    /// Of the server, node, add-on, Lease or virtual address.
    pub(crate) name: Option<String>,
    pub(crate) message: String,
    /// What to do, unless the message says it.
    pub(crate) remedy: Option<String>,
}

/// A Lease or a virtual address, which one server must hold.
#[derive(Debug, Serialize)]
pub(crate) struct LeaderRow {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) holders: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct LocalRow {
    /// `server` or `agent`.
    pub(crate) role: &'static str,
    pub(crate) name: String,
    pub(crate) running: bool,
    /// Of this binary.
    pub(crate) version: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Datastore {
    pub(crate) kind: String,
    pub(crate) endpoint: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) revision: i64,
    pub(crate) size_bytes: u64,
    /// The number of voting members of the embedded etcd.
    pub(crate) voters: Option<usize>,
    /// Whether it answers linearizable reads.
    pub(crate) quorum: bool,
    pub(crate) alarms: Vec<String>,
    /// Oldest first.
    pub(crate) lost_commits: Vec<LossRow>,
}

/// Commits that an SQL database has lost. The cluster has continued, so they are no problem of the present.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LossRow {
    pub(crate) detected_at: String,
    pub(crate) age_seconds: u64,
    pub(crate) kept_revision: i64,
    pub(crate) served_revision: i64,
    pub(crate) resumed_revision: i64,
    pub(crate) message: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct ServerRow {
    pub(crate) name: String,
    pub(crate) url: String,
    pub(crate) state: ServerState,
    pub(crate) version: Option<String>,
    pub(crate) role: Role,
    pub(crate) leader: bool,
    pub(crate) learner: bool,
    /// In revisions, behind the server that has the newest.
    pub(crate) lag: Option<i64>,
    pub(crate) error: Option<String>,
    pub(crate) cluster: Option<ClusterIdentity>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ServerState {
    Ready,
    NotReady,
    Down,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Snapshot {
    pub(crate) name: String,
    pub(crate) node: String,
    pub(crate) location: String,
    pub(crate) created_at: String,
    pub(crate) age_seconds: Option<u64>,
    pub(crate) size_bytes: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Certificate {
    pub(crate) host: String,
    pub(crate) file: String,
    pub(crate) expires_at: String,
    pub(crate) days_left: u64,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct NodeRow {
    pub(crate) name: String,
    pub(crate) ready: bool,
    pub(crate) schedulable: bool,
    pub(crate) version: Option<String>,
    /// Why it is not ready.
    pub(crate) message: Option<String>,
    /// Those that are a problem, other than Ready.
    pub(crate) conditions: Vec<NodeCondition>,
    /// What is worth knowing, and no problem.
    pub(crate) note: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct NodeCondition {
    pub(crate) r#type: String,
    pub(crate) message: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct AddonRow {
    pub(crate) name: String,
    /// `Addon`, `HelmChart` or `Deployment`.
    pub(crate) kind: &'static str,
    pub(crate) state: AddonState,
    pub(crate) message: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AddonState {
    Ready,
    Pending,
    Failed,
}
