//! What a server says of itself and its datastore, in its log and to `skiff status`.

use skiff_control_plane::startup::QUORUM_ADVICE;
use skiff_control_plane::supervisor::status::{Description, EMBEDDED, EXTERNAL_ETCD};
use skiff_sql::endpoint::Endpoint as Datastore;

use super::config::Config;

pub(super) fn server(config: &Config, node: &str) -> Description {
    let kind = match &config.datastore {
        None => EMBEDDED,
        Some(Datastore::Sqlite(_)) => "sqlite",
        Some(Datastore::Postgres(_)) => "postgres",
        Some(Datastore::Mysql(_)) => "mysql",
        Some(Datastore::Etcd(_)) => EXTERNAL_ETCD,
    };
    let mut description = Description::default();
    description.name = node.to_owned();
    description.version = skiff_kubelet::VERSION.to_owned();
    description.datastore = kind.to_owned();
    description.endpoint = config.datastore.as_ref().map(ToString::to_string);
    description.has_node = config.agent.is_some();
    if let Some(Datastore::Sqlite(sqlite)) = &config.datastore {
        description.sqlite = Some(sqlite.path.clone());
    }
    description
}

/// What other servers join with, for a supervisor with this advertised address.
pub(super) fn join_advice(datastore: Option<&Datastore>, address: &str) -> String {
    let same = "the same --datastore-endpoint and this token";
    match datastore {
        None => format!("--server https://{address} and this token"),
        Some(Datastore::Sqlite(_)) => {
            format!(
                "{same}, but only on this host: for more hosts, leave SQLite with skiff datastore migrate"
            )
        }
        Some(_) => same.to_owned(),
    }
}

/// What to check while the datastore does not respond.
pub(super) fn outage_advice(datastore: Option<&Datastore>) -> &'static str {
    match datastore {
        None => QUORUM_ADVICE,
        Some(Datastore::Sqlite(_)) => "the SQLite file must be writable, and not locked by another program",
        Some(Datastore::Etcd(_)) => "the etcd at --datastore-endpoint must be reachable and have a quorum",
        Some(_) => "the database at --datastore-endpoint must be reachable and writable",
    }
}

#[cfg(test)]
mod tests {
    use skiff_sql::endpoint::TlsFiles;

    use super::*;

    #[test]
    fn the_advice_fits_the_datastore() {
        let advice = |endpoint: Option<&str>| {
            let datastore = endpoint.map(|text| Datastore::parse(text, TlsFiles::default()).unwrap());
            format!("{} {}", join_advice(datastore.as_ref(), "a:1"), outage_advice(datastore.as_ref()))
        };
        for (endpoint, expected, wrong) in [
            (None, "--server https://a:1", "--datastore-endpoint"),
            (Some("sqlite:///a/b.db"), "only on this host", "quorum"),
            (Some("postgres://u:p@h/d"), "the database at", "quorum"),
            (Some("mysql://u:p@tcp(h:3306)/d"), "the database at", "--server"),
            (Some("http://h:2379"), "the etcd at", "--server"),
        ] {
            let advice = advice(endpoint);
            assert!(advice.contains(expected) && !advice.contains(wrong), "{advice}");
        }
    }
}
