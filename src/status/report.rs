//! The result of `skiff status`. Its JSON form is a released format: fields may be added, but not changed.

use serde::{Serialize, Serializer};
use skiff_control_plane::supervisor::Role;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) health: Health,
    pub(super) problems: Vec<Problem>,
    pub(super) local: LocalRow,
    pub(super) datastore: Option<Datastore>,
    pub(super) servers: Vec<ServerRow>,
    /// The newest that can be restored.
    pub(super) snapshot: Option<Snapshot>,
    /// The one that expires first.
    pub(super) certificate: Option<Certificate>,
    /// `None` if no API server told.
    pub(super) nodes: Option<Vec<NodeRow>>,
    pub(super) addons: Option<Vec<AddonRow>>,
    /// How many more servers may fail.
    pub(super) failure_tolerance: Option<usize>,
    pub(super) leaders: Option<Vec<LeaderRow>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Health {
    Healthy,
    /// It serves, but has problems.
    Degraded,
    /// No server is ready.
    Unavailable,
}

/// What a problem is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Area {
    Servers,
    Datastore,
    Snapshots,
    Certificates,
    Nodes,
    Addons,
}

impl Area {
    pub(super) const ALL: [Area; 6] =
        [Area::Servers, Area::Datastore, Area::Snapshots, Area::Certificates, Area::Nodes, Area::Addons];

    pub(super) fn name(self) -> &'static str {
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
pub(super) struct Problem {
    pub(super) area: Area,
    /// Of the server, node, add-on, Lease or virtual address.
    pub(super) name: Option<String>,
    pub(super) message: String,
    /// What to do, unless the message says it.
    pub(super) remedy: Option<String>,
}

/// A Lease or a virtual address, which one server must hold.
#[derive(Debug, Serialize)]
pub(super) struct LeaderRow {
    pub(super) kind: String,
    pub(super) name: String,
    pub(super) holders: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct LocalRow {
    /// `server` or `agent`.
    pub(super) role: &'static str,
    pub(super) name: String,
    pub(super) running: bool,
    /// Of this binary.
    pub(super) version: &'static str,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Datastore {
    pub(super) kind: String,
    pub(super) endpoint: Option<String>,
    pub(super) leader: Option<String>,
    pub(super) revision: i64,
    pub(super) size_bytes: u64,
    /// The number of voting members of the embedded etcd.
    pub(super) voters: Option<usize>,
    /// Whether it answers linearizable reads.
    pub(super) quorum: bool,
    pub(super) alarms: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct ServerRow {
    pub(super) name: String,
    pub(super) url: String,
    pub(super) state: ServerState,
    pub(super) version: Option<String>,
    pub(super) role: Role,
    pub(super) leader: bool,
    pub(super) learner: bool,
    /// In revisions, behind the server that has the newest.
    pub(super) lag: Option<i64>,
    pub(super) error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum ServerState {
    Ready,
    NotReady,
    Down,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Snapshot {
    pub(super) name: String,
    pub(super) node: String,
    pub(super) location: String,
    pub(super) created_at: String,
    pub(super) age_seconds: Option<u64>,
    pub(super) size_bytes: Option<u64>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Certificate {
    pub(super) host: String,
    pub(super) file: String,
    pub(super) expires_at: String,
    pub(super) days_left: u64,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct NodeRow {
    pub(super) name: String,
    pub(super) ready: bool,
    pub(super) schedulable: bool,
    pub(super) version: Option<String>,
    /// Why it is not ready.
    pub(super) message: Option<String>,
    /// Those that are a problem, other than Ready.
    pub(super) conditions: Vec<NodeCondition>,
    /// What is worth knowing, and no problem.
    pub(super) note: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct NodeCondition {
    pub(super) r#type: String,
    pub(super) message: Option<String>,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct AddonRow {
    pub(super) name: String,
    /// `Addon`, `HelmChart` or `Deployment`.
    pub(super) kind: &'static str,
    pub(super) state: AddonState,
    pub(super) message: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AddonState {
    Ready,
    Pending,
    Failed,
}
