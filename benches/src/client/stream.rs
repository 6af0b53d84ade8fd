//! A call with many messages in both directions.

use std::time::Duration;

use bytes::Bytes;
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use prost::Message;

use super::Failure;
use super::connection::{opened, received};
use super::frame::{Incoming, frame};

/// The call; it ends when it is dropped.
pub(crate) struct Stream {
    sender: SendStream<Bytes>,
    /// Servers may answer not before their first message.
    answer: Option<ResponseFuture>,
    body: Option<RecvStream>,
    incoming: Incoming,
}

impl Stream {
    pub(super) fn new(answer: ResponseFuture, sender: SendStream<Bytes>) -> Self {
        Self { sender, answer: Some(answer), body: None, incoming: Incoming::default() }
    }

    /// Sends one more message.
    pub(crate) fn send(&mut self, message: &impl Message) -> Result<(), Failure> {
        Ok(self.sender.send_data(frame(message), false)?)
    }

    /// As [`Stream::next`], unless it comes late.
    pub(crate) async fn next_within<R: Message + Default>(
        &mut self,
        time: Duration,
    ) -> Result<Option<R>, Failure> {
        tokio::time::timeout(time, self.next()).await.unwrap_or(Err(Failure::Late))
    }

    /// The next message; `None` after the last.
    pub(crate) async fn next<R: Message + Default>(&mut self) -> Result<Option<R>, Failure> {
        if let Some(answer) = self.answer.take() {
            self.body = Some(opened(answer).await?);
        }
        let Some(body) = self.body.as_mut() else { return Ok(None) };
        loop {
            if let Some(message) = self.incoming.next()? {
                return R::decode(message).map(Some).map_err(|_| Failure::Odd("failed to decode a message"));
            }
            match received(body).await? {
                Some(data) => self.incoming.push(data),
                None => {
                    let trailers = body.trailers().await?;
                    return trailers.as_ref().and_then(Failure::status).unwrap_or(Ok(())).map(|()| None);
                }
            }
        }
    }
}
