//! The flags of `skiff etcd`: the one table that parsing, environment, config
//! file, `--help` and `docs/reference/etcd-flags.md` are made from.
//!
//! Every default is defined only here.

use super::flag::{Flag, Group, Kind, Table, off, on};

const NO_BBOLT: &str = "the storage backend is RocksDB, not bbolt";
const NO_DISCOVERY: &str = "discovery is not supported; list the members in --initial-cluster";
const NO_V2: &str = "the v2 API and its proxy are not supported";

use Group::{Auth, Cluster, Features, Limits, Logging, Member, Security, Unsafe};
use Kind::{Bool, Choice, Duration, Int, List, Text};

/// The flags of `skiff etcd`.
pub(crate) static ETCD: Table = Table { command: "skiff etcd", prefix: "ETCD_", flags: FLAGS };

#[rustfmt::skip] // one line a flag reads better than eight
const FLAGS: &[Flag] = &[
    on(Member, "name", Text, "default", "Name of this member."),
    on(Member, "data-dir", Text, "", "Data directory. Defaults to ${name}.etcd."),
    on(Member, "wal-dir", Text, "", "Dedicated WAL directory, if not in the data directory. To change it, stop the member and move the files."),
    on(Member, "listen-client-urls", List, "http://localhost:2379", "URLs to listen on for client gRPC and HTTP traffic."),
    on(Member, "listen-client-http-urls", List, "", "URLs to listen on for client HTTP traffic; --listen-client-urls then serve only gRPC."),
    on(Member, "enable-grpc-gateway", Bool, "true", "Serve the gRPC gateway (JSON over HTTP) under /v3/."),
    on(Member, "listen-peer-urls", List, "http://localhost:2380", "URLs to listen on for peer traffic."),
    on(Member, "snapshot-count", Int, "10000", "If set, the number of applied entries after which the state is flushed and the Raft log truncated. This always happens after 64 MiB or an hour."),
    on(Member, "snapshot-catchup-entries", Int, "5000", "Number of Raft log entries retained for slow followers; fewer if they average more than 16 KiB.")
        .or(&["experimental-snapshot-catchup-entries"]),
    on(Member, "snapshot-format", Choice(&["etcd", "native"]), "etcd", "Format of `etcdctl snapshot save`: etcd, which etcd's tools also read, or native, which only Skiff restores but is faster. Not an etcd flag."),
    on(Member, "heartbeat-interval", Int, "100", "Leader heartbeat interval, in milliseconds."),
    on(Member, "election-timeout", Int, "1000", "Election timeout, in milliseconds; at least five heartbeat intervals."),
    on(Member, "socket-reuse-port", Bool, "false", "Set SO_REUSEPORT on listeners, so that several sockets can share a port."),
    on(Member, "socket-reuse-address", Bool, "false", "Set SO_REUSEADDR on listeners, so that a port in TIME_WAIT can be bound."),
    on(Member, "grpc-keepalive-min-time", Duration, "5s", "Minimum interval between a client's keepalive pings; clients that ping more often are disconnected. 0 uses gRPC's five minutes."),
    on(Member, "grpc-keepalive-interval", Duration, "2h", "Interval between keepalive pings to an idle client; 0 disables."),
    on(Member, "grpc-keepalive-timeout", Duration, "20s", "Timeout for a client's reply to a keepalive ping."),
    on(Member, "config-file", Text, "", "YAML config file. If set, other flags and environment variables are ignored."),

    on(Cluster, "initial-advertise-peer-urls", List, "http://localhost:2380", "Peer URLs that this member advertises to the other members."),
    on(Cluster, "initial-cluster", Text, "default=http://localhost:2380", "Initial cluster members, as comma-separated name=peer-url pairs."),
    on(Cluster, "initial-cluster-state", Choice(&["new", "existing"]), "new", "\"new\" to bootstrap a cluster, \"existing\" to join one."),
    on(Cluster, "initial-cluster-token", Text, "etcd-cluster", "Token that distinguishes clusters bootstrapped with the same member list."),
    on(Cluster, "set-member-localaddr", Bool, "false", "Use the first non-loopback advertised peer address as the source address of peer connections.")
        .or(&["experimental-set-member-localaddr"]),
    on(Cluster, "advertise-client-urls", List, "http://localhost:2379", "Client URLs that this member advertises."),
    on(Cluster, "strict-reconfig-check", Bool, "true", "Reject membership changes that would cause quorum loss."),
    on(Cluster, "pre-vote", Bool, "true", "Run a Raft pre-vote before each election."),
    on(Cluster, "max-learners", Int, "1", "Maximum number of learners in the cluster.").or(&["experimental-max-learners"]),

    on(Limits, "quota-backend-bytes", Int, "0", "Backend size quota in bytes; above it the NOSPACE alarm is raised and writes are rejected. 0 means 2 GiB; a negative value disables."),
    on(Limits, "max-request-bytes", Int, "1572864", "Maximum client request size, in bytes."),
    on(Limits, "max-txn-ops", Int, "128", "Maximum number of operations in a transaction."),
    on(Limits, "max-concurrent-streams", Int, "4294967295", "Maximum number of concurrent streams per client connection."),
    on(Limits, "auto-compaction-mode", Choice(&["periodic", "revision"]), "periodic", "How --auto-compaction-retention is interpreted."),
    on(Limits, "auto-compaction-retention", Text, "0", "History to retain: a duration or number of hours (periodic), or a number of revisions (revision). 0 disables auto-compaction."),
    on(Limits, "compaction-batch-limit", Int, "1000", "Number of revisions per compaction batch.")
        .or(&["experimental-compaction-batch-limit"]),
    on(Limits, "compaction-sleep-interval", Duration, "10ms", "Delay between compaction batches.")
        .or(&["experimental-compaction-sleep-interval"]),
    on(Limits, "watch-progress-notify-interval", Duration, "10m0s", "Interval between progress notifications to idle watchers that requested them.")
        .or(&["experimental-watch-progress-notify-interval"]),

    on(Security, "cert-file", Text, "", "Server certificate (PEM) for the client port.").file("client-transport-security.cert-file"),
    on(Security, "key-file", Text, "", "Private key (PEM) for that certificate.").file("client-transport-security.key-file"),
    on(Security, "client-cert-auth", Bool, "false", "Require client certificates.").file("client-transport-security.client-cert-auth"),
    on(Security, "trusted-ca-file", Text, "", "CA bundle (PEM) for verifying client certificates.").file("client-transport-security.trusted-ca-file"),
    on(Security, "client-crl-file", Text, "", "Certificate revocation list (PEM or DER) for client certificates.").file("client-transport-security.client-crl-file"),
    on(Security, "client-cert-allowed-hostname", List, "", "Allowed hostnames; a client certificate must be valid for one of them.")
        .file("client-transport-security.allowed-hostname"),
    on(Security, "auto-tls", Bool, "false", "Generate a self-signed certificate for the client port.").file("client-transport-security.auto-tls"),
    on(Security, "peer-cert-file", Text, "", "Peer certificate (PEM), used for both incoming and outgoing peer connections.")
        .file("peer-transport-security.cert-file"),
    on(Security, "peer-key-file", Text, "", "Private key (PEM) for that certificate.").file("peer-transport-security.key-file"),
    on(Security, "peer-client-cert-auth", Bool, "false", "Require client certificates from peers.").file("peer-transport-security.client-cert-auth"),
    on(Security, "peer-trusted-ca-file", Text, "", "CA bundle (PEM) for verifying peer certificates.").file("peer-transport-security.trusted-ca-file"),
    on(Security, "peer-client-cert-file", Text, "", "Client certificate for outgoing peer connections. Defaults to --peer-cert-file.")
        .file("peer-transport-security.client-cert-file"),
    on(Security, "peer-client-key-file", Text, "", "Private key for that certificate.").file("peer-transport-security.client-key-file"),
    on(Security, "peer-crl-file", Text, "", "Certificate revocation list (PEM or DER) for peer certificates.").file("peer-transport-security.client-crl-file"),
    on(Security, "peer-cert-allowed-cn", List, "", "Allowed common names (CN); a peer certificate must have one of them.")
        .file("peer-transport-security.allowed-cn"),
    on(Security, "peer-cert-allowed-hostname", List, "", "Allowed hostnames; a peer certificate must be valid for one of them.")
        .file("peer-transport-security.allowed-hostname"),
    on(Security, "peer-skip-client-san-verification", Bool, "false", "Do not check a peer's source address against its certificate's SANs.")
        .or(&["experimental-peer-skip-client-san-verification"]).file("peer-transport-security.skip-client-san-verification"),
    on(Security, "peer-auto-tls", Bool, "false", "Generate a self-signed certificate for the peer port.").file("peer-transport-security.auto-tls"),
    on(Security, "self-signed-cert-validity", Int, "1", "Validity of --auto-tls certificates, in years."),
    on(Security, "tls-min-version", Choice(&["", "TLS1.2", "TLS1.3"]), "TLS1.2", "Minimum TLS version."),
    on(Security, "tls-max-version", Choice(&["", "TLS1.2", "TLS1.3"]), "", "Maximum TLS version; empty for the latest."),
    on(Security, "cipher-suites", List, "", "TLS 1.2 cipher suites, by IANA name; empty for all secure suites."),
    on(Security, "host-whitelist", List, "*", "Allowed Host header values for HTTP clients."),
    on(Security, "cors", List, "*", "Allowed CORS origins."),

    on(Auth, "auth-token", Text, "simple", "Auth token type: simple, or jwt,sign-method=RS256,pub-key=FILE,priv-key=FILE,ttl=5m."),
    on(Auth, "auth-token-ttl", Int, "300", "Lifetime of a simple token after its last use, in seconds."),
    on(Auth, "bcrypt-cost", Int, "10", "bcrypt cost for password hashes, 4 to 31."),

    on(Logging, "log-level", Choice(&["debug", "info", "warn", "error", "dpanic", "panic", "fatal"]), "info", "Minimum log level."),
    on(Logging, "log-format", Choice(&["json", "console"]), "json", "Log format."),
    on(Logging, "log-outputs", List, "default", "Log outputs: stderr, stdout, file paths or systemd/journal; \"default\" is stderr."),
    on(Logging, "enable-log-rotation", Bool, "false", "Rotate the log file named in --log-outputs."),
    on(Logging, "log-rotation-config-json", Text, r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        "Log rotation settings: size in megabytes, days and files to retain (0 for no limit), local time in file names, gzip."),
    on(Logging, "warning-unary-request-duration", Duration, "300ms", "Log a warning for unary requests slower than this.")
        .or(&["experimental-warning-unary-request-duration"]),
    on(Logging, "warning-apply-duration", Duration, "100ms", "Log a warning for applies slower than this.")
        .or(&["experimental-warning-apply-duration"]),
    on(Logging, "metrics", Choice(&["basic", "extensive"]), "basic", "Metrics detail; \"extensive\" adds per-method gRPC histograms."),
    on(Logging, "listen-metrics-urls", List, "", "Additional URLs that serve only /metrics and /health."),
    on(Logging, "enable-pprof", Bool, "false", "Serve pprof profiles at /debug/pprof/ on the client port."),
    on(Logging, "enable-distributed-tracing", Bool, "false", "Export request traces to an OpenTelemetry collector.")
        .or(&["experimental-enable-distributed-tracing"]),
    on(Logging, "distributed-tracing-address", Text, "localhost:4317", "Collector address, as host:port (OTLP over gRPC, unencrypted).")
        .or(&["experimental-distributed-tracing-address"]),
    on(Logging, "distributed-tracing-service-name", Text, "etcd", "Service name in traces; use the same on all members.")
        .or(&["experimental-distributed-tracing-service-name"]),
    on(Logging, "distributed-tracing-instance-id", Text, "", "Instance ID of this member in traces.")
        .or(&["experimental-distributed-tracing-instance-id"]),
    on(Logging, "distributed-tracing-sampling-rate", Int, "0", "Samples per million for requests without a parent span.")
        .or(&["experimental-distributed-tracing-sampling-rate"]),

    on(Features, "feature-gates", Text, "", "Feature gates, as comma-separated Name=true pairs."),
    on(Features, "corrupt-check-time", Duration, "0s", "Interval between corruption checks, which compare the members' hashes; 0 disables.")
        .or(&["experimental-corrupt-check-time"]),
    on(Features, "compact-hash-check-time", Duration, "1m0s", "Interval between comparisons of the members' compaction hashes.")
        .or(&["experimental-compact-hash-check-time"]),
    on(Features, "experimental-initial-corrupt-check", Bool, "false", "Check for corruption against peers before serving (now the feature gate InitialCorruptCheck)."),
    on(Features, "experimental-compact-hash-check-enabled", Bool, "false", "Compare the members' compaction hashes (now the feature gate CompactHashCheck)."),
    on(Features, "experimental-enable-lease-checkpoint", Bool, "false", "Checkpoint the remaining TTL of leases (now a feature gate).")
        .ignored("remaining lease TTLs are always replicated"),
    on(Features, "experimental-enable-lease-checkpoint-persist", Bool, "false", "Persist lease checkpoints across restarts (now a feature gate).")
        .ignored("remaining lease TTLs are always persisted"),

    on(Unsafe, "force-new-cluster", Bool, "false", "Force a new single-member cluster from this member's data. Use once, after all other members are lost; they can never rejoin with their data."),
    on(Unsafe, "unsafe-no-fsync", Bool, "false", "Disable fsync, losing acknowledged writes if the host crashes.")
        .ignored("acknowledged writes are always synced to disk"),

    off("initial-election-tick-advance", Bool, "true", "the first election always starts as early as possible"),
    off("max-snapshots", Int, "5", "old snapshots are deleted as soon as they are no longer needed"),
    off("max-wals", Int, "5", "old WAL segments are deleted or reused as soon as they are no longer needed"),
    off("memory-mlock", Bool, "false", "memory is not locked").or(&["experimental-memory-mlock"]),
    off("backend-bbolt-freelist-type", Text, "map", NO_BBOLT).or(&["experimental-backend-bbolt-freelist-type"]),
    off("backend-batch-interval", Duration, "0s", NO_BBOLT),
    off("backend-batch-limit", Int, "0", NO_BBOLT),
    off("bootstrap-defrag-threshold-megabytes", Int, "0", NO_BBOLT).or(&["experimental-bootstrap-defrag-threshold-megabytes"]),
    off("experimental-txn-mode-write-with-shared-buffer", Bool, "true", NO_BBOLT),
    off("experimental-stop-grpc-service-on-defrag", Bool, "false", "defragmentation does not block requests"),
    off("raft-read-timeout", Duration, "5s", "peer connections use their own timeouts"),
    off("raft-write-timeout", Duration, "5s", "peer connections use their own timeouts"),
    off("downgrade-check-time", Duration, "5s", "downgrades are checked on request").or(&["experimental-downgrade-check-time"]),
    off("wait-cluster-ready-timeout", Duration, "5s", "readiness is reported once a leader is known").or(&["experimental-wait-cluster-ready-timeout"]),
    off("client-cert-file", Text, "", "the gRPC gateway does not connect through the client port").file("client-transport-security.client-cert-file"),
    off("client-key-file", Text, "", "the gRPC gateway does not connect through the client port").file("client-transport-security.client-key-file"),
    off("discovery", Text, "", NO_DISCOVERY),
    off("discovery-fallback", Text, "", NO_DISCOVERY),
    off("discovery-proxy", Text, "", NO_DISCOVERY),
    off("discovery-srv", Text, "", NO_DISCOVERY),
    off("discovery-srv-name", Text, "", NO_DISCOVERY),
    off("discovery-token", Text, "", NO_DISCOVERY),
    off("discovery-endpoints", Text, "", NO_DISCOVERY),
    off("discovery-dial-timeout", Duration, "2s", NO_DISCOVERY),
    off("discovery-request-timeout", Duration, "5s", NO_DISCOVERY),
    off("discovery-keepalive-time", Duration, "2s", NO_DISCOVERY),
    off("discovery-keepalive-timeout", Duration, "6s", NO_DISCOVERY),
    off("discovery-insecure-transport", Bool, "true", NO_DISCOVERY),
    off("discovery-insecure-skip-tls-verify", Bool, "false", NO_DISCOVERY),
    off("discovery-cert", Text, "", NO_DISCOVERY),
    off("discovery-key", Text, "", NO_DISCOVERY),
    off("discovery-cacert", Text, "", NO_DISCOVERY),
    off("discovery-user", Text, "", NO_DISCOVERY),
    off("discovery-password", Text, "", NO_DISCOVERY),
    off("logger", Text, "zap", "there is only one logger"),
    off("log-package-levels", Text, "", "per-package log levels are not supported"),
    off("enable-v2", Bool, "false", NO_V2),
    off("experimental-enable-v2v3", Text, "", NO_V2),
    off("v2-deprecation", Text, "write-only", NO_V2),
    off("proxy", Text, "off", NO_V2),
    off("proxy-failure-wait", Int, "5000", NO_V2),
    off("proxy-refresh-interval", Int, "30000", NO_V2),
    off("proxy-dial-timeout", Int, "1000", NO_V2),
    off("proxy-write-timeout", Int, "5000", NO_V2),
    off("proxy-read-timeout", Int, "0", NO_V2),
];

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::super::agent::AGENT;
    use super::super::kine::KINE;
    use super::super::server::SERVER;
    use super::super::upkeep::{CERTIFICATE, TOKEN};
    use super::super::value;
    use super::*;

    #[test]
    fn names_are_unique_and_well_formed() {
        for table in [&ETCD, &KINE, &SERVER, &AGENT, &TOKEN, &CERTIFICATE] {
            let mut seen = HashSet::new();
            for flag in table.flags {
                for name in std::iter::once(&flag.name).chain(flag.aliases) {
                    assert!(seen.insert(*name), "{name} twice");
                    assert!(
                        name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-'),
                        "{name}"
                    );
                }
                assert!(!flag.help.is_empty(), "{} has no help", flag.name);
            }
        }
    }

    #[test]
    fn defaults_parse_as_their_kind() {
        for flag in [&ETCD, &KINE, &SERVER, &AGENT, &TOKEN, &CERTIFICATE].iter().flat_map(|table| table.flags)
        {
            value::check(flag.kind, flag.default).unwrap_or_else(|e| panic!("{}: {e}", flag.name));
        }
    }

    #[test]
    fn experimental_spellings_are_found() {
        assert_eq!(ETCD.find("experimental-max-learners").map(|f| f.name), Some("max-learners"));
        assert_eq!(ETCD.find("experimental-pre-vote").map(|f| f.name), Some("pre-vote"));
        assert!(ETCD.find("no-such-flag").is_none());
    }
}
