//! Ports on all nodes, each for one service: a map of bits in the store, as upstream keeps it.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::engine::MAX_CONFLICT_RETRIES;
use crate::error::{Error, Result};
use crate::object;
use crate::storage::{Outcome, Storage};

const PREFIX: &str = "ranges";
const KEY: &str = "servicenodeports";
/// How many ports are drawn before the free ones are counted through.
const MAX_RANDOM_ATTEMPTS: usize = 16;

/// The ports that are taken, counted from the first one.
struct RangeAllocation {
    /// A number, its highest byte first; a port's bit is set where it is taken.
    bytes: Vec<u8>,
}

impl RangeAllocation {
    fn place(&self, port: usize) -> Option<usize> {
        self.bytes.len().checked_sub(port / 8 + 1)
    }

    fn has(&self, port: usize) -> bool {
        self.place(port).is_some_and(|place| self.bytes[place] & (1 << (port % 8)) != 0)
    }

    fn set(&mut self, port: usize, taken: bool) {
        while self.place(port).is_none() {
            self.bytes.insert(0, 0);
        }
        if let Some(place) = self.place(port) {
            let bit = 1 << (port % 8);
            self.bytes[place] = if taken { self.bytes[place] | bit } else { self.bytes[place] & !bit };
        }
    }
}

/// What is wanted of the ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortRequest {
    /// Any free one.
    Any,
    /// This one, if it is free.
    Take(u16),
    /// To give this one back.
    Free(u16),
}

/// Changes the map; answers the port, or none where there is no free one.
pub(super) async fn change(
    storage: &Storage,
    range: &RangeInclusive<u16>,
    wish: PortRequest,
) -> Result<Option<u16>> {
    let mut kv = storage.get(PREFIX, KEY, false).await?;
    let count = usize::from(range.end() - range.start()) + 1;
    for _ in 0..MAX_CONFLICT_RETRIES {
        let map: Value = match &kv {
            Some(kv) => serde_json::from_slice(&kv.value).map_err(Error::internal)?,
            None => json!({}),
        };
        let bytes = STANDARD.decode(object::text(&map, "data")).map_err(Error::internal)?;
        let mut taken = RangeAllocation { bytes };
        let offset = |port: u16| port.checked_sub(*range.start()).map(usize::from).filter(|at| *at < count);
        let (place, takes) = match wish {
            PortRequest::Any => (draw(&taken, count), true),
            PortRequest::Take(port) => (offset(port).filter(|at| !taken.has(*at)), true),
            PortRequest::Free(port) => (offset(port).filter(|at| taken.has(*at)), false),
        };
        let Some(place) = place else { return Ok(None) };
        taken.set(place, takes);
        let map = json!({
            "kind": "RangeAllocation",
            "apiVersion": "v1",
            "metadata": {},
            "range": format!("{}-{}", range.start(), range.end()),
            "data": STANDARD.encode(&taken.bytes),
        });
        let at = kv.as_ref().map_or(0, |kv| kv.mod_revision);
        match storage.put(PREFIX, KEY, at, map.to_string().into_bytes(), 0).await? {
            Outcome::Done(_) => return Ok(u16::try_from(place).ok().map(|place| range.start() + place)),
            Outcome::Changed(now) => kv = now,
        }
    }
    Err(Error::too_many_requests("too many services want ports at a time"))
}

fn draw(taken: &RangeAllocation, count: usize) -> Option<usize> {
    let drawn = (0..MAX_RANDOM_ATTEMPTS)
        .map(|_| rand::random::<u32>() as usize % count)
        .find(|place| !taken.has(*place));
    drawn.or_else(|| (0..count).find(|place| !taken.has(*place)))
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
