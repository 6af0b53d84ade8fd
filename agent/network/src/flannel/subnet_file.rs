//! `subnet.env`, which Flannel's CNI plugin reads where Multus or another chain delegates to it. K3s:
//! `WriteSubnetFile` of `pkg/agent/flannel`.

use crate::Config;

/// The file for a pod network whose podCIDRs are valid.
pub(super) fn text(config: &Config, mtu: u32) -> String {
    let mut text = String::new();
    for (ipv4, prefix) in [(true, "FLANNEL"), (false, "FLANNEL_IPV6")] {
        let Some(own) = config.pod_cidrs.iter().find(|cidr| cidr.addr().is_ipv4() == ipv4) else { continue };
        let network = config.cluster_cidrs.iter().find(|cidr| cidr.contains(own)).unwrap_or(own).trunc();
        let gateway = own.hosts().find(|ip| *ip != own.network()).unwrap_or(own.addr());
        text += &format!("{prefix}_NETWORK={network}\n{prefix}_SUBNET={gateway}/{}\n", own.prefix_len());
    }
    format!("{text}FLANNEL_MTU={mtu}\nFLANNEL_IPMASQ=true\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_family_has_its_network_and_gateway() {
        let cidrs = |texts: [&str; 2]| texts.map(|text| text.parse().unwrap()).to_vec();
        let mut config =
            Config::new("/conf".into(), "/bin".into(), cidrs(["fd42:0:0:3::/64", "10.42.3.0/24"]));
        config.cluster_cidrs = cidrs(["fd42::/56", "10.42.0.0/16"]);
        let expected = "FLANNEL_NETWORK=10.42.0.0/16\nFLANNEL_SUBNET=10.42.3.1/24\nFLANNEL_IPV6_NETWORK=fd42::/56\n\
                        FLANNEL_IPV6_SUBNET=fd42:0:0:3::1/64\nFLANNEL_MTU=1430\nFLANNEL_IPMASQ=true\n";
        assert_eq!(text(&config, 1430), expected);
    }
}
