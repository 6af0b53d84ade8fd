//! Paginated ranges and snapshots.

use futures::{TryStreamExt, future, stream};
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{RangeStream, Result, SnapshotStream};
use skiff_store_client::services::kv_client::KvClient;
use skiff_store_client::services::maintenance_client::MaintenanceClient;
use tonic::{Response, Status, Streaming};

use crate::answer::call;
use crate::client::{Answer, Ask, Client, MAX_MESSAGE, Service};
use crate::error::error_of;

/// Keys per page: initial and maximum.
const FIRST_KEYS: i64 = 16;
const MOST_KEYS: i64 = 10_000;
/// Target page size in bytes.
const PIECE_BYTES: i64 = 1 << 20;
/// A snapshot is blocks of this size, followed by a checksum.
const BLOCK: u64 = 512;
const CHECKSUM: u64 = 32;

/// A paginated range; all pages are read at the first page's revision.
struct Pages {
    client: Client,
    ask: Ask,
    /// What is still to be read; its limit is that of the next page.
    rest: pb::RangeRequest,
    /// Requested keys not yet read; `None` for all.
    left: Option<i64>,
    /// The fields of the whole range: header, count and `more`.
    whole: Option<pb::RangeResponse>,
    done: bool,
}

/// Reads a range in pages. A sorted or filtered range is a single page, as etcd must scan all of it
/// anyway.
pub(crate) async fn range(client: Client, own: bool, request: pb::RangeRequest) -> Result<RangeStream> {
    let ask = Ask { own, repeatable: true, leader: !request.serializable };
    if !in_key_order(&request) {
        let whole = call!(client, ask, KvClient.range(request))?;
        return Ok(Box::pin(stream::once(future::ready(Ok(whole)))));
    }
    let left = Some(request.limit).filter(|limit| *limit > 0);
    let mut pages = Pages { client, ask, rest: request, left, whole: None, done: false };
    pages.limit(FIRST_KEYS);
    let first = pages.next().await?;
    let rest = stream::try_unfold(pages, async |mut pages| match pages.done {
        true => Ok(None),
        false => Ok(Some((pages.next().await?, pages))),
    });
    Ok(Box::pin(futures::StreamExt::chain(stream::once(future::ready(Ok(first))), rest)))
}

fn in_key_order(request: &pb::RangeRequest) -> bool {
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    request.sort_order == 0 && !request.count_only && filters == [0; 4]
}

impl Pages {
    fn limit(&mut self, keys: i64) {
        self.rest.limit = keys.min(self.left.unwrap_or(i64::MAX));
    }

    async fn next(&mut self) -> Result<pb::RangeResponse> {
        let page: pb::RangeResponse = call!(self.client, self.ask, KvClient.range(self.rest.clone()))?;
        let asked = self.left;
        let whole = self.whole.get_or_insert_with(|| pb::RangeResponse {
            header: page.header,
            kvs: Vec::new(),
            more: asked.is_some_and(|limit| page.count > limit),
            count: page.count,
        });
        let keys = page.kvs.len() as i64;
        self.left = self.left.map(|left| left - keys);
        self.done = !page.more || self.left == Some(0) || keys == 0;
        if let Some(last) = page.kvs.last() {
            self.rest.key = [&last.key[..], &[0]].concat().into();
        }
        if self.rest.revision <= 0 {
            self.rest.revision = whole.header.as_ref().map_or(0, |header| header.revision);
        }
        // Another member may not have that revision yet and must wait for it.
        self.rest.serializable = false;
        self.ask.leader = true;
        let answer = pb::RangeResponse { kvs: page.kvs, ..whole.clone() };
        let bytes: i64 = answer.kvs.iter().map(|kv| (kv.key.len() + kv.value.len()) as i64).sum();
        self.limit((keys * PIECE_BYTES / bytes.max(1)).clamp(1, MOST_KEYS));
        Ok(answer)
    }
}

/// A snapshot in progress.
struct Begun {
    first: pb::SnapshotResponse,
    rest: Streaming<pb::SnapshotResponse>,
}

impl Answer for Begun {
    fn header(&mut self) -> &mut Option<pb::ResponseHeader> {
        &mut self.first.header
    }
}

async fn begin(service: Service) -> Result<Response<Begun>, Status> {
    let mut client = MaintenanceClient::new(service).max_decoding_message_size(MAX_MESSAGE);
    let mut rest = client.snapshot(pb::SnapshotRequest {}).await?.into_inner();
    let first = rest.message().await?.ok_or_else(|| Status::unavailable("the snapshot stream is empty"))?;
    Ok(Response::new(Begun { first, rest }))
}

/// A snapshot of one member. If etcd does not report its revision, the latest one seen is used.
pub(crate) async fn snapshot(client: &Client) -> Result<SnapshotStream> {
    let ask = Ask { own: true, repeatable: true, leader: false };
    let seen = client.known.revision();
    let Begun { first, rest } = client.call(ask, begin).await?;
    let told = first.remaining_bytes + first.blob.len() as u64;
    // etcd does not count its checksum.
    let size = if told.is_multiple_of(BLOCK) { told + CHECKSUM } else { told };
    let revision = first.header.as_ref().map_or(seen, |header| header.revision);
    let rest = rest.map_ok(|piece| piece.blob).map_err(|status| error_of(&status));
    let chunks = futures::StreamExt::chain(stream::once(future::ready(Ok(first.blob))), rest);
    Ok(SnapshotStream { size, revision, chunks: Box::pin(chunks) })
}
