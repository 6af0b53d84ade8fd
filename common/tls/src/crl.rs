//! Certificate revocation lists, as libpq has OpenSSL check them (`X509_V_FLAG_CRL_CHECK_ALL`).

use std::path::Path;

use rustls::CertificateError;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateRevocationListDer, UnixTime};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use crate::files::{Cause, FileError, read};
use crate::path::{malformed, seconds};
use crate::signature::{Algorithms, verify_signed};

/// CRLs of version 1 or 2. Each issuer in a path must have a current one.
#[derive(Debug, Clone, Default)]
pub struct Crls(Vec<CertificateRevocationListDer<'static>>);

impl Crls {
    /// Adds the CRLs of a file, PEM or DER.
    ///
    /// # Errors
    /// It cannot be read, or holds something else.
    pub fn add_file(&mut self, path: &Path) -> Result<(), FileError> {
        let bytes = read(path)?;
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
        let mut lists = lists.map_err(|_| FileError::new(path, Cause::Pem))?;
        if lists.is_empty() {
            lists.push(bytes.into());
        }
        if lists.iter().any(|list| CertificateRevocationList::from_der(list).is_err()) {
            return Err(FileError::new(path, Cause::NotCrl));
        }
        self.0.extend(lists);
        Ok(())
    }

    /// Adds the CRLs of a directory that `openssl rehash` has prepared: the files `HASH.rN`.
    ///
    /// # Errors
    /// One cannot be read, or there is none.
    pub fn add_directory(&mut self, directory: &Path) -> Result<(), FileError> {
        let before = self.0.len();
        for entry in std::fs::read_dir(directory).map_err(|error| FileError::new(directory, error))? {
            let path = entry.map_err(|error| FileError::new(directory, error))?.path();
            let number = path.extension().and_then(|extension| extension.to_str()?.strip_prefix('r'));
            if number.is_some_and(|number| number.parse::<u32>().is_ok()) {
                self.add_file(&path)?;
            }
        }
        if self.0.len() == before {
            return Err(FileError::new(directory, Cause::Missing("CRL named by `openssl rehash`")));
        }
        Ok(())
    }

    /// The serial numbers of all revoked certificates, whoever has issued them, without leading zeros.
    pub fn serial_numbers(&self) -> impl Iterator<Item = Vec<u8>> {
        self.parsed().flat_map(|list| {
            list.iter_revoked_certificates().map(|entry| entry.serial().to_bytes_be()).collect::<Vec<_>>()
        })
    }

    fn parsed(&self) -> impl Iterator<Item = CertificateRevocationList<'_>> {
        self.0.iter().filter_map(|der| Some(CertificateRevocationList::from_der(der).ok()?.1))
    }

    /// Checks that a current CRL of `issuer` is there, and that none of its CRLs lists `subject`.
    pub(crate) fn check(
        &self,
        subject: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        now: UnixTime,
        algorithms: Algorithms,
    ) -> Result<(), CertificateError> {
        let signs = issuer.key_usage().map_err(malformed)?.is_none_or(|usage| usage.value.crl_sign());
        let now = seconds(now);
        let mut status = Err(CertificateError::UnknownRevocationStatus);
        for list in self.parsed().filter(|list| signs && list.issuer().as_raw() == issuer.subject().as_raw())
        {
            if verify_signed(list.as_raw(), issuer.public_key().raw, algorithms).is_err() {
                continue;
            }
            if lists(&list, subject) {
                return Err(CertificateError::Revoked);
            }
            // A delta or partitioned CRL, whose extensions are critical, does not cover every certificate.
            if list.extensions().iter().any(|it| it.critical) || now < list.last_update().timestamp() {
                continue;
            }
            status = match list.next_update() {
                Some(next) if now > next.timestamp() => {
                    status.or(Err(CertificateError::ExpiredRevocationList))
                }
                _ => Ok(()),
            };
        }
        status
    }

    /// A trust anchor needs no CRL, but is refused if one of its issuer lists it.
    pub(crate) fn check_anchor(&self, anchor: &X509Certificate<'_>) -> Result<(), CertificateError> {
        match self
            .parsed()
            .any(|list| list.issuer().as_raw() == anchor.issuer().as_raw() && lists(&list, anchor))
        {
            true => Err(CertificateError::Revoked),
            false => Ok(()),
        }
    }
}

fn lists(list: &CertificateRevocationList<'_>, certificate: &X509Certificate<'_>) -> bool {
    list.iter_revoked_certificates().any(|entry| *entry.serial() == certificate.serial)
}
