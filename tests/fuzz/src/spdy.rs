//! SPDY: the frames do not depend on how the bytes arrive, and read back when they are written again.

use bytes::BytesMut;
use skiff_streaming::spdy::{Decoder, Encoder, Error, Frame};
use tokio_util::codec::{Decoder as _, Encoder as _};

/// The frames, with adjacent data of a stream joined, and whether no error followed them.
fn decode(input: &[u8], chunk_size: usize) -> (Vec<Frame>, bool) {
    let (mut decoder, mut buffer, mut frames) = (Decoder::default(), BytesMut::new(), Vec::new());
    for chunk in input.chunks(chunk_size) {
        buffer.extend_from_slice(chunk);
        while let Some(frame) = decoder.decode(&mut buffer).transpose() {
            let Ok(mut frame) = frame else { return (frames, false) };
            if let Frame::Data { stream, data, .. } = &mut frame
                && let Some(Frame::Data { stream: previous, data: start, fin: false }) = frames.last()
                && *previous == *stream
            {
                *data = [&start[..], &data[..]].concat().into();
                frames.pop();
            }
            frames.push(frame);
        }
    }
    (frames, true)
}

fn encode(frames: &[Frame]) -> Result<Vec<u8>, Error> {
    let (mut encoder, mut output) = (Encoder::default(), BytesMut::new());
    frames.iter().try_for_each(|frame| encoder.encode(frame.clone(), &mut output))?;
    Ok(output.into())
}

pub(crate) fn check(input: &[u8]) -> bool {
    let whole = decode(input, usize::MAX);
    assert_eq!(decode(input, 7), whole, "in pieces it reads differently");
    let (frames, is_valid) = whole;
    let accepted = is_valid && !frames.is_empty();
    match encode(&frames) {
        Ok(written) => assert_eq!(decode(&written, usize::MAX), (frames, true)),
        Err(error) => assert!(matches!(error, Error::TooLong), "{error}"),
    }
    accepted
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let headers = |kind: &str| vec![("streamtype".into(), kind.into()), ("port".into(), "80".into())];
    let frames = [
        Frame::SynStream { stream: 1, headers: headers("error") },
        Frame::SynStream { stream: 3, headers: headers("stdin") },
        Frame::SynReply { stream: 1, headers: Vec::new() },
        Frame::Data { stream: 3, data: "echo hello\n".into(), fin: false },
        Frame::Ping { id: 1 },
        Frame::Data { stream: 3, data: "".into(), fin: true },
        Frame::RstStream { stream: 1, status: 5 },
        Frame::GoAway,
    ];
    (0..frames.len()).map(|first| encode(&frames[first..]).expect("valid frames")).collect()
}
