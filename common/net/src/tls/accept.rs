//! The server's side of a handshake.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::{address, names, server::ServerTls};

/// Timeout of the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for resolving the DNS SANs of a client certificate.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// An accepted connection.
pub struct Accepted<S> {
    /// The stream.
    pub stream: TlsStream<S>,
    /// The common name of the client certificate, if one was presented.
    pub common_name: Option<String>,
    /// That certificate.
    pub certificate: Option<CertificateDer<'static>>,
}

/// Performs the TLS handshake. On a peer port, also checks the client's address against its certificate.
///
/// # Errors
/// The handshake failed or timed out, or the client is not allowed.
pub async fn accept<S>(tls: &ServerTls, stream: S, remote: Option<IpAddr>) -> io::Result<Accepted<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let handshake = TlsAcceptor::from(tls.config()).accept(stream);
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out"))??;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let common_name = certificate.and_then(names::common_name);
    if tls.check_address
        && let Some(certificate) = certificate
    {
        let checked = tokio::time::timeout(ADDRESS_TIMEOUT, address::check(certificate, remote)).await;
        let checked = checked
            .unwrap_or_else(|_| Err("timed out resolving the client certificate's DNS names".to_owned()));
        checked.map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))?;
    }
    let certificate = certificate.map(|certificate| certificate.clone().into_owned());
    Ok(Accepted { stream, common_name, certificate })
}
