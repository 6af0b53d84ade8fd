//! Handles the streams that the peer opens.

use std::io;

use async_trait::async_trait;

use crate::refusal::{Refusal, RefusalCode};
use crate::stream::TunnelStream;
use crate::target::Target;

/// Accepts or refuses the streams that the peer opens, and serves them.
#[async_trait]
pub trait Acceptor: Send + Sync + 'static {
    /// Accepts or refuses a stream, and serves it. Each call runs in its own task, at most
    /// [`crate::Options::max_streams`] at once, and is cancelled with the tunnel. Dropping the stream without a
    /// response resets it.
    async fn accept(&self, incoming: Incoming);
}

/// A stream that the other end wants to open.
#[derive(Debug)]
pub struct Incoming {
    pub(crate) stream: TunnelStream,
    pub(crate) target: Target,
}

impl Incoming {
    /// What it wants to reach.
    #[must_use]
    pub fn target(&self) -> &Target {
        &self.target
    }

    /// Opens the stream.
    ///
    /// # Errors
    /// The peer reset the stream, or the tunnel is closed.
    pub fn accept(self) -> io::Result<TunnelStream> {
        self.stream.shared.session(|session| session.answer(self.stream.id, Ok(())))?;
        Ok(self.stream)
    }

    /// Refuses, with the reason.
    pub fn refuse(self, refusal: Refusal) {
        // If the stream was reset, the peer no longer needs the reason.
        let _ = self.stream.shared.session(|session| session.answer(self.stream.id, Err(refusal)));
    }
}

/// Refuses every stream: for an end that only opens some.
#[derive(Clone, Copy, Debug, Default)]
pub struct RefuseAll;

#[async_trait]
impl Acceptor for RefuseAll {
    async fn accept(&self, incoming: Incoming) {
        incoming
            .refuse(Refusal::new(RefusalCode::Forbidden, "this end of the tunnel does not accept streams"));
    }
}
