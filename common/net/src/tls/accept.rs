//! The server's side of a handshake.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::front_proxy::Signer;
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
    Ok(accept_with_signer(tls, stream, remote).await?.0)
}

/// As [`accept`]. The connection has a certificate only if the clients' CA has signed it.
pub(crate) async fn accept_with_signer<S>(
    tls: &ServerTls,
    stream: S,
    remote: Option<IpAddr>,
) -> io::Result<(Accepted<S>, Signer)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let loaded = tls.loaded.get();
    let handshake = TlsAcceptor::from(loaded.config.clone()).accept(stream);
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "TLS handshake timed out"))??;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let certificate = chain.first();
    let common_name = certificate.and_then(names::common_name);
    if let (Some(union), [leaf, intermediates @ ..]) = (&loaded.union, chain)
        && let signer @ (Signer::FrontProxies(_) | Signer::Untrusted) =
            union.signer(leaf, intermediates, UnixTime::now()).map_err(io::Error::other)?
    {
        return Ok((Accepted { stream, common_name: None, certificate: None }, signer));
    }
    if tls.check_address
        && let Some(certificate) = certificate
    {
        let checked = tokio::time::timeout(ADDRESS_TIMEOUT, address::check(certificate, remote)).await;
        let checked = checked
            .unwrap_or_else(|_| Err("timed out resolving the client certificate's DNS names".to_owned()));
        checked.map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))?;
    }
    let certificate = certificate.map(|certificate| certificate.clone().into_owned());
    Ok((Accepted { stream, common_name, certificate }, Signer::Clients))
}
