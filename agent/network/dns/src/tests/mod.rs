//! The whole server, through its packets. Upstream servers are mocks on loopback.

mod config_map;
mod corefile;
mod forwarding;
mod host;
mod limits;
mod names;
mod replica;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{Node, Service};
use skiff_kube::{Object, ObjectKey};
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::JoinSet;

use crate::exchange::{read_frame, write_frame};
use crate::records::{EntryKey, Records};
use crate::resolver::{Change, Lists, Resolution, Resolver};
use crate::wire::{Request, Transport};
use crate::{Config, sync};

/// How long a test waits for what must happen.
const TIMEOUT: Duration = Duration::from_secs(60);

fn config() -> Config {
    let mut config = Config::new(vec![ip("10.43.0.10"), ip("fd43::a")], "Cluster.Local.");
    config.cluster_cidrs = vec!["10.42.0.0/16".parse().unwrap(), "fd42::/56".parse().unwrap()];
    config.service_cidrs = vec!["10.43.0.0/16".parse().unwrap(), "fd43::/112".parse().unwrap()];
    config.resolv_conf = "/dev/null".into();
    config
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    let name = Name::from_labels(name.split('.').map(str::as_bytes)).unwrap();
    message.add_query(Query::query(name, kind));
    message
}

fn with_edns(mut query: Message, size: u16) -> Message {
    query.edns.insert(Edns::new()).set_max_payload(size);
    query
}

/// The data of a response's answers, sorted; or `NODATA`, or its error.
fn summary(response: &Message) -> String {
    let mut data: Vec<_> = response.answers.iter().map(|record| record.data.to_string()).collect();
    data.sort();
    match response.metadata.response_code {
        ResponseCode::NoError if data.is_empty() => "NODATA".to_owned(),
        ResponseCode::NoError => data.join(", "),
        code => format!("{code:?}").to_uppercase(),
    }
}

/// A resolver whose lists are whole, with the Service `web.shop`.
struct Dns(Arc<Resolver>);

impl Dns {
    fn new() -> Dns {
        let dns = Dns(Arc::new(Resolver::new(config()).unwrap()));
        dns.0.state.write().lists = Lists::Whole;
        let ports = json!([{"name": "http", "port": 80}, {"name": "quic", "port": 443, "protocol": "UDP"}]);
        dns.service("web", json!({"clusterIPs": ["10.43.0.7", "fd43::7"], "ports": ports}));
        dns
    }

    fn forwarding_to(servers: &[SocketAddr]) -> Dns {
        let dns = Dns::new();
        dns.0.state.write().resolvers = servers.into();
        dns
    }

    fn change(&self, set: impl FnOnce(&mut Records) -> Vec<EntryKey>) -> bool {
        let changed = set(&mut self.0.state.write().records);
        changed.iter().for_each(|key| _ = self.0.changes.send(Change::Entry(key.clone())));
        !changed.is_empty()
    }

    /// Sets a Service of the namespace `shop`; null deletes it. Tells whether records changed.
    fn service(&self, name: &str, spec: Value) -> bool {
        let service = (!spec.is_null()).then(|| object::<Service>(json!({"metadata": {}, "spec": spec})));
        self.change(|records| records.set_service(&ObjectKey::new("shop", name), service.as_ref()))
    }

    /// Sets a slice with the port `peer`.
    fn slice(&self, name: &str, service: &str, endpoints: Value) -> bool {
        let slice = (!endpoints.is_null()).then(|| {
            object::<EndpointSlice>(json!({
                "metadata": {"name": name, "labels": {"kubernetes.io/service-name": service}},
                "addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "peer", "port": 7000}],
            }))
        });
        self.change(|records| records.set_slice(&ObjectKey::new("shop", name), slice.as_ref()))
    }

    fn node(&self, name: &str, address: &str) -> bool {
        let addresses = json!([{"type": "InternalIP", "address": address}, {"type": "ExternalIP", "address": "192.0.2.9"}]);
        let node = object::<Node>(json!({"metadata": {}, "status": {"addresses": addresses}}));
        self.change(|records| records.set_node(&ObjectKey::new("", name), Some(&node)))
    }

    /// Sets the ConfigMap, and gives its mistakes.
    fn configure(&self, data: &[(&str, &str)]) -> Vec<String> {
        let data = data.iter().map(|(key, text)| (key.to_string(), text.to_string())).collect();
        sync::configure(&self.0, data).iter().map(ToString::to_string).collect()
    }

    /// Likewise for `coredns-custom`.
    fn corefile(&self, data: &[(&str, &str)]) -> Vec<String> {
        let data = data.iter().map(|(key, text)| (key.to_string(), text.to_string())).collect();
        sync::configure_corefile(&self.0, data).iter().map(ToString::to_string).collect()
    }

    async fn respond(&self, packet: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let request = Request::decode(packet, transport)?;
        let answer = match self.0.resolve(&request) {
            Resolution::Answered(answer) => answer,
            Resolution::Pending(pending) => self.0.forward(pending).await,
        };
        let mut response = Vec::new();
        request.encode(&answer, &mut response).unwrap();
        Some(response)
    }

    async fn send(&self, query: &Message, transport: Transport) -> Message {
        let response = self.respond(&query.to_vec().unwrap(), transport).await.unwrap();
        let response = Message::from_vec(&response).unwrap();
        assert_eq!(response.metadata.id, query.metadata.id);
        response
    }

    async fn response(&self, name: &str, kind: RecordType) -> Message {
        self.send(&query(name, kind), Transport::Tcp).await
    }

    async fn ask(&self, name: &str, kind: RecordType) -> String {
        summary(&self.response(name, kind).await)
    }

    async fn expect(&self, cases: &[(&str, RecordType, &str)]) {
        for (name, kind, expected) in cases {
            assert_eq!(self.ask(name, *kind).await, *expected, "{name} {kind}");
        }
    }

    async fn reverse(&self, address: &str) -> String {
        self.ask(Name::from(ip(address)).to_ascii().trim_end_matches('.'), RecordType::PTR).await
    }
}

fn object<K: Object>(mut json: Value) -> K {
    (json["apiVersion"], json["kind"]) = (K::API_VERSION.into(), K::KIND.into());
    K::decode(json.to_string().as_bytes()).unwrap()
}

/// The response to a query, with one record of this data.
fn reply(query: &Message, ttl: u32, data: impl Into<RData>) -> Message {
    let mut response = query.clone().into_response();
    response.add_answer(Record::from_rdata(query.queries[0].name.clone(), ttl, data.into()));
    response
}

fn failure(query: &Message, code: ResponseCode) -> Message {
    let mut response = query.clone().into_response();
    response.metadata.response_code = code;
    response
}

/// An upstream server on UDP and TCP.
struct Mock {
    address: SocketAddr,
    /// Each query, with its source.
    seen: Arc<Mutex<Vec<(Message, SocketAddr)>>>,
    _tasks: JoinSet<()>,
}

impl Mock {
    /// `respond` gives the messages that it sends back.
    async fn start(respond: impl Fn(&Message, Transport) -> Vec<Message> + Send + Sync + 'static) -> Mock {
        let (udp, tcp) = loop {
            let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()).await {
                break (udp, tcp);
            }
        };
        let (address, seen) = (udp.local_addr().unwrap(), Arc::new(Mutex::new(Vec::new())));
        let log = seen.clone();
        let respond = move |packet: &[u8], from, transport| -> Vec<Vec<u8>> {
            let query = Message::from_vec(packet).unwrap();
            log.lock().push((query.clone(), from));
            respond(&query, transport).iter().map(|response| response.to_vec().unwrap()).collect()
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            let mut packet = [0; 512];
            loop {
                tokio::select! {
                    Ok((length, from)) = udp.recv_from(&mut packet) => {
                        for response in respond(&packet[..length], from, Transport::Udp) {
                            udp.send_to(&response, from).await.unwrap();
                        }
                    }
                    Ok((mut stream, from)) = tcp.accept() => {
                        let query = read_frame(&mut stream, 512).await.unwrap();
                        for response in respond(&query, from, Transport::Tcp) {
                            write_frame(&mut stream, &response).await.unwrap();
                        }
                    }
                }
            }
        });
        Mock { address, seen, _tasks: tasks }
    }

    /// One that has this address for every name.
    async fn answering(address: &'static str) -> Mock {
        Mock::start(|query, _| vec![reply(query, 3600, ip(address))]).await
    }

    /// How many queries it got.
    fn count(&self) -> usize {
        self.seen.lock().len()
    }
}
