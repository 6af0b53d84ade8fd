//! Checks that a server's local data belongs to the cluster that it is configured to join.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use skiff_token::{CaBundle, Token};

use super::{ServerUrl, client};

/// Short, because after a power failure all servers may be down.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Fails only if `server` certainly belongs to another cluster than the CA bundle `own`. The token's hash
/// decides without a request, unless it has none or predates a CA rotation.
pub async fn check_same_cluster(server: &ServerUrl, token: &Token, own: &[u8]) -> Result<(), String> {
    let is_own = |hash| CaBundle::from_pem(own.to_vec()).is_ok_and(|bundle| bundle.hash() == hash);
    if token.ca_hash.is_some_and(is_own) {
        return Ok(());
    }
    let theirs = match tokio::time::timeout(REQUEST_TIMEOUT, client::authorities(server)).await {
        Ok(Ok(theirs)) => theirs,
        _ => {
            tracing::info!(%server, "failed to check whether the local data belongs to that server's cluster");
            return Ok(());
        }
    };
    match have_common_ca(own, theirs.pem()) {
        true => Ok(()),
        false => Err(format!(
            "the local data belongs to a different cluster than {server}: start without --server to keep it, or move \
             the server/ directory away to join that cluster. Nothing was changed"
        )),
    }
}

/// Whether two CA bundles share a certificate.
#[must_use]
pub fn have_common_ca(own: &[u8], theirs: &[u8]) -> bool {
    let theirs: Vec<CertificateDer<'_>> = CertificateDer::pem_slice_iter(theirs).flatten().collect();
    CertificateDer::pem_slice_iter(own).flatten().any(|authority| theirs.contains(&authority))
}
