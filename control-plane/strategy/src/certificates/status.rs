//! A CSR's status: `approval` writes the decision, and `status` the certificate. Both are final.

use std::collections::{HashMap, HashSet};

use skiff_kube::api::certificates::v1::{
    CertificateSigningRequest as Csr, CertificateSigningRequestCondition as Condition,
};
use skiff_kubeapis::certificates::check_certificates;

use crate::prelude::*;

const DECISIONS: [&str; 2] = ["Approved", "Denied"];
const FINAL: [&str; 3] = ["Approved", "Denied", "Failed"];

fn conditions(csr: &Csr) -> &[Condition] {
    csr.status.as_ref().map_or(&[], |status| status.conditions.items())
}

fn of_type<'a>(csr: &'a Csr, type_: &str) -> Vec<&'a Condition> {
    conditions(csr).iter().filter(|condition| condition.type_ == type_).collect()
}

fn certificate(csr: &Csr) -> &[u8] {
    csr.status.as_ref().and_then(|status| status.certificate.as_ref()).map_or(&[], |bytes| &bytes.0)
}

/// Keeps the decision from a signer, and dates the conditions.
pub(super) fn prepare(new: &mut Csr, old: &Csr, subresource: Subresource) {
    let Some(status) = &mut new.status else { return };
    let new = status.conditions.items_mut();
    for type_ in DECISIONS.into_iter().filter(|_| subresource == Subresource::Status) {
        let (old, new) =
            (of_type(old, type_), new.iter_mut().filter(|new| new.type_ == type_).collect::<Vec<_>>());
        // Validation rejects another number.
        if new.len() == old.len() {
            new.into_iter().zip(old).for_each(|(new, old)| new.clone_from(old));
        }
    }
    let transitions: HashMap<_, _> = conditions(old)
        .iter()
        .filter_map(|old| Some(((&*old.type_, &*old.status), old.last_transition_time.as_ref()?)))
        .collect();
    let now = skiff_kube::now();
    for condition in new {
        let since =
            transitions.get(&(&*condition.type_, &*condition.status)).map_or(&now, |since| since).clone();
        condition.last_transition_time.get_or_insert(since);
        condition.last_update_time.get_or_insert_with(|| now.clone());
    }
}

pub(super) fn validate(new: &Csr, old: &Csr, subresource: Subresource, errors: &mut ErrorList) {
    let path = Path::new("status").child("conditions");
    validate_conditions(conditions(new), &path, errors);
    for type_ in FINAL {
        let (new, old) = (of_type(new, type_), of_type(old, type_));
        let verb = match new.len().cmp(&old.len()) {
            std::cmp::Ordering::Less => "remove",
            _ if subresource == Subresource::Approval || !DECISIONS.contains(&type_) || new == old => {
                continue;
            }
            std::cmp::Ordering::Greater => "add",
            std::cmp::Ordering::Equal => "modify",
        };
        errors.forbidden(&path, format!("updates may not {verb} a condition of type {type_:?}"));
    }
    match (certificate(new), certificate(old)) {
        (new, old) if new == old => {}
        (new, []) => {
            if let Err(problem) = check_certificates(new) {
                errors.invalid("status.certificate", "<certificate data>", problem);
            }
        }
        _ => errors.forbidden("status.certificate", "updates may not modify existing certificate content"),
    }
}

fn validate_conditions(conditions: &[Condition], path: &Path, errors: &mut ErrorList) {
    let mut types = HashSet::new();
    for (index, Condition { type_, status, .. }) in conditions.iter().enumerate() {
        if type_.is_empty() {
            errors.required(path.index(index).child("type"), "");
        }
        let statuses: &[&str] =
            if FINAL.contains(&&**type_) { &["True"] } else { &["False", "True", "Unknown"] };
        errors.required_one_of(path.index(index).child("status"), status, statuses);
        let is_first = types.insert(type_.as_str());
        if DECISIONS.contains(&&**type_) && DECISIONS.iter().all(|decision| types.contains(decision)) {
            errors.invalid(path, type_, "Approved and Denied conditions are mutually exclusive");
        }
        if !is_first {
            errors.duplicate(path.index(index).child("type"), type_);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::Subresource::{Approval, Status};
    use crate::testing::update_subresource;

    #[test]
    fn only_approval_decides_and_only_once() {
        let csr = |status: &str| {
            format!(
                "{{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {{name: a}}, {status}}}"
            )
        };
        let approved = "status: {conditions: [{type: Approved, status: 'True',
            lastUpdateTime: &time '2020-01-01T00:00:00Z', lastTransitionTime: *time}]}";
        let denied = "{status: {conditions: [{type: Denied, status: 'True'}]}}";
        let forbidden = ["status.conditions: FieldValueForbidden"];
        assert_eq!(update_subresource(&csr("status: {}"), denied, Approval).errors, [""; 0]);
        assert_eq!(update_subresource(&csr("status: {}"), denied, Status).errors, forbidden);
        assert_eq!(update_subresource(&csr(approved), denied, Approval).errors, forbidden);
        let no_pem = update_subresource(&csr(approved), "{status: {certificate: YQ==}}", Status);
        assert_eq!(no_pem.errors, ["status.certificate: FieldValueInvalid"]);
    }
}
