use super::*;
use crate::testing::Netns;

fn config() -> Config {
    let mut config = Config::new("/conf".into(), "/bin".into(), vec!["10.42.3.0/24".parse().unwrap()]);
    config.cluster_cidrs = vec!["10.42.0.0/16".parse().unwrap(), "fd42::/56".parse().unwrap()];
    config.local_dns = vec!["10.42.3.1".parse().unwrap()];
    config
}

/// A node between its pod, another node's pod and an outsider.
fn network() -> [Netns; 4] {
    let all = [(); 4].map(|()| Netns::new());
    for ((name, net), other) in
        [("cni0", "10.42.3"), ("remote", "10.42.4"), ("lan", "10.77.0")].iter().zip(&all[1..])
    {
        all[0].cable(name, &format!("{net}.1/24"), other, &format!("{net}.2/24"));
        other.sh(&format!("ip route add default via {net}.1"));
    }
    all[0].sh("echo 1 >/proc/sys/net/ipv4/ip_forward");
    all
}

fn reconcile(node: &Netns, tools: Tools) -> Vec<Problem> {
    node.block_on(async { Firewall::new(&config(), tools).await.reconcile().await })
}

/// The host's, without its firewalld.
fn tools() -> Tools {
    Tools { firewalld: None, ..Tools::find() }
}

#[test]
fn what_leaves_the_cluster_or_enters_it_for_another_node_is_masqueraded() {
    for tools in [tools(), Tools { nft: None, ..tools() }] {
        let [node, pod, remote, outsider] = network();
        assert_eq!(reconcile(&node, tools), []);
        assert_eq!(pod.source_seen_by(&remote, "10.42.4.2"), "10.42.3.2");
        assert_eq!(remote.source_seen_by(&pod, "10.42.3.2"), "10.42.4.2");
        assert_eq!(pod.source_seen_by(&outsider, "10.77.0.2"), "10.77.0.1");
        assert_eq!(outsider.source_seen_by(&pod, "10.42.3.2"), "10.77.0.2");
        assert_eq!(outsider.source_seen_by(&remote, "10.42.4.2"), "10.42.4.1");
    }
}

#[test]
fn the_hint_chain_is_created_in_both_families() {
    let node = Netns::new();
    node.block_on(hint::ensure());
    for save in ["iptables-save", "ip6tables-save"] {
        assert!(node.sh(&format!("{save} -t mangle")).contains("\n:KUBE-IPTABLES-HINT "), "{save}");
    }
}

#[test]
fn pods_are_accepted_after_the_rules_of_ufw_and_before_its_default() {
    let [node, pod, _remote, _outsider] = network();
    node.sh("for c in before after-logging reject; do iptables -N ufw-$c-input; iptables -A INPUT -j ufw-$c-input; done
             iptables -A ufw-before-input -p udp --dport 23 -j DROP
             iptables -A ufw-reject-input -j REJECT; iptables -P INPUT DROP");
    assert_eq!(reconcile(&node, tools()), []);
    pod.source_seen_by(&node, "10.77.0.1");
    assert_eq!(pod.exchange(&node, "10.77.0.1", 23, 100), None);
}

#[test]
fn firewalld_is_asked_once_after_each_reload_unless_the_administrator_has_decided() {
    let (node, dir) = (Netns::new(), tempfile::tempdir().unwrap());
    let firewalld =
        Firewalld { program: dir.path().join("firewall-cmd"), record: dir.path().join("sources") };
    let program = firewalld.program.display();
    node.sh(&format!(
        r#"printf '#!/bin/sh\necho "$@" >>$0.log; nft insert rule inet firewalld c ip saddr ${{2#*=}} accept' >{program}
           chmod +x {program}"#
    ));
    for rule in ["", "ip saddr 10.42.3.0/24 drop;", ""] {
        node.sh(&format!(
            "nft 'flush ruleset; table inet firewalld {{ chain c {{ type filter hook input priority 10; {rule} reject; }}; }}'"
        ));
        for _ in 0..2 {
            assert_eq!(reconcile(&node, Tools { firewalld: Some(firewalld.clone()), ..tools() }), []);
        }
    }
    node.block_on(firewalld.withdraw());
    let calls = ["add", "add", "remove"].map(|verb| format!("--zone=trusted --{verb}-source=10.42.0.0/16\n"));
    assert_eq!(node.sh(&format!("cat {program}.log")), calls.concat());
}

#[test]
fn a_family_without_pods_gets_no_rules() {
    assert!(Family::of(&config(), false).is_none());
}

const HOST_FIREWALL: &str = r#"
    nft -f - <<END
    table inet host {
      chain by-policy { type filter hook forward priority 0; policy drop; ip saddr 192.0.2.1 drop; }
      chain by-rule { type filter hook forward priority 5; counter reject; }
      chain incoming { type filter hook input priority 0; policy drop; }
      chain outgoing { type filter hook output priority 0; policy drop; oifname lan accept; }
      chain open { type filter hook forward priority 9; }
    }
END
    iptables-nft -A FORWARD -j REJECT
    iptables-nft -P INPUT DROP
    iptables-legacy -A OUTPUT -o lan -j ACCEPT; iptables-legacy -P OUTPUT DROP
    iptables-legacy -P FORWARD DROP"#;

#[test]
fn pods_pass_every_default_drop_but_no_explicit_one_and_a_restart_changes_nothing() {
    let [router, pod, remote, outsider] = network();
    router.sh(HOST_FIREWALL);
    let rules = || router.sh("nft -s -a list ruleset 2>&1; iptables-legacy -S");
    let start = || reconcile(&router, tools());
    assert_eq!(pod.exchange(&remote, "10.42.4.2", 0, 100), None);

    assert_eq!(start(), []);
    assert_eq!(pod.source_seen_by(&remote, "10.42.4.2"), "10.42.3.2");
    assert!(pod.exchange(&router, "10.42.3.1", 53, 100).is_some());
    pod.source_seen_by(&router, "10.77.0.1");
    assert!(outsider.exchange(&router, "10.77.0.1", 0, 100).is_none());
    let first = rules();
    assert!(first.find("192.0.2.1 drop").unwrap() < first.find("comment \"skiff\"").unwrap(), "{first}");
    assert!(!router.sh("nft list chain inet host open").contains("skiff"));
    assert_eq!(start(), []);
    assert_eq!(rules(), first);

    router.sh(&format!("nft flush ruleset; iptables-legacy -F\n{HOST_FIREWALL}"));
    assert_eq!(start(), []);
    pod.source_seen_by(&remote, "10.42.4.2");

    router.block_on(remove());
    assert!(!rules().to_lowercase().contains("skiff"), "{}", rules());
}

#[test]
fn the_generation_changes_with_the_rules_and_only_then() {
    let host = Netns::new();
    let first = host.enter(generation).unwrap();
    host.sh("nft list ruleset");
    assert_eq!(host.enter(generation), Some(first));
    host.sh("iptables-nft -P FORWARD DROP");
    assert_ne!(host.enter(generation).unwrap(), first);
    host.sh("iptables-legacy -P FORWARD DROP");
    assert_eq!(host.enter(generation), None);
}
