//! Ed25519 signatures (RFC 8032, 5.1.6) with a secret of any length.
//!
//! MariaDB's `ed25519` plugin hashes the password where the RFC hashes a 32-byte seed, and ring takes only seeds.
//! The arithmetic is crypto-bigint's, in constant time; no branch or index here depends on the secret.

use crypto_bigint::modular::ConstMontyForm;
use crypto_bigint::{CtAssign, U256, const_monty_params};
use sha2::{Digest, Sha512};

const_monty_params!(Prime, U256, "7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffed");
const_monty_params!(Order, U256, "1000000000000000000000000000000014def9dea2f79cd65812631a5cf5d3ed");

type Field = ConstMontyForm<Prime, { U256::LIMBS }>;
type Scalar = ConstMontyForm<Order, { U256::LIMBS }>;
/// Extended coordinates: X, Y, Z, T.
type Point = [Field; 4];

const D: Field = field("52036cee2b6ffe738cc740797779e89800700a4d4141d8ab75eb4dca135978a3");
const BASE_X: Field = field("216936d3cd6e53fec0a4e231fdd6dc5c692cc7609525a7b2c9562d608f25d51a");
const BASE_Y: Field = field("6666666666666666666666666666666666666666666666666666666666666658");
/// The exponent that inverts.
const PRIME_MINUS_2: U256 =
    U256::from_be_hex("7fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffeb");

const fn field(hex: &str) -> Field {
    Field::new(&U256::from_be_hex(hex))
}

/// The 64-byte signature of `message`.
pub(super) fn sign(secret: &[u8], message: &[u8]) -> Vec<u8> {
    let mut expanded = Sha512::digest(secret).to_vec();
    expanded[0] &= 0xf8;
    expanded[31] = (expanded[31] & 0x7f) | 0x40;
    let (key, prefix) = (scalar(&expanded[..32]), &expanded[32..]);
    let nonce = hash(&[prefix, message]);
    let mut signature = times_base(nonce);
    let challenge = hash(&[signature.as_slice(), times_base(key).as_slice(), message]);
    signature.extend_from_slice((nonce + challenge * key).retrieve().to_le_bytes().as_slice());
    signature
}

fn scalar(bytes: &[u8]) -> Scalar {
    Scalar::new(&U256::from_le_slice(bytes))
}

/// SHA-512, modulo the group's order.
fn hash(parts: &[&[u8]]) -> Scalar {
    let digest = Sha512::digest(parts.concat());
    let two_to_256 = Scalar::new(&U256::MAX) + Scalar::ONE;
    scalar(&digest[..32]) + scalar(&digest[32..]) * two_to_256
}

/// A multiple of the base point, encoded.
fn times_base(factor: Scalar) -> Vec<u8> {
    let factor = factor.retrieve();
    let base = [BASE_X, BASE_Y, Field::ONE, BASE_X * BASE_Y];
    let mut sum = [Field::ZERO, Field::ONE, Field::ONE, Field::ZERO];
    for bit in (0..U256::BITS).rev() {
        sum = add(sum, sum);
        let with_base = add(sum, base);
        for (coordinate, other) in sum.iter_mut().zip(&with_base) {
            coordinate.ct_assign(other, factor.bit(bit));
        }
    }
    let inverse = sum[2].pow(&PRIME_MINUS_2);
    let [x, mut y] = [sum[0], sum[1]].map(|it| (it * inverse).retrieve().to_le_bytes().as_slice().to_vec());
    y[31] |= x[0] << 7;
    y
}

/// The formula is complete: it also doubles, and takes the neutral element.
fn add([x1, y1, z1, t1]: Point, [x2, y2, z2, t2]: Point) -> Point {
    let (xx, yy, zz, dtt) = (x1 * x2, y1 * y2, z1 * z2, D * t1 * t2);
    let (x, x_denominator) = (x1 * y2 + y1 * x2, zz + dtt);
    let (y, y_denominator) = (yy + xx, zz - dtt);
    [x * y_denominator, y * x_denominator, x_denominator * y_denominator, x * y]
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
