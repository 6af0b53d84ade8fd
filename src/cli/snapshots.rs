//! The flags of snapshots: K3s's, with K3s's defaults, and ours beside them. `skiff server`
//! and `skiff etcd-snapshot` share those that say where snapshots are; the command knows
//! them by K3s's shorter names too.

use super::flag::{Flag, Group, Kind, Table};
use super::server::{CONFIG_FILE, no};
use super::table::{off, on};

use Group::{Cluster, Logging, Server, Snapshots};
use Kind::{Bool, Choice, Duration, Int, List, Text};

/// The flags of `skiff etcd-snapshot`.
pub(crate) static ETCD_SNAPSHOT: Table =
    Table { command: "skiff etcd-snapshot", prefix: "SKIFF_", flags: FLAGS };

/// What `--etcd-snapshot-compression` can be.
const COMPRESSIONS: &[&str] = &["none", "zip", "zstd"];

const fn flag(name: &'static str, kind: Kind, default: &'static str, help: &'static str) -> Flag {
    on(Snapshots, name, kind, default, help)
}

// When snapshots are taken, and how many are kept.
#[rustfmt::skip] // one line a flag reads better than eight
mod when {
    use super::{Bool, Duration, Flag, Int, Text, flag};

    pub(in crate::cli) const DISABLE: Flag = flag("etcd-disable-snapshots", Bool, "false", "Take no snapshots on a schedule; skiff etcd-snapshot save still does.");
    pub(in crate::cli) const NAME: Flag = flag("etcd-snapshot-name", Text, "etcd-snapshot", "What the names of scheduled snapshots begin with; the node's name and the time follow.");
    pub(in crate::cli) const SCHEDULE: Flag = flag("etcd-snapshot-schedule-cron", Text, "0 */12 * * *", "When to take them: the five fields of cron in the machine's time zone, or @hourly, @daily, @weekly, @monthly, @every 30m. CRON_TZ=Europe/Berlin in front names another zone.");
    pub(in crate::cli) const RETENTION: Flag = flag("etcd-snapshot-retention", Int, "5", "Scheduled snapshots of this server to keep in the folder; the oldest go first. 0 for all.");
    pub(in crate::cli) const ARCHIVE: Flag = flag("etcd-snapshot-archive-interval", Duration, "0s", "Keep every change too, written so often while something changes: a restore can then go to any revision or moment. 0 for off.");
    pub(in crate::cli) const RECONCILE: Flag = flag("etcd-snapshot-reconcile-interval", Duration, "10m", "How often to compare the list of snapshots that all servers share with what is there.");
    pub(in crate::cli) const S3_RETENTION: Flag = flag("etcd-s3-retention", Int, "5", "Scheduled snapshots of this server to keep in the bucket; if not given, as many as --etcd-snapshot-retention, and at least 5. 0 for all.");
}

// Where they are, and what they are wrapped in.
#[rustfmt::skip]
mod places {
    use super::{Bool, COMPRESSIONS, Choice, Duration, Flag, List, Text, flag, no};

    pub(in crate::cli) const DIR: Flag = flag("etcd-snapshot-dir", Text, "", "Folder of snapshots; server/db/snapshots in the data folder if not given.");
    pub(in crate::cli) const COMPRESS: Flag = flag("etcd-snapshot-compress", Bool, "false", "Compress snapshots: --etcd-snapshot-compression=zip, as K3s does.");
    pub(in crate::cli) const COMPRESSION: Flag = flag("etcd-snapshot-compression", Choice(COMPRESSIONS), "none", "How to compress snapshots; etcd's tools read those that are not, K3s those in zip too.");
    pub(in crate::cli) const KEY_FILE: Flag = flag("etcd-snapshot-key-file", List, "", "File with a key to encrypt snapshots with; openssl rand -base64 32 makes one. Of several the first one encrypts, the others open older snapshots. Keep copies elsewhere: without its key a snapshot is lost.");
    pub(in crate::cli) const S3: Flag = flag("etcd-s3", Bool, "false", "Keep snapshots in a bucket of S3 too.");
    pub(in crate::cli) const S3_ENDPOINT: Flag = flag("etcd-s3-endpoint", Text, "s3.amazonaws.com", "Where S3 is: host, or host:port.");
    pub(in crate::cli) const S3_ENDPOINT_CA: Flag = flag("etcd-s3-endpoint-ca", Text, "", "Authorities (PEM) of its certificate, in place of the system's.");
    pub(in crate::cli) const S3_SKIP_VERIFY: Flag = flag("etcd-s3-skip-ssl-verify", Bool, "false", "Do not check its certificate. Whoever is between can read and change snapshots.");
    pub(in crate::cli) const S3_ACCESS_KEY: Flag = flag("etcd-s3-access-key", Text, "", "Access key; if not given AWS_ACCESS_KEY_ID, then ~/.aws/credentials (AWS_SHARED_CREDENTIALS_FILE, AWS_PROFILE), then the machine's IAM role.").variable("AWS_ACCESS_KEY_ID");
    pub(in crate::cli) const S3_SECRET_KEY: Flag = flag("etcd-s3-secret-key", Text, "", "Its secret; AWS_SECRET_ACCESS_KEY if not given. Better there or in a file: arguments can be seen by others.").variable("AWS_SECRET_ACCESS_KEY");
    pub(in crate::cli) const S3_SESSION_TOKEN: Flag = flag("etcd-s3-session-token", Text, "", "Token of a temporary access key; AWS_SESSION_TOKEN if not given.").variable("AWS_SESSION_TOKEN");
    pub(in crate::cli) const S3_BUCKET: Flag = flag("etcd-s3-bucket", Text, "", "The bucket's name.");
    pub(in crate::cli) const S3_LOOKUP: Flag = flag("etcd-s3-bucket-lookup-type", Choice(&["", "auto", "dns", "path"]), "", "Whether the bucket stands in the host's name (dns) or in the path; found out if not given.");
    pub(in crate::cli) const S3_REGION: Flag = flag("etcd-s3-region", Text, "us-east-1", "Region of the bucket.");
    pub(in crate::cli) const S3_FOLDER: Flag = flag("etcd-s3-folder", Text, "", "Folder in the bucket.");
    pub(in crate::cli) const S3_PROXY: Flag = flag("etcd-s3-proxy", Text, "", "URL of a proxy to S3, or none; that of the environment if not given.");
    pub(in crate::cli) const S3_INSECURE: Flag = flag("etcd-s3-insecure", Bool, "false", "Talk to S3 without TLS.");
    pub(in crate::cli) const S3_TIMEOUT: Flag = flag("etcd-s3-timeout", Duration, "5m", "How long S3 may take for a request.");
    pub(in crate::cli) const S3_CONFIG_SECRET: Flag = no("etcd-s3-config-secret", Text, "", "there is no API server yet that would keep the Secret; write the other settings of S3 into the config file, or into a file of their own in the folder beside it (mode 0600)");
}

pub(super) use places::*;
pub(super) use when::*;

#[rustfmt::skip]
const FLAGS: &[Flag] = &[
    on(Cluster, "data-dir", Text, "/var/lib/skiff", "Folder of the server's data.").or(&["d"]),
    // Not "server" and "token": those of the config file say whom this server joined.
    on(Cluster, "etcd-token", Text, "", "The servers' token; the one in server/token of the data folder if not given.").or(&["t"]),
    on(Server, "etcd-server", Text, "https://127.0.0.1:6443", "The server to ask.").or(&["s"]),

    flag("name", Text, "on-demand", "With save: what the snapshot's name begins with; the node's name and the time follow. With prune: which snapshots to thin out."),
    RETENTION.or(&["snapshot-retention"]),
    DIR.or(&["dir"]),
    COMPRESS.or(&["snapshot-compress"]),
    COMPRESSION.or(&["snapshot-compression"]),
    KEY_FILE.or(&["snapshot-key-file"]),
    flag("output", Choice(&["text", "table", "json", "yaml"]), "text", "The form of what is told.").or(&["o"]),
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

    on(Logging, "config", Text, CONFIG_FILE, "YAML file with settings, the same as the server's; the folder <file>.d beside it too.").or(&["c", "config-file"]),
    off("node-name", Text, "", "the server knows its name"),
    off("debug", Bool, "false", "the server logs what it does"),
    off("log", Text, "", "the server logs what it does").or(&["l"]),
    off("alsologtostderr", Bool, "false", "the server logs what it does"),
];
