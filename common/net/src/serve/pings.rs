//! The keepalive enforcement policy of grpc-go's servers, which clients are written for. Upstream: `handlePing`
//! in grpc-go's `http2_server.go`.
//!
//! A ping that comes too soon after the previous one is a strike; more than [`MAX_STRIKES`] close the connection.
//! Without an active stream the minimum interval is two hours. Any frame that the server sends on a stream
//! resets the strikes and exempts the next ping, because clients use pings to estimate the bandwidth-delay
//! product.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use super::frames::{Head, flag, kind};

/// Strikes that are tolerated.
const MAX_STRIKES: u32 = 2;
/// Minimum ping interval on a connection without streams.
const IDLE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);

/// Counts the pings of one connection.
#[derive(Debug)]
pub(super) struct Pings {
    min_interval: Duration,
    last: Option<Instant>,
    strikes: u32,
    /// The next ping is exempt.
    reset_strikes: bool,
    /// Active streams; the HTTP/2 library bounds their number.
    open: HashSet<u32>,
    /// The newest stream of the client.
    newest: u32,
}

impl Pings {
    /// Allows one ping per `min_interval` while a stream is active.
    pub(super) fn new(min_interval: Duration) -> Pings {
        Pings { min_interval, last: None, strikes: 0, reset_strikes: false, open: HashSet::new(), newest: 0 }
    }

    /// The newest stream of the client.
    pub(super) fn newest_stream(&self) -> u32 {
        self.newest
    }

    /// Records a received frame; returns true if the ping limit is exceeded.
    pub(super) fn received(&mut self, head: Head, now: impl FnOnce() -> Instant) -> bool {
        match head.kind {
            kind::HEADERS if head.stream > self.newest => {
                self.newest = head.stream;
                self.open.insert(head.stream);
            }
            kind::RST_STREAM => {
                self.open.remove(&head.stream);
            }
            kind::PING if !head.has(flag::ACK) => return self.ping(now()),
            _ => {}
        }
        false
    }

    /// Records a sent frame.
    pub(super) fn sent(&mut self, head: Head) {
        let on_stream = matches!(head.kind, kind::HEADERS | kind::DATA);
        self.reset_strikes |= on_stream;
        if head.kind == kind::RST_STREAM || (on_stream && head.has(flag::END_STREAM)) {
            self.open.remove(&head.stream);
        }
    }

    fn ping(&mut self, now: Instant) -> bool {
        let last = self.last.replace(now);
        if std::mem::take(&mut self.reset_strikes) {
            self.strikes = 0;
            return false;
        }
        let minimum = if self.open.is_empty() { IDLE_INTERVAL } else { self.min_interval };
        if last.is_some_and(|last| now.duration_since(last) < minimum) {
            self.strikes += 1;
        }
        self.strikes > MAX_STRIKES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_INTERVAL: Duration = Duration::from_secs(5);

    /// A client with a manual clock.
    struct Client {
        pings: Pings,
        now: Instant,
    }

    impl Client {
        fn new() -> Client {
            Client { pings: Pings::new(MIN_INTERVAL), now: Instant::now() }
        }

        fn sends(&mut self, kind: u8, flags: u8, stream: u32) -> bool {
            let now = self.now;
            self.pings.received(Head { length: 0, kind, flags, stream }, || now)
        }

        fn gets(&mut self, kind: u8, flags: u8, stream: u32) {
            self.pings.sent(Head { length: 0, kind, flags, stream });
        }

        /// True if that was one too many.
        fn pings(&mut self) -> bool {
            self.sends(kind::PING, 0, 0)
        }

        fn waits(&mut self, time: Duration) {
            self.now += time;
        }
    }

    #[test]
    fn without_a_stream_the_fourth_ping_is_too_many() {
        let mut client = Client::new();
        for _ in 0..3 {
            assert!(!client.pings());
            client.waits(Duration::from_secs(60));
        }
        assert!(!client.sends(kind::PING, flag::ACK, 0), "answers are no pings");
        assert!(client.pings());

        let mut rare = Client::new();
        for _ in 0..10 {
            assert!(!rare.pings());
            rare.waits(IDLE_INTERVAL);
        }
    }

    #[test]
    fn the_minimum_interval_applies_while_a_stream_is_open() {
        let ends: [fn(&mut Client); 4] = [
            |c| c.gets(kind::HEADERS, flag::END_STREAM, 1),
            |c| c.gets(kind::DATA, flag::END_STREAM, 1),
            |c| c.gets(kind::RST_STREAM, 0, 1),
            |c| assert!(!c.sends(kind::RST_STREAM, 0, 1)),
        ];
        for (case, end) in ends.into_iter().enumerate() {
            let mut client = Client::new();
            assert!(!client.sends(kind::HEADERS, 0, 1));
            for round in 0..40 {
                assert!(!client.pings());
                client.waits(MIN_INTERVAL);
                if round == 20 {
                    // The client's half-close does not close the stream.
                    assert!(!client.sends(kind::HEADERS, flag::END_STREAM, 1));
                }
            }
            end(&mut client);
            client.pings.reset_strikes = false;
            let tolerated = (0..10).take_while(|_| !client.pings()).count();
            assert_eq!(tolerated, 2, "case {case}");
            assert_eq!(client.pings.newest_stream(), 1);
        }
    }

    #[test]
    fn sending_on_a_stream_resets_the_strikes() {
        let mut client = Client::new();
        assert!(!client.sends(kind::HEADERS, 0, 1));
        for round in 0..20 {
            assert!(!client.pings(), "{round}");
            if round % 3 == 2 {
                client.gets(kind::DATA, 0, 1);
            }
        }
        // Connection-level frames do not reset the strikes.
        client.pings.reset_strikes = false;
        client.gets(kind::PING, flag::ACK, 0);
        assert!((0..4).any(|_| client.pings()));
    }
}
