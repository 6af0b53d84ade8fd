//! Numbers that may be percentages: `3`, `25%`. Upstream: `intstr.GetScaledValueFromIntOrPercent`.

use skiff_kube::IntOrString;

/// How a percentage is rounded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Round {
    Up,
    Down,
}

/// The number, or the percentage of a total, between 0 and `i32::MAX`; `None` for a string that is no percentage.
pub(crate) fn scaled(value: &IntOrString, total: i64, round: Round) -> Option<i64> {
    let percent: i64 = match value {
        IntOrString::Int(number) => return Some(i64::from(*number).max(0)),
        IntOrString::String(text) => text.strip_suffix('%')?.parse().ok()?,
    };
    let hundredfold = total.max(0).saturating_mul(percent.max(0));
    let rounding = if round == Round::Up { 99 } else { 0 };
    Some((hundredfold.saturating_add(rounding) / 100).min(i32::MAX.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentages_are_rounded_as_asked() {
        let of = |text: &str, total, round| scaled(&IntOrString::String(text.to_owned()), total, round);
        assert_eq!(scaled(&IntOrString::Int(3), 10, Round::Up), Some(3));
        assert_eq!(of(&format!("{}%", i64::MAX), 10, Round::Up), Some(i32::MAX.into()));
        assert_eq!((of("25%", 10, Round::Up), of("25%", 10, Round::Down)), (Some(3), Some(2)));
        assert_eq!(of("100%", 0, Round::Up), Some(0));
        assert_eq!((of("x", 10, Round::Up), of("5", 10, Round::Up)), (None, None));
    }
}
