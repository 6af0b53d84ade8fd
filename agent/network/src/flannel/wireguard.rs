//! The kernel's WireGuard device, its key and its peers. Flannel: `pkg/backend/wireguard`.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute as Attribute,
    WireguardCmd, WireguardMessage, WireguardPeer, WireguardPeerAttribute as PeerAttribute,
    WireguardPeerFlags,
};
use rtnetlink::packet_core::NLM_F_DUMP;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo};
use skiff_nftables::Family;
use tracing::info;

use super::conf::Conf;
use super::lease::{Data, Lease, Peer};
use crate::netlink::Netlink;
use crate::netlink::generic::Generic;
use crate::netlink::link::Link;

/// For this long after a handshake, the endpoint that the kernel has learned is kept: the peer may be
/// behind a NAT.
const SESSION_SECONDS: i64 = 180;

/// A private, public or preshared key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key([u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

impl Key {
    pub(super) fn parse(text: &str) -> Option<Key> {
        let text = text.trim_start_matches('\u{feff}').trim();
        BASE64_STANDARD.decode(text).ok()?.try_into().ok().map(Key)
    }

    pub(super) fn base64(&self) -> String {
        BASE64_STANDARD.encode(self.0)
    }

    /// Reads the private key, which is made at first use. Only its owner may read the file.
    pub(super) fn load(path: &Path) -> io::Result<Key> {
        match fs::read_to_string(path) {
            Ok(text) => {
                if fs::metadata(path)?.permissions().mode() & 0o077 != 0 {
                    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
                }
                Key::parse(&text).ok_or_else(|| io::Error::other("it is not 32 bytes in base64"))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let key = Key(rand::random()).clamped();
                skiff_files::replace(path, format!("{}\n", key.base64()).as_bytes(), 0o600)?;
                Ok(key)
            }
            Err(error) => Err(error),
        }
    }

    /// A private key as X25519 uses it, and as the kernel reports it.
    fn clamped(mut self) -> Key {
        self.0[0] &= 248;
        self.0[31] = self.0[31] & 127 | 64;
        self
    }
}

pub(super) fn ensure(netlink: &Netlink, name: &str, existing: Option<&Link>) -> io::Result<Link> {
    match existing {
        Some(link) if link.kind == Some(InfoKind::Wireguard) => return Ok(link.clone()),
        Some(link) => netlink.delete_link(link.index)?,
        None => {}
    }
    let link =
        netlink.add_link(name, vec![LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Wireguard)])])?;
    info!(device = name, "created the WireGuard device");
    Ok(link)
}

struct Device {
    socket: Generic,
    index: u32,
}

impl Device {
    fn get(&self) -> io::Result<Vec<Attribute>> {
        let message = WireguardMessage {
            cmd: WireguardCmd::GetDevice,
            attributes: vec![Attribute::IfIndex(self.index)],
        };
        Ok(self.socket.request(message, NLM_F_DUMP)?.into_iter().flat_map(|part| part.attributes).collect())
    }

    fn set(&self, attribute: Attribute) -> io::Result<()> {
        let attributes = vec![Attribute::IfIndex(self.index), attribute];
        self.socket.request(WireguardMessage { cmd: WireguardCmd::SetDevice, attributes }, 0).map(drop)
    }

    fn set_peer(
        &self,
        key: Key,
        flags: WireguardPeerFlags,
        mut attributes: Vec<PeerAttribute>,
    ) -> io::Result<()> {
        attributes.extend([PeerAttribute::PublicKey(key.0), PeerAttribute::Flags(flags)]);
        self.set(Attribute::Peers(vec![WireguardPeer(attributes)]))
    }
}

fn peer_attributes(conf: &Conf, lease: &Lease, port: u16) -> Vec<PeerAttribute> {
    let family = if lease.family() == Family::V4 {
        WireguardAddressFamily::Ipv4
    } else {
        WireguardAddressFamily::Ipv6
    };
    // In the kernel's order.
    let allowed = vec![
        WireguardAllowedIpAttr::Cidr(lease.cidr.prefix_len()),
        WireguardAllowedIpAttr::Family(family),
        WireguardAllowedIpAttr::IpAddr(lease.cidr.network()),
    ];
    vec![
        PeerAttribute::Endpoint(SocketAddr::new(lease.public_ip, port)),
        PeerAttribute::AllowedIps(vec![WireguardAllowedIp(allowed)]),
        PeerAttribute::PersistentKeepalive(conf.keepalive_seconds),
        PeerAttribute::PresharedKey(conf.preshared_key.map_or([0; 32], |key| key.0)),
    ]
}

/// Changes what differs of the device's key, port and peers, and answers what peers need to know.
pub(super) fn configure(
    index: u32,
    conf: &Conf,
    family: Family,
    private: Key,
    peers: &[&Peer],
) -> io::Result<Data> {
    let device = Device { socket: Generic::open::<WireguardMessage>()?, index };
    let mut state = device.get()?;
    for wanted in [Attribute::PrivateKey(private.clamped().0), Attribute::ListenPort(conf.port(family))] {
        if !state.contains(&wanted) {
            device.set(wanted)?;
            state = device.get()?;
        }
    }
    let (mut public, mut present) = (None, BTreeMap::<Key, Vec<PeerAttribute>>::new());
    for attribute in state {
        match attribute {
            Attribute::PublicKey(key) => public = Some(Key(key)),
            Attribute::Peers(peers) => {
                for WireguardPeer(attributes) in peers {
                    let key = |found: &PeerAttribute| {
                        if let PeerAttribute::PublicKey(key) = found { Some(Key(*key)) } else { None }
                    };
                    if let Some(key) = attributes.iter().find_map(key) {
                        present.entry(key).or_default().extend(attributes);
                    }
                }
            }
            _ => {}
        }
    }
    let is_recent = |attribute: &PeerAttribute| matches!(attribute, PeerAttribute::LastHandshake(at) if skiff_kube::now_seconds() - at.seconds < SESSION_SECONDS);
    for peer in peers {
        let Data::Wireguard(key, port) = peer.lease.data else { continue };
        let old = present.remove(&key).unwrap_or_default();
        let mut wanted = peer_attributes(conf, &peer.lease, port);
        if old.iter().any(is_recent) {
            wanted.retain(|attribute| !matches!(attribute, PeerAttribute::Endpoint(_)));
        }
        if !wanted.iter().all(|attribute| old.contains(attribute)) {
            device.set_peer(key, WireguardPeerFlags::ReplaceAllowedIps, wanted)?;
        }
    }
    for stale in present.into_keys() {
        device.set_peer(stale, WireguardPeerFlags::RemoveMe, Vec::new())?;
    }
    let public = public.ok_or_else(|| io::Error::other("the kernel reports no public key"))?;
    Ok(Data::Wireguard(public, conf.port(family)))
}
