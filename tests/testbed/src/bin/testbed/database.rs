//! A PostgreSQL server that the hosts of a lab can reach.

use skiff_test_support::databases::{Disk, PostgresServer, Proxy};
use skiff_testbed::Lab;
use tokio::runtime::Runtime;

const PORT: u16 = 5432;

pub(super) struct Database {
    _proxy: Proxy,
    _runtime: Runtime,
    server: PostgresServer,
}

impl Database {
    pub(super) fn start(lab: &Lab) -> Database {
        let (server, runtime) = (PostgresServer::start(Disk::Durable), Runtime::new().expect("a runtime"));
        let proxy = runtime.block_on(async { Proxy::on(lab.listen(PORT), server.port) });
        Database { _proxy: proxy, _runtime: runtime, server }
    }

    /// The value of `--datastore-endpoint` on a host.
    pub(super) fn endpoint(&self) -> String {
        let in_lab = format!("{}:{PORT}", Lab::ADDRESS);
        self.server.endpoint("kubernetes").replace(&format!("127.0.0.1:{}", self.server.port), &in_lab)
    }
}
