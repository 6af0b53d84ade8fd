//! The flags of `skiff node`, `skiff token`, `skiff certificate` and `skiff secrets-encrypt`.

use super::flag::{Flag, Group, Kind, Table, off, on};
use super::server::CONFIG_FILE;

use Group::{Cluster, Logging, Server};
use Kind::{Bool, Choice, Duration, Int, List, Text};

/// The flags of `skiff node`.
pub(crate) static NODE: Table = Table { command: "skiff node", prefix: "SKIFF_", flags: NODE_FLAGS };

/// The flags of `skiff token`.
pub(crate) static TOKEN: Table = Table { command: "skiff token", prefix: "SKIFF_", flags: TOKEN_FLAGS };

/// The flags of `skiff secrets-encrypt`.
pub(crate) static SECRETS_ENCRYPT: Table =
    Table { command: "skiff secrets-encrypt", prefix: "SKIFF_", flags: SECRETS_ENCRYPT_FLAGS };

/// The flags of `skiff certificate`.
pub(crate) static CERTIFICATE: Table =
    Table { command: "skiff certificate", prefix: "SKIFF_", flags: CERTIFICATE_FLAGS };

/// The flags of `skiff certificate rotate-ca`.
pub(crate) static ROTATE_CA: Table =
    Table { command: "skiff certificate rotate-ca", prefix: "SKIFF_", flags: ROTATE_CA_FLAGS };

const NO_LOG: &str = "this command writes no log";

pub(super) const CONFIG: Flag =
    on(Logging, "config", Text, CONFIG_FILE, "YAML config file, from which only data-dir is read.")
        .or(&["c", "config-file"]);
pub(super) const DEBUG: Flag = off("debug", Bool, "false", NO_LOG);
pub(super) const DATA_DIR: Flag =
    on(Cluster, "data-dir", Text, "/var/lib/skiff", "The server's data directory.").or(&["d"]);
pub(super) const SERVER: Flag =
    on(Server, "server", Text, "https://127.0.0.1:6443", "URL of the server to connect to.")
        .or(&["s", "url"]);
pub(super) const TOKEN_OF_SERVERS: Flag =
    on(Cluster, "token", Text, "", "Server token. Defaults to the contents of <data-dir>/server/token.")
        .or(&["t"]);

#[rustfmt::skip] // one line a flag reads better than eight
const NODE_FLAGS: &[Flag] = &[
    CONFIG,
    DEBUG,
    DATA_DIR,
    SERVER,
    TOKEN_OF_SERVERS,
    on(Cluster, "output", Choice(&["text", "json"]), "text", "For list: output format.").or(&["o"]),
];

#[rustfmt::skip] // one line a flag reads better than eight
const TOKEN_FLAGS: &[Flag] = &[
    CONFIG,
    DEBUG,
    DATA_DIR,
    SERVER,
    TOKEN_OF_SERVERS,
    on(Cluster, "new-token", Text, "", "For rotate: the new server token. Generated if unset."),
    on(Cluster, "ttl", Duration, "24h0m0s", "For create: token lifetime; 0 never expires."),
    on(Cluster, "usages", List, "", "For create: allowed usages, authentication and signing. Defaults to both."),
    on(Cluster, "groups", List, "", "For create: extra groups that the token authenticates as."),
    on(Cluster, "description", Text, "", "For create: description of the token's purpose."),
    on(Cluster, "output", Choice(&["text", "json", "yaml"]), "text", "For list: output format.").or(&["o"]),
    off("kubeconfig", Text, "", "the server is chosen with --server, and called with the server token"),
];

#[rustfmt::skip] // one line a flag reads better than eight
const SECRETS_ENCRYPT_FLAGS: &[Flag] = &[
    CONFIG,
    DEBUG,
    DATA_DIR,
    SERVER,
    TOKEN_OF_SERVERS,
    on(Cluster, "force", Bool, "false", "Run a stage out of order, or although a server does not have the current keys.").or(&["f"]),
    on(Cluster, "skip", Bool, "false", "For reencrypt: skip re-encryption and keep all keys."),
    on(Cluster, "output", Choice(&["text", "json"]), "text", "For status: output format.").or(&["o"]),
];

#[rustfmt::skip] // one line a flag reads better than eight
const CERTIFICATE_FLAGS: &[Flag] = &[
    CONFIG,
    DEBUG,
    DATA_DIR,
    on(Cluster, "output", Choice(&["text", "table", "json", "yaml"]), "text", "For check: output format.").or(&["o"]),
    on(Cluster, "service", List, "", "For check and rotate: only these services, such as admin, api-server, etcd, kubelet, scheduler, supervisor. Defaults to all.").or(&["s"]),
    on(Cluster, "days", Int, "0", "For check: fail if a certificate expires within this many days."),
    on(Cluster, "certificate-lifetime", Duration, "8760h0m0s", "For rotate: validity period of the new certificates."),
    off("log", Text, "", NO_LOG).or(&["l"]),
    off("alsologtostderr", Bool, "false", NO_LOG),
];

#[rustfmt::skip] // one line a flag reads better than eight
const ROTATE_CA_FLAGS: &[Flag] = &[
    CONFIG,
    DEBUG,
    DATA_DIR,
    SERVER,
    TOKEN_OF_SERVERS,
    on(Cluster, "path", Text, "", "Directory with the new CAs in tls/, laid out like a server's server/tls: each with its key, and with its chain in the certificate file. CAs that are absent stay unchanged. If unset, all CAs are regenerated."),
    on(Cluster, "force", Bool, "false", "Proceed even if servers or agents would lose access."),
    on(Cluster, "drop-old", Bool, "false", "Stop trusting the old CAs, once all servers and agents use the new ones."),
];
