//! Snapshot flags: K3s's, with K3s's defaults, plus our own. `skiff server` and `skiff
//! etcd-snapshot` share the storage flags; the latter also accepts K3s's shorter names.

use super::flag::{Flag, Group, Kind, Table, off, on};
use super::server::CONFIG_FILE;

use Group::{Cluster, Logging, Server, Snapshots};
use Kind::{Bool, Choice, Duration, Int, List, Text};

/// The flags of `skiff etcd-snapshot`.
pub(crate) static ETCD_SNAPSHOT: Table =
    Table { command: "skiff etcd-snapshot", prefix: "SKIFF_", flags: FLAGS };

/// Values of `--etcd-snapshot-compression`.
const COMPRESSIONS: &[&str] = &["none", "zip", "zstd"];

const fn flag(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    on(Snapshots, name, kind, default, help)
}

// When snapshots are taken, and how many are kept.
#[rustfmt::skip] // one line a flag reads better than eight
mod schedule {
    use super::{Bool, Duration, Flag, Int, Text, flag};

    pub(in crate::cli) const DISABLE: Flag = flag("etcd-disable-snapshots", Bool, "false", "Disable scheduled snapshots; skiff etcd-snapshot save still works.");
    pub(in crate::cli) const NAME: Flag = flag("etcd-snapshot-name", Text, "etcd-snapshot", "Name prefix of scheduled snapshots; the node name and a timestamp are appended.");
    pub(in crate::cli) const SCHEDULE: Flag = flag("etcd-snapshot-schedule-cron", Text, "0 */12 * * *", "Snapshot schedule: a five-field cron expression in the host's time zone, or @hourly, @daily, @weekly, @monthly, @every 30m. Prefix CRON_TZ=Europe/Berlin to select another time zone.");
    pub(in crate::cli) const RETENTION: Flag = flag("etcd-snapshot-retention", Int, "5", "Number of this server's scheduled snapshots to retain locally; the oldest are deleted first. 0 retains all.");
    pub(in crate::cli) const ARCHIVE: Flag = flag("etcd-snapshot-archive-interval", Duration, "0s", "Archive changes at this interval, for point-in-time restore to any revision or time. 0 disables.");
    pub(in crate::cli) const RECONCILE: Flag = flag("etcd-snapshot-reconcile-interval", Duration, "10m", "Interval for reconciling the cluster-wide snapshot list with the snapshot directory and S3.");
    pub(in crate::cli) const S3_RETENTION: Flag = flag("etcd-s3-retention", Int, "5", "Number of this server's scheduled snapshots to retain in S3. If unset, --etcd-snapshot-retention, but at least 5. 0 retains all.");
}

// Storage, compression and encryption.
#[rustfmt::skip]
mod storage {
    use super::{Bool, COMPRESSIONS, Choice, Duration, Flag, List, Text, flag};

    pub(in crate::cli) const DIR: Flag = flag("etcd-snapshot-dir", Text, "", "Snapshot directory. Defaults to <data-dir>/server/db/snapshots.");
    pub(in crate::cli) const COMPRESS: Flag = flag("etcd-snapshot-compress", Bool, "false", "Compress snapshots with zip, as K3s does; same as --etcd-snapshot-compression=zip.");
    pub(in crate::cli) const COMPRESSION: Flag = flag("etcd-snapshot-compression", Choice(COMPRESSIONS), "none", "Snapshot compression. etcd's tools read only uncompressed snapshots; K3s also reads zip.");
    pub(in crate::cli) const KEY_FILE: Flag = flag("etcd-snapshot-key-file", List, "", "Key file for snapshot encryption; generate one with openssl rand -base64 32. With several, the first encrypts and the others decrypt older snapshots. Back the keys up: a snapshot cannot be restored without its key.");
    pub(in crate::cli) const S3: Flag = flag("etcd-s3", Bool, "false", "Also upload snapshots to S3.");
    pub(in crate::cli) const S3_ENDPOINT: Flag = flag("etcd-s3-endpoint", Text, "s3.amazonaws.com", "S3 endpoint, as host or host:port.");
    pub(in crate::cli) const S3_ENDPOINT_CA: Flag = flag("etcd-s3-endpoint-ca", Text, "", "CA bundle (PEM) for the S3 endpoint, used instead of the system CAs.");
    pub(in crate::cli) const S3_SKIP_VERIFY: Flag = flag("etcd-s3-skip-ssl-verify", Bool, "false", "Skip verification of the S3 endpoint's TLS certificate. A man in the middle can then read and modify snapshots.");
    pub(in crate::cli) const S3_ACCESS_KEY: Flag = flag("etcd-s3-access-key", Text, "", "S3 access key. Defaults to AWS_ACCESS_KEY_ID, then ~/.aws/credentials (AWS_SHARED_CREDENTIALS_FILE, AWS_PROFILE), then the instance's IAM role.").variable("AWS_ACCESS_KEY_ID");
    pub(in crate::cli) const S3_SECRET_KEY: Flag = flag("etcd-s3-secret-key", Text, "", "S3 secret key. Defaults to AWS_SECRET_ACCESS_KEY. Prefer that variable or the config file: other users can see command-line arguments.").variable("AWS_SECRET_ACCESS_KEY");
    pub(in crate::cli) const S3_SESSION_TOKEN: Flag = flag("etcd-s3-session-token", Text, "", "S3 session token for temporary credentials. Defaults to AWS_SESSION_TOKEN.").variable("AWS_SESSION_TOKEN");
    pub(in crate::cli) const S3_BUCKET: Flag = flag("etcd-s3-bucket", Text, "", "S3 bucket name.");
    pub(in crate::cli) const S3_LOOKUP: Flag = flag("etcd-s3-bucket-lookup-type", Choice(&["", "auto", "dns", "path"]), "", "S3 addressing style: virtual-hosted (dns) or path. Detected if unset.");
    pub(in crate::cli) const S3_REGION: Flag = flag("etcd-s3-region", Text, "us-east-1", "S3 region.");
    pub(in crate::cli) const S3_FOLDER: Flag = flag("etcd-s3-folder", Text, "", "Folder (key prefix) in the S3 bucket.");
    pub(in crate::cli) const S3_PROXY: Flag = flag("etcd-s3-proxy", Text, "", "Proxy URL for S3, or none. Defaults to the proxy environment variables.");
    pub(in crate::cli) const S3_INSECURE: Flag = flag("etcd-s3-insecure", Bool, "false", "Connect to S3 without TLS.");
    pub(in crate::cli) const S3_TIMEOUT: Flag = flag("etcd-s3-timeout", Duration, "5m", "S3 request timeout.");
    pub(in crate::cli) const S3_CONFIG_SECRET: Flag = flag("etcd-s3-config-secret", Text, "", "Name of a Secret in kube-system with the S3 configuration, read at each use. Needs --etcd-s3, and is ignored if another S3 flag than --etcd-s3-retention is set. Not for a restore.");
}

pub(super) use schedule::*;
pub(super) use storage::*;

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    on(Cluster, "data-dir", Text, "/var/lib/skiff", "The server's data directory.").or(&["d"]),
    // Not "server" and "token": in the config file those name the server that this one joined.
    on(Cluster, "etcd-token", Text, "", "Server token. Defaults to the contents of <data-dir>/server/token.").or(&["t"]),
    on(Server, "etcd-server", Text, "https://127.0.0.1:6443", "URL of the server to connect to.").or(&["s"]),

    flag("name", Text, "on-demand", "Snapshot name prefix. save appends the node name and a timestamp; prune selects snapshots by it."),
    RETENTION.or(&["snapshot-retention"]),
    DIR.or(&["dir"]),
    COMPRESS.or(&["snapshot-compress"]),
    COMPRESSION.or(&["snapshot-compression"]),
    KEY_FILE.or(&["snapshot-key-file"]),
    flag("output", Choice(&["text", "table", "json", "yaml", "wide", "name"]), "text", "Output format; wide and name are only for get.").or(&["o"]),
    flag("namespace", Text, "", "For get: namespace of the objects. Defaults to default if a kind is given.").or(&["n"]),
    flag("all-namespaces", Bool, "false", "For get: select objects in all namespaces.").or(&["A"]),
    flag("show-secrets", Bool, "false", "For get: show the values of Secrets."),
    flag("encryption-provider-config", Text, "", "For get: the EncryptionConfiguration file that the API server had, if any."),
    S3.or(&["s3"]),
    S3_ENDPOINT.or(&["s3-endpoint"]),
    S3_ENDPOINT_CA.or(&["s3-endpoint-ca"]),
    S3_SKIP_VERIFY.or(&["s3-skip-ssl-verify"]),
    S3_ACCESS_KEY.or(&["s3-access-key"]),
    S3_SECRET_KEY.or(&["s3-secret-key"]),
    S3_SESSION_TOKEN.or(&["s3-session-token"]),
    S3_BUCKET.or(&["s3-bucket"]),
    S3_LOOKUP.or(&["s3-bucket-lookup-type"]),
    S3_REGION.or(&["s3-region"]),
    S3_FOLDER.or(&["s3-folder"]),
    S3_PROXY.or(&["s3-proxy"]),
    S3_INSECURE.or(&["s3-insecure"]),
    S3_TIMEOUT.or(&["s3-timeout"]),
    S3_RETENTION.or(&["s3-retention"]),
    S3_CONFIG_SECRET.or(&["s3-config-secret"]),

    on(Logging, "config", Text, CONFIG_FILE, "The server's YAML config file. Drop-in files in <file>.d are read too.").or(&["c", "config-file"]),
    off("node-name", Text, "", "the server uses its own node name"),
    off("debug", Bool, "false", "the operation is logged by the server"),
    off("log", Text, "", "the operation is logged by the server").or(&["l"]),
    off("alsologtostderr", Bool, "false", "the operation is logged by the server"),
];
