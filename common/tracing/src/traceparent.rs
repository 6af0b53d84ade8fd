//! The `traceparent` header of W3C Trace Context.

use std::fmt;

use http::HeaderMap;

/// The header's name.
pub const TRACEPARENT: &str = "traceparent";

/// A caller's span. It is displayed as the header's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace ID.
    pub trace_id: [u8; 16],
    /// The span ID.
    pub span_id: [u8; 8],
    /// Whether the caller records the trace.
    pub is_sampled: bool,
}

impl TraceParent {
    /// `None` if the header is missing or invalid.
    pub fn extract(headers: &HeaderMap) -> Option<TraceParent> {
        parse(headers.get(TRACEPARENT)?.as_bytes())
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trace, span) = (u128::from_be_bytes(self.trace_id), u64::from_be_bytes(self.span_id));
        write!(f, "00-{trace:032x}-{span:016x}-{:02x}", u8::from(self.is_sampled))
    }
}

fn parse(header: &[u8]) -> Option<TraceParent> {
    const LENGTH: usize = 55;
    let text = std::str::from_utf8(header).ok()?;
    let mut parts = text.get(..LENGTH)?.split('-');
    let version = hex::<1>(parts.next()?)?[0];
    let trace_id = hex::<16>(parts.next()?)?;
    let span_id = hex::<8>(parts.next()?)?;
    let flags = hex::<1>(parts.next()?)?[0];
    // Later versions may have more to say behind another dash.
    let whole = match version {
        0 => text.len() == LENGTH,
        0xff => false,
        _ => text.len() == LENGTH || text.as_bytes()[LENGTH] == b'-',
    };
    let usable = whole && parts.next().is_none() && trace_id != [0; 16] && span_id != [0; 8];
    usable.then_some(TraceParent { trace_id, span_id, is_sampled: flags & 1 != 0 })
}

fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let bytes = text.as_bytes();
    if bytes.len() != 2 * N {
        return None;
    }
    let mut out = [0; N];
    for (out, pair) in out.iter_mut().zip(bytes.chunks_exact(2)) {
        *out = digit(pair[0])? << 4 | digit(pair[1])?;
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    const PARENT: &str = "00f067aa0ba902b7";

    #[test]
    fn reads_what_the_standard_allows_and_nothing_else() {
        let parent = parse(format!("00-{TRACE}-{PARENT}-01").as_bytes()).unwrap();
        assert_eq!(parent.trace_id[..2], [0x4b, 0xf9]);
        assert_eq!(parent.span_id[6..], [0x02, 0xb7]);
        assert!(parent.is_sampled);
        assert_eq!(parent.to_string(), format!("00-{TRACE}-{PARENT}-01"));
        assert!(!parse(format!("00-{TRACE}-{PARENT}-00").as_bytes()).unwrap().is_sampled);
        assert!(parse(format!("01-{TRACE}-{PARENT}-03-more").as_bytes()).unwrap().is_sampled);
        let zeros = "0".repeat(32);
        for wrong in [
            String::new(),
            "00".to_owned(),
            format!("ff-{TRACE}-{PARENT}-01"),
            format!("00-{TRACE}-{PARENT}-01-more"),
            format!("01-{TRACE}-{PARENT}-01more"),
            format!("00-{zeros}-{PARENT}-01"),
            format!("00-{TRACE}-0000000000000000-01"),
            format!("00-{}-{PARENT}-01", TRACE.to_uppercase()),
            format!("00-{TRACE}-{PARENT}-0x"),
            format!("00_{TRACE}_{PARENT}_01"),
            format!("00-{TRACE}-{PARENT}-ä"),
            "-".repeat(60),
        ] {
            assert_eq!(parse(wrong.as_bytes()), None, "{wrong}");
        }
        assert_eq!(parse(&[0xff; 55]), None);
    }
}
