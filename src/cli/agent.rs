//! The flags of `skiff agent`: K3s's, with K3s's defaults. What waits for parts that are
//! not built yet is accepted without effect.

use super::flag::{Flag, Group, Kind, Table};
use super::node;
use super::server::CONFIG_FILE;
use super::table::{off, on};

use Group::{Cluster, Logging, Node};
use Kind::{Bool, Int, List, Text};

/// The flags of `skiff agent`.
pub(crate) static AGENT: Table = Table { command: "skiff agent", prefix: "SKIFF_", flags: &FLAGS };

static FLAGS: [Flag; OWN.len() + node::FLAGS.len()] = node::after(OWN);

#[rustfmt::skip] // one line a flag reads better than eight
const OWN: &[Flag] = &[
    on(Logging, "config", Text, CONFIG_FILE, "YAML file with settings, and beside it the folder <file>.d with more of them, read in the order of their names.")
        .or(&["c", "config-file"]),
    on(Logging, "debug", Bool, "false", "Log more."),
    on(Logging, "v", Int, "0", "Verbosity; from 4 on as --debug."),
    on(Logging, "log", Text, "", "File to write the log to, instead of stderr.").or(&["l"]),
    on(Logging, "alsologtostderr", Bool, "false", "With --log: write to stderr too."),
    off("vmodule", Text, "", "verbosity is not set by source file"),

    on(Cluster, "server", Text, "", "URL of a server of the cluster; the others are learned from it.").or(&["s", "url"]),
    on(Cluster, "token", Text, "", "Secret to join with. Better in a file: arguments can be seen by others.").or(&["t"]),
    on(Cluster, "token-file", Text, "", "File with that secret."),
    on(Cluster, "data-dir", Text, "/var/lib/skiff", "Folder of everything that is kept. With the default one the node's password and id are in /etc/skiff/node, with another in the folder node below it.").or(&["d"]),
    on(Cluster, "lb-server-port", Int, "6444", "Port on 127.0.0.1 that leads to whichever server is well."),

    on(Node, "node-name", Text, "", "Name of this node, in lower case; the host's if not given."),
    on(Node, "with-node-id", Bool, "false", "Append a fixed random id to the node's name."),
    on(Node, "node-ip", List, "", "Addresses of this node; the one towards the server if not given."),
    on(Node, "bind-address", Text, "0.0.0.0", "Address that the kubelet listens on. Servers reach it through the tunnel, so 127.0.0.1 is enough for them."),
    off("rootless", Bool, "false", "running pods needs root"),
];
