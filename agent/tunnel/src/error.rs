//! Errors of tunnels and of opening streams.

use std::io;

use crate::refusal::Refusal;

/// Why a tunnel closed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TunnelError {
    /// This end closed it.
    #[error("the tunnel was closed")]
    Closed,
    /// The other end closed it.
    #[error("the peer closed the tunnel: {0:?}")]
    ClosedByPeer(String),
    /// The connection was lost.
    #[error("tunnel connection lost: {0}")]
    Lost(String),
    /// The peer sent nothing, or read nothing, for too long.
    #[error("the tunnel peer {0}")]
    Silent(&'static str),
    /// The peer violated the protocol.
    #[error("tunnel protocol violation by the peer: {0}")]
    Violation(String),
    /// The ends have no protocol version in common.
    #[error(
        "the tunnel peer supports protocol versions {0} to {1}, this end {2} to {3}; upgrade the older one"
    )]
    Version(u16, u16, u16, u16),
}

impl TunnelError {
    pub(crate) fn to_io(&self) -> io::Error {
        io::Error::new(io::ErrorKind::ConnectionAborted, self.clone())
    }
}

/// Why a stream was not opened.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OpenError {
    /// The other end refuses.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// As many streams are open as the other end allows.
    #[error("{0} streams are open, which is the tunnel peer's limit")]
    TooMany(u32),
    /// The open timed out.
    #[error("timed out waiting for the tunnel peer to accept the stream")]
    TimedOut,
    /// The peer reset the stream.
    #[error("stream reset by the tunnel peer")]
    Reset,
    /// The tunnel is closed.
    #[error("{0}")]
    Ended(#[from] TunnelError),
}

impl From<OpenError> for io::Error {
    fn from(error: OpenError) -> Self {
        let kind = match &error {
            OpenError::Refused(_) => io::ErrorKind::ConnectionRefused,
            OpenError::TooMany(_) => io::ErrorKind::QuotaExceeded,
            OpenError::TimedOut => io::ErrorKind::TimedOut,
            OpenError::Reset => io::ErrorKind::ConnectionReset,
            OpenError::Ended(_) => io::ErrorKind::ConnectionAborted,
        };
        io::Error::new(kind, error)
    }
}
