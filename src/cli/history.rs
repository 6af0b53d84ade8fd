//! The flags of `skiff history`.

use super::flag::{Flag, Group, Kind, Table, on};
use super::upkeep::{CONFIG, DATA_DIR, DEBUG, SERVER, TOKEN_OF_SERVERS};

use Group::{Cluster, Server};
use Kind::{Bool, Choice, Duration, Int, Text};

/// The flags of `skiff history`.
pub(crate) static HISTORY: Table = Table { command: "skiff history", prefix: "SKIFF_", flags: FLAGS };

#[rustfmt::skip] // one line a flag reads better than eight
const FLAGS: &[Flag] = &[
    CONFIG,
    DEBUG,
    DATA_DIR,
    SERVER,
    TOKEN_OF_SERVERS,
    on(Server, "kubeconfig", Text, "", "For restore: the kubeconfig to write with. Defaults to the server's admin kubeconfig."),
    on(Cluster, "namespace", Text, "", "Namespace of the objects. Defaults to default if a kind is given.").or(&["n"]),
    on(Cluster, "all-namespaces", Bool, "false", "Select objects in all namespaces.").or(&["A"]),
    on(Cluster, "output", Choice(&["text", "table", "json"]), "text", "Output format.").or(&["o"]),
    on(Cluster, "diff", Bool, "false", "Show each change as a diff of the object's YAML."),
    on(Cluster, "show-secrets", Bool, "false", "Show the values of Secrets."),
    on(Cluster, "since", Duration, "0s", "List only changes that are newer than this; 0 for any age."),
    on(Cluster, "limit", Int, "200", "List at most this many changes, the newest."),
    on(Cluster, "all", Bool, "false", "Also list leases, events and changes of status."),
    on(Cluster, "to-time", Text, "", "For restore: the state at this time (RFC 3339)."),
    on(Cluster, "to-revision", Int, "0", "For restore: the state at this revision."),
    on(Cluster, "snapshot", Text, "", "For restore: the state in this snapshot."),
    on(Cluster, "dry-run", Bool, "false", "For restore: print the plan, and change nothing."),
    on(Cluster, "yes", Bool, "false", "For restore: do not ask for confirmation.").or(&["y"]),
];
