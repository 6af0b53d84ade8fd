//! Sets of ports or addresses as disjoint ranges, which is what an interval set of nftables takes.

use std::net::IpAddr;

use ipnet::IpNet;

/// So many ranges get a rule each, which loads much faster than a set.
const MAX_INLINE: usize = 16;

/// Sorted inclusive ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ranges(Vec<(u128, u128)>);

pub(crate) fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

pub(crate) fn bounds(cidr: IpNet) -> (u128, u128) {
    (number(cidr.network()), number(cidr.broadcast()))
}

impl FromIterator<(u128, u128)> for Ranges {
    fn from_iter<I: IntoIterator<Item = (u128, u128)>>(ranges: I) -> Ranges {
        let mut ranges: Vec<_> = ranges.into_iter().collect();
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let joins = next.0 <= kept.1.saturating_add(1);
            if joins {
                kept.1 = kept.1.max(next.1);
            }
            joins
        });
        Ranges(ranges)
    }
}

impl Ranges {
    pub(crate) fn contains(&self, number: u128) -> bool {
        self.0.get(self.0.partition_point(|range| range.1 < number)).is_some_and(|range| range.0 <= number)
    }

    /// What is left of a range without these.
    pub(crate) fn gaps_in(&self, (first, last): (u128, u128)) -> Vec<(u128, u128)> {
        let (mut gaps, mut next) = (Vec::new(), Some(first));
        for &(low, high) in self.0.iter().filter(|range| range.1 >= first && range.0 <= last) {
            gaps.extend(next.filter(|next| *next < low).map(|next| (next, low - 1)));
            next = high.checked_add(1);
        }
        gaps.extend(next.filter(|next| *next <= last).map(|next| (next, last)));
        gaps
    }

    /// The operands of the rules that match them: each range, or one anonymous set for many.
    pub(crate) fn to_nft(&self, show: impl Fn(u128) -> String) -> Vec<String> {
        let range =
            |&(low, high)| if low == high { show(low) } else { format!("{}-{}", show(low), show(high)) };
        let ranges: Vec<String> = self.0.iter().map(range).collect();
        if ranges.len() > MAX_INLINE { vec![format!("{{ {} }}", ranges.join(", "))] } else { ranges }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn gaps_hold_what_no_range_does(
            base in prop_oneof![Just(0), Just(u128::MAX - 31)],
            pairs in prop::collection::vec((0..32u128, 0..32u128), 1..6),
        ) {
            let pairs: Vec<_> = pairs.iter().map(|&(a, b)| (base + a.min(b), base + a.max(b))).collect();
            let left = Ranges::from_iter(Ranges::from_iter(pairs[1..].to_vec()).gaps_in(pairs[0]));
            for number in base..=base + 31 {
                let within = |range: &(u128, u128)| (range.0..=range.1).contains(&number);
                prop_assert_eq!(left.contains(number), within(&pairs[0]) && !pairs[1..].iter().any(within));
            }
        }
    }
}
