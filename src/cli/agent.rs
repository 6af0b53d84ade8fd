//! The flags of `skiff agent`, with K3s's names and defaults. Flags of unimplemented features are accepted
//! without effect.

use super::flag::{Flag, Group, Kind, Table, off, on};
use super::node;
use super::server::CONFIG_FILE;

use Group::{Cluster, Logging, Node};
use Kind::{Bool, Int, List, Text};

/// The flags of `skiff agent`.
pub(crate) static AGENT: Table = Table { command: "skiff agent", prefix: "SKIFF_", flags: &FLAGS };

static FLAGS: [Flag; OWN.len() + node::FLAGS.len()] = node::after(OWN);

#[rustfmt::skip] // one line a flag reads better than eight
const OWN: &[Flag] = &[
    on(Logging, "config", Text, CONFIG_FILE, "YAML config file. Drop-in files in <file>.d are read after it, in name order.")
        .or(&["c", "config-file"]),
    on(Logging, "debug", Bool, "false", "Enable debug logging."),
    on(Logging, "v", Int, "0", "Log verbosity; 4 or higher is the same as --debug."),
    on(Logging, "log", Text, "", "Log to this file instead of stderr.").or(&["l"]),
    on(Logging, "alsologtostderr", Bool, "false", "With --log, also log to stderr."),
    off("vmodule", Text, "", "per-file log verbosity is not supported"),

    on(Cluster, "server", Text, "", "URL of a server to join; the other servers are discovered from it.").or(&["s", "url"]),
    on(Cluster, "token", Text, "", "Token for joining the cluster. Prefer --token-file: other users can see command-line arguments.").or(&["t"]),
    on(Cluster, "token-file", Text, "", "File containing the token."),
    on(Cluster, "data-dir", Text, "/var/lib/skiff", "Data directory. The node password and ID are stored in /etc/skiff/node with the default directory, otherwise in <data-dir>/node.").or(&["d"]),
    on(Cluster, "lb-server-port", Int, "6444", "Port on 127.0.0.1 of the client-side load balancer, which forwards to a healthy server."),

    on(Node, "node-name", Text, "", "Node name, in lower case. Defaults to the hostname."),
    on(Node, "with-node-id", Bool, "false", "Append a persistent random ID to the node name."),
    on(Node, "node-ip", List, "", "IP addresses of this node. Defaults to the source address of the route to the server.").or(&["i"]),
    on(Node, "bind-address", Text, "0.0.0.0", "Address the kubelet listens on. Servers connect through the agent tunnel, so 127.0.0.1 is enough for them."),
    off("rootless", Bool, "false", "running pods requires root"),
];
