//! Shuffle sharding: each flow is dealt a small hand of queues, so that two flows rarely share all of theirs.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/shufflesharding`.

/// The largest hand that the bits of a hash can deal.
const MAX_HAND_SIZE: usize = 16;

/// The least loaded queue in a flow's hand; the first, on a tie.
pub(super) fn choose(mut flow: u64, queues: u32, hand: usize, busy: impl Fn(u32) -> usize) -> u32 {
    // The queues dealt so far, sorted.
    let mut dealt = [0; MAX_HAND_SIZE];
    let mut best = None;
    for (count, left) in (0..hand.min(MAX_HAND_SIZE)).zip((1..=u64::from(queues)).rev()) {
        // An index among the remaining queues: skip every dealt queue at or below it.
        let mut queue = (flow % left) as u32;
        flow /= left;
        let mut ticket = 0;
        while ticket < count && dealt[ticket] <= queue {
            queue += 1;
            ticket += 1;
        }
        dealt.copy_within(ticket..count, ticket + 1);
        dealt[ticket] = queue;
        let load = busy(queue);
        if best.is_none_or(|(least, _)| load < least) {
            best = Some((load, queue));
        }
        if load == 0 {
            break;
        }
    }
    best.map_or(0, |(_, queue)| queue)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_hand_has_different_queues_and_the_least_busy_is_taken(
            flow: u64,
            queues in 1..200u32,
            hand in 1..=MAX_HAND_SIZE,
            loads in prop::collection::vec(1..9usize, 200),
        ) {
            let dealt = RefCell::new(Vec::new());
            let chosen = choose(flow, queues, hand, |queue| {
                dealt.borrow_mut().push(queue);
                loads[queue as usize]
            });
            let mut dealt = dealt.into_inner();
            prop_assert!(dealt.iter().all(|queue| *queue < queues));
            prop_assert!(dealt.iter().all(|queue| loads[*queue as usize] >= loads[chosen as usize]));
            prop_assert!(dealt.contains(&chosen));
            dealt.sort_unstable();
            dealt.dedup();
            prop_assert_eq!(dealt.len(), hand.min(queues as usize));
        }
    }

    #[test]
    fn flows_are_spread_over_all_queues() {
        let mut taken = [0; 8];
        for flow in 0..800 {
            taken[choose(flow, 8, 3, |_| 1) as usize] += 1;
        }
        assert_eq!(taken, [100; 8]);
    }
}
