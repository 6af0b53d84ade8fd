//! The accepted names and the conditions of a CRD.
//!
//! Upstream: `status`, `establish`, `apiapproval` and `nonstructuralschema` in
//! `k8s.io/apiextensions-apiserver/pkg/controller`.

use std::collections::HashSet;

use skiff_apimachinery::limits;
use skiff_kube::conditions;
use skiff_strategy::apiextensions::v1::{
    CustomResourceDefinitionNames as Names, CustomResourceDefinitionStatus as Status,
};
use skiff_strategy::apiextensions::{Approval, Crd, ESTABLISHED};

const NAMES_ACCEPTED: &str = "NamesAccepted";
const NON_STRUCTURAL: &str = "NonStructuralSchema";
const APPROVAL: &str = "KubernetesAPIApprovalPolicyConformant";

/// The names that the CRDs of one group have been granted.
#[derive(Default)]
pub(super) struct UsedNames {
    resources: HashSet<String>,
    kinds: HashSet<String>,
}

impl UsedNames {
    pub(super) fn add(&mut self, names: &Names) {
        self.resources.extend(
            [&names.plural]
                .into_iter()
                .chain(&names.singular)
                .chain(names.short_names.iter().flatten())
                .cloned(),
        );
        self.kinds.extend([&names.kind].into_iter().chain(&names.list_kind).cloned());
    }

    /// Grants the requested names that are free. Returns the reason and the message of the last conflict.
    fn grant(&mut self, requested: &Names, accepted: &mut Names) -> Option<(&'static str, String)> {
        let mut conflict = None;
        let mut are_free = |reason, used: &HashSet<String>, requested: &[String], own: &[String]| {
            let own: HashSet<&String> = own.iter().collect();
            let taken = requested.iter().filter(|name| used.contains(*name) && !own.contains(name));
            let message = aggregate(taken.map(|name| format!("{name:?} is already in use")).collect());
            message.map(|message| conflict = Some((reason, message))).is_none()
        };
        let one = std::slice::from_ref;
        if are_free("PluralConflict", &self.resources, one(&requested.plural), one(&accepted.plural)) {
            accepted.plural.clone_from(&requested.plural);
        }
        if are_free(
            "SingularConflict",
            &self.resources,
            requested.singular.as_slice(),
            accepted.singular.as_slice(),
        ) {
            accepted.singular.clone_from(&requested.singular);
        }
        let [short, own] =
            [requested, accepted].map(|names| names.short_names.as_deref().unwrap_or_default());
        if are_free("ShortNamesConflict", &self.resources, short, own) {
            accepted.short_names.clone_from(&requested.short_names);
        }
        if are_free("KindConflict", &self.kinds, one(&requested.kind), one(&accepted.kind)) {
            accepted.kind.clone_from(&requested.kind);
        }
        if are_free(
            "ListKindConflict",
            &self.kinds,
            requested.list_kind.as_slice(),
            accepted.list_kind.as_slice(),
        ) {
            accepted.list_kind.clone_from(&requested.list_kind);
        }
        accepted.categories.clone_from(&requested.categories);
        self.add(accepted);
        conflict
    }
}

/// Messages as one, if there are any. Upstream: `errors.Aggregate`.
pub(super) fn aggregate(messages: Vec<String>) -> Option<String> {
    let joined = messages.join(", ");
    let joined = if messages.len() > 1 { format!("[{joined}]") } else { joined };
    (!messages.is_empty()).then(|| limits::truncated(joined, limits::MESSAGE_BYTES))
}

/// The status that a CRD should have. `violations` says why its schemas are not structural.
pub(super) fn desired(crd: &Crd, violations: Option<&str>, used: &mut UsedNames) -> Status {
    let mut status = crd.status.clone().unwrap_or_default();
    let conflict = used.grant(&crd.spec.names, status.accepted_names.get_or_insert_default());
    let is_established = conditions::is_true(&status.conditions, ESTABLISHED);
    if violations.is_none() {
        conditions::remove(&mut status.conditions, NON_STRUCTURAL);
    }
    let mut set = |type_, is_true, reason, message: &str| {
        conditions::set(
            &mut status.conditions,
            type_,
            if is_true { "True" } else { "False" },
            reason,
            message,
        );
    };
    match &conflict {
        Some((reason, message)) => set(NAMES_ACCEPTED, false, *reason, message),
        None => set(NAMES_ACCEPTED, true, "NoConflicts", "no conflicts found"),
    }
    if !is_established {
        match (conflict, crd.ca_bundle_problem()) {
            (Some(_), _) => set(ESTABLISHED, false, "NotAccepted", "not all names are accepted"),
            (None, Some(_)) => {
                set(ESTABLISHED, false, "InvalidCABundle", "The conversion webhook CABundle is invalid")
            }
            (None, None) => {
                set(ESTABLISHED, true, "InitialNamesAccepted", "the initial names have been accepted")
            }
        }
    }
    if let Some(approval) = crd.approval() {
        let reason = match approval {
            Approval::Missing => "MissingAnnotation",
            Approval::Invalid(_) => "InvalidAnnotation",
            Approval::Approved(_) => "ApprovedAnnotation",
            Approval::Bypassed(_) => "UnapprovedAnnotation",
        };
        set(APPROVAL, matches!(approval, Approval::Approved(_)), reason, &approval.to_string());
    }
    if let Some(violations) = violations {
        set(NON_STRUCTURAL, true, "Violations", violations);
    }
    status
}

/// The names under which a CRD with this status is served, if it is.
pub(super) fn served_names(status: &Status) -> Option<&Names> {
    let is_served =
        [NAMES_ACCEPTED, ESTABLISHED].iter().any(|type_| conditions::is_true(&status.conditions, type_));
    status.accepted_names.as_ref().filter(|_| is_served)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn crd(plural: &str, kind: &str) -> Crd {
        let names = json!({ "plural": plural, "kind": kind, "shortNames": [&plural[..1]] });
        serde_json::from_value(json!({ "spec": { "group": "x.k8s.io", "names": names } })).unwrap()
    }

    fn reasons(status: &Status) -> Vec<&str> {
        status.conditions.iter().flatten().filter_map(|condition| condition.reason.as_deref()).collect()
    }

    #[test]
    fn a_name_goes_to_the_first_crd_that_asks_for_it() {
        let (mut used, mut first, mut second) =
            (UsedNames::default(), crd("trains", "Train"), crd("trams", "Tram"));
        let status = desired(&first, None, &mut used);
        assert_eq!(reasons(&status), ["NoConflicts", "InitialNamesAccepted", "MissingAnnotation"]);
        first.status = Some(status.clone());
        assert_eq!(desired(&first, None, &mut used), status, "a second pass writes nothing");

        let status = desired(&second, Some("why"), &mut used);
        assert_eq!(
            reasons(&status),
            ["ShortNamesConflict", "NotAccepted", "MissingAnnotation", "Violations"]
        );
        assert_eq!(served_names(&status), None);
        second.status = Some(status);
        let status = desired(&second, None, &mut UsedNames::default());
        assert_eq!((served_names(&status), reasons(&status).len()), (Some(&second.spec.names), 3));
    }
}
