//! Ed25519 signatures (RFC 8032, 5.1.6) with a secret of any length.
//!
//! MariaDB's `ed25519` plugin hashes the password where the RFC hashes a 32-byte seed, and ring takes only seeds.

use curve25519_dalek::scalar::clamp_integer;
use curve25519_dalek::{EdwardsPoint, Scalar};
use sha2::{Digest, Sha512};

/// The 64-byte signature of `message`.
pub(super) fn sign(secret: &[u8], message: &[u8]) -> Vec<u8> {
    let hash = |parts: &[&[u8]]| Scalar::from_bytes_mod_order_wide(&Sha512::digest(parts.concat()).into());
    let times_base = |factor: Scalar| EdwardsPoint::mul_base(&factor).compress().to_bytes();
    let expanded = Sha512::digest(secret);
    let key = Scalar::from_bytes_mod_order(clamp_integer(std::array::from_fn(|at| expanded[at])));
    let nonce = hash(&[&expanded[32..], message]);
    let commitment = times_base(nonce);
    let challenge = hash(&[&commitment, &times_base(key), message]);
    [commitment, (nonce + challenge * key).to_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use ring::signature::Ed25519KeyPair;

    #[test]
    fn a_secret_of_32_bytes_signs_as_in_ring() {
        for _ in 0..16 {
            let (seed, message): ([u8; 32], [u8; 32]) = (rand::random(), rand::random());
            let expected = Ed25519KeyPair::from_seed_unchecked(&seed).unwrap().sign(&message);
            assert_eq!(super::sign(&seed, &message), expected.as_ref(), "{seed:?} {message:?}");
        }
    }
}
