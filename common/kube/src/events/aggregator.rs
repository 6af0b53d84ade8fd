//! Marks events that differ only in their message once there are many. Upstream: `record.EventAggregator`.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::remember;

/// So many different messages for one reason stay as they are, in so long.
const MAX_MESSAGES: usize = 10;
const INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Aggregator {
    /// The start of the interval and the messages in it, by object and reason.
    seen: HashMap<String, (Instant, (Instant, Vec<String>))>,
}

impl Aggregator {
    /// The message to write for an event whose object and reason are `key`.
    pub(super) fn aggregate(&mut self, key: String, message: String) -> String {
        let current =
            self.seen.remove(&key).map(|(_, entry)| entry).filter(|(since, _)| since.elapsed() <= INTERVAL);
        let (since, mut messages) = current.unwrap_or_else(|| (Instant::now(), Vec::new()));
        if messages.len() < MAX_MESSAGES && !messages.contains(&message) {
            messages.push(message.clone());
        }
        let is_combined = !messages.contains(&message);
        remember(&mut self.seen, key, (since, messages));
        if is_combined { format!("(combined from similar events): {message}") } else { message }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn similar_messages_are_combined_after_ten() {
        let mut aggregator = Aggregator::default();
        let mut aggregate = |message: &str| aggregator.aggregate("a".to_owned(), message.to_owned());
        for n in 0..10 {
            assert_eq!(aggregate(&n.to_string()), n.to_string());
        }
        assert_eq!(aggregate("11"), "(combined from similar events): 11");
        assert_eq!(aggregate("3"), "3", "this one is known");
        tokio::time::advance(INTERVAL + Duration::from_secs(1)).await;
        assert_eq!(aggregate("11"), "11");
    }
}
