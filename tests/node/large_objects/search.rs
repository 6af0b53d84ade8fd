//! Finds the largest size that the API accepts in few requests, for those near it take seconds.

use serde_json::Value;
use skiff_apimachinery::limits::{BYTES, Meter, VALUES};

/// The search ends this close to a limit, and aims halfway between.
const PRECISION: f64 = 0.02;
/// Sizes rise by this factor, so that small requests find the low limits of validation.
const STRIDE: usize = 32;
/// An extrapolation is trusted up to this factor.
const REACH: usize = 256;

/// The fractions that an accepted object takes of the limits on a request's bytes, on values, and on strings.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage([f64; 3]);

impl Usage {
    pub(super) fn of(request_bytes: usize, response: &Value) -> Usage {
        let meter = Meter::envelope();
        meter.value(response, 0).expect("a readable response");
        let used = [(request_bytes, BYTES), (meter.values(), VALUES), (meter.bytes(), BYTES)];
        Usage(used.map(|(used, limit)| used as f64 / limit as f64))
    }
}

/// The size just below the first limit that a straight line meets.
fn extrapolate((small, before): (usize, Usage), (large, after): (usize, Usage)) -> usize {
    let rising = before.0.into_iter().zip(after.0).filter(|(before, after)| after > before);
    let room = rising.map(|(before, after)| (1.0 - PRECISION / 2.0 - after) / (after - before));
    (large as f64 + room.fold(f64::INFINITY, f64::min) * (large - small) as f64) as usize
}

/// The largest size up to `bound` that is accepted, to within 2 %; 0 if none is.
pub(super) fn largest(bound: usize, mut attempt: impl FnMut(usize) -> Option<Usage>) -> usize {
    let Some(mut usage) = attempt(1) else { return 0 };
    let (mut accepted, mut refused, mut estimate) = (1_usize, bound + 1, usize::MAX);
    while refused - accepted > ((accepted as f64 * PRECISION) as usize).max(1)
        && usage.0.iter().all(|used| *used < 1.0 - PRECISION)
    {
        let target = estimate.min(bound);
        let size = if refused <= bound && target as f64 > refused as f64 * (1.0 - PRECISION) {
            (accepted * refused).isqrt()
        } else if target <= accepted * REACH {
            target
        } else {
            accepted * STRIDE
        };
        let size = size.max(accepted + 1);
        match attempt(size) {
            Some(now) => {
                estimate = extrapolate((accepted, usage), (size, now));
                (accepted, usage) = (size, now);
            }
            None => refused = size,
        }
    }
    accepted
}

#[test]
fn the_search_ends_just_below_any_limit_of_validation() {
    for limit in [0, 1, 2, 63, 1000, 250_000, BYTES] {
        let found = largest(BYTES, |size| (size <= limit).then_some(Usage([size as f64 / 1e7; 3])));
        assert!((limit - limit / 50..=limit).contains(&found), "{found} for {limit}");
    }
}

#[test]
fn the_search_reaches_a_general_limit_with_one_large_request() {
    let mut large = 0;
    let found = largest(BYTES, |size| {
        large += usize::from(size > 4000);
        (size <= 40_000).then_some(Usage([size as f64 / 1e5, size as f64 / 4e4, 0.5]))
    });
    assert!(found >= 39_200 && large == 1, "{found} after {large}");
}
