//! The protocols over pipes in memory, between a WebSocket client and a stand-in runtime.

use std::io::Write;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{FutureExt, SinkExt, StreamExt};
use serde_json::Value;
use skiff_streaming::remotecommand::{Streams, translate};
use skiff_streaming::rewrite::{MAX_PAGE, Rewriter};
use skiff_streaming::spdy::{self, Frame};
use skiff_streaming::{logs, portforward, splice};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_util::codec::{Decoder, Encoder, FramedRead, FramedWrite};

const LONG: Duration = Duration::from_secs(120);
const PIPE: usize = 4096;
const ALL: Streams = Streams { stdin: true, stdout: true, stderr: true, tty: false };

type Client = WebSocketStream<DuplexStream>;

async fn client() -> (Client, DuplexStream) {
    let (near, far) = duplex(PIPE);
    (WebSocketStream::from_raw_socket(near, Role::Client, None).await, far)
}

async fn next(client: &mut Client) -> Message {
    timeout(LONG, client.next()).await.expect("in time").expect("a message").unwrap()
}

/// The next message that is not a heartbeat.
async fn data(client: &mut Client) -> Bytes {
    loop {
        match next(client).await {
            Message::Pong(_) => {}
            message => return message.into_data(),
        }
    }
}

struct Runtime {
    input: FramedRead<ReadHalf<DuplexStream>, spdy::Decoder>,
    output: FramedWrite<WriteHalf<DuplexStream>, spdy::Encoder>,
    streams: Vec<(String, u32)>,
}

impl Runtime {
    async fn next(&mut self) -> Frame {
        timeout(LONG, self.input.next()).await.expect("in time").expect("a frame").unwrap()
    }

    fn id(&self, name: &str) -> u32 {
        self.streams.iter().find(|(known, _)| known == name).unwrap().1
    }

    fn data(&self, name: &str, data: &[u8], fin: bool) -> Frame {
        Frame::Data { stream: self.id(name), data: Bytes::copy_from_slice(data), fin }
    }

    async fn write(&mut self, name: &str, data: &[u8], fin: bool) {
        let frame = self.data(name, data, fin);
        self.output.send(frame).await.unwrap();
    }
}

/// A session whose runtime has accepted exactly these streams.
async fn session(streams: Streams, expected: &[&str]) -> (Client, Runtime) {
    let ((mut client, client_end), (near, far)) = (client().await, duplex(PIPE));
    tokio::spawn(translate(client_end, far, streams));
    let (input, output) = split(near);
    let mut runtime = Runtime {
        input: FramedRead::new(input, spdy::Decoder::default()),
        output: FramedWrite::new(output, spdy::Encoder::default()),
        streams: Vec::new(),
    };
    for name in expected {
        let Frame::SynStream { stream, headers } = runtime.next().await else { panic!("no SYN_STREAM") };
        assert_eq!(headers, [("streamtype".to_owned(), (*name).to_owned())]);
        runtime.streams.push(((*name).to_owned(), stream));
        runtime.output.send(Frame::SynReply { stream, headers: Vec::new() }).await.unwrap();
    }
    assert_eq!(data(&mut client).await, [1][..]);
    (client, runtime)
}

#[tokio::test]
async fn stdin_closes_and_the_exit_status_follows_all_output() {
    let (mut client, mut runtime) = session(ALL, &["stdin", "stdout", "stderr", "error"]).await;
    for message in [&b"\0input"[..], b"", b"\x01not an input", b"\x09unknown", b"\xff\0", b"\0too late"] {
        client.send(Message::binary(message)).await.unwrap();
    }
    assert_eq!(runtime.next().await, runtime.data("stdin", b"input", false));
    assert_eq!(runtime.next().await, runtime.data("stdin", b"", true));
    runtime.output.send(Frame::Ping { id: 2 }).await.unwrap();
    assert_eq!(runtime.next().await, Frame::Ping { id: 2 });
    runtime.write("error", br#"{"reason":"#, false).await;
    runtime.write("error", br#""NonZeroExitCode"}"#, true).await;
    runtime.write("stdout", b"out", true).await;
    runtime.write("stderr", b"err", false).await;
    runtime.output.send(Frame::RstStream { stream: runtime.id("stderr"), status: 5 }).await.unwrap();
    for expected in [&b"\x01out"[..], b"\x02err", b"\x03{\"reason\":\"NonZeroExitCode\"}"] {
        assert_eq!(data(&mut client).await, expected);
    }
    assert!(
        matches!(next(&mut client).await, Message::Close(Some(frame)) if frame.code == CloseCode::Normal)
    );
}

#[tokio::test]
async fn a_terminal_is_resized_and_has_no_stderr() {
    let streams = Streams { tty: true, ..ALL };
    let (mut client, mut runtime) = session(streams, &["stdin", "stdout", "error", "resize"]).await;
    client.send(Message::text("\x04{\"Width\":80,\"Height\":24}")).await.unwrap();
    assert_eq!(runtime.next().await, runtime.data("resize", br#"{"Width":80,"Height":24}"#, false));
    client.send(Message::Ping("there?".into())).await.unwrap();
    while next(&mut client).await != Message::Pong("there?".into()) {}
    drop(client);
    assert!(
        timeout(LONG, runtime.input.next()).await.unwrap().is_none(),
        "the runtime sees the client leave"
    );
}

#[tokio::test]
async fn a_lost_or_garbled_connection_is_never_a_success() {
    for (garbage, why) in
        [(&b""[..], "ended before the command's exit status"), (b"\x80\x02\0\x06\0\0\0\0", "version 2")]
    {
        let (mut client, mut runtime) = session(ALL, &["stdin", "stdout", "stderr", "error"]).await;
        runtime.output.get_mut().write_all(garbage).await.unwrap();
        drop(runtime);
        let message = data(&mut client).await;
        let status: Value = serde_json::from_slice(message.strip_prefix(&[3]).unwrap()).unwrap();
        assert_eq!(status["status"], "Failure");
        assert!(status["message"].as_str().unwrap().contains(why), "{status}");
    }
}

/// Sends until the sink stays full although every other task has had many turns; the number of sends.
async fn fill<T: Clone, S: futures::Sink<T> + Unpin>(sink: &mut S, item: T) -> usize {
    for sent in 0..1000 {
        assert!(sink.feed(item.clone()).await.is_ok());
        let mut turns = 0;
        while sink.flush().now_or_never().is_none() {
            turns += 1;
            if turns > 1000 {
                return sent + 1;
            }
            tokio::task::yield_now().await;
        }
    }
    panic!("no back-pressure");
}

#[tokio::test]
async fn back_pressure_in_one_direction_does_not_stall_the_other() {
    let (mut client, mut runtime) = session(ALL, &["stdin", "stdout", "stderr", "error"]).await;
    let sent = fill(&mut client, Message::binary(vec![0; 1001])).await;
    runtime.write("stdout", b"still flows", false).await;
    assert_eq!(data(&mut client).await, b"\x01still flows"[..]);
    let output = runtime.data("stdout", &[7; 1000], false);
    fill(&mut runtime.output, output).await;
    let read = async {
        let mut received = 0;
        while received < sent * 1000 {
            let Frame::Data { data, .. } = runtime.next().await else { panic!("no data") };
            received += data.len();
        }
        received
    };
    let (flushed, received) = tokio::join!(client.flush(), read);
    assert!(flushed.is_ok());
    assert_eq!(received, sent * 1000);
}

#[test]
fn frames_are_read_byte_by_byte_and_bounded() {
    let headers = vec![("streamtype".to_owned(), "stdin".to_owned())];
    let frames = [
        Frame::SynStream { stream: 1, headers: headers.clone() },
        Frame::SynStream { stream: 3, headers },
        Frame::Data { stream: 3, data: Bytes::new(), fin: true },
        Frame::RstStream { stream: 1, status: 5 },
        Frame::GoAway,
    ];
    // A WINDOW_UPDATE comes first.
    let (mut wire, mut encoder) =
        (BytesMut::from(&b"\x80\x03\0\x09\0\0\0\x08\0\0\0\x01\0\0\0\x01"[..]), spdy::Encoder::default());
    frames.iter().for_each(|frame| encoder.encode(frame.clone(), &mut wire).unwrap());
    let (mut decoder, mut input, mut read) = (spdy::Decoder::default(), BytesMut::new(), Vec::new());
    for byte in wire {
        input.extend([byte]);
        read.extend(decoder.decode(&mut input).unwrap());
    }
    assert_eq!(read, frames);
    let decode = |bytes: &[u8]| spdy::Decoder::default().decode(&mut bytes.into());
    let piece = Frame::Data { stream: 1, data: "a".into(), fin: false };
    assert_eq!(decode(b"\0\0\0\x01\x01\xff\xff\xffa").unwrap(), Some(piece), "16 MiB are not buffered");
    assert!(matches!(decode(b"\x80\x03\0\x02\0\xff\xff\xff"), Err(spdy::Error::TooLong)));
    assert!(matches!(decode(b"\x80\x03\0\x03\0\0\0\x02ab"), Err(spdy::Error::Truncated)));
    assert!(matches!(decode(b"\x80\x03\0\x02\0\0\0\x06\0\0\0\x01ab"), Err(spdy::Error::Compression)));
}

#[tokio::test]
async fn port_forward_is_unwrapped() {
    let ((mut client, client_end), (mut kubelet, far)) = (client().await, duplex(PIPE));
    tokio::spawn(portforward::tunnel(client_end, far));
    for piece in ["ab", "cd"] {
        client.send(Message::binary(piece)).await.unwrap();
    }
    let mut read = [0; 4];
    kubelet.read_exact(&mut read).await.unwrap();
    assert_eq!(&read, b"abcd");
    kubelet.write_all(b"reply").await.unwrap();
    drop(kubelet);
    assert_eq!(next(&mut client).await, Message::binary("reply"));
    assert!(next(&mut client).await.is_close());
}

#[tokio::test]
async fn a_log_that_breaks_off_does_not_close_normally() {
    let (mut client, client_end) = client().await;
    let log = futures::stream::iter([Ok(Bytes::from("line\n")), Err(())]);
    tokio::spawn(logs::serve(client_end, logs::Encoding::Base64, log));
    assert_eq!(next(&mut client).await, Message::text(""));
    assert_eq!(next(&mut client).await, Message::text("bGluZQo="));
    assert!(matches!(next(&mut client).await, Message::Close(Some(frame)) if frame.code == CloseCode::Error));
}

#[tokio::test]
async fn a_spliced_connection_half_closes() {
    let ((mut client, client_end), (mut backend, backend_end)) = (duplex(PIPE), duplex(PIPE));
    let spliced = tokio::spawn(splice(client_end, backend_end));
    client.write_all(b"question").await.unwrap();
    client.shutdown().await.unwrap();
    let mut text = String::new();
    backend.read_to_string(&mut text).await.unwrap();
    backend.write_all(b"answer").await.unwrap();
    drop(backend);
    client.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "questionanswer");
    timeout(LONG, spliced).await.unwrap().unwrap();
}

fn rewriter() -> Rewriter {
    Rewriter { prefix: "/p".to_owned(), backend: "10.42.0.5:80".to_owned(), host: "api:6443".to_owned() }
}

#[test]
fn only_urls_of_the_backend_are_rewritten() {
    for (url, expected) in [
        ("/a/?b=/c#d", Some("/p/a/?b=/c#d")),
        ("http://10.42.0.5:80/a", Some("/p/a")),
        ("HTTP://10.42.0.5/a", Some("/p/a")),
        ("https://api:6443/a", Some("https://api:6443/p/a")),
        ("/p/a", None),
        ("a/b", None),
        ("//example.com/a", None),
        ("https://10.42.0.5/a", None),
        ("mailto:a@example.com", None),
        ("é", None),
    ] {
        assert_eq!(rewriter().url(url).as_deref(), expected, "{url}");
    }
}

#[test]
fn links_are_rewritten_and_every_other_byte_stays() {
    let page = "<!DOCTYPE html><A class=x HREF = '@/a'>1 < 2</A><img alt=\"/no >\" src=@/b hidden/>\
                <!-- <a href=\"/no\"> --><script src=\"@/c\">'<a href=\"/no\">'</SCRIPT>\
                <div href=\"/no\"><form = action=\"@/d?x=1&amp;y=2\"><a href=\"/unfinished";
    let (before, after) = (page.replace('@', ""), page.replace('@', "/p"));
    assert_eq!(String::from_utf8(rewriter().page(before.as_bytes(), "").unwrap()).unwrap(), after);
    for end in 0..before.len() {
        assert!(rewriter().page(&before.as_bytes()[..end], "").unwrap().len() >= end);
    }
    let gzip = |page: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(page).unwrap();
        encoder.finish().unwrap()
    };
    assert_eq!(rewriter().page(&gzip(before.as_bytes()), "gzip").unwrap(), after.as_bytes());
    assert_eq!(rewriter().page(&gzip(&vec![b' '; MAX_PAGE + 1]), "gzip"), None);
    assert_eq!(rewriter().page(before.as_bytes(), "br"), None);
}
