//! Snapshots as streams: what is begun ends, whatever its reader does.

use futures::TryStreamExt;

use super::export_view::apply;
use super::*;
use crate::api::SnapshotSpec;
use crate::error::NodeError;

/// More than waits in a stream for its reader.
fn large() -> Arc<Mvcc> {
    let engine: Arc<dyn Engine> = Arc::new(MemEngine::new());
    let mvcc = open(&engine);
    let value = Bytes::from(vec![7; 1 << 20]);
    apply(&mvcc, (0..4u8).map(|key| Op::Put(put_request(&vec![b'k', key].into(), &value))));
    mvcc
}

#[tokio::test(start_paused = true)]
async fn who_stops_reading_gives_up_the_turn() {
    let mvcc = large();
    let save = || mvcc.save(SnapshotSpec::default());
    let (first, second) = (save().await.unwrap(), save().await.unwrap());
    let time = tokio::spawn(async {
        loop {
            tokio::time::advance(std::time::Duration::from_secs(10)).await;
        }
    });
    let mut refused = 0;
    // Two turns are free only when both are given up: who comes later has longer.
    let mut later = Vec::new();
    while later.len() < 2 {
        match save().await {
            Ok(saved) => later.push(saved),
            Err(error) => {
                assert!(matches!(error, Error::Node(NodeError::TooManyRequests)), "{error}");
                refused += 1;
            }
        }
    }
    time.abort();
    assert!(refused > 0, "two were under way");
    for given_up in [first, second] {
        let read = given_up.chunks.try_for_each(|_| async { Ok(()) }).await;
        let error = read.unwrap_err().to_string();
        assert!(error.contains("ended early"), "{error}");
    }
}
