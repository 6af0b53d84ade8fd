//! The client of MariaDB's PARSEC authentication plugin.

use std::num::NonZeroU32;

use ring::pbkdf2;
use ring::signature::Ed25519KeyPair;
use sqlx::Error;

use super::refused;

/// A server may ask for up to `1024 << MAX_COST` iterations; MariaDB's default is 1024.
const MAX_COST: u8 = 13;

/// Answers the server's scramble and ext-salt: a scramble of ours, and the signature of both. Takes milliseconds of
/// CPU time.
pub(super) fn respond(password: &[u8], scramble: &[u8], ext_salt: &[u8]) -> Result<Vec<u8>, Error> {
    let unsupported = || refused("the server's PARSEC key derivation or iteration count is not supported");
    let [b'P', cost @ 0..=MAX_COST, salt @ ..] = ext_salt else { return Err(unsupported()) };
    let iterations = NonZeroU32::new(1024_u32 << *cost).ok_or_else(unsupported)?;
    let mut seed = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, iterations, salt, password, &mut seed);
    let key = Ed25519KeyPair::from_seed_unchecked(&seed).map_err(|_| unsupported())?;
    let mut response = rand::random::<[u8; 32]>().to_vec();
    let signature = key.sign(&[scramble, response.as_slice()].concat());
    response.extend_from_slice(signature.as_ref());
    Ok(response)
}
