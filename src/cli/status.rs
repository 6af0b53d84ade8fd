//! The flags of `skiff status`.

use super::flag::{Flag, Group, Kind, Table, on};
use super::upkeep::{CONFIG, DEBUG};

use Group::{Cluster, Server};
use Kind::{Choice, Duration, List, Text};

/// The flags of `skiff status`.
pub(crate) static STATUS: Table = Table { command: "skiff status", prefix: "SKIFF_", flags: FLAGS };

#[rustfmt::skip] // one line a flag reads better than eight
const FLAGS: &[Flag] = &[
    on(Server, "server", Text, "", "URL of a server to ask, besides those that this host knows.").or(&["s", "url"]),
    on(Server, "timeout", Duration, "5s", "How long to wait for each response."),
    on(Cluster, "data-dir", Text, "/var/lib/skiff", "Data directory of this host's server or agent.").or(&["d"]),
    on(Cluster, "output", Choice(&["text", "json"]), "text", "Output format.").or(&["o"]),
    on(Cluster, "check", List, "", "Report problems only in these areas: servers, datastore, snapshots, certificates, nodes, addons. Defaults to all."),
    on(Cluster, "ignore", List, "", "Report no problems of the servers, nodes and add-ons with these names."),
    on(Cluster, "max-snapshot-age", Duration, "0s", "Report a problem unless there is a snapshot newer than this; 0 disables."),
    CONFIG,
    DEBUG,
];
