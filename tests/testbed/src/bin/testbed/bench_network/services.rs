//! Services whose endpoints are in the lab, and the time until a service proxy leads to them.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skiff_test_support::hosts::done;
use skiff_test_support::wait::{Poll, ensure};
use skiff_testbed::measure::Latency;
use skiff_testbed::{Echo, Namespace, Netns, Protocol};

const PORT: u16 = 80;
/// Clients that create the objects.
const CLIENTS: usize = 8;
const POLL: Duration = Duration::from_millis(2);
const ATTEMPT: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(600);
/// Between changes: longer than kube-proxy's minimum sync period, so that it never has to wait.
const PAUSE: Duration = Duration::from_millis(1500);
/// So many Services, evenly spread, stand for all; each proxy writes all in one transaction.
const SAMPLES: u16 = 10;
const SERVERS: [&str; 2] = ["old", "new"];

pub(super) struct Services<'a> {
    namespace: &'a Namespace<'a>,
    count: u16,
    client: Netns,
    servers: [Echo; 2],
}

fn cluster_ip(number: u16) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(10, 43, 1, 0).to_bits() + u32::from(number))
}

/// Three addresses of 10.96.0.0/14. Those of each server differ.
fn endpoints(number: u16, server: usize) -> Value {
    let first = Ipv4Addr::new(10, 96, 0, 1).to_bits() + u32::from(number) * 6 + server as u32 * 3;
    (first..first + 3).map(|bits| json!({"addresses": [Ipv4Addr::from_bits(bits)]})).collect()
}

impl<'a> Services<'a> {
    pub(super) fn create(namespace: &'a Namespace<'a>, count: u16) -> Services<'a> {
        let lab = &namespace.cluster.lab;
        // The lab has every endpoint's address, and refuses at once what no rule has translated.
        let script = "ip route add local 10.96.0.0/14 dev lo; ip route add local 10.43.0.0/16 dev lo";
        done(lab.command("sh").args(["-ec", script])).expect("the lab's routes");
        let servers = SERVERS.map(|name| lab.netns().serve(name, 0));
        let services = Services { namespace, count, client: namespace.node.host.netns(), servers };
        std::thread::scope(|scope| {
            for first in (0..count).take(CLIENTS) {
                let services = &services;
                scope.spawn(move || (first..count).step_by(CLIENTS).for_each(|number| services.add(number)));
            }
        });
        services
    }

    fn slices(&self) -> String {
        format!("/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices", self.namespace.name)
    }

    fn add(&self, number: u16) {
        let name = format!("s{number}");
        let spec = format!("spec: {{clusterIP: {}, ports: [{{port: {PORT}}}]}}", cluster_ip(number));
        self.namespace.create_object("Service", &name, &spec);
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": "IPv4",
            "ports": [{"port": self.servers[0].port()}],
            "endpoints": endpoints(number, 0),
        });
        self.namespace.api.create(&self.slices(), &slice);
    }

    /// Their DNS names and addresses.
    pub(super) fn names(&self) -> Vec<(String, Ipv4Addr)> {
        let name = |number| format!("s{number}.{}.svc.cluster.local.", self.namespace.name);
        (0..self.count).map(|number| (name(number), cluster_ip(number))).collect()
    }

    fn wait_for(&self, number: u16, server: usize) {
        Poll::new(TIMEOUT, POLL).until_steady(&format!("Service s{number} answers"), || {
            let answer = self.client.ask(Protocol::Tcp, (cluster_ip(number), PORT), ATTEMPT);
            ensure(
                answer.as_ref().is_ok_and(|answer| answer.server == SERVERS[server]),
                format_args!("{answer:?}"),
            )
        });
    }

    /// The time from the start of a proxy on an empty ruleset until the Services answer.
    pub(super) fn time_load(&self, start: impl FnOnce()) -> Duration {
        self.namespace.node.host.script("nft flush ruleset");
        let begin = Instant::now();
        start();
        let step = self.count.div_ceil(SAMPLES).into();
        (0..self.count).rev().step_by(step).for_each(|number| self.wait_for(number, 0));
        begin.elapsed()
    }

    /// The time from the request that replaces a Service's endpoints until a connection reaches the new ones.
    pub(super) fn time_changes(&self, changes: u16) -> Latency {
        let change = |number: u16, server: usize| {
            std::thread::sleep(PAUSE);
            let patch = json!({"ports": [{"port": self.servers[server].port()}], "endpoints": endpoints(number, server)});
            let begin = Instant::now();
            self.namespace.api.patch(&format!("{}/s{number}", self.slices()), &patch);
            self.wait_for(number, server);
            begin.elapsed()
        };
        // Each Service goes to the new server and back, so that the next proxy finds the same objects.
        let numbers = (0..changes.div_ceil(2)).map(|round| round % self.count);
        Latency::of(&numbers.flat_map(|number| [change(number, 1), change(number, 0)]).collect::<Vec<_>>())
    }
}
