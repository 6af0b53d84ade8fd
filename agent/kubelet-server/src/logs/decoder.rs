//! The CRI log format: records of `TIME STREAM TAG TEXT\n`, where the tag `P` says that the line goes on in
//! the next record. Text is passed on as it comes, so memory does not grow with the length of a line.
//!
//! Upstream: `parseCRILog` and `logWriter` of `k8s.io/cri-client/pkg/logs`.

use skiff_kube::jiff::Timestamp;

/// What has no third space within this many bytes is not a record.
const MAX_HEADER: usize = 256;

/// Which records are shown, and how.
#[derive(Clone, Copy, Debug)]
pub(super) struct Filter {
    pub(super) since: Option<Timestamp>,
    pub(super) timestamps: bool,
    pub(super) stdout: bool,
    pub(super) stderr: bool,
}

impl Filter {
    pub(super) const ALL: Filter = Filter { since: None, timestamps: false, stdout: true, stderr: true };
}

#[derive(Clone, Copy)]
enum State {
    Header {
        spaces: u8,
    },
    Text {
        partial: bool,
    },
    /// In a record that is damaged or filtered out.
    Skip,
}

const START: State = State::Header { spaces: 0 };

pub(super) struct Decoder {
    filter: Filter,
    state: State,
    header: Vec<u8>,
    /// Whether the output ends within a line.
    mid_line: bool,
}

impl Decoder {
    pub(super) fn new(filter: Filter) -> Decoder {
        Decoder { filter, state: START, header: Vec::new(), mid_line: false }
    }

    /// Another file begins, and with it a record, wherever the last one broke off.
    pub(super) fn restart(&mut self) {
        self.header.clear();
        self.state = START;
    }

    /// Appends the text of the next bytes of a log to `out`.
    pub(super) fn decode(&mut self, input: &[u8], out: &mut Vec<u8>) {
        for piece in input.split_inclusive(|byte| *byte == b'\n') {
            let (text, ends_record) = piece.strip_suffix(b"\n").map_or((piece, false), |text| (text, true));
            let text = self.read_header(text, out);
            if let State::Text { partial } = self.state {
                out.extend(text);
                if ends_record && !partial {
                    out.push(b'\n');
                    self.mid_line = false;
                }
            }
            if ends_record {
                self.restart();
            }
        }
    }

    /// Gives what is left after the header.
    fn read_header<'a>(&mut self, mut input: &'a [u8], out: &mut Vec<u8>) -> &'a [u8] {
        while let (State::Header { spaces }, [byte, rest @ ..]) = (self.state, input) {
            input = rest;
            match byte {
                // A crash of the machine leaves zeros, with the next record right behind them.
                0 => self.restart(),
                b' ' if spaces == 2 => self.state = self.begin_text(out).unwrap_or(State::Skip),
                _ if self.header.len() == MAX_HEADER => self.state = State::Skip,
                _ => {
                    self.header.push(*byte);
                    self.state = State::Header { spaces: spaces + u8::from(*byte == b' ') };
                }
            }
        }
        input
    }

    fn begin_text(&mut self, out: &mut Vec<u8>) -> Option<State> {
        let mut fields = str::from_utf8(&self.header).ok()?.split(' ');
        let (time, stream, tags) = (fields.next()?, fields.next()?, fields.next()?);
        let parsed: Timestamp = time.parse().ok()?;
        let is_wanted =
            (stream == "stdout" && self.filter.stdout) || (stream == "stderr" && self.filter.stderr);
        if !is_wanted || self.filter.since.is_some_and(|since| parsed < since) {
            return None;
        }
        if self.filter.timestamps && !self.mid_line {
            out.extend(with_nine_digits(time)?.as_bytes());
        }
        self.mid_line = true;
        Some(State::Text { partial: tags.split(':').next() == Some("P") })
    }
}

/// An RFC 3339 time in its own zone, at a fixed width, and a space.
fn with_nine_digits(time: &str) -> Option<String> {
    let (seconds, rest) = time.split_at_checked("2006-01-02T15:04:05".len())?;
    let rest = rest.trim_start_matches('.');
    let (fraction, zone) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
    Some(format!("{seconds}.{fraction:0<9}{zone} "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_is_the_same_however_the_input_is_cut() {
        let log = [
            "2026-01-02T03:04:05.5Z stdout P one ",
            "2026-01-02T03:04:06Z stdout P:x ",
            "not a record at all",
            "2026-01-02T03:04:07Z stdout F line\r",
            &"x".repeat(1000),
            "",
            "2026-01-02T03:04:08Z stdin F no such stream",
            "2026-01-0\0\0\x002026-01-02T05:04:09.123456789+02:00 stderr F ",
            "2026-01-02T03:04:10Z stdout F cut sho",
        ]
        .join("\n");
        let expected = "2026-01-02T03:04:05.500000000Z one line\r\n2026-01-02T05:04:09.123456789+02:00 \n\
                        2026-01-02T03:04:10.000000000Z cut sho";
        for size in 1..=log.len() {
            let (mut decoder, mut out) =
                (Decoder::new(Filter { timestamps: true, ..Filter::ALL }), Vec::new());
            for chunk in log.as_bytes().chunks(size) {
                decoder.decode(chunk, &mut out);
                assert!(decoder.header.len() <= MAX_HEADER);
            }
            assert_eq!(String::from_utf8(out).unwrap(), expected, "in chunks of {size}");
        }
    }
}
