//! Many large requests at once, against a server with little memory.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use reqwest::{Certificate, Client, Identity, RequestBuilder};
use serde_json::{Map, Value, json};
use tokio::runtime::Runtime;

use crate::{Cluster, Node};

const TLS_DIR: &str = "/var/lib/skiff/server/tls";
/// More than the server's own timeout.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Moves a running Skiff into a cgroup with this much memory, less than which it must use so far.
pub fn limit_memory(node: &Node, mib: u64) {
    node.host.script(&format!(
        "cd /sys/fs/cgroup
        if [ -e cgroup.controllers ]; then cd .{root}; echo +memory > cgroup.subtree_control; limit=memory.max
        else cd memory{root}; limit=memory.limit_in_bytes; fi
        mkdir -p limited; echo {bytes} > limited/$limit; echo {pid} > limited/cgroup.procs",
        root = node.host.cgroup_root(),
        bytes = mib << 20,
        pid = node.pid()
    ));
}

/// A ConfigMap with a generated name, and so many values of this length.
pub fn config_map(values: usize, length: usize) -> String {
    let data: Map<String, Value> =
        (0..values).map(|n| (format!("k{n:06}"), "x".repeat(length).into())).collect();
    json!({ "metadata": { "generateName": "flood-" }, "data": data }).to_string()
}

/// An administrator's client of the first server, with a thread of its own and a new connection for each request.
#[derive(Debug)]
pub struct Flood {
    runtime: Runtime,
    client: Client,
    url: String,
}

impl Flood {
    /// It speaks HTTP/1.1.
    pub fn new(cluster: &Cluster) -> Flood {
        let host = &cluster.server().host;
        let read = |file: &str| host.read(&format!("{TLS_DIR}/{file}")).expect("a file of the server");
        let identity = read("client-admin.crt") + &read("client-admin.key");
        let runtime = cluster
            .lab
            .inside(|| tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build());
        let client = Client::builder()
            .no_proxy()
            .http1_only()
            .pool_max_idle_per_host(0)
            .timeout(TIMEOUT)
            .tls_certs_only(
                Certificate::from_pem_bundle(read("server-ca.crt").as_bytes()).expect("the server CA"),
            )
            .identity(Identity::from_pem(identity.as_bytes()).expect("the client certificate"))
            .build();
        let url = format!("https://{}:6443", host.address());
        Flood { runtime: runtime.expect("a runtime"), client: client.expect("a client"), url }
    }

    /// Sends so many POSTs at once; gives the number of each status, where 0 is no whole response.
    pub fn post(&self, count: usize, path: &str, json: &str) -> BTreeMap<u16, usize> {
        let request = self.client.post(format!("{}{path}", self.url));
        self.send(count, &request.header("content-type", "application/json").body(json.to_owned()))
    }

    /// The same with GETs.
    pub fn get(&self, count: usize, path: &str, accept: &str) -> BTreeMap<u16, usize> {
        self.send(count, &self.client.get(format!("{}{path}", self.url)).header("accept", accept))
    }

    fn send(&self, count: usize, request: &RequestBuilder) -> BTreeMap<u16, usize> {
        let tasks =
            (0..count).map(|_| self.runtime.spawn(status(request.try_clone().expect("a whole body"))));
        let mut counts = BTreeMap::new();
        for status in self.runtime.block_on(join_all(tasks)) {
            *counts.entry(status.expect("the request's task").unwrap_or(0)).or_default() += 1;
        }
        counts
    }
}

async fn status(request: RequestBuilder) -> reqwest::Result<u16> {
    let mut response = request.send().await?;
    while response.chunk().await?.is_some() {}
    Ok(response.status().as_u16())
}
