use super::*;
use crate::testing::Netns;

fn config() -> Config {
    let mut config = Config::new("/conf".into(), "/bin".into(), vec!["10.42.3.0/24".parse().unwrap()]);
    config.cluster_cidrs = vec!["10.42.0.0/16".parse().unwrap(), "fd42::/56".parse().unwrap()];
    config.local_dns = vec!["10.42.3.1".parse().unwrap()];
    config
}

#[test]
fn only_what_leaves_the_cluster_is_masqueraded() {
    let family = Family::of(&config(), true).unwrap();
    let script = family.nft_masquerade();
    let rules: Vec<&str> = script.lines().map(str::trim).filter(|line| line.starts_with("ip ")).collect();
    let expected = [
        "ip daddr 10.42.0.0/16 return",
        "ip daddr 224.0.0.0/4 return",
        "ip saddr 10.42.0.0/16 masquerade fully-random",
    ];
    assert_eq!(rules, expected);
    assert!(script.starts_with("add table ip skiff\ndelete table ip skiff\n"), "{script}");
    assert_eq!(
        family.iptables_masquerade().restore_input(),
        "*nat\n:SKIFF-POSTROUTING - [0:0]\n-A SKIFF-POSTROUTING -d 10.42.0.0/16 -j RETURN\n\
             -A SKIFF-POSTROUTING -d 224.0.0.0/4 -j RETURN\n\
             -A SKIFF-POSTROUTING -s 10.42.0.0/16 -j MASQUERADE --random-fully\nCOMMIT\n"
    );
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
      chain in { type filter hook input priority 0; policy drop; }
      chain open { type filter hook forward priority 9; }
    }
END
    iptables-nft -A FORWARD -j REJECT
    iptables-nft -P INPUT DROP
    iptables-legacy -P FORWARD DROP"#;

#[test]
fn pods_pass_every_default_drop_but_no_explicit_one_and_a_restart_changes_nothing() {
    let [router, pod, remote] = [(); 3].map(|()| Netns::new());
    router.cable("pod", "10.42.3.1/24", &pod, "10.42.3.2/24");
    router.cable("remote", "10.42.4.1/24", &remote, "10.42.4.2/24");
    pod.sh("ip route add default via 10.42.3.1");
    remote.sh("ip route add default via 10.42.4.1");
    router.sh(&format!("echo 1 >/proc/sys/net/ipv4/ip_forward\n{HOST_FIREWALL}"));
    let rules = || router.sh("nft -s -a list ruleset 2>&1; iptables-legacy -S");
    let start = || router.block_on(async { Firewall::new(&config(), Tools::find()).await.reconcile().await });
    assert_eq!(pod.exchange(&remote, "10.42.4.2", 0, 100), None);

    assert_eq!(start(), []);
    assert_eq!(pod.source_seen_by(&remote, "10.42.4.2"), "10.42.3.2");
    assert!(pod.exchange(&router, "10.42.3.1", 53, 100).is_some());
    assert!(pod.exchange(&router, "10.42.3.1", 54, 100).is_none());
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
