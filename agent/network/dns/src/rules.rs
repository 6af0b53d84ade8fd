//! The nftables table `skiff-dns`, which lets us share port 53 with the rest of the host.
//!
//! A socket on port 53 would exclude one on `0.0.0.0:53`, so ours have another port. It is rewritten without state,
//! last on the way in and first on the way out: NetworkPolicies and firewalls see only port 53. As with
//! NodeLocal DNSCache, the packets are not tracked. So they pass no NAT chain, where a hostPort or a LoadBalancer on
//! port 53 would take them, and a flood does not fill the conntrack table.

use std::fmt::Write;
use std::net::SocketAddr;

use skiff_nftables::{CommandError, Family, Nft, delete_table};

use crate::{METRICS_PORT, PORT};

pub(crate) const TABLE: &str = "skiff-dns";
/// Before `raw`.
const FIRST: i32 = -310;
/// After `filter`, `security` and `srcnat`.
const LAST: i32 = 310;

/// Writes the table for the addresses of our sockets. Its chains stay if they can: a packet may miss a hook that is
/// being replaced.
pub(crate) async fn write(nft: &Nft, sockets: &[SocketAddr]) -> Result<(), CommandError> {
    let table = table(sockets);
    match nft.apply(&format!("add table inet {TABLE}\nflush table inet {TABLE}\n{table}")).await {
        Err(CommandError::Failed { .. }) => nft.apply(&(delete_table("inet", TABLE) + &table)).await,
        result => result,
    }
}

fn table(sockets: &[SocketAddr]) -> String {
    let [mut prerouting, mut input, mut output] = [const { String::new() }; 3];
    for socket in sockets {
        let (ip, address, port) = (Family::of(socket.ip()), socket.ip(), socket.port());
        let _ = writeln!(prerouting, "{ip} daddr {address} notrack");
        let _ = writeln!(output, "{ip} daddr {address} notrack\n{ip} saddr {address} notrack");
        for protocol in ["udp", "tcp"] {
            let _ = writeln!(
                input,
                "{ip} daddr {address} {protocol} dport {PORT} {protocol} dport set {port} accept"
            );
            let _ =
                writeln!(output, "{ip} saddr {address} {protocol} sport {port} {protocol} sport set {PORT}");
        }
        let _ = writeln!(input, "{ip} daddr {address} tcp dport {METRICS_PORT} accept");
        // The host's other servers are not to be reached at this address.
        let _ = writeln!(input, "{ip} daddr {address} meta l4proto {{ tcp, udp, sctp }} reject");
    }
    let chain = |hook: &str, priority: i32, rules: &str| {
        format!("chain {hook} {{\ntype filter hook {hook} priority {priority}; policy accept;\n{rules}}}\n")
    };
    let chains = [
        chain("prerouting", FIRST, &prerouting),
        chain("input", LAST, &input),
        chain("output", FIRST, &output),
    ];
    format!("table inet {TABLE} {{\n{}}}\n", chains.concat())
}
