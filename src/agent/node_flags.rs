//! The flags of a node, as the settings of the kubelet and of containerd.
//!
//! They are parsed when the node starts, not when the process does: a bad value stops only the node.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use skiff_agent::join::Node;
use skiff_agent::{ClusterSettings, NodeSettings};
use skiff_cgroups::Driver;
use skiff_control_plane::layout::Layout;
use skiff_node::{Config, ConfigSource, ManagedDns, Network, Options, STATIC_POD_DIR, of_servers};

use crate::cli::agent::AGENT;
use crate::cli::{Settings, value};
use crate::component_args::{KubeletArgs, KubeletArgsError, proxy_options};
use crate::server::config::addresses;

/// Where a node's password and ID are with the default data directory: outside of it, so that they outlive
/// it.
pub(crate) const NODE_DIR: &str = "/etc/skiff/node";
/// K3s allows them for the pods of its load balancer, and VPN charts have come to rely on that.
const FORWARDING_SYSCTLS: [&str; 2] = ["net.ipv4.ip_forward", "net.ipv6.conf.all.forwarding"];
const CREDENTIAL_PROVIDER: [&str; 2] =
    ["image-credential-provider-config", "image-credential-provider-bin-dir"];

/// The node's options of a command line; kubelet flags that are not honoured are added to `warnings`.
pub(crate) fn node_options(settings: &Settings, data_dir: &Path, warnings: &mut Vec<String>) -> Options {
    let default = AGENT.find("data-dir").map_or("", |flag| flag.default);
    let node_dir = if data_dir == Path::new(default) { NODE_DIR.into() } else { data_dir.join("node") };
    let mut kubelet = skiff_kubelet::Config::new(String::new(), Vec::new());
    kubelet.address = settings.text("bind-address").parse().unwrap_or(kubelet.address);
    let kubelet_args = KubeletArgs::read(settings, &data_dir.join("agent"), warnings);
    if let Ok(args) = &kubelet_args {
        // A bad value is reported when the node starts.
        let _ = args.apply(&mut kubelet);
    }
    if kubelet.has_graceful_shutdown() && settings.bool("node-autonomy") {
        warnings
            .push("--node-autonomy does not restart the pods that shutdownGracePeriod terminates".to_owned());
    }
    for flag in CREDENTIAL_PROVIDER {
        if settings.given(flag) && !Path::new(settings.text(flag)).exists() {
            warnings.push(format!("--{flag} has no effect: {} does not exist", settings.text(flag)));
        }
    }
    let listen = SocketAddr::new(kubelet.address, kubelet.port);
    let flags = NodeFlags { dir: data_dir.join("agent"), kubelet_args, settings: settings.clone() };
    let is_healthz = |arg: &String| arg.trim_start_matches('-').starts_with("healthz-bind-address");
    Options {
        dir: flags.dir.clone(),
        node_dir,
        finished_takeover: skiff_takeover::finished_marker(&Layout::new(data_dir)),
        listen,
        is_autonomous: settings.bool("node-autonomy"),
        bind_address: flags.given("bind-address").and_then(|text| text.parse().ok()),
        api_port: flags.given("https-listen-port").and_then(|port| port.parse().ok()),
        flannel_conf: flags.given("flannel-conf").map(PathBuf::from),
        flannel_cni_conf: flags.given("flannel-cni-conf").map(PathBuf::from),
        has_proxy_healthz_address: settings.strings("kube-proxy-arg").iter().any(is_healthz),
        source: Box::new(flags),
        dns: ManagedDns::default(),
    }
}

struct NodeFlags {
    /// The agent's files.
    dir: PathBuf,
    kubelet_args: Result<KubeletArgs, KubeletArgsError>,
    settings: Settings,
}

impl ConfigSource for NodeFlags {
    fn config(&self, node: &Node, cluster: &ClusterSettings) -> Result<Config, String> {
        let args = self.kubelet_args.as_ref().map_err(ToString::to_string)?;
        let mut kubelet = self.kubelet(node, cluster)?;
        args.apply(&mut kubelet).map_err(|error| error.to_string())?;
        self.proxy_options(&mut Vec::new())?;
        let socket = |flag: &str| {
            let socket = self.given(flag).map(|endpoint| skiff_cri::socket_path(&endpoint));
            socket.transpose().map_err(|error| format!("--{flag}: {error}"))
        };
        let network = match cluster.flannel_backend.as_str() {
            "none" => None,
            _ => Some(Network {
                cluster_cidrs: of_servers("cluster-cidr", &cluster.cluster_cidr, "CIDR")?,
                interface: self.given("flannel-iface"),
                ipv6_masquerade: value::bool(&cluster.flannel_ipv6_masq).unwrap_or_default(),
            }),
        };
        let mut containerd = self.containerd(cluster);
        containerd.external_cni = network.is_none();
        containerd.systemd_cgroup = kubelet.cgroup_driver.map(|driver| driver == Driver::Systemd);
        Ok(Config {
            kubelet,
            transport: args.transport(),
            containerd,
            runtime_socket: socket("container-runtime-endpoint")?,
            image_socket: socket("image-service-endpoint")?,
            network,
            protect_kernel_defaults: args
                .protect_kernel_defaults
                .unwrap_or(self.settings.bool("protect-kernel-defaults")),
        })
    }

    fn apply_components(&self, kubelet: &mut skiff_kubelet::Config, cluster: &NodeSettings) {
        let (disabled, cloud_disabled) =
            (&cluster.network.disable, &cluster.network.disable_cloud_controller);
        // Not while it is unknown: a providerID cannot be changed.
        kubelet.embedded_cloud_provider =
            !cloud_disabled.is_empty() && value::bool(cloud_disabled) == Ok(false);
        let is_given = self.kubelet_args.as_ref().is_ok_and(|args| args.sets("allowed-unsafe-sysctls"));
        if !is_given && !value::list(disabled).iter().any(|name| name == "servicelb") {
            kubelet.allowed_unsafe_sysctls = FORWARDING_SYSCTLS.map(str::to_owned).into();
        }
    }

    fn proxy_options(&self, warnings: &mut Vec<String>) -> Result<skiff_proxy::Options, String> {
        proxy_options(&self.settings, warnings).map_err(|error| error.to_string())
    }
}

impl NodeFlags {
    fn kubelet(&self, node: &Node, cluster: &ClusterSettings) -> Result<skiff_kubelet::Config, String> {
        let settings = &self.settings;
        let mut config = skiff_kubelet::Config::new(node.name.clone(), node.addresses.clone());
        let bind = settings.text("bind-address");
        config.address = bind.parse().map_err(|_| format!("--bind-address: invalid IP address {bind:?}"))?;
        if !settings.given("bind-address") && node.addresses.iter().any(IpAddr::is_ipv6) {
            config.address = Ipv6Addr::UNSPECIFIED.into();
        }
        config.external_ips = addresses(settings, "node-external-ip")?;
        config.internal_dns = self.items("node-internal-dns");
        config.external_dns = self.items("node-external-dns");
        config.cluster_dns = of_servers("cluster-dns", &cluster.cluster_dns, "IP address")?;
        config.cluster_domain.clone_from(&cluster.cluster_domain);
        config.resolv_conf = self.given("resolv-conf").map(PathBuf::from);
        config.static_pod_path = Some(self.dir.join(STATIC_POD_DIR));
        for label in self.items("node-label") {
            config.add_label(&label).map_err(|error| format!("--node-label: {error}"))?;
        }
        for taint in self.items("node-taint") {
            config.add_taint(&taint).map_err(|error| format!("--node-taint: {error}"))?;
        }
        let [providers, bin_dir] = CREDENTIAL_PROVIDER.map(|flag| PathBuf::from(settings.text(flag)));
        if providers.exists() && bin_dir.is_dir() {
            config.image_credential_provider_config = Some(providers);
            config.image_credential_provider_bin_dir = Some(bin_dir);
        }
        config.node_args = super::redacted::command_line(settings);
        Ok(config)
    }

    fn containerd(&self, cluster: &ClusterSettings) -> skiff_containerd::Config {
        let settings = &self.settings;
        let mut config = skiff_containerd::Config::new(&self.dir);
        config.snapshotter = self.given("snapshotter");
        config.default_runtime = self.given("default-runtime");
        config.pause_image = self.given("pause-image");
        config.nonroot_devices = settings.bool("nonroot-devices");
        config.selinux = settings.bool("selinux");
        config.debug = settings.bool("debug");
        if let Some(file) = self.given("private-registry") {
            // containerd's configuration must not depend on the working directory.
            config.private_registry = std::path::absolute(&file).unwrap_or_else(|_| file.into());
        }
        config.disable_default_registry_endpoint = settings.bool("disable-default-registry-endpoint");
        let of_cluster = Some(cluster.system_default_registry.clone()).filter(|name| !name.is_empty());
        config.system_default_registry = self.given("system-default-registry").or(of_cluster);
        config.airgap_extra_registries = self.items("airgap-extra-registry");
        config
    }

    /// The value of a flag that was given, and is not empty.
    fn given(&self, flag: &str) -> Option<String> {
        self.settings.given(flag).then(|| self.settings.text(flag).to_owned()).filter(|text| !text.is_empty())
    }

    /// The values of a repeated flag; each may be a list with commas, as in K3s.
    fn items(&self, flag: &str) -> Vec<String> {
        self.settings.strings(flag).iter().flat_map(|text| value::list(text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Request;
    use crate::cli::flag::Table;
    use crate::cli::server::SERVER;

    fn cluster() -> ClusterSettings {
        ClusterSettings {
            cluster_dns: "10.43.0.10,fd43::a".to_owned(),
            cluster_domain: "example.local".to_owned(),
            cluster_cidr: "10.42.0.0/16".to_owned(),
            flannel_backend: "vxlan".to_owned(),
            flannel_ipv6_masq: "false".to_owned(),
            system_default_registry: "cluster.example".to_owned(),
        }
    }

    fn options(table: &'static Table, line: &str) -> (Options, Vec<String>) {
        let arguments = line.split_whitespace().map(str::to_owned);
        let Ok(Request::Run(settings)) = Settings::parse_layers(table, arguments, []) else {
            panic!("{line}")
        };
        let mut warnings = settings.warnings.clone();
        (node_options(&settings, Path::new("/d"), &mut warnings), warnings)
    }

    fn config(options: &Options, cluster: &ClusterSettings) -> Result<Config, String> {
        let addresses = vec!["10.0.0.5".parse().unwrap()];
        options
            .source
            .config(&Node { name: "n".to_owned(), addresses, password_file: PathBuf::new() }, cluster)
    }

    #[test]
    fn without_flags_the_cluster_decides() {
        let (options, _) = options(&AGENT, "");
        let Config { kubelet, containerd, network, runtime_socket, .. } =
            config(&options, &cluster()).unwrap();
        assert_eq!(options.listen.to_string(), "0.0.0.0:10250");
        assert_eq!((kubelet.cluster_dns.len(), &*kubelet.cluster_domain), (2, "example.local"));
        assert_eq!(kubelet.static_pod_path, Some("/d/agent/pod-manifests".into()));
        assert_eq!(containerd.system_default_registry.as_deref(), Some("cluster.example"));
        assert!(network.is_some() && !containerd.external_cni && runtime_socket.is_none());
        let own_cni = ClusterSettings { flannel_backend: "none".to_owned(), ..cluster() };
        let own_cni = config(&options, &own_cni).unwrap();
        assert!(own_cni.network.is_none() && own_cni.containerd.external_cni);
    }

    #[test]
    fn both_commands_honour_the_same_flags() {
        let line = "--node-label=a=1,b=2 --node-label=c=3 --node-taint=t=v:NoSchedule --node-external-ip=192.0.2.1 \
            --node-internal-dns=in --node-external-dns=out --bind-address=127.0.0.1 --resolv-conf=/r --selinux \
            --kubelet-arg=port=10260 --kubelet-arg=cluster-domain=own --kubelet-arg=cgroup-driver=systemd \
            --kubelet-arg=protect-kernel-defaults=true --container-runtime-endpoint=unix:///c --nonroot-devices \
            --image-service-endpoint=/i --snapshotter=native --default-runtime=crun --pause-image=p \
            --private-registry=/p.yaml --airgap-extra-registry=x --system-default-registry=own.example \
            --disable-default-registry-endpoint --flannel-iface=eth1";
        for table in [&AGENT, &SERVER] {
            let (options, warnings) = options(table, line);
            assert_eq!((options.listen.to_string().as_str(), warnings), ("127.0.0.1:10260", Vec::new()));
            let config = config(&options, &cluster()).unwrap();
            let kubelet = &config.kubelet;
            assert_eq!((kubelet.labels.len(), kubelet.taints.len(), kubelet.external_ips.len()), (3, 1, 1));
            assert_eq!([&kubelet.internal_dns[0], &kubelet.external_dns[0]], ["in", "out"]);
            assert_eq!((&*kubelet.cluster_domain, &kubelet.resolv_conf), ("own", &Some("/r".into())));
            assert_eq!((config.runtime_socket, config.image_socket), (Some("/c".into()), Some("/i".into())));
            assert!(config.protect_kernel_defaults);
            assert_eq!(config.network.unwrap().interface.as_deref(), Some("eth1"));
            let mut wanted = skiff_containerd::Config::new(Path::new("/d/agent"));
            wanted.snapshotter = Some("native".into());
            wanted.default_runtime = Some("crun".into());
            wanted.pause_image = Some("p".into());
            wanted.systemd_cgroup = Some(true);
            (wanted.selinux, wanted.nonroot_devices, wanted.disable_default_registry_endpoint) =
                (true, true, true);
            wanted.private_registry = "/p.yaml".into();
            wanted.airgap_extra_registries = vec!["x".into()];
            wanted.system_default_registry = Some("own.example".into());
            assert_eq!(config.containerd, wanted);
        }
    }

    #[test]
    fn a_bad_value_is_an_error_of_the_node_that_names_its_flag() {
        for line in [
            "--node-label=node-role.kubernetes.io/worker=true",
            "--node-taint=a=b",
            "--node-external-ip=outside",
            "--bind-address=here",
            "--kubelet-arg=max-pods=many",
            "--kubelet-arg=image-gc-low-threshold=99",
            "--kubelet-arg=protect-kernel-defaults=maybe",
            "--kube-proxy-arg=nodeport-addresses=some",
            "--container-runtime-endpoint=tcp://a:1",
        ] {
            let error = config(&options(&AGENT, line).0, &cluster()).err().expect(line);
            assert!(error.starts_with(line.split('=').next().unwrap()), "{line}: {error}");
        }
    }

    #[test]
    fn a_configuration_file_ranks_between_skiffs_flags_and_the_kubelets() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display();
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            options(&AGENT, &format!("--resolv-conf=/r --kubelet-arg=max-pods=7 --kubelet-arg=config={path}"))
        };
        let (given, warnings) = read(
            "{maxPods: 9, port: 10260, resolvConf: /own, tlsMinVersion: VersionTLS13, protectKernelDefaults: true, \
             cpuManagerPolicy: static, staticPodURL: hunter2}",
        );
        let Config { kubelet, transport, protect_kernel_defaults, .. } = config(&given, &cluster()).unwrap();
        assert_eq!(
            (kubelet.max_pods, given.listen.port(), kubelet.resolv_conf),
            (7, 10260, Some("/own".into()))
        );
        assert!(protect_kernel_defaults && transport.tls_versions.len() == 1);
        let warning = |field| format!("{path}: {field} has no effect: Skiff does not support it");
        assert_eq!(warnings, ["cpuManagerPolicy", "staticPodURL"].map(warning));
        for (text, expected) in [
            ("podPidsLimit: few", "podPidsLimit: \"few\" is not a number"),
            ("enableSystemLogHandler: false", "enableSystemLogHandler: refused"),
            ("tlsCertFile: /own.crt", "tlsCertFile: refused"),
        ] {
            let error = config(&read(text).0, &cluster()).err().expect(text);
            assert!(error.starts_with(&format!("{path}: {expected}")), "{error}");
        }
    }

    #[test]
    fn a_shutdown_grace_period_beside_autonomy_is_warned_of() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "shutdownGracePeriod: 30s").unwrap();
        // K3s's other spelling, with the path as an argument of its own.
        let line = format!("--kubelet-arg=--config --kubelet-arg={}", file.path().display());
        assert_eq!(options(&AGENT, &line).1, [""; 0]);
        let (_, warnings) = options(&AGENT, &format!("{line} --node-autonomy"));
        assert!(warnings.concat().contains("does not restart the pods"), "{warnings:?}");
    }

    #[test]
    fn the_servers_components_decide_on_sysctls_and_the_cloud_provider() {
        for (line, disable, cloud_disabled, expected) in [
            ("", "traefik", "false", (2, true)),
            ("", "servicelb", "true", (0, false)),
            ("--kubelet-arg=allowed-unsafe-sysctls=", "", "", (0, false)),
        ] {
            let (options, _) = options(&AGENT, line);
            let mut settings = NodeSettings { cluster: cluster(), network: Default::default() };
            settings.network.disable = disable.to_owned();
            settings.network.disable_cloud_controller = cloud_disabled.to_owned();
            let mut kubelet = config(&options, &cluster()).unwrap().kubelet;
            options.source.apply_components(&mut kubelet, &settings);
            assert_eq!((kubelet.allowed_unsafe_sysctls.len(), kubelet.embedded_cloud_provider), expected);
        }
    }

    #[test]
    fn the_nodes_annotation_has_no_secret() {
        let line = "--token=hunter2 --datastore-endpoint=mysql://u:hunter2@h --server=https://u:hunter2@h \
            --etcd-s3-secret-key=hunter2 --kube-apiserver-arg=x=hunter2 --disable=traefik";
        let args = config(&options(&SERVER, line).0, &cluster()).unwrap().kubelet.node_args.join(" ");
        assert!(args.starts_with("server --") && !args.contains("hunter2"), "{args}");
        assert!(args.contains("--disable traefik") && args.contains("--token ********"), "{args}");
    }

    #[test]
    fn a_kubelet_flag_that_is_not_honoured_is_named_without_its_value() {
        let (_, warnings) = options(&AGENT, "--kubelet-arg=--cloud-config=hunter2");
        assert!(warnings[0].contains("cloud-config") && !warnings[0].contains("hunter2"), "{warnings:?}");
    }
}
