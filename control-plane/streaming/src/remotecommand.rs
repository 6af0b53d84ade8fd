//! Exec and attach for clients of `v5.channel.k8s.io`, which container runtimes do not speak: each WebSocket
//! channel becomes a SPDY stream of `v4.channel.k8s.io`.
//! Upstream: `StreamTranslatorHandler` in apiserver/pkg/util/proxy, client-go/tools/remotecommand.
//!
//! Nothing is queued: a direction reads only when its last write has been taken.

use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use serde_json::json;
use tokio::io::{ReadHalf, WriteHalf, split};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep_until};
use tokio_tungstenite::tungstenite::Message;
use tokio_util::codec::{FramedRead, FramedWrite};

use crate::Io;
use crate::spdy::{self, Frame};
use crate::splice::both_ways;
use crate::websocket::{self, Receiver, Sender};

/// The client's WebSocket subprotocol.
pub const WEBSOCKET_PROTOCOL: &str = "v5.channel.k8s.io";
/// The `X-Stream-Protocol-Version` towards the kubelet.
pub const SPDY_PROTOCOL: &str = "v4.channel.k8s.io";

/// A message of this byte and a channel's number closes that channel.
const CLOSE: u8 = 255;
/// How long the runtime may take to accept the streams.
const CREATION_TIMEOUT: Duration = Duration::from_secs(30);
/// An unsolicited pong this often finds a client that is gone, and keeps one whose pings wait behind its input.
const HEARTBEAT: Duration = Duration::from_secs(20);
/// The longest `Status` from the runtime.
const MAX_STATUS: usize = 64 << 10;
/// Pings that wait for their reply; more are not answered.
const MAX_PINGS: usize = 8;

/// Which standard streams a request asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Streams {
    /// Input.
    pub stdin: bool,
    /// Output.
    pub stdout: bool,
    /// Error output; a terminal has none of its own.
    pub stderr: bool,
    /// A terminal, and with it resize events.
    pub tty: bool,
}

/// A channel, by its number in WebSocket messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Channel {
    Stdin = 0,
    Stdout = 1,
    Stderr = 2,
    Error = 3,
    Resize = 4,
}

impl Channel {
    fn stream_type(self) -> &'static str {
        match self {
            Channel::Stdin => "stdin",
            Channel::Stdout => "stdout",
            Channel::Stderr => "stderr",
            Channel::Error => "error",
            Channel::Resize => "resize",
        }
    }

    /// A client's streams have odd, rising ids.
    fn stream(self) -> u32 {
        2 * self as u32 + 1
    }

    fn is_input(self) -> bool {
        matches!(self, Channel::Stdin | Channel::Resize)
    }

    fn message(self, data: &[u8]) -> Message {
        Message::Binary([&[self as u8], data].concat().into())
    }
}

impl Streams {
    fn channels(self) -> Vec<Channel> {
        let wanted = [
            (Channel::Stdin, self.stdin),
            (Channel::Stdout, self.stdout),
            (Channel::Stderr, self.stderr && !self.tty),
            (Channel::Error, true),
            (Channel::Resize, self.tty),
        ];
        wanted.into_iter().filter_map(|(channel, is_wanted)| is_wanted.then_some(channel)).collect()
    }
}

/// Why a command has no exit status.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the client has left")]
    ClientGone,
    #[error("the container runtime did not accept the streams in time")]
    CreationTimeout,
    #[error("the container runtime refused the {0} stream")]
    Refused(&'static str),
    #[error("the container runtime's status is longer than {MAX_STATUS} bytes")]
    StatusTooLong,
    #[error("the connection to the node ended before the command's exit status")]
    NoStatus,
    #[error("the connection to the node failed: {0}")]
    Connection(#[from] spdy::Error),
}

/// Joins a client's WebSocket to a kubelet's SPDY connection; both handshakes are done. The last message to the
/// client is a `Status`: the runtime's, with the exit code, or the reason why there is none.
pub async fn translate(client: impl Io, kubelet: impl Io, streams: Streams) {
    let (mut sender, mut receiver) = websocket::open(client).await;
    let (from_kubelet, to_kubelet) = split(kubelet);
    let channels = streams.channels();
    let (accept, accepted) = oneshot::channel();
    let (ping, pings) = mpsc::channel(MAX_PINGS);
    let upload = async {
        let mut to_kubelet = FramedWrite::new(to_kubelet, spdy::Encoder::default());
        match send_input(&mut receiver, &mut to_kubelet, &channels, accepted, pings).await {
            Ok(()) => drop(to_kubelet.close().await),
            // The command takes no more input; its output may still be on the way.
            Err(_) => receiver.drain().await,
        }
    };
    let download = async {
        let from_kubelet = FramedRead::new(from_kubelet, spdy::Decoder::default());
        let status = match send_output(from_kubelet, &mut sender, &channels, accept, ping).await {
            Ok(status) => status,
            Err(Failure::ClientGone) => return,
            Err(failure) => internal_error(&failure),
        };
        if sender.send(Channel::Error.message(&status)).await {
            sender.close(true).await;
        }
    };
    both_ways(upload, download).await;
}

/// Creates the streams, then forwards stdin and resize events until the client leaves.
async fn send_input<C: Io, K: Io>(
    client: &mut Receiver<C>,
    kubelet: &mut FramedWrite<WriteHalf<K>, spdy::Encoder>,
    channels: &[Channel],
    accepted: oneshot::Receiver<()>,
    mut pings: mpsc::Receiver<u32>,
) -> Result<(), spdy::Error> {
    for channel in channels {
        let headers = vec![("streamtype".to_owned(), channel.stream_type().to_owned())];
        kubelet.send(Frame::SynStream { stream: channel.stream(), headers }).await?;
    }
    // The runtime drops data of a stream that it has not replied to.
    let is_accepted = accepted.await.is_ok();
    let mut open: Vec<Channel> =
        channels.iter().copied().filter(|channel| is_accepted && channel.is_input()).collect();
    loop {
        let message = tokio::select! {
            Some(id) = pings.recv() => {
                kubelet.send(Frame::Ping { id }).await?;
                continue;
            }
            message = client.next() => message,
        };
        let Some(message) = message else { return Ok(()) };
        let (number, data, fin) = match message[..] {
            [CLOSE, number] => (number, Bytes::new(), true),
            [number, _, ..] => (number, message.slice(1..), false),
            _ => continue,
        };
        let Some(place) = open.iter().position(|channel| *channel as u8 == number) else { continue };
        let channel = if fin { open.remove(place) } else { open[place] };
        kubelet.send(Frame::Data { stream: channel.stream(), data, fin }).await?;
    }
}

/// Forwards stdout and stderr to their end; returns what came on the error stream.
async fn send_output<C: Io, K: Io>(
    mut kubelet: FramedRead<ReadHalf<K>, spdy::Decoder>,
    client: &mut Sender<C>,
    channels: &[Channel],
    accept: oneshot::Sender<()>,
    ping: mpsc::Sender<u32>,
) -> Result<Vec<u8>, Failure> {
    let mut send = async |message| client.send(message).await.then_some(()).ok_or(Failure::ClientGone);
    let mut open: Vec<Channel> = channels.iter().copied().filter(|channel| !channel.is_input()).collect();
    // An empty message on the first output channel signals that the connection is up.
    send(open[0].message(&[])).await?;
    let (mut unanswered, mut accept, mut status) = (channels.to_vec(), Some(accept), Vec::new());
    let creation_deadline = Instant::now() + CREATION_TIMEOUT;
    let mut heartbeat = interval_at(Instant::now() + HEARTBEAT, HEARTBEAT);
    heartbeat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let find = |among: &[Channel], stream| among.iter().copied().find(|channel| channel.stream() == stream);
    while !open.is_empty() {
        let frame = tokio::select! {
            frame = kubelet.next() => frame,
            _ = heartbeat.tick() => {
                send(Message::Pong(Bytes::new())).await?;
                continue;
            }
            () = sleep_until(creation_deadline), if accept.is_some() => return Err(Failure::CreationTimeout),
        };
        let frame = match frame {
            Some(Ok(frame)) => frame,
            // The status is the last that a runtime writes; how it hangs up after that is of no interest.
            Some(Err(error)) if status.is_empty() => return Err(error.into()),
            Some(Err(_)) | None => break,
        };
        match frame {
            Frame::SynReply { stream, .. } => {
                unanswered.retain(|channel| channel.stream() != stream);
                if let Some(accept) = accept.take_if(|_| unanswered.is_empty()) {
                    let _ = accept.send(());
                }
            }
            Frame::Data { stream, data, fin } => {
                match find(&open, stream) {
                    Some(Channel::Error) if status.len() + data.len() > MAX_STATUS => {
                        return Err(Failure::StatusTooLong);
                    }
                    Some(Channel::Error) => status.extend_from_slice(&data),
                    Some(channel) if !data.is_empty() => send(channel.message(&data)).await?,
                    _ => {}
                }
                open.retain(|channel| !fin || channel.stream() != stream);
            }
            Frame::RstStream { stream, .. } => {
                if let Some(channel) = find(&unanswered, stream) {
                    return Err(Failure::Refused(channel.stream_type()));
                }
                open.retain(|channel| channel.stream() != stream);
            }
            // A server's pings have even ids.
            Frame::Ping { id } if id.is_multiple_of(2) => drop(ping.try_send(id)),
            Frame::GoAway => break,
            Frame::Ping { .. } | Frame::SynStream { .. } => {}
        }
    }
    if status.is_empty() { Err(Failure::NoStatus) } else { Ok(status) }
}

fn internal_error(failure: &Failure) -> Vec<u8> {
    let status = json!({
        "metadata": {},
        "status": "Failure",
        "message": format!("Internal error occurred: {failure}"),
        "reason": "InternalError",
        "code": 500,
    });
    status.to_string().into_bytes()
}
