//! The calls of which there are most, with little on their way.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderName, Request, Response};

use crate::api::Api;
use crate::kv::KvService;
use crate::layer::method::{self, Kind};
use crate::layer::{Gate, StreamCanceller};
use crate::services::kv_server::{Kv, KvServer};

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Answers the calls of the KV service. A router answers them too, for more processor time.
#[derive(Clone)]
pub struct Direct {
    gate: Gate<KvServer<KvService>>,
    service: Arc<KvService>,
}

impl Direct {
    pub(crate) fn new(api: &Api, canceller: &StreamCanceller) -> Direct {
        let gate = Gate::new(kv(api), api.clone(), canceller.clone());
        Direct { gate, service: Arc::new(KvService(api.clone())) }
    }

    /// Whether a gRPC call of this path is answered here.
    #[must_use]
    pub fn serves(path: &str) -> bool {
        path.starts_with("/etcdserverpb.KV/")
    }

    /// Answers a gRPC call that comes from this address.
    pub fn call(
        &self,
        request: Request<Body>,
        remote: Option<SocketAddr>,
    ) -> BoxFuture<'static, Result<Response<Body>, Infallible>> {
        let service = self.service.clone();
        macro_rules! exchange {
            ($method:ident, $call:ident) => {{
                let handle = move |message| async move { service.$call(message).await };
                let answer = self.gate.exchange($method, request, remote, handle);
                answer.map(Ok).boxed()
            }};
        }
        // What is compressed is the library's matter.
        let method = method::find(request.uri().path())
            .filter(|method| method.kind == Kind::Unary && !request.headers().contains_key(&ENCODING));
        match method {
            Some(method) if method.name == "Range" => exchange!(method, range),
            Some(method) if method.name == "Put" => exchange!(method, put),
            Some(method) if method.name == "Txn" => exchange!(method, txn),
            Some(method) if method.name == "DeleteRange" => exchange!(method, delete_range),
            _ => {
                let answer = self.gate.answer(request, remote);
                Box::pin(async move { answer.await.map(|response| response.map(Body::new)) })
            }
        }
    }
}

/// The gate bounds messages, with etcd's error; tonic's own bound is off.
pub(crate) fn kv(api: &Api) -> KvServer<KvService> {
    KvServer::new(KvService(api.clone()))
        .max_decoding_message_size(usize::MAX)
        .max_encoding_message_size(usize::MAX)
}
