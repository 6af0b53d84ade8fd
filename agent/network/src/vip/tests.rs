use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use skiff_test_support::wait::{Poll, ensure, expect_contains};

use super::*;
use crate::testing::Netns;

const TIMEOUT: Duration = Duration::from_secs(60);
/// A virtual address, the host's own and the neighbour's. In IPv6 the first is the longer match for the third.
const FAMILIES: [[&str; 3]; 2] = [["10.9.0.3", "10.9.0.9", "10.9.0.2"], ["fd09::3", "fd09::9", "fd09::2"]];

/// A host with the interface `lan`, and its neighbour.
fn hosts() -> (Netns, Netns) {
    let (host, neighbour) = (Netns::new(), Netns::new());
    host.cable("lan", "10.9.0.9/24 fd09::9/64", &neighbour, "10.9.0.2/24 fd09::2/64");
    for [_, _, address] in FAMILIES {
        host.source_seen_by(&neighbour, address);
    }
    (host, neighbour)
}

fn vip(ip: &str, interface: Option<&str>) -> VirtualAddress {
    VirtualAddress::new(SocketAddr::new(ip.parse().unwrap(), 6443), interface.map(str::to_owned))
}

fn add(host: &Netns, vip: &VirtualAddress, lifetime: Duration) -> bool {
    host.enter(|| vip.refresh(&vip.interface().unwrap(), lifetime).unwrap())
}

fn has(host: &Netns, ip: &str) -> bool {
    !host.sh(&format!("ip -o address show to {ip}")).is_empty()
}

#[track_caller]
fn eventually(what: &str, attempt: impl FnMut() -> Result<(), String>) {
    Poll::new(TIMEOUT, Duration::from_millis(50)).until_steady(what, attempt);
}

#[test]
fn the_kernel_removes_an_address_that_is_not_refreshed() {
    let (host, _neighbour) = hosts();
    for [ip, ..] in FAMILIES {
        assert!(!add(&host, &vip(ip, None), Duration::from_millis(999)) && !has(&host, ip));
        assert!(add(&host, &vip(ip, None), Duration::MAX) && has(&host, ip));
    }
    eventually("both expire", || {
        FAMILIES.iter().try_for_each(|[ip, ..]| ensure(!has(&host, ip), format_args!("{ip} is there")))
    });
}

#[test]
fn it_answers_but_is_neither_a_source_nor_an_address_of_the_host() {
    let (host, neighbour) = hosts();
    for [ip, own, other] in FAMILIES {
        let vip = vip(ip, None);
        assert!(!neighbour.block_on(vip.is_in_use()));
        eventually("it answers", || {
            ensure(add(&host, &vip, MAX_LIFETIME), "it is not added")?;
            ensure(neighbour.block_on(vip.is_in_use()), "the neighbour gets no answer")
        });
        host.enter(|| {
            assert_eq!(own_address_for(vip.ip()), own.parse().ok());
            assert!(is_virtual(vip.ip()) && !is_virtual(own.parse().unwrap()));
            assert_eq!(Netlink::open().unwrap().addresses().unwrap().len(), 2, "Flannel's addresses");
        });
        assert_eq!(host.source_seen_by(&neighbour, other), own);
    }
}

#[test]
fn an_announcement_replaces_the_entry_of_a_neighbour() {
    let (host, neighbour) = hosts();
    for [ip, ..] in FAMILIES {
        neighbour.sh(&format!("ip neighbour add {ip} lladdr 02:00:00:00:00:01 dev eth0 nud reachable"));
        let vip = vip(ip, None);
        let interface = host.enter(|| vip.interface()).unwrap();
        host.enter(|| vip.announce(&interface)).unwrap();
        eventually(ip, || {
            expect_contains(&neighbour.sh(&format!("ip neighbour show {ip}")), &interface.mac.to_string())
        });
    }
}

#[test]
fn removing_it_resets_its_connections_and_no_others() {
    let (host, neighbour) = hosts();
    let listener = host.enter(|| TcpListener::bind("[::]:6443")).unwrap();
    let connect = |ip: &str| {
        let client = neighbour.enter(|| TcpStream::connect((ip, 6443))).unwrap();
        client.set_read_timeout(Some(TIMEOUT)).unwrap();
        (client, listener.accept().unwrap().0)
    };
    for [ip, own, _] in FAMILIES {
        let vip = vip(ip, None);
        add(&host, &vip, MAX_LIFETIME);
        let (mut through_vip, mut direct) = (connect(ip), connect(own));
        host.enter(|| vip.remove()).unwrap();
        assert!(!has(&host, ip) && has(&host, own));
        assert_eq!(through_vip.0.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        direct.1.write_all(b"x").unwrap();
        direct.0.read_exact(&mut [0]).unwrap();
    }
}

#[test]
fn an_address_that_was_configured_is_neither_taken_nor_removed() {
    let (host, _neighbour) = hosts();
    for (ip, form) in [
        ("10.9.0.50", "/32 dev lan"),
        ("10.9.0.51", "/32 dev lan valid_lft 600 preferred_lft 0"),
        ("10.9.0.52", "/32 dev lo scope host"),
        ("fd09::50", "/128 dev lan preferred_lft 0"),
    ] {
        host.sh(&format!("ip address add {ip}{form}"));
        assert!(matches!(host.enter(|| vip(ip, None).interface()), Err(Error::Configured(_))), "{ip}");
        host.enter(|| vip(ip, None).remove()).unwrap();
        assert!(has(&host, ip), "{ip}");
    }
}

#[test]
fn the_interface_is_the_named_one_or_that_of_the_smallest_subnet() {
    let ((host, neighbour), other) = (hosts(), Netns::new());
    host.cable("wide", "10.9.1.1/16 fd08::1/128", &other, "");
    host.sh("ip route add fd08::/64 dev wide; ip route add default via 10.9.0.2");
    let chosen = |ip, name| host.enter(|| vip(ip, name).interface()).map(|interface| interface.name);
    assert_eq!(chosen("10.9.0.3", None).unwrap(), "lan");
    assert_eq!(chosen("10.9.7.3", None).unwrap(), "wide");
    assert_eq!(chosen("fd08::3", None).unwrap(), "wide");
    assert_eq!(chosen("10.1.0.3", Some("wide")).unwrap(), "wide");
    assert!(matches!(chosen("10.1.0.3", None), Err(Error::NoSubnet)));
    assert!(matches!(chosen("10.9.0.255", None), Err(Error::Reserved(_))));
    assert!(matches!(chosen("10.9.0.3", Some("absent")), Err(Error::UnknownInterface(_))));
    assert!(matches!(chosen("10.9.0.3", Some("lo")), Err(Error::NotEthernet(_))));
    neighbour.sh("ip link set eth0 down");
    assert!(matches!(chosen("10.9.0.3", Some("lan")), Err(Error::Down(_))));
}
