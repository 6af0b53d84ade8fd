//! An S3 service in memory, which refuses what a test chooses. It keeps the content only of single PUTs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) key: String,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: Vec<u8>,
}

/// A status, and the content of `<Error>`.
type Refusal = Option<(u16, &'static str)>;

struct State {
    objects: BTreeMap<String, Vec<u8>>,
    rule: Box<dyn FnMut(&Request) -> Refusal + Send>,
}

pub(crate) struct Mock {
    pub(crate) port: u16,
    state: Arc<Mutex<State>>,
}

impl Mock {
    pub(crate) async fn start() -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let state = Arc::new(Mutex::new(State { objects: BTreeMap::new(), rule: Box::new(|_| None) }));
        let mock = Mock { port: listener.local_addr().unwrap().port(), state: state.clone() };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(BufReader::new(stream), state.clone()));
            }
        });
        mock
    }

    pub(crate) fn refuse(&self, rule: impl FnMut(&Request) -> Refusal + Send + 'static) {
        self.state.lock().unwrap().rule = Box::new(rule);
    }
}

async fn serve(mut stream: BufReader<TcpStream>, state: Arc<Mutex<State>>) -> Option<()> {
    let mut head = String::new();
    while stream.read_line(&mut head).await.ok()? > 2 {}
    let mut words = head.split(' ');
    let (method, url) = (words.next()?, reqwest::Url::parse(&format!("http://mock{}", words.next()?)).ok()?);
    let headers = head.lines().filter_map(|line| line.split_once(": "));
    let headers: BTreeMap<_, _> =
        headers.map(|(name, value)| (name.to_lowercase(), value.to_owned())).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body).await.ok()?;
    let (key, query) =
        (url.path().strip_prefix("/backups/")?.to_owned(), url.query_pairs().into_owned().collect());
    let (status, body) =
        state.lock().unwrap().respond(Request { method: method.to_owned(), key, query, headers, body });
    let length = body.len();
    let range = if status == 206 {
        format!("Content-Range: bytes 0-{}/{length}\r\n", length - 1)
    } else {
        String::new()
    };
    let head = format!(
        "HTTP/1.1 {status} X\r\nConnection: close\r\nETag: \"e\"\r\n{range}Content-Length: {length}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).await.ok()?;
    stream.write_all(if method == "HEAD" { &[] } else { &body }).await.ok()
}

impl State {
    fn respond(&mut self, request: Request) -> (u16, Vec<u8>) {
        if let Some((status, error)) = (self.rule)(&request) {
            return (status, format!("<Error>{error}</Error>").into());
        }
        let mut result = String::new();
        match request.method.as_str() {
            "POST" => result += "<UploadId>1</UploadId><ETag>e</ETag>",
            _ if request.query.contains_key("uploadId") => {}
            "PUT" => _ = self.objects.insert(request.key, request.body),
            "DELETE" => _ = self.objects.remove(&request.key),
            _ if request.key.is_empty() => {
                for (key, content) in &self.objects {
                    if key.strip_prefix(&request.query["prefix"]).is_some_and(|rest| !rest.contains('/')) {
                        result += &format!(
                            "<Contents><Key>{key}</Key><Size>{}</Size><ETag>\"e\"</ETag>\
                             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                            content.len()
                        );
                    }
                }
            }
            _ => {
                let status = if request.headers.contains_key("range") { 206 } else { 200 };
                return self
                    .objects
                    .get(&request.key)
                    .map_or((404, Vec::new()), |content| (status, content.clone()));
            }
        }
        (200, format!("<Result>{result}</Result>").into())
    }
}
