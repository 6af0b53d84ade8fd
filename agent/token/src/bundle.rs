//! A cluster's CA bundle, as `/cacerts` serves it.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::hash::CaHash;

/// A cluster's CA bundle, with the hash that tokens pin.
///
/// A single certificate is hashed as the bytes of the file. For a chain, the root above the first certificate
/// is hashed, so intermediates can be replaced without invalidating tokens. A self-signed first certificate is
/// hashed as if it were alone: the others are the CAs that it replaces. Without such a root, all bytes are
/// hashed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CaBundle {
    pem: Vec<u8>,
    hash: CaHash,
    certificates: Vec<CertificateDer<'static>>,
}

/// Why a CA bundle is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BundleError {
    /// Too large.
    #[error(
        "the CA bundle is larger than {} bytes or {} certificates",
        CaBundle::MAX_BYTES,
        CaBundle::MAX_CERTIFICATES
    )]
    TooLarge,
    /// Not PEM, or a certificate in it cannot be read.
    #[error("failed to parse the CA bundle: {0}")]
    Malformed(String),
    /// No certificate in it.
    #[error("the CA bundle contains no certificate")]
    Empty,
}

impl CaBundle {
    /// The largest bundle that is read.
    pub const MAX_BYTES: usize = 256 << 10;
    /// The most certificates that are read.
    pub const MAX_CERTIFICATES: usize = 32;

    /// Parses a PEM bundle.
    ///
    /// # Errors
    /// It is too large, empty or malformed.
    pub fn from_pem(pem: Vec<u8>) -> Result<Self, BundleError> {
        if pem.len() > Self::MAX_BYTES {
            return Err(BundleError::TooLarge);
        }
        let mut certificates = Vec::new();
        for certificate in CertificateDer::pem_slice_iter(&pem) {
            if certificates.len() == Self::MAX_CERTIFICATES {
                return Err(BundleError::TooLarge);
            }
            certificates.push(certificate.map_err(|e| BundleError::Malformed(e.to_string()))?);
        }
        if certificates.is_empty() {
            return Err(BundleError::Empty);
        }
        let hash = {
            let parsed = parsed(&certificates)?;
            let own = blocks(&pem).next().filter(|_| issued(&parsed[0], &parsed[0]));
            match (own, root_of_first(&parsed)) {
                _ if parsed.len() == 1 => CaHash::of(&pem),
                (Some(own), _) => CaHash::of(own),
                (None, Some(root)) => CaHash::of(&certificates[root]),
                (None, None) => CaHash::of(&pem),
            }
        };
        Ok(CaBundle { pem, hash, certificates })
    }

    /// The bytes it was read from.
    #[must_use]
    pub fn pem(&self) -> &[u8] {
        &self.pem
    }

    /// The hash that a new token pins.
    #[must_use]
    pub fn hash(&self) -> CaHash {
        self.hash
    }

    /// All certificates: for a bundle from a trusted source.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Only the certificates that a token with this hash vouches for: for a bundle from an untrusted source.
    /// `None` if the token is for another CA.
    ///
    /// Besides [`CaBundle::hash`], the hash may be that of any CA in the bundle, which is then trusted with
    /// those it signed: during a CA rotation, tokens for the old CA stay valid.
    #[must_use]
    pub fn vouched_by(&self, hash: CaHash) -> Option<Vec<CertificateDer<'static>>> {
        if hash == CaHash::of(&self.pem) {
            return Some(self.certificates.clone());
        }
        let parsed = parsed(&self.certificates).ok()?;
        let by_block = blocks(&self.pem).position(|block| CaHash::of(block) == hash);
        let by_der = || self.certificates.iter().position(|der| CaHash::of(der) == hash);
        let root = by_block.or_else(by_der).filter(|&index| index < parsed.len())?;
        Some(vouched_for(root, &parsed).into_iter().map(|index| self.certificates[index].clone()).collect())
    }

    /// Whether the first CA, the current issuer, signed this certificate.
    #[must_use]
    pub fn is_issuer_of(&self, certificate: &CertificateDer<'_>) -> bool {
        let first = X509Certificate::from_der(&self.certificates[0]);
        let certificate = X509Certificate::from_der(certificate);
        matches!((first, certificate), (Ok((_, first)), Ok((_, other))) if issued(&first, &other))
    }
}

fn parsed<'a>(certificates: &'a [CertificateDer<'_>]) -> Result<Vec<X509Certificate<'a>>, BundleError> {
    let parse = |der: &'a CertificateDer<'_>| X509Certificate::from_der(der).map(|(_, parsed)| parsed);
    certificates
        .iter()
        .map(parse)
        .collect::<Result<_, _>>()
        .map_err(|e| BundleError::Malformed(e.to_string()))
}

/// The bytes of each certificate, as if it stood alone in its file.
fn blocks(pem: &[u8]) -> impl Iterator<Item = &[u8]> {
    const END: &[u8] = b"-----END CERTIFICATE-----";
    let mut rest = pem;
    std::iter::from_fn(move || {
        let end = rest.windows(END.len()).position(|window| window == END)? + END.len();
        let line = [&b"\r\n"[..], b"\n"].into_iter().find(|line| rest[end..].starts_with(line));
        let (block, after) = rest.split_at(end + line.map_or(0, <[u8]>::len));
        rest = after;
        Some(block)
    })
}

/// The root above the first of several certificates.
fn root_of_first(certificates: &[X509Certificate<'_>]) -> Option<usize> {
    let is_root = |&index: &usize| issued(&certificates[index], &certificates[index]);
    (1..certificates.len()).filter(is_root).find(|&root| vouched_for(root, certificates).contains(&0))
}

/// A certificate and all that it vouches for.
fn vouched_for(root: usize, certificates: &[X509Certificate<'_>]) -> Vec<usize> {
    let mut known = vec![root];
    let mut next = 0;
    while let Some(&issuer) = known.get(next) {
        for (index, certificate) in certificates.iter().enumerate() {
            if !known.contains(&index) && issued(&certificates[issuer], certificate) {
                known.push(index);
            }
        }
        next += 1;
    }
    known
}

/// Whether the one is a CA and signed the other.
fn issued(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.is_ca()
        && certificate.issuer().as_raw() == issuer.subject().as_raw()
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    fn root(name: &str) -> Authority {
        CertifiedIssuer::self_signed(params(name), KeyPair::generate().unwrap()).unwrap()
    }

    fn below(name: &str, issuer: &Authority) -> Authority {
        CertifiedIssuer::signed_by(params(name), KeyPair::generate().unwrap(), issuer).unwrap()
    }

    fn bundle(authorities: &[&Authority]) -> CaBundle {
        CaBundle::from_pem(authorities.iter().map(|a| a.pem()).collect::<String>().into_bytes()).unwrap()
    }

    #[test]
    fn one_certificate_is_hashed_as_the_file() {
        let ca = root("ca");
        let bundle = bundle(&[&ca]);
        assert_eq!(bundle.hash(), CaHash::of(ca.pem().as_bytes()));
        assert_eq!(bundle.vouched_by(bundle.hash()).unwrap(), [ca.der().clone()]);
        assert_eq!(bundle.pem(), ca.pem().as_bytes());
    }

    #[test]
    fn of_a_chain_the_root_is_hashed_so_that_intermediates_may_change() {
        let root = root("root");
        let (middle, other) = (below("middle", &root), below("other", &root));
        let ca = below("ca", &middle);
        let first = bundle(&[&ca, &middle, &root]);
        assert_eq!(first.hash(), CaHash::of(root.der()));
        assert_eq!(first.vouched_by(first.hash()).unwrap().len(), 3);
        assert_eq!(bundle(&[&other, &root]).hash(), first.hash());
    }

    #[test]
    fn an_unrelated_ca_in_the_bundle_is_not_trusted() {
        let (root, stranger) = (root("root"), root("stranger"));
        let ca = below("ca", &root);
        let bundle = bundle(&[&ca, &root, &stranger]);
        assert_eq!(bundle.hash(), CaHash::of(root.der()));
        assert!(!bundle.vouched_by(bundle.hash()).unwrap().contains(stranger.der()));
        let other = self::bundle(&[&stranger]);
        assert_eq!(bundle.vouched_by(other.hash()).unwrap(), [stranger.der().clone()]);
        assert_eq!(other.vouched_by(bundle.hash()), None);
    }

    #[test]
    fn tokens_for_both_cas_are_valid_during_a_rotation() {
        let (old, new, stranger) = (root("old"), root("new"), root("stranger"));
        let key = KeyPair::from_pem(&new.key().serialize_pem()).unwrap();
        let crossed = CertifiedIssuer::signed_by(params("new"), key, &old).unwrap();
        let both = bundle(&[&new, &crossed, &old, &stranger]);
        assert_eq!(both.hash(), bundle(&[&new]).hash(), "as when the old one is gone");
        assert_eq!(both.vouched_by(both.hash()).unwrap(), [new.der().clone()]);
        let by_old = both.vouched_by(bundle(&[&old]).hash()).unwrap();
        assert!(by_old.contains(old.der()) && by_old.contains(new.der()) && !by_old.contains(stranger.der()));
        let leaf = below("leaf", &new);
        assert!(both.is_issuer_of(leaf.der()) && !bundle(&[&old, &new]).is_issuer_of(leaf.der()));
    }

    #[test]
    fn a_first_certificate_that_the_root_did_not_sign_hides_behind_no_root() {
        let (root, same_name) = (root("root"), root("root"));
        let forged = below("ca", &same_name);
        let bundle = bundle(&[&forged, &root]);
        assert_ne!(bundle.hash(), CaHash::of(root.der()));
        assert_eq!(bundle.hash(), CaHash::of(bundle.pem()));
    }

    #[test]
    fn other_bytes_are_refused() {
        assert_eq!(CaBundle::from_pem(Vec::new()), Err(BundleError::Empty));
        assert_eq!(CaBundle::from_pem(b"no PEM".to_vec()), Err(BundleError::Empty));
        assert_eq!(CaBundle::from_pem(vec![b'x'; CaBundle::MAX_BYTES + 1]), Err(BundleError::TooLarge));
        let many = root("ca").pem().repeat(CaBundle::MAX_CERTIFICATES + 1);
        assert_eq!(CaBundle::from_pem(many.into_bytes()), Err(BundleError::TooLarge));
        let cut = "-----BEGIN CERTIFICATE-----\nYWJj\n-----END CERTIFICATE-----\n";
        assert!(matches!(CaBundle::from_pem(cut.into()), Err(BundleError::Malformed(_))));
    }
}
