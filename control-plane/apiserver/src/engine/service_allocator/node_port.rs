//! Ports on all nodes, each for one service: a map of bits in the store, as upstream keeps it.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::engine::MAX_TRIES;
use crate::error::{Error, Result};
use crate::object;
use crate::storage::{Outcome, Storage};

const PREFIX: &str = "ranges";
const KEY: &str = "servicenodeports";
/// How many ports are drawn before the free ones are counted through.
const MAX_DRAWS: usize = 16;

/// The ports that are taken, counted from the first one.
struct Taken {
    /// A number, its highest byte first; a port's bit is set where it is taken.
    bytes: Vec<u8>,
}

impl Taken {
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
pub(super) enum Wish {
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
    wish: Wish,
) -> Result<Option<u16>> {
    let mut pair = storage.get(PREFIX, KEY, false).await?;
    let count = usize::from(range.end() - range.start()) + 1;
    for _ in 0..MAX_TRIES {
        let map: Value = match &pair {
            Some(pair) => serde_json::from_slice(&pair.value).map_err(Error::internal)?,
            None => json!({}),
        };
        let bytes = STANDARD.decode(object::text(&map, "data")).map_err(Error::internal)?;
        let mut taken = Taken { bytes };
        let offset = |port: u16| port.checked_sub(*range.start()).map(usize::from).filter(|at| *at < count);
        let (place, takes) = match wish {
            Wish::Any => (draw(&taken, count), true),
            Wish::Take(port) => (offset(port).filter(|at| !taken.has(*at)), true),
            Wish::Free(port) => (offset(port).filter(|at| taken.has(*at)), false),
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
        let at = pair.as_ref().map_or(0, |pair| pair.mod_revision);
        match storage.put(PREFIX, KEY, at, map.to_string().into_bytes(), 0).await? {
            Outcome::Done(_) => return Ok(u16::try_from(place).ok().map(|place| range.start() + place)),
            Outcome::Changed(now) => pair = now,
        }
    }
    Err(Error::too_many_requests("too many services want ports at a time"))
}

fn draw(taken: &Taken, count: usize) -> Option<usize> {
    let drawn =
        (0..MAX_DRAWS).map(|_| rand::random::<u32>() as usize % count).find(|place| !taken.has(*place));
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
        assert_eq!(ask(Wish::Take(30_019)).await, Some(30_019));
        assert_eq!((ask(Wish::Take(30_019)).await, ask(Wish::Take(30_020)).await), (None, None));
        let mut given = vec![30_019];
        for _ in 0..19 {
            let port = ask(Wish::Any).await.unwrap();
            assert!(range.contains(&port) && !given.contains(&port), "{port}");
            given.push(port);
        }
        assert_eq!(ask(Wish::Any).await, None);
        ask(Wish::Free(30_007)).await;
        assert_eq!(ask(Wish::Any).await, Some(30_007));
    }
}
