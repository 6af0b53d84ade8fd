//! When a CSR is old enough to be deleted.
//!
//! Upstream: `pkg/controller/certificates/cleaner`.

use super::{Csr, all_conditions, is_finished, is_pending};

/// Seconds for which a CSR waits for its approval, and then for its signer.
const PENDING_EXPIRATION: i64 = 24 * 3600;
/// Seconds for which a denied, failed or issued CSR is kept.
const FINISHED_EXPIRATION: i64 = 3600;

/// The Unix time at which to delete it; none if it has only conditions of other types.
pub(super) fn expiration(csr: &Csr) -> Option<i64> {
    match all_conditions(csr).filter_map(|condition| condition.last_update_time.as_ref()).max() {
        None => {
            csr.metadata.creation_timestamp.as_ref().map(|created| created.0.as_second() + PENDING_EXPIRATION)
        }
        Some(updated) if is_finished(csr) => Some(updated.0.as_second() + FINISHED_EXPIRATION),
        Some(updated) => (!is_pending(csr)).then(|| updated.0.as_second() + PENDING_EXPIRATION),
    }
}

#[cfg(test)]
mod tests {
    use skiff_kube::{ByteString, conditions, time};

    use super::super::{APPROVED, DENIED};
    use super::*;

    #[test]
    fn a_finished_csr_expires_after_an_hour() {
        let expiration = |condition: Option<&str>, certificate: Option<&[u8]>| {
            let mut csr = Csr::default();
            csr.metadata.creation_timestamp = Some(time(0));
            let status = csr.status.get_or_insert_default();
            status.certificate = certificate.map(|pem| ByteString(pem.into()));
            if let Some(type_) = condition {
                conditions::set(&mut status.conditions, type_, "True", "", "").last_update_time =
                    Some(time(100));
            }
            expiration(&csr)
        };
        assert_eq!(expiration(None, None), Some(PENDING_EXPIRATION));
        assert_eq!(expiration(Some(DENIED), None), Some(100 + FINISHED_EXPIRATION));
        assert_eq!(
            expiration(Some(APPROVED), None),
            Some(100 + PENDING_EXPIRATION),
            "its signer may be slow"
        );
        assert_eq!(expiration(Some(APPROVED), Some(b"x")), Some(100 + FINISHED_EXPIRATION));
    }
}
