//! Which Service is served at each node port, load balancer port and external IP, so that a restart or a reboot
//! gives none to another Service that asks for it too. Upstream leaves such a conflict to chance.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use skiff_kube::ObjectKey;
use skiff_nftables::Family;
use tracing::warn;

use crate::route::{Frontend, Protocol};

const VERSION: u32 = 1;

/// The Service that is served at each frontend but cluster IPs.
pub(crate) type Holders = BTreeMap<Frontend, Arc<ObjectKey>>;

/// The address, protocol number, port, namespace and name. The file has the version and a list of these.
type Row<T> = (Option<IpAddr>, u8, u16, T, T);

fn file_name(family: Family) -> String {
    format!("service-ports-{family}.json")
}

/// Empty if the file is missing, damaged or of another version. Blocks.
pub(crate) fn read(dir: &Path, family: Family) -> Holders {
    let path = dir.join(file_name(family));
    let Ok(bytes) = fs::read(&path) else { return Holders::new() };
    let Ok((VERSION, rows)) = serde_json::from_slice::<(u32, Vec<Row<String>>)>(&bytes) else {
        warn!(path = %path.display(), "ignoring a checkpoint that is damaged or of an unknown version");
        return Holders::new();
    };
    let holder = |(address, protocol, port, namespace, name)| {
        let frontend = Frontend { address, protocol: Protocol::of_number(protocol)?, port };
        Some((frontend, Arc::new(ObjectKey { namespace, name })))
    };
    rows.into_iter().filter_map(holder).collect()
}

/// Not synced, since changes of rules would wait for the disk: after a power cut it may be old or empty. Blocks.
pub(crate) fn write(dir: &Path, family: Family, holders: &Holders) {
    let rows: Vec<Row<&String>> = holders
        .iter()
        .map(|(at, service)| (at.address, at.protocol.number(), at.port, &service.namespace, &service.name))
        .collect();
    let path = dir.join(file_name(family));
    let replace = || -> io::Result<()> {
        fs::write(path.with_extension("new"), serde_json::to_vec(&(VERSION, &rows))?)?;
        fs::rename(path.with_extension("new"), &path)
    };
    if let Err(error) = replace() {
        warn!(path = %path.display(), %error, "cannot write the checkpoint of the service proxy");
    }
}
