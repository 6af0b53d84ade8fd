//! Servers and agents, each on a host of its own.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::Value;

use crate::{Api, BUSYBOX, Families, Host, Image, Kubectl, Lab, Namespace, Node, Transport};
use crate::{condition, eventually, require};

const SERVER_DIR: &str = "/var/lib/skiff/server";

/// What a cluster is made of.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// How many servers: `n1` and on.
    pub servers: u8,
    /// How many agents; their numbers follow the servers'.
    pub agents: u8,
    /// Whether the servers run with `--disable-agent`.
    pub agentless_servers: bool,
    /// Whether the packaged Traefik is left in. It needs its image and Helm's among `images`.
    pub traefik: bool,
    /// More images that every node has from its start.
    pub images: &'a [Image],
    /// More flags of every server.
    pub server_args: &'a [&'a str],
    /// More flags of every server and agent.
    pub node_args: &'a [&'a str],
    /// With IPv6, pods are in `fd42::/56`, Services in `fd43::/112`, and DNS is at `fd43::a`.
    pub families: Families,
    /// Flags of every kubelet, as `name=value`.
    pub kubelet_args: &'a [&'a str],
    /// Gives the agents disks of this size.
    pub agent_disk_mib: Option<u64>,
    /// The text of every host's `registries.yaml`.
    pub registries: Option<&'a str>,
    /// The servers' external datastore, in place of the embedded one.
    pub datastore_endpoint: Option<&'a str>,
}

impl Default for Options<'_> {
    /// One server, which is the only node.
    fn default() -> Self {
        Options {
            servers: 1,
            agents: 0,
            agentless_servers: false,
            traefik: false,
            images: &[],
            server_args: &[],
            node_args: &[],
            families: Families::V4,
            kubelet_args: &[],
            agent_disk_mib: None,
            registries: None,
            datastore_endpoint: None,
        }
    }
}

/// A running cluster whose nodes have the image [`BUSYBOX`].
#[derive(Debug)]
pub struct Cluster {
    /// The API of the first server.
    pub api: Api,
    /// The servers.
    pub servers: Vec<Node>,
    /// The agents.
    pub agents: Vec<Node>,
    /// Their network.
    pub lab: Lab,
    namespaces: AtomicU32,
}

impl Cluster {
    /// Starts a cluster of the binary `skiff`, and waits until its nodes take pods.
    pub fn start(skiff: &Path, options: Options<'_>) -> Cluster {
        Cluster::start_in(Lab::with(options.families), skiff, options)
    }

    /// As [`Cluster::start`], in a lab of the same families that already serves something.
    pub fn start_in(lab: Lab, skiff: &Path, options: Options<'_>) -> Cluster {
        let start = |host: Host, role: &[&str]| {
            let family_args = family_args(options.families, &host, role[0] == "server");
            let mut arguments = role.to_vec();
            arguments.extend(family_args.iter().map(String::as_str));
            arguments.extend(options.node_args);
            if role[0] == "server" {
                arguments.extend(options.server_args);
                arguments
                    .extend(options.datastore_endpoint.iter().flat_map(|url| ["--datastore-endpoint", url]));
                arguments.extend(options.agentless_servers.then_some("--disable-agent"));
                arguments.extend((!options.traefik).then_some("--disable=traefik"));
            }
            let node = Node::new(host, skiff, arguments.into_iter().map(str::to_owned).collect());
            node.set_kubelet_args(options.kubelet_args);
            node.add_image(&Image::busybox(BUSYBOX));
            options.images.iter().for_each(|image| node.add_image(image));
            if let Some(registries) = options.registries {
                node.host.write("/etc/skiff/registries.yaml", registries);
            }
            node.start();
            node
        };

        let first = start(lab.host(1, None), &["server"]);
        let url = format!("https://{}", SocketAddr::new(first.host.ips()[0], 6443));
        let (api, token) = connect(&lab, &first, &url);
        let mut cluster =
            Cluster { api, servers: vec![first], agents: Vec::new(), lab, namespaces: AtomicU32::new(0) };
        for number in 2..=options.servers + options.agents {
            let is_server = number <= options.servers;
            let host = cluster.lab.host(number, options.agent_disk_mib.filter(|_| !is_server));
            host.write("/etc/skiff/token", &token);
            let (role, nodes) =
                if is_server { ("server", &mut cluster.servers) } else { ("agent", &mut cluster.agents) };
            let mut role = vec![role, "--token-file=/etc/skiff/token"];
            // Servers of an external datastore find each other there.
            if !is_server || options.datastore_endpoint.is_none() {
                role.extend(["--server", &url]);
            }
            nodes.push(start(host, &role));
        }
        let servers = if options.agentless_servers { &[] } else { &cluster.servers[..] };
        for node in servers.iter().chain(&cluster.agents) {
            cluster.wait_schedulable(node);
            node.wait_for_image(BUSYBOX);
            options.images.iter().for_each(|image| node.wait_for_image(image.name()));
        }
        cluster
    }

    /// The first server.
    pub fn server(&self) -> &Node {
        &self.servers[0]
    }

    /// Where pods run unless a test says otherwise: the first agent, or else the first server.
    pub fn worker(&self) -> &Node {
        self.agents.first().unwrap_or(self.server())
    }

    /// The administrator's kubeconfig, for the first server as the lab reaches it.
    pub fn kubeconfig(&self) -> PathBuf {
        self.server().host.dir().join("kubeconfig")
    }

    /// Servers and agents.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.servers.iter().chain(&self.agents)
    }

    /// A new namespace whose name begins with `label`.
    pub fn namespace(&self, label: &str) -> Namespace<'_> {
        Namespace::create(self, format!("{label}-{}", self.namespaces.fetch_add(1, Ordering::Relaxed)))
    }

    /// kubectl for a namespace.
    pub fn kubectl<'a>(&'a self, namespace: &'a str) -> Kubectl<'a> {
        Kubectl { cluster: self, namespace, transport: Transport::WebSocket, kubeconfig: None }
    }

    /// Waits until a Node object is in a state; Skiff must run there meanwhile.
    #[track_caller]
    pub fn wait_node(&self, node: &Node, what: &str, state: impl Fn(&Value) -> bool) -> Value {
        eventually(&format!("node {} {what}", node.name()), || {
            node.pid();
            let object = self.api.get(&node.path())?;
            require(state(&object), format_args!("{} {}", object["spec"], object["status"]["conditions"]))?;
            Ok(object)
        })
    }

    /// Waits until a node is Ready and has no taint.
    #[track_caller]
    pub fn wait_schedulable(&self, node: &Node) -> Value {
        self.wait_node(node, "is Ready without taints", |object| {
            condition(object, "Ready")["status"] == "True"
                && crate::items(&object["spec"]["taints"]).is_empty()
        })
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.nodes().for_each(Node::print_logs);
        }
    }
}

/// The flags that a cluster with IPv6 needs.
fn family_args(families: Families, host: &Host, is_server: bool) -> Vec<String> {
    if families == Families::V4 {
        return Vec::new();
    }
    let addresses: Vec<String> = host.ips().iter().map(ToString::to_string).collect();
    let mut flags = vec![format!("--node-ip={}", addresses.join(","))];
    if is_server {
        let lists = [
            ("cluster-cidr", "10.42.0.0/16", "fd42::/56"),
            ("service-cidr", "10.43.0.0/16", "fd43::/112"),
            ("cluster-dns", "10.43.0.10", "fd43::a"),
        ];
        flags.extend(lists.map(|(flag, v4, v6)| format!("--{flag}={}", families.select(v4, v6).join(","))));
        flags.push("--flannel-ipv6-masq".to_owned());
    }
    flags
}

/// Waits for the first server, and writes the kubeconfig for kubectl; gives its API and the join token.
fn connect(lab: &Lab, server: &Node, url: &str) -> (Api, String) {
    let pid = server.pid();
    let with_log = |error| {
        assert!(server.host.runs(pid), "the server has ended:\n{}", server.log());
        format!("{error}\n{}", server.log())
    };
    let read = |file: &str| {
        let path = format!("{SERVER_DIR}/{file}");
        eventually("the server has written its files", || server.host.read(&path).map_err(with_log))
    };
    let kubeconfig = read("cred/admin.kubeconfig");
    let kubeconfig = kubeconfig.replace("https://127.0.0.1:6443", url).replace("https://[::1]:6443", url);
    std::fs::write(server.host.dir().join("kubeconfig"), kubeconfig).expect("a kubeconfig");
    let identity = read("tls/client-admin.crt") + &read("tls/client-admin.key");
    let api = Api::new(lab, url.to_owned(), &read("tls/server-ca.crt"), &identity);
    eventually("the server is ready", || api.raw("/readyz").map_err(with_log));
    (api, read("token"))
}
