//! The short way to the KV service answers as the long one does.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use futures::stream;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use proptest::prelude::*;
use skiff_kine_api::{ApiConfig, Direct, served};
use skiff_store::clock::SystemClock;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_test_support::settings::scaled;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tower::Service;

use crate::common::within;
use crate::fuzz::{Frame, body, frame, message};

const METHODS: [&str; 7] = ["Range", "Put", "Txn", "DeleteRange", "Compact", "RangeStream", "Nothing"];

/// A store of its own, and both ways to it.
fn server(stopping: watch::Receiver<bool>) -> (Router, Direct) {
    let clock = Arc::new(SystemClock::default());
    let store = LocalStore::open(Arc::new(MemEngine::new()), LocalConfig::default(), clock).unwrap();
    served(store.clone(), store, ApiConfig::default(), stopping)
}

/// A request whose bytes come in pieces.
fn request(method: &str, bytes: &[u8], piece: usize) -> Request<Body> {
    let pieces: Vec<_> =
        bytes.chunks(piece).map(|part| Ok::<_, String>(Bytes::copy_from_slice(part))).collect();
    Request::post(format!("/etcdserverpb.KV/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::from_stream(stream::iter(pieces)))
        .unwrap()
}

/// All that a client sees: headers, messages, trailers.
type Seen = (HeaderMap, Bytes, Option<HeaderMap>);

fn status((headers, _, trailers): Seen) -> Option<HeaderValue> {
    trailers.unwrap_or(headers).get("grpc-status").cloned()
}

async fn seen(response: Response<Body>) -> Seen {
    assert_eq!(response.status(), 200);
    let headers = response.headers().clone();
    let body = response.into_body().collect().await.unwrap();
    let trailers = body.trailers().cloned();
    (headers, body.to_bytes(), trailers)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: scaled(48, 250), max_shrink_iters: 200, ..Default::default() })]

    #[test]
    fn it_gives_the_same_answers(
        calls in prop::collection::vec(
            (prop::sample::select(&METHODS[..]), prop::collection::vec((message(), frame()), 0..3), 1usize..40),
            1..12,
        ),
    ) {
        let (_running, stopping) = watch::channel(false);
        let runtime = Runtime::new().unwrap();
        let _inside = runtime.enter();
        let ((mut router, _), (_, direct)) = (server(stopping.clone()), server(stopping));
        for (method, messages, piece) in calls {
            let bytes = body(&messages);
            let (long, short) = runtime.block_on(within(async {
                let long = router.call(request(method, &bytes, piece)).await.unwrap();
                let short = direct.call(request(method, &bytes, piece), None).await.unwrap();
                (seen(long).await, seen(short).await)
            }));
            // Behind the first message the library looks for more, and gRPC in Go does not.
            let frames: Vec<_> = messages.iter().map(|(_, frame)| frame).collect();
            match frames[..] {
                [] | [Frame::Right] => prop_assert_eq!(long, short, "{}", method),
                // Told in other words.
                [Frame::Flag(1..)] => prop_assert_eq!(status(long), status(short), "{}", method),
                _ => {
                    prop_assert!(status(short).is_some(), "{}", method);
                    // One of the stores may have done what the other has refused.
                    break;
                }
            }
        }
    }
}
