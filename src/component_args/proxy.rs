//! `--kube-proxy-arg`: the flags of kube-proxy that the service proxy honours.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use skiff_proxy::{NodePortAddresses, Options};

use super::{Arg, ArgError, Component, Rule};
use crate::cli::{Settings, value};

static PROXY: Component = Component {
    flags: &["kube-proxy-arg"],
    honoured: &["nodeport-addresses"],
    rules: &[
        ("proxy-mode", Rule::Stricter("nftables")),
        ("detect-local-mode", Rule::Stricter("ClusterCIDR")),
    ],
};

/// Reads the service proxy's flags; those without effect are added to `warnings`.
///
/// # Errors
/// The first that is refused or has a bad value.
pub(crate) fn proxy_options(settings: &Settings, warnings: &mut Vec<String>) -> Result<Options, ArgError> {
    read(PROXY.args(settings), warnings)
}

fn read(args: Vec<Arg>, warnings: &mut Vec<String>) -> Result<Options, ArgError> {
    let mut options = Options::default();
    for arg in args {
        let conntrack = &mut options.conntrack;
        match arg.name.as_str() {
            "healthz-bind-address" => options.healthz_address = address(&arg, Options::HEALTHZ_PORT)?,
            "metrics-bind-address" => options.metrics_address = address(&arg, Options::METRICS_PORT)?,
            "nodeport-addresses" if arg.value.eq_ignore_ascii_case("primary") => {
                options.nodeport_addresses = NodePortAddresses::Primary;
            }
            "nodeport-addresses" => {
                let mut all = cidrs(&arg)?;
                if let NodePortAddresses::Within(earlier) = &options.nodeport_addresses {
                    all.extend(earlier);
                }
                options.nodeport_addresses = NodePortAddresses::Within(all);
            }
            "iptables-localhost-nodeports" => options.localhost_nodeports = arg.bool()?,
            "masquerade-all" => options.masquerade_all = arg.bool()?,
            "cluster-cidr" => options.cluster_cidrs = Some(cidrs(&arg)?),
            "conntrack-max-per-core" => conntrack.max_per_core = arg.number()?,
            "conntrack-min" => conntrack.min = arg.number()?,
            "conntrack-tcp-timeout-established" => conntrack.tcp_established = duration(&arg)?,
            "conntrack-tcp-timeout-close-wait" => conntrack.tcp_close_wait = duration(&arg)?,
            "conntrack-udp-timeout" => conntrack.udp = duration(&arg)?,
            "conntrack-udp-timeout-stream" => conntrack.udp_stream = duration(&arg)?,
            "conntrack-tcp-be-liberal" => conntrack.tcp_be_liberal = arg.bool()?,
            _ => PROXY.ignore(&arg, warnings)?,
        }
    }
    Ok(options)
}

/// An IP address with or without a port; `None` for an empty value.
fn address(arg: &Arg, default_port: u16) -> Result<Option<SocketAddr>, ArgError> {
    let bare = arg.value.parse().map(|ip: IpAddr| SocketAddr::new(ip, default_port));
    match bare.or_else(|_| arg.value.parse()) {
        Ok(address) => Ok(Some(address)),
        Err(_) if arg.value.is_empty() => Ok(None),
        Err(_) => Err(arg.invalid(format!("expected an address such as 0.0.0.0 or 0.0.0.0:{default_port}"))),
    }
}

fn cidrs(arg: &Arg) -> Result<Vec<IpNet>, ArgError> {
    let parse = |text: &String| text.parse().map_err(|_| arg.invalid("expected CIDRs such as 10.0.0.0/8"));
    value::list(&arg.value).iter().map(parse).collect()
}

fn duration(arg: &Arg) -> Result<Duration, ArgError> {
    value::duration(&arg.value).map_err(|problem| arg.invalid(problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(texts: &[&str]) -> Result<(Options, Vec<String>), String> {
        let mut warnings = Vec::new();
        let args = texts.iter().map(|text| Arg::parse("kube-proxy-arg", text)).collect();
        read(args, &mut warnings).map(|options| (options, warnings)).map_err(|error| error.to_string())
    }

    #[test]
    fn common_flags_are_honoured_and_the_rest_are_named() {
        let (options, warnings) = options(&[
            "metrics-bind-address=0.0.0.0",
            "--healthz-bind-address=",
            "nodeport-addresses=10.0.0.0/8",
            "nodeport-addresses=fd00::/64",
            "masquerade-all",
            "conntrack-udp-timeout=1m",
            "proxy-mode=nftables",
            "proxy-mode=ipvs",
            "ipvs-scheduler=rr",
        ])
        .unwrap();
        assert_eq!((options.metrics_address, options.healthz_address), ("0.0.0.0:10249".parse().ok(), None));
        let cidrs = ["fd00::/64", "10.0.0.0/8"].map(|cidr| cidr.parse().unwrap());
        assert_eq!(options.nodeport_addresses, NodePortAddresses::Within(cidrs.to_vec()));
        assert!(options.masquerade_all && options.conntrack.udp.as_secs() == 60);
        let warning = |name| format!("--kube-proxy-arg {name} has no effect: Skiff does not support it");
        assert_eq!(warnings, ["proxy-mode", "ipvs-scheduler"].map(warning));
    }

    #[test]
    fn a_bad_value_or_a_misspelt_restriction_is_an_error() {
        for text in
            ["nodeport-addresses=10.0.0.1", "nodeport-adresses=primary", "metrics-bind-address=host:1"]
        {
            let name = text.split('=').next().unwrap();
            assert!(options(&[text]).unwrap_err().starts_with(&format!("--kube-proxy-arg {name}")), "{text}");
        }
    }
}
