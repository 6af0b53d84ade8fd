//! A store in memory and a gRPC plugin, for the tests of this crate.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderMap, Uri};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use skiff_store::Store;
use skiff_store::clock::SystemClock;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};

/// An empty store.
pub(crate) fn store() -> Arc<dyn Store> {
    let clock = Arc::new(SystemClock::default());
    LocalStore::open(Arc::new(MemEngine::new()), LocalConfig::default(), clock).unwrap()
}

/// A new key for service accounts.
pub(crate) fn service_keys() -> crate::auth::ServiceKeys {
    let key = rcgen::KeyPair::generate().unwrap();
    crate::auth::ServiceKeys { signing: key.serialize_pem(), checking: vec![key.public_key_pem()] }
}

/// Serves gRPC on a socket, and returns its path. `respond` gets the method and the request; `None` is UNAVAILABLE.
pub(crate) fn plugin(
    dir: &tempfile::TempDir,
    respond: impl Fn(&str, &[u8]) -> Option<Vec<u8>> + Clone + Send + Sync + 'static,
) -> String {
    let handler = move |uri: Uri, request: Bytes| {
        let (status, frame) = match respond(uri.path(), &request[5..]) {
            Some(message) => {
                (0_u16, [&[0][..], &(message.len() as u32).to_be_bytes()[..], &message[..]].concat())
            }
            None => (14, Vec::new()),
        };
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", status.into());
        let body = Full::new(Bytes::from(frame)).with_trailers(std::future::ready(Some(Ok(trailers))));
        std::future::ready(([("content-type", "application/grpc")], Body::new(body)))
    };
    let path = dir.path().join("plugin");
    let listener = tokio::net::UnixListener::bind(&path).unwrap();
    let router: axum::Router = axum::Router::new().fallback(handler);
    tokio::spawn(async move { axum::serve(listener, router).await });
    path.display().to_string()
}
