//! Certificates and keys from PEM files (Go's `tls.LoadX509KeyPair`).

use std::io::Read;
use std::path::{Path, PathBuf};

use rustls::InconsistentKeys;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::path::parse;

/// The largest file that is read.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// A file that cannot be used, with its path.
#[derive(Debug, thiserror::Error)]
#[error("{}: {cause}", path.display())]
pub struct FileError {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("is larger than {MAX_FILE_BYTES} bytes")]
    TooLarge,
    /// Without the parser's own text, which may quote a line of a key.
    #[error("is not valid PEM")]
    Pem,
    #[error("not a list of revoked certificates (CRL)")]
    NotCrl,
    #[error("holds no {0}")]
    Missing(&'static str),
    #[error("the private key is encrypted, which is not supported: decrypt it with `openssl pkey`")]
    Encrypted,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error("with the key {}: {error}", key.display())]
    Pair { key: PathBuf, error: rustls::Error },
}

impl FileError {
    pub(crate) fn new(path: &Path, cause: impl Into<Cause>) -> Self {
        Self { path: path.to_owned(), cause: cause.into() }
    }
}

/// The contents of a file, without a byte order mark.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| FileError::new(path, error))?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(FileError::new(path, Cause::TooLarge));
    }
    if bytes.starts_with(b"\xef\xbb\xbf") {
        bytes.drain(..3);
    }
    Ok(bytes)
}

/// Reads the certificates of a file.
///
/// # Errors
/// It cannot be read, or holds none.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FileError> {
    match CertificateDer::pem_slice_iter(&read(path)?).collect::<Result<Vec<_>, _>>() {
        Ok(chain) if chain.is_empty() => Err(FileError::new(path, Cause::Missing("certificate"))),
        Ok(chain) => Ok(chain),
        Err(_) => Err(FileError::new(path, Cause::Pem)),
    }
}

/// Reads the first private key of a file.
///
/// # Errors
/// It cannot be read, holds none, or is encrypted.
pub fn read_private_key(path: &Path) -> Result<PrivateKeyDer<'static>, FileError> {
    let bytes = read(path)?;
    PrivateKeyDer::from_pem_slice(&bytes).map_err(|error| {
        let cause = match error {
            _ if String::from_utf8_lossy(&bytes).contains("ENCRYPTED") => Cause::Encrypted,
            pem::Error::NoItemsFound => Cause::Missing("private key"),
            _ => Cause::Pem,
        };
        FileError::new(path, cause)
    })
}

/// Reads a certificate chain and its key.
///
/// # Errors
/// A file cannot be read, or the two do not belong together.
pub fn read_identity(cert: &Path, key: &Path, provider: &CryptoProvider) -> Result<CertifiedKey, FileError> {
    certified_key(read_certificates(cert)?, read_private_key(key)?, provider)
        .map_err(|error| FileError::new(cert, Cause::Pair { key: key.to_owned(), error }))
}

/// As [`CertifiedKey::from_der`], for certificates of any X.509 version.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, rustls::Error> {
    let key = provider.key_provider.load_private_key(key)?;
    let leaf = parse(chain.first().ok_or(rustls::Error::NoCertificatesPresented)?)?;
    if key.public_key().is_some_and(|public| public.as_ref() != leaf.public_key().raw) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain, key))
}
