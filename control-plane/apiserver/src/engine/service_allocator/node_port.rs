//! The NodePort allocator: a bitmap in the datastore, in upstream's RangeAllocation format.
//!
//! Upstream: `pkg/registry/core/service/portallocator`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use serde_json::{Value, json};
use skiff_store_api::pb::mvccpb::KeyValue;

use crate::engine::MAX_CONFLICT_RETRIES;
use crate::error::{Error, Result};
use crate::object;
use crate::storage::{Outcome, Storage, codec};

const PREFIX: &str = "ranges";
const KEY: &str = "servicenodeports";
/// Random ports tried before a linear scan.
const MAX_RANDOM_ATTEMPTS: usize = 16;

/// The stored bitmap. kube-apiserver writes it as protobuf, and this server as JSON.
#[derive(Message)]
struct RangeAllocation {
    /// The range of the server that wrote it, as `30000-32767`.
    #[prost(string, tag = "2")]
    range: String,
    /// A big-endian number with one bit set for each allocated port, counted from the start of the range.
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

impl RangeAllocation {
    fn decode_stored(value: &[u8]) -> Result<RangeAllocation> {
        if let Some(message) = codec::protobuf_message(value) {
            return RangeAllocation::decode(&message[..]).map_err(Error::internal);
        }
        let map: Value = serde_json::from_slice(value).map_err(Error::internal)?;
        let data = STANDARD.decode(object::text(&map, "data")).map_err(Error::internal)?;
        Ok(RangeAllocation { range: object::text(&map, "range").to_owned(), data })
    }
}

/// The allocated ports within `range`, which may differ from the range that was stored.
fn read(kv: Option<&KeyValue>, range: &RangeInclusive<u16>) -> Result<BTreeSet<u16>> {
    let Some(kv) = kv else { return Ok(BTreeSet::new()) };
    let stored = RangeAllocation::decode_stored(&kv.value)?;
    let start = stored.range.split('-').next().and_then(|start| start.parse().ok()).unwrap_or(*range.start());
    let bits = stored.data.iter().rev().flat_map(|byte| (0..8).map(move |bit| byte >> bit & 1 == 1));
    let ports = (start..=*range.end()).zip(bits).filter(|(port, is_set)| *is_set && range.contains(port));
    Ok(ports.map(|(port, _)| port).collect())
}

/// Replaces the bitmap `kv` by one of these ports, which are within `range`.
async fn write(
    storage: &Storage,
    kv: Option<&KeyValue>,
    range: &RangeInclusive<u16>,
    ports: &BTreeSet<u16>,
) -> Result<Outcome> {
    let mut data = Vec::new();
    for offset in ports.iter().map(|port| usize::from(port - range.start())) {
        data.resize(offset / 8 + 1, 0u8);
        data[offset / 8] |= 1 << (offset % 8);
    }
    data.reverse();
    let map = json!({
        "kind": "RangeAllocation",
        "apiVersion": "v1",
        "metadata": {},
        "range": format!("{}-{}", range.start(), range.end()),
        "data": STANDARD.encode(data),
    });
    storage.put(PREFIX, KEY, kv.map_or(0, |kv| kv.mod_revision), map.to_string().into_bytes(), 0).await
}

/// The bitmap at one revision.
pub(super) struct Snapshot(Option<KeyValue>);

impl Snapshot {
    pub(super) async fn read(storage: &Storage) -> Result<Snapshot> {
        storage.get(PREFIX, KEY, false).await.map(Snapshot)
    }

    /// Allocates the ports that Services hold. Other ports stay allocated, since another server may be about to
    /// store their Service, unless the bitmap is corrupt or still kube-apiserver's.
    ///
    /// # Errors
    /// Storage errors; 429 if the bitmap has changed since.
    pub(super) async fn repair(
        self,
        storage: &Storage,
        range: &RangeInclusive<u16>,
        mut held: BTreeSet<u16>,
    ) -> Result<()> {
        held.retain(|port| range.contains(port));
        let kv = self.0.as_ref();
        let is_own = kv.is_none_or(|kv| codec::protobuf_message(&kv.value).is_none());
        if let Some(allocated) = read(kv, range).ok().filter(|_| is_own) {
            if held.is_subset(&allocated) {
                return Ok(());
            }
            held.extend(allocated);
        }
        match write(storage, kv, range, &held).await? {
            Outcome::Done(_) => Ok(()),
            Outcome::Changed(_) => {
                Err(Error::too_many_requests("NodePorts were allocated during their repair"))
            }
        }
    }
}

/// An operation on the bitmap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortRequest {
    /// Allocate any free port.
    Any,
    /// Allocate this port if it is free.
    Take(u16),
    /// Release this port.
    Free(u16),
}

/// Whether a port is allocated.
pub(super) async fn is_allocated(storage: &Storage, range: &RangeInclusive<u16>, port: u16) -> Result<bool> {
    Ok(read(storage.get(PREFIX, KEY, false).await?.as_ref(), range)?.contains(&port))
}

/// Updates the bitmap; returns the port, or `None` if it is unavailable.
pub(super) async fn change(
    storage: &Storage,
    range: &RangeInclusive<u16>,
    request: PortRequest,
) -> Result<Option<u16>> {
    let mut kv = storage.get(PREFIX, KEY, false).await?;
    for _ in 0..MAX_CONFLICT_RETRIES {
        let mut taken = read(kv.as_ref(), range)?;
        let changed = match request {
            PortRequest::Any => draw(&taken, range).filter(|port| taken.insert(*port)),
            PortRequest::Take(port) => (range.contains(&port) && taken.insert(port)).then_some(port),
            PortRequest::Free(port) => taken.take(&port),
        };
        if changed.is_none() {
            return Ok(None);
        }
        match write(storage, kv.as_ref(), range, &taken).await? {
            Outcome::Done(_) => return Ok(changed),
            Outcome::Changed(now) => kv = now,
        }
    }
    Err(Error::too_many_requests("too many concurrent NodePort allocations"))
}

fn draw(taken: &BTreeSet<u16>, range: &RangeInclusive<u16>) -> Option<u16> {
    let drawn = (0..MAX_RANDOM_ATTEMPTS).map(|_| rand::random_range(range.clone()));
    drawn.chain(range.clone()).find(|port| !taken.contains(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_is_given_out_once() {
        let storage = Storage::new(crate::testing::store());
        let range = 30_000..=30_019;
        let ask = async |wish| change(&storage, &range, wish).await.unwrap();
        assert_eq!(ask(PortRequest::Take(30_019)).await, Some(30_019));
        assert_eq!(
            (ask(PortRequest::Take(30_019)).await, ask(PortRequest::Take(30_020)).await),
            (None, None)
        );
        let mut given = vec![30_019];
        for _ in 0..19 {
            let port = ask(PortRequest::Any).await.unwrap();
            assert!(range.contains(&port) && !given.contains(&port), "{port}");
            given.push(port);
        }
        assert_eq!(ask(PortRequest::Any).await, None);
        ask(PortRequest::Free(30_007)).await;
        assert_eq!(ask(PortRequest::Any).await, Some(30_007));
    }
}
