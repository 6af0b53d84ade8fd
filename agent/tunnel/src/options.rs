//! Limits and timeouts of a tunnel.

use std::time::Duration;

use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;

use crate::frame::OVERHEAD;

/// Limits and timeouts of one tunnel. The defaults suit a node with a few hundred pods.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// How many streams the other end may have open at once.
    pub max_streams: u32,
    /// The initial flow-control window of a stream.
    pub window_bytes: u32,
    /// The largest window, reached when a reader is limited by the round-trip time.
    pub max_window_bytes: u32,
    /// The total by which all windows may grow.
    pub growth_bytes: u32,
    /// The send buffer of a stream.
    pub send_buffer_bytes: u32,
    /// The largest frame, so that no stream delays the others for long.
    pub frame_bytes: u32,
    /// Idle time before a keepalive ping.
    pub keepalive_interval: Duration,
    /// The tunnel is closed after this long without receiving, or with writes blocked.
    pub keepalive_timeout: Duration,
    /// Timeout for the peer's hello.
    pub hello_timeout: Duration,
    /// Timeout for opening a stream.
    pub open_timeout: Duration,
    /// How long a dropped stream may linger to send its remaining bytes.
    pub linger_timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            max_streams: 1024,
            window_bytes: 64 << 10,
            max_window_bytes: 1 << 20,
            growth_bytes: 16 << 20,
            send_buffer_bytes: 64 << 10,
            frame_bytes: 16 << 10,
            keepalive_interval: Duration::from_secs(15),
            keepalive_timeout: Duration::from_secs(45),
            hello_timeout: Duration::from_secs(10),
            open_timeout: Duration::from_secs(30),
            linger_timeout: Duration::from_secs(60),
        }
    }
}

impl Options {
    /// The most stream data that one tunnel can buffer, whatever either end does: for `peer_streams` streams
    /// that we opened (the peer's limit) and for those that the peer opened.
    #[must_use]
    pub fn memory_bound(&self, peer_streams: u32) -> u64 {
        let streams = u64::from(self.max_streams) + u64::from(peer_streams);
        streams * (u64::from(self.window_bytes) + u64::from(self.send_buffer_bytes))
            + u64::from(self.growth_bytes)
    }

    /// These options, clamped to usable values.
    pub(crate) fn sane(mut self) -> Self {
        let max = i32::MAX as u32;
        self.max_streams = self.max_streams.clamp(1, 1 << 16);
        self.frame_bytes = self.frame_bytes.clamp(1, 1 << 20);
        self.window_bytes = self.window_bytes.clamp(1, max);
        self.max_window_bytes = self.max_window_bytes.clamp(self.window_bytes, max);
        self.keepalive_interval = self.keepalive_interval.max(Duration::from_millis(10));
        self.send_buffer_bytes = self.send_buffer_bytes.clamp(1, max);
        self
    }

    pub(crate) fn websocket(&self) -> WebSocketConfig {
        let message = self.frame_bytes as usize + OVERHEAD;
        WebSocketConfig::default()
            .read_buffer_size(message)
            .write_buffer_size(message)
            .max_write_buffer_size(4 * message)
            .max_message_size(Some(message))
            .max_frame_size(Some(message))
    }
}
