//! Compaction as the API server asks for it: to the revision that it saw an interval ago.

use std::time::{Duration, Instant};

use skiff_store::pb::etcdserverpb as pb;

use super::Recorder;
use crate::client::{Client, Failure, Method};

/// Compacts until it is dropped; tells the recorder what failed.
pub(super) async fn run(mut client: Client, interval: Duration, recorder: &mut Recorder) {
    let mut seen = [0; 2];
    loop {
        let next = Instant::now() + interval;
        if let Err(failure) = step(&mut client, &mut seen).await {
            recorder.fail(format!("compaction: {failure}"), 1);
        }
        tokio::time::sleep_until(next.into()).await;
    }
}

/// `seen` are the revisions of the last two steps.
async fn step(client: &mut Client, seen: &mut [i64; 2]) -> Result<(), Failure> {
    let request = pb::RangeRequest { key: "compact_rev_key".into(), ..Default::default() };
    let answer: pb::RangeResponse = client.call(Method::Range, &request).await?;
    let [compacted, revision] = *seen;
    *seen = [revision, answer.header.map_or(revision, |header| header.revision)];
    if revision > compacted {
        let request = pb::CompactionRequest { revision, physical: false };
        client.call::<pb::CompactionResponse>(Method::Compact, &request).await?;
    }
    Ok(())
}
