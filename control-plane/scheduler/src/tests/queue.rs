//! When an unschedulable pod is tried again.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::pod;
use crate::queue::{Obstacle, SchedulingQueue};

#[test]
fn an_idle_scheduler_ends_the_back_offs_of_those_that_an_event_may_help() {
    let (mut queue, start) = (SchedulingQueue::default(), Instant::now());
    for (name, priority, obstacle) in [
        ("low", 1, Obstacle::Pods),
        ("high", 2, Obstacle::Pods),
        ("misfit", 3, Obstacle::Nodes),
        ("refused", 4, Obstacle::Error),
    ] {
        queue.add(pod(name, "1", json!({ "priority": priority })));
        let queued = queue.pop().unwrap();
        queue.add_unschedulable(queued, obstacle, start);
    }
    queue.retry("refused");
    queue.requeue_for_room();
    queue.add(pod("new", "1", json!({})));
    let tried = [0, 0, 1, 10, 999, 1000, 2000].map(|millis| {
        queue.flush(start + Duration::from_millis(millis));
        queue.pop().map(|queued| queued.pod.uid.clone()).unwrap_or_default()
    });
    assert_eq!(tried, ["new", "high", "", "low", "", "refused", ""]);
}
