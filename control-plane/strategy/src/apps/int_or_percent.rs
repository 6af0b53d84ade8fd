//! Numbers of pods that may be given as a percentage.

use skiff_kube::IntOrString;

use crate::prelude::*;

/// Validates a number that is not negative, or any percentage.
pub(super) fn validate_amount(amount: Option<&IntOrString>, path: &Path, errors: &mut ErrorList) {
    match amount {
        Some(IntOrString::Int(count)) => errors.nonnegative(path, *count),
        Some(IntOrString::String(text)) => errors.invalid_each(path, text, validation::percent(text)),
        None => {}
    }
}

/// Validates a number that is not negative, or a percentage up to 100.
pub(crate) fn validate_share(amount: Option<&IntOrString>, path: &Path, errors: &mut ErrorList) {
    validate_amount(amount, path, errors);
    if let Some(IntOrString::String(text)) = amount
        && percent(text).is_some_and(|percent| percent > 100)
    {
        errors.invalid(path, text, "must not be greater than 100%");
    }
}

/// Whether it stands for no pods. As upstream, a string that is no number does.
pub(super) fn is_zero(amount: Option<&IntOrString>) -> bool {
    match amount {
        Some(IntOrString::Int(count)) => *count == 0,
        Some(IntOrString::String(text)) => percent(text).or_else(|| text.parse().ok()).unwrap_or(0) == 0,
        None => true,
    }
}

fn percent(text: &str) -> Option<i64> {
    let digits = text.strip_suffix('%').filter(|_| validation::percent(text).is_empty())?;
    Some(digits.parse().unwrap_or(i64::MAX))
}
