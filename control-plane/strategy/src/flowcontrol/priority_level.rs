//! PriorityLevelConfigurations.

use skiff_kube::api::flowcontrol::v1::{
    LimitedPriorityLevelConfiguration, PriorityLevelConfiguration, QueuingConfiguration,
};

use super::{EXEMPT, default_if_zero, validate_condition_types};
use crate::prelude::*;

const MAX_QUEUES: i32 = 10_000_000;
/// The hash bits available for shuffle sharding.
const MAX_HASH_BITS: f64 = 60.0;

impl Strategy for PriorityLevelConfiguration {
    fn set_defaults(&mut self) {
        let Some(spec) = &mut self.spec else { return };
        if let Some(exempt) = &mut spec.exempt {
            exempt.nominal_concurrency_shares.get_or_insert(0);
            exempt.lendable_percent.get_or_insert(0);
        }
        let Some(limited) = &mut spec.limited else { return };
        limited.nominal_concurrency_shares.get_or_insert(30);
        limited.lendable_percent.get_or_insert(0);
        if let Some(queuing) = limited.limit_response.as_mut().and_then(|response| response.queuing.as_mut())
        {
            default_if_zero(&mut queuing.queues, 64);
            default_if_zero(&mut queuing.hand_size, 8);
            default_if_zero(&mut queuing.queue_length_limit, 50);
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return errors.required("spec", "") };
        if (self.metadata.name.text() == EXEMPT) != (spec.type_ == "Exempt") {
            errors.invalid("spec.type", &spec.type_, "must be 'Exempt' if and only if `name` is 'exempt'");
        }
        match spec.type_.as_str() {
            "Exempt" => {
                if spec.limited.is_some() {
                    errors.forbidden("spec.limited", "must be nil if the type is not Limited");
                }
                if let Some(exempt) = &spec.exempt {
                    let path = Path::new("spec.exempt");
                    validate_shares(
                        exempt.nominal_concurrency_shares,
                        exempt.lendable_percent,
                        &path,
                        errors,
                    );
                }
            }
            "Limited" => {
                if spec.exempt.is_some() {
                    errors.forbidden("spec.exempt", "must be nil if the type is Limited");
                }
                match &spec.limited {
                    Some(limited) => validate_limited(limited, &Path::new("spec.limited"), errors),
                    None => errors.required("spec.limited", "must not be empty when type is Limited"),
                }
            }
            other => errors.not_supported("spec.type", other, &["Exempt", "Limited"]),
        }
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        let conditions = self.status.iter().flat_map(|status| status.conditions.items());
        validate_condition_types(conditions.map(|condition| condition.type_.text()), errors);
    }
}

fn validate_shares(shares: Option<i32>, lendable_percent: Option<i32>, path: &Path, errors: &mut ErrorList) {
    if let Some(shares) = shares.filter(|shares| *shares < 0) {
        errors.invalid(path.child("nominalConcurrencyShares"), shares, "must be a non-negative integer");
    }
    if let Some(percent) = lendable_percent {
        errors.invalid_each(path.child("lendablePercent"), percent, validation::in_range(percent, 0, 100));
    }
}

fn validate_limited(limited: &LimitedPriorityLevelConfiguration, path: &Path, errors: &mut ErrorList) {
    validate_shares(limited.nominal_concurrency_shares, limited.lendable_percent, path, errors);
    if let Some(percent) = limited.borrowing_limit_percent.filter(|percent| *percent < 0) {
        errors.invalid(
            path.child("borrowingLimitPercent"),
            percent,
            "if specified, must be a non-negative integer",
        );
    }
    let (path, response) = (path.child("limitResponse"), limited.limit_response.clone().unwrap_or_default());
    match (response.type_.as_str(), &response.queuing) {
        ("Reject", None) => {}
        ("Reject", Some(_)) => {
            errors
                .forbidden(path.child("queuing"), "must be nil if limited.limitResponse.type is not Limited");
        }
        ("Queue", None) => {
            errors.required(
                path.child("queuing"),
                "must not be empty if limited.limitResponse.type is Limited",
            );
        }
        ("Queue", Some(queuing)) => validate_queuing(queuing, &path.child("queuing"), errors),
        (other, _) => errors.not_supported(path.child("type"), other, &["Queue", "Reject"]),
    }
}

fn validate_queuing(queuing: &QueuingConfiguration, path: &Path, errors: &mut ErrorList) {
    let [length, queues, hand] =
        [queuing.queue_length_limit, queuing.queues, queuing.hand_size].map(Option::unwrap_or_default);
    for (field, value) in [("queueLengthLimit", length), ("queues", queues), ("handSize", hand)] {
        if value <= 0 {
            errors.invalid(path.child(field), value, "must be positive");
        }
    }
    if queues > MAX_QUEUES {
        errors.invalid(path.child("queues"), queues, format!("must not be greater than {MAX_QUEUES}"));
    }
    if hand > queues.max(0) {
        errors.invalid(path.child("handSize"), hand, format!("should not be greater than queues ({queues})"));
    } else if hand > 0 && (f64::from(queues).log2() * f64::from(hand)).ceil() > MAX_HASH_BITS {
        let needed = format!("required entropy bits of deckSize {queues} and handSize {hand}");
        errors.invalid(
            path.child("handSize"),
            hand,
            format!("{needed} should not be greater than {MAX_HASH_BITS}"),
        );
    }
}
