//! The NodePort allocator: a bitmap in the datastore, in upstream's RangeAllocation format.
//!
//! Upstream: `pkg/registry/core/service/portallocator`.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use skiff_store_api::pb::mvccpb::KeyValue;

use crate::engine::MAX_CONFLICT_RETRIES;
use crate::error::{Error, Result};
use crate::object;
use crate::storage::{Outcome, Storage};

const PREFIX: &str = "ranges";
const KEY: &str = "servicenodeports";
/// Random ports tried before a linear scan.
const MAX_RANDOM_ATTEMPTS: usize = 16;

/// The bitmap of allocated ports, indexed from the start of the range.
struct RangeAllocation {
    /// A big-endian number with one bit set for each allocated port.
    bytes: Vec<u8>,
}

impl RangeAllocation {
    fn read(kv: Option<&KeyValue>) -> Result<RangeAllocation> {
        let map: Option<Value> =
            kv.map(|kv| serde_json::from_slice(&kv.value)).transpose().map_err(Error::internal)?;
        let bytes =
            STANDARD.decode(object::text(&map.unwrap_or_default(), "data")).map_err(Error::internal)?;
        Ok(RangeAllocation { bytes })
    }

    fn position(&self, port: usize) -> Option<usize> {
        self.bytes.len().checked_sub(port / 8 + 1)
    }

    fn has(&self, port: usize) -> bool {
        self.position(port).is_some_and(|position| self.bytes[position] & (1 << (port % 8)) != 0)
    }

    fn set(&mut self, port: usize, taken: bool) {
        while self.position(port).is_none() {
            self.bytes.insert(0, 0);
        }
        if let Some(position) = self.position(port) {
            let bit = 1 << (port % 8);
            self.bytes[position] =
                if taken { self.bytes[position] | bit } else { self.bytes[position] & !bit };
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
    let taken = RangeAllocation::read(storage.get(PREFIX, KEY, false).await?.as_ref())?;
    Ok(port.checked_sub(*range.start()).is_some_and(|offset| taken.has(offset.into())))
}

/// Updates the bitmap; returns the port, or `None` if it is unavailable.
pub(super) async fn change(
    storage: &Storage,
    range: &RangeInclusive<u16>,
    wish: PortRequest,
) -> Result<Option<u16>> {
    let mut kv = storage.get(PREFIX, KEY, false).await?;
    let count = usize::from(range.end() - range.start()) + 1;
    for _ in 0..MAX_CONFLICT_RETRIES {
        let mut taken = RangeAllocation::read(kv.as_ref())?;
        let offset = |port: u16| port.checked_sub(*range.start()).map(usize::from).filter(|at| *at < count);
        let (position, takes) = match wish {
            PortRequest::Any => (draw(&taken, count), true),
            PortRequest::Take(port) => (offset(port).filter(|at| !taken.has(*at)), true),
            PortRequest::Free(port) => (offset(port).filter(|at| taken.has(*at)), false),
        };
        let Some(position) = position else { return Ok(None) };
        taken.set(position, takes);
        let map = json!({
            "kind": "RangeAllocation",
            "apiVersion": "v1",
            "metadata": {},
            "range": format!("{}-{}", range.start(), range.end()),
            "data": STANDARD.encode(&taken.bytes),
        });
        let at = kv.as_ref().map_or(0, |kv| kv.mod_revision);
        match storage.put(PREFIX, KEY, at, map.to_string().into_bytes(), 0).await? {
            Outcome::Done(_) => {
                return Ok(u16::try_from(position).ok().map(|position| range.start() + position));
            }
            Outcome::Changed(now) => kv = now,
        }
    }
    Err(Error::too_many_requests("too many concurrent NodePort allocations"))
}

fn draw(taken: &RangeAllocation, count: usize) -> Option<usize> {
    let drawn = (0..MAX_RANDOM_ATTEMPTS)
        .map(|_| rand::random::<u32>() as usize % count)
        .find(|position| !taken.has(*position));
    drawn.or_else(|| (0..count).find(|position| !taken.has(*position)))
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
