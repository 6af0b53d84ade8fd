//! The cluster that the specs run against, with its registry and database.

use std::net::Ipv4Addr;
use std::path::Path;

use clap::ValueEnum;
use serde_json::json;
use skiff_testbed::{Cluster, Families, Lab, Layout, Options, Registry, mock_resolver};

use crate::database::Database;

const REGISTRY_PORT: u16 = 5000;

/// Where the servers keep their state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Datastore {
    Embedded,
    Postgres,
}

/// The shape of the cluster.
#[derive(Debug, clap::Args)]
pub(super) struct Shape {
    /// Servers, which are nodes as well.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=7))]
    servers: u8,
    /// Agents.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=20))]
    agents: u8,
    /// The servers' datastore.
    #[arg(long, value_enum, default_value_t = Datastore::Embedded)]
    datastore: Datastore,
    /// Gives hosts, pods and Services IPv6 addresses too.
    #[arg(long)]
    dual_stack: bool,
}

impl std::fmt::Display for Shape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let datastore = match self.datastore {
            Datastore::Embedded => "embedded",
            Datastore::Postgres => "postgres",
        };
        let families = if self.dual_stack { " --dual-stack" } else { "" };
        write!(f, "--servers={} --agents={} --datastore={datastore}{families}", self.servers, self.agents)
    }
}

/// A running cluster whose nodes pull the layout's images under their own names.
pub(super) struct Setup {
    pub(super) cluster: Cluster,
    _database: Option<Database>,
}

impl Setup {
    pub(super) fn start(skiff: &Path, shape: &Shape, images: &Layout) -> Setup {
        let families = if shape.dual_stack { Families::Dual } else { Families::V4 };
        let lab = Lab::with(families);
        // Without a name server the hosts' search domain gives SERVFAIL, at which dig and nslookup stop searching.
        mock_resolver(&lab, 53, Ipv4Addr::new(192, 0, 2, 1).into());
        let registry = Registry::start(&lab, REGISTRY_PORT);
        registry.push_layout(images);
        let mirror = json!({"endpoint": [format!("http://{}", registry.host())]});
        let mirrors: serde_json::Map<_, _> =
            images.registries().into_iter().map(|name| (name.to_owned(), mirror.clone())).collect();

        let database = (shape.datastore == Datastore::Postgres).then(|| Database::start(&lab));
        let endpoint = database.as_ref().map(Database::endpoint);
        let options = Options {
            servers: shape.servers,
            agents: shape.agents,
            families,
            datastore_endpoint: endpoint.as_deref(),
            registries: Some(&json!({"mirrors": mirrors}).to_string()),
            ..Options::default()
        };
        Setup { cluster: Cluster::start_in(lab, skiff, options), _database: database }
    }
}
