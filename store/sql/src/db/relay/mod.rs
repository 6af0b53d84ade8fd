//! Connections whose TLS and login checks are done here and not by sqlx.
//!
//! sqlx builds its own rustls configuration and takes no socket from outside. It always trusts the system's CAs
//! beside a CA file, refuses the certificates that [`skiff_tls`] is for, and has no CRLs, channel binding,
//! keepalive or MariaDB logins. Where any of that matters, sqlx connects without TLS to a Unix socket of this process,
//! and a task copies between that and the real connection. All other connections are sqlx's own.

mod ed25519;
mod mysql;
mod parsec;
mod postgres;
mod scram;
mod tls;

use std::io;
use std::path::PathBuf;

use sqlx::Error;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixListener, UnixStream};

pub(super) use self::mysql::MysqlDialer;
pub(super) use self::postgres::PostgresDialer;
use super::error::LoginRefused;

/// Bytes copied at a time, in each direction.
const BUFFER_BYTES: usize = 64 << 10;
/// The largest message of a login.
const MAX_LOGIN_MESSAGE: usize = 1 << 20;

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// A connection to the database, with or without TLS.
type Stream = Box<dyn Io>;

/// The socket that sqlx connects to. It is abstract, so it needs no writable directory and leaves no file.
///
/// Keep it as long as sqlx may connect again: another process could take over its name.
pub(super) struct Relay {
    listener: UnixListener,
    name: PathBuf,
}

impl Relay {
    /// Listens at a random name followed by `suffix`.
    fn bind(suffix: &str) -> io::Result<Self> {
        let name = format!("\0skiff-{:032x}", rand::random::<u128>());
        Ok(Self { listener: UnixListener::bind(format!("{name}{suffix}"))?, name: name.into() })
    }

    /// Accepts sqlx's connection. An abstract socket has no permissions, so other processes are turned away.
    async fn accept(&self) -> io::Result<UnixStream> {
        loop {
            let (stream, _) = self.listener.accept().await?;
            if stream.peer_cred()?.pid().map(i32::unsigned_abs) == Some(std::process::id()) {
                return Ok(stream);
            }
        }
    }
}

/// Copies both ways in the background until either side ends; the other is closed then.
fn splice(mut local: UnixStream, remote: Stream) {
    tokio::spawn(async move {
        let (from_local, to_local) = local.split();
        let (from_remote, to_remote) = tokio::io::split(remote);
        let ended = tokio::select! {
            ended = pump(from_local, to_remote) => ended,
            ended = pump(from_remote, to_local) => ended,
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a connection to the database ended");
        }
    });
}

async fn pump(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer).await? {
            0 => return Ok(()),
            count => send(&mut to, &buffer[..count]).await?,
        }
    }
}

async fn send(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).await?;
    to.flush().await
}

/// Reads the `length` bytes of a login message's body.
async fn read_body(from: &mut (impl AsyncRead + Unpin), length: usize) -> Result<Vec<u8>, Error> {
    if length > MAX_LOGIN_MESSAGE {
        return Err(Error::Protocol(format!("invalid login message length: {length} bytes")));
    }
    let mut body = vec![0; length];
    from.read_exact(&mut body).await?;
    Ok(body)
}

async fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Whether sqlx's own TLS handshake failed, as it does for a certificate of version 1.
fn is_tls_failure(error: &Error) -> bool {
    matches!(error, Error::Io(error) if error.kind() == io::ErrorKind::InvalidData)
}

/// Whether sqlx lacks the login that the server asks for. Only its text tells this from a garbled response.
fn is_unknown_login(error: &Error) -> bool {
    let marks = [
        "authentication plugin",
        "cleartext_plugin",
        "authentication method",
        "SASL authentication mechanisms",
    ];
    matches!(error, Error::Protocol(text) if marks.iter().any(|mark| text.contains(*mark)))
}

/// The login cannot succeed, however often it is tried.
fn refused(why: impl Into<String>) -> Error {
    Error::Configuration(Box::new(LoginRefused(why.into())))
}

/// Makes sqlx's error final if it is about a login that the relay could not do for it either.
fn refuse_unknown_login(error: Error) -> Error {
    if is_unknown_login(&error) { refused(error.to_string()) } else { error }
}

/// The connection would be less secure than was asked for.
fn insecure(why: impl Into<String>) -> Error {
    Error::Tls(why.into().into())
}
