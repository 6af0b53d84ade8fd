//! The flags of `skiff kine`: kine's, with kine's defaults, and a few more.

use super::flag::{Flag, Group, Kind, Table, off, on};

use Group::{Database, Limits, Logging, Security, Server};
use Kind::{Bool, Choice, Duration, Int, Text};

const NO_T4: &str = "the t4 (S3) driver is not supported";

/// The flags of `skiff kine`.
pub(crate) static KINE: Table = Table { command: "skiff kine", prefix: "KINE_", flags: FLAGS };

#[rustfmt::skip] // one line a flag reads better than eight
const FLAGS: &[Flag] = &[
    on(Server, "listen-address", Text, "0.0.0.0:2379", "Address to listen on for clients: host:port, or unix://path for a socket that only this user can access."),
    on(Server, "watch-progress-notify-interval", Duration, "5s", "Interval between progress notifications to idle watchers that requested them."),

    on(Database, "endpoint", Text, "", "Datastore URL: sqlite://path, postgres://user:pw@host:port/db or mysql://user:pw@tcp(host:port)/db. Defaults to SQLite at ./db/state.db."),
    on(Database, "ca-file", Text, "", "CA bundle (PEM) for verifying the database's certificate."),
    on(Database, "cert-file", Text, "", "Client certificate (PEM) for the database."),
    on(Database, "key-file", Text, "", "Private key (PEM) for that certificate."),
    on(Database, "skip-verify", Bool, "false", "Skip verification of the database's TLS certificate."),
    on(Database, "schema-migration", Text, "", "Migrate the table of an older kine instead of refusing it: true, or kine's number of the first migration to run."),
    on(Database, "replica-dir", Text, "", "Directory for this server's replica of the data, which is otherwise held in memory. Its replica subdirectory is reused after a clean stop, and records the last commit seen."),
    on(Database, "datastore-stop-on-lost-commits", Bool, "false", "Stop serving until restarted when a failover of the SQL database has lost commits, instead of continuing without them."),
    on(Database, "datastore-max-idle-connections", Int, "20", "Maximum number of idle database connections; 0 uses the default, a negative value keeps none."),
    on(Database, "datastore-max-open-connections", Int, "0", "Maximum number of open database connections, at least 8; 0 or less chooses automatically."),
    on(Database, "datastore-connection-max-lifetime", Duration, "0s", "Maximum lifetime of a database connection; 0 for no limit."),
    on(Database, "datastore-connection-max-idle-time", Duration, "2m0s", "Maximum idle time of a database connection; 0 for no limit.")
        .or(&["datastore-connection-max-idle-lifetime"]),
    on(Database, "slow-sql-threshold", Duration, "1s", "Log SQL statements slower than this; 0 disables."),
    on(Database, "slow-sql-warning-threshold", Duration, "5s", "Log SQL statements slower than this as warnings; 0 disables."),

    on(Limits, "compact-interval", Duration, "0s", "Interval between automatic compactions; 0 leaves compaction to clients such as the Kubernetes API server."),
    on(Limits, "compact-interval-jitter", Int, "0", "Jitter of the compaction interval in percent, below 100, so that servers do not all compact at once."),
    on(Limits, "compact-min-retain", Int, "1000", "Minimum number of revisions that automatic compaction retains."),
    on(Limits, "compact-batch-size", Int, "1000", "Number of revisions per compaction batch; at least 100."),

    on(Security, "server-cert-file", Text, "", "Server certificate (PEM) for the client port."),
    on(Security, "server-key-file", Text, "", "Private key (PEM) for that certificate."),
    on(Security, "trusted-ca-file", Text, "", "CA bundle (PEM) for client certificates; if set, clients must present one."),

    on(Logging, "log-format", Choice(&["plain", "json"]), "plain", "Log format."),
    on(Logging, "debug", Bool, "false", "Enable debug logging."),
    on(Logging, "metrics-bind-address", Text, ":8080", "Address that serves only /metrics and /health; 0 disables."),
    on(Logging, "metrics-enable-profiling", Bool, "false", "Serve pprof profiles at /debug/pprof/ on the metrics address."),
    on(Logging, "metrics-ignore-tls-config", Bool, "false", "Serve metrics without TLS even if the client port uses TLS."),

    off("emulated-etcd-version", Text, "3.6.11", "the reported version is always that of the served API"),
    off("compact-timeout", Duration, "5s", "a slow compaction batch is never aborted, since it would only restart; use --compact-batch-size for smaller batches"),
    off("poll-batch-size", Int, "500", "batch sizes are fixed: 32 log entries for other servers' changes, 500 rows for those of a kine on the same database"),
    off("peer-bind-address", Text, "", NO_T4),
    off("peer-advertise-address", Text, "", NO_T4),
    off("s3-bucket", Text, "", NO_T4),
    off("s3-folder", Text, "", NO_T4),
    off("s3-endpoint", Text, "", NO_T4),
    off("s3-region", Text, "", NO_T4),
    off("s3-access-key", Text, "", NO_T4),
    off("s3-secret-key", Text, "", NO_T4),
    off("s3-session-token", Text, "", NO_T4),
    off("s3-profile", Text, "", NO_T4),
    off("s3-ca-bundle", Text, "", NO_T4),
];
