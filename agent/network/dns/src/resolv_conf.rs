//! The node's resolvers, read again when their file changes. K3s: `locateOrGenerateResolvConf`.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::path::Path;

use skiff_fswatch::DirWatch;

use crate::forward::{MAX_SERVERS, is_own};
use crate::resolver::Resolver;
use crate::{Config, PORT, blocking};

/// Bytes of the file that are read.
const MAX_BYTES: u64 = 64 << 10;
/// The listeners of systemd-resolved. The first keeps names of one label, and those below `.local`, from DNS servers.
const STUBS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];
/// K3s's, for a node that has no resolver.
const PUBLIC: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(8, 8, 8, 8)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0x4860, 0x4860, 0, 0, 0, 0, 0x8888)),
];

/// The usable servers of a file, and what is wrong with the others.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Parsed {
    pub(crate) servers: Vec<SocketAddr>,
    pub(crate) problems: Vec<String>,
}

pub(crate) async fn follow(resolver: &Resolver) -> Infallible {
    let path = &resolver.config.resolv_conf;
    // The first sees changes of a link's target, the second a link or a file that is replaced.
    let resolved = resolver.config.resolved_conf.as_deref().and_then(Path::parent);
    let mut watches: Vec<_> =
        [Some(&**path), path.parent(), resolved].into_iter().flatten().map(DirWatch::new).collect();
    let mut known = None;
    loop {
        let parsed = load(resolver).await;
        if known.as_ref() != Some(&parsed) {
            for problem in &parsed.problems {
                tracing::warn!(file = %path.display(), "cluster DNS: {problem}");
            }
            tracing::info!(file = %path.display(), servers = ?parsed.servers, "cluster DNS: read the node's resolvers");
            known = Some(parsed);
        }
        futures::future::select_all(watches.iter_mut().map(|watch| Box::pin(watch.changed()))).await;
    }
}

/// Reads the file and puts it in force. The servers stay as they are while it cannot be read.
pub(crate) async fn load(resolver: &Resolver) -> Parsed {
    let (config, has_servers) = (resolver.config.clone(), !resolver.state.read().resolvers.is_empty());
    match blocking(move || locate(&config, has_servers)).await {
        Ok(parsed) => {
            resolver.state.write().resolvers = parsed.servers.as_slice().into();
            parsed
        }
        Err(error) => {
            let servers = resolver.state.read().resolvers.to_vec();
            Parsed { servers, problems: vec![format!("cannot read the file: {error}")] }
        }
    }
}

/// Chooses among the files. Blocks.
pub(crate) fn locate(config: &Config, has_servers: bool) -> io::Result<Parsed> {
    let parsed = |path: &Path| read(path).map(|text| parse(&text, &config.addresses));
    let Some(resolved) = &config.resolved_conf else { return parsed(&config.resolv_conf) };
    let usual = parsed(&config.resolv_conf);
    let servers = usual.as_ref().map_or(&[][..], |usual| &usual.servers);
    let has_stub = servers.iter().any(|server| STUBS.iter().any(|stub| server.ip() == *stub));
    if (has_stub || servers.is_empty())
        && let Some(behind) = parsed(resolved).ok().filter(|behind| !behind.servers.is_empty())
    {
        return Ok(behind);
    } else if !servers.is_empty() || (usual.is_err() && has_servers) {
        return usual;
    }
    let problem =
        format!("no usable nameserver; using {}, as K3s does. --resolv-conf names another file", PUBLIC[0]);
    Ok(Parsed {
        servers: PUBLIC.map(|address| SocketAddr::new(address, PORT)).into(),
        problems: vec![problem],
    })
}

fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

pub(crate) fn parse(text: &str, own: &[IpAddr]) -> Parsed {
    let mut parsed = Parsed::default();
    for line in text.trim_start_matches('\u{feff}').lines() {
        let mut words = line.split(['#', ';']).next().unwrap_or_default().split_whitespace();
        if !words.next().is_some_and(|word| word.eq_ignore_ascii_case("nameserver")) {
            continue;
        }
        let word = words.next().unwrap_or_default();
        let problem = match server(word) {
            None => "it is no IP address".to_owned(),
            Some(server) if is_own(server, own) => {
                "it is the cluster DNS address, so queries would loop".to_owned()
            }
            Some(_) if parsed.servers.len() == MAX_SERVERS => format!("only {MAX_SERVERS} are used"),
            Some(server) => {
                parsed.servers.push(server);
                continue;
            }
        };
        parsed.problems.push(format!("ignoring nameserver {word:?}: {problem}"));
    }
    if parsed.servers.is_empty() {
        parsed.problems.push(
            "no usable nameserver; names outside the cluster fail unless the ConfigMap kube-system/skiff-dns has upstreams"
                .to_owned(),
        );
    }
    parsed
}

/// A link-local address has its interface after `%`.
fn server(word: &str) -> Option<SocketAddr> {
    let Some((address, interface)) = word.split_once('%') else {
        return Some(SocketAddr::new(word.parse().ok()?, PORT));
    };
    let by_name = || rustix::net::netdevice::name_to_index(UdpSocket::bind("[::]:0").ok()?, interface).ok();
    let index = interface.parse().ok().or_else(by_name)?;
    Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, index).into())
}
