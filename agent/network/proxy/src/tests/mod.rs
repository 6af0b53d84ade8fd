//! The proxy against the real kernel and the real nft, in network namespaces of the tests' own.

mod fairness;
mod host;
mod lab;
mod planning;
mod rulesets;
mod traffic;

use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use serde_json::{Value, json};
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{Node, Service};
use skiff_kube::shared_informer::Changes;
use skiff_kube::{Object, ObjectKey};
use skiff_nftables::command;
use skiff_test_support::hosts::done;
use tokio::runtime::Runtime;

use crate::Config;
use crate::proxier::Proxier;

const NODE: &str = "here";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn config() -> Config {
    let cidrs = |texts: [&str; 2]| texts.map(|text| text.parse().unwrap()).to_vec();
    Config {
        node_name: NODE.to_owned(),
        node_ips: vec![ip("10.77.0.254"), ip("fd77::254")],
        cluster_cidrs: cidrs(["10.42.0.0/16", "fd42::/56"]),
        service_cidrs: cidrs(["10.43.0.0/16", "fd43::/112"]),
        exempt: vec![ip("10.43.0.10")],
        reserved_ports: [22, 6443].into(),
        ..Config::default()
    }
}

fn merge(into: &mut Value, fields: Value) {
    into.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
}

/// A Service with the cluster IPs 10.43.0.N and fd43::N, and port 80 by TCP and UDP. A higher number is younger.
fn service(name: &str, number: u8, spec: Value) -> Value {
    let mut service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "namespace": "ns",
            "name": name,
            "uid": name,
            "creationTimestamp": format!("{}-01-01T00:00:00Z", 2000 + u32::from(number)),
        },
        "spec": {"clusterIPs": [format!("10.43.0.{number}"), format!("fd43::{number}")], "ports": ports(80, 0)},
    });
    merge(&mut service["spec"], spec);
    service
}

/// A port by TCP and UDP.
fn ports(port: u16, node_port: u16) -> Value {
    let port =
        |name, protocol| json!({"name": name, "protocol": protocol, "port": port, "nodePort": node_port});
    json!([port("tcp", "TCP"), port("udp", "UDP")])
}

/// The slices of both families for the ports of [`ports`]. An endpoint N is at port 8080 of 10.42.0.N and fd42::N.
fn slices(service: &str, endpoints: &[(u8, Value)]) -> [Value; 2] {
    [("IPv4", "10.42.0."), ("IPv6", "fd42::")].map(|(family, prefix)| {
        let endpoints = endpoints.iter().map(|(number, fields)| {
            let mut endpoint = json!({"addresses": [format!("{prefix}{number}")], "nodeName": NODE});
            merge(&mut endpoint, fields.clone());
            endpoint
        });
        json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "namespace": "ns",
                "name": format!("{service}-{family}"),
                "labels": {"kubernetes.io/service-name": service},
            },
            "addressType": family,
            "ports": ports(8080, 0),
            "endpoints": endpoints.collect::<Vec<_>>(),
        })
    })
}

/// The slices of ready endpoints on this node.
fn ready(service: &str, numbers: &[u8]) -> [Value; 2] {
    slices(service, &numbers.iter().map(|number| (*number, json!({}))).collect::<Vec<_>>())
}

/// A Service with one endpoint, which has its number, in a namespace of its name.
fn tenant(name: &str, number: u8, spec: Value) -> impl Iterator<Item = Value> {
    ready(name, &[number]).into_iter().chain([service(name, number, spec)]).map(move |mut object| {
        object["metadata"]["namespace"] = name.into();
        object
    })
}

fn change<K: Object>(object: &Value) -> Changes<K> {
    let object = K::decode(object.to_string().as_bytes()).unwrap();
    [(object.key(), Some(Arc::new(object)))].into()
}

fn put(cache: &mut crate::cache::Cache, objects: impl IntoIterator<Item = Value>) {
    for object in objects {
        match object["kind"].as_str().unwrap() {
            "Service" => cache.update_services(change::<Service>(&object)),
            "Node" => cache.update_nodes(change::<Node>(&object)),
            _ => cache.update_slices(change::<EndpointSlice>(&object)),
        }
    }
}

fn key(name: &str) -> ObjectKey {
    ObjectKey::new("ns", name)
}

/// Runs a script in the calling thread's network.
fn sh(script: &str) -> String {
    done(Command::new("sh").args(["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin\n{script}")])).unwrap()
}

/// One run of the proxy, in the calling thread's network.
struct Proxy {
    proxier: Proxier,
    runtime: Runtime,
}

impl Proxy {
    fn start(config: Config) -> Proxy {
        Proxy::with_nft(config, &command::find("nft").expect("nft is installed"))
    }

    fn with_nft(config: Config, nft: &Path) -> Proxy {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        Proxy { proxier: runtime.block_on(Proxier::new(Arc::new(config), nft)), runtime }
    }

    /// Adds or replaces objects, and syncs.
    fn apply(&mut self, objects: impl IntoIterator<Item = Value>) {
        put(&mut self.proxier.cache, objects);
        self.runtime.block_on(self.proxier.sync()).unwrap();
        if let Some(cleanup) = self.proxier.cleanup() {
            self.runtime.block_on(cleanup);
        }
    }

    fn delete(&mut self, service: &str) {
        self.proxier.cache.update_services([(key(service), None)].into());
        self.apply([]);
    }

    /// What the loop does at each tick.
    fn verify(&mut self) {
        self.proxier.host_read = None;
        self.runtime.block_on(self.proxier.verify());
        self.apply([]);
    }

    /// The new warnings, as `NAME REASON: MESSAGE`.
    fn warnings(&mut self) -> Vec<String> {
        let warnings = self.proxier.warnings.drain(..);
        warnings
            .map(|(to, problem)| format!("{} {}: {problem}", to.name.unwrap(), problem.reason()))
            .collect()
    }

    /// How often a table was written whole.
    fn full_syncs(&self) -> u32 {
        let metrics = self.proxier.metrics.encode();
        let lines =
            metrics.lines().filter(|line| line.contains("sync_full_proxy_rules_duration_seconds_count"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).sum()
    }
}

/// The node spawns it.
fn _run_is_send(sources: crate::Sources) -> impl Send {
    (crate::run(config(), sources), crate::cleanup())
}
