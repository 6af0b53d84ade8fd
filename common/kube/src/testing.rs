//! An API server whose answers the test gives.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use crate::{ByteStream, Client, Error, Object, Request};

pub(crate) fn object<K: Object>(value: Value) -> K {
    K::decode(value.to_string().as_bytes()).unwrap()
}

pub(crate) struct FakeServer {
    requests: mpsc::UnboundedReceiver<Pending>,
    watches: mpsc::UnboundedReceiver<Watch>,
}

struct FakeClient(mpsc::UnboundedSender<Pending>, mpsc::UnboundedSender<Watch>);

pub(crate) struct Pending {
    pub(crate) request: Request,
    answer: oneshot::Sender<Result<Bytes, Error>>,
}

pub(crate) struct Watch {
    pub(crate) path: String,
    pieces: mpsc::UnboundedSender<Bytes>,
}

impl FakeServer {
    pub(crate) fn start() -> (Arc<dyn Client>, FakeServer) {
        let ((request, requests), (watch, watches)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        (Arc::new(FakeClient(request, watch)), FakeServer { requests, watches })
    }

    pub(crate) async fn request(&mut self) -> Pending {
        self.requests.recv().await.unwrap()
    }

    pub(crate) async fn watch(&mut self) -> Watch {
        self.watches.recv().await.unwrap()
    }
}

impl Pending {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.request.body).unwrap()
    }

    pub(crate) fn answer(self, body: Value) {
        self.answer.send(Ok(body.to_string().into())).unwrap();
    }

    pub(crate) fn list<const N: usize>(self, version: &str, items: [Value; N]) {
        self.answer(json!({"metadata": {"resourceVersion": version}, "items": items.to_vec()}));
    }

    pub(crate) fn fail(self, code: u16, reason: &str) {
        let body = json!({"reason": reason}).to_string();
        self.answer.send(Err(Error::from_response(code, body.as_bytes()))).unwrap();
    }
}

impl Watch {
    pub(crate) fn send(&self, text: &str) {
        self.pieces.send(text.to_owned().into()).unwrap();
    }

    pub(crate) async fn closed(&self) {
        self.pieces.closed().await;
    }
}

#[async_trait]
impl Client for FakeClient {
    async fn send(&self, request: Request) -> Result<Bytes, Error> {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.send(Pending { request, answer });
        answered.await.unwrap_or(Err(Error::Transport("no answer".to_owned())))
    }

    async fn watch(&self, path: String) -> Result<ByteStream, Error> {
        let (pieces, mut sent) = mpsc::unbounded_channel();
        let _ = self.1.send(Watch { path, pieces });
        Ok(futures::stream::poll_fn(move |context| sent.poll_recv(context)).map(Ok).boxed())
    }
}
