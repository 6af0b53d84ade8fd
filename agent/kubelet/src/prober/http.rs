//! The `httpGet` of probes and hooks. Upstream: `pkg/probe/http`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use reqwest::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION, USER_AGENT,
};
use reqwest::{Client, Response, Url};
use skiff_kube::core::HTTPGetAction;
use skiff_tls::{AnyCertificate, https};
use tokio::time::{Instant, timeout_at};

use super::action::{Outcome, Target};
use super::cause;

pub(super) const PROBE_AGENT: &str = "kube-probe/1.36";
const HOOK_AGENT: &str = "kube-lifecycle/1.36";
const MAX_HEADERS: usize = 1000;
const MAX_REDIRECTS: usize = 10;
/// The most that is read of an answer.
const MAX_BODY: usize = 10 << 10;

/// It checks no certificate, keeps no connection, and follows no redirect by itself.
static CLIENT: LazyLock<Option<Client>> = LazyLock::new(|| {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .ok()?;
    let tls =
        tls.dangerous().with_custom_certificate_verifier(AnyCertificate::new(provider)).with_no_client_auth();
    https::unpooled(tls).http1_title_case_headers().build().ok()
});

#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// Nothing was sent.
    #[error("cannot make the request: its {0} is invalid")]
    Invalid(&'static str),
    #[error("Get {url:?}: {cause}")]
    Failed { url: String, cause: String },
    #[error("Get {url:?}: {}", cause::NOT_TLS)]
    NotTls { url: String },
}

/// How a hook was delivered.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    AsWritten,
    /// By HTTP, because this `host:port` does not speak HTTPS.
    InClear(String),
}

struct Request {
    /// `host:port`, before any redirect.
    authority: String,
    /// Where the redirects have led so far. It is text, since a `Url` hides a default port.
    url: String,
    headers: HeaderMap,
}

impl Request {
    fn new(
        target: &Target,
        action: &HTTPGetAction,
        is_tls: bool,
        agent: &'static str,
    ) -> Result<Request, HttpError> {
        let authority =
            target.authority(action.host.as_deref(), &action.port).ok_or(HttpError::Invalid("port"))?;
        let (scheme, path) =
            (if is_tls { "https" } else { "http" }, action.path.as_deref().unwrap_or_default());
        let url = format!("{scheme}://{authority}/{}", path.strip_prefix('/').unwrap_or(path));
        if action.http_headers.as_ref().is_some_and(|headers| headers.len() > MAX_HEADERS) {
            return Err(HttpError::Invalid("number of headers"));
        }
        let mut headers = HeaderMap::new();
        for header in action.http_headers.iter().flatten() {
            let (name, value) =
                (HeaderName::try_from(&header.name).ok(), HeaderValue::try_from(&header.value).ok());
            let (name, value) = name.zip(value).ok_or(HttpError::Invalid("header"))?;
            headers.append(name, value);
        }
        for (name, default) in [(USER_AGENT, agent), (ACCEPT, "*/*"), (CONNECTION, "close")] {
            headers.entry(name).or_insert(HeaderValue::from_static(default));
        }
        // An empty `User-Agent` is not sent, and an empty `Host` is the URL's. An empty `Accept` stays: for a missing one
        // reqwest would send the `*/*` that the user has turned off.
        for name in [USER_AGENT, HOST] {
            if headers.get(&name).is_some_and(HeaderValue::is_empty) {
                headers.remove(name);
            }
        }
        Ok(Request { authority, url, headers })
    }

    fn failed(&self, cause: impl Into<String>) -> HttpError {
        HttpError::Failed { url: self.url.clone(), cause: cause.into() }
    }

    /// Follows redirects, on the same host alone.
    async fn send(&mut self) -> Result<Response, HttpError> {
        let client = CLIENT.as_ref().ok_or(HttpError::Invalid("TLS configuration"))?;
        let mut url = Url::parse(&self.url).map_err(|_| HttpError::Invalid("URL"))?;
        for _ in 0..MAX_REDIRECTS {
            let sent = client.get(url.clone()).headers(self.headers.clone()).send().await;
            let response = sent.map_err(|error| match cause::is_not_tls(&error) {
                true => HttpError::NotTls { url: self.url.clone() },
                false => self.failed(cause::request(&url, &error)),
            })?;
            let Some(location) = redirection(&response) else { return Ok(response) };
            let next = url.join(&location).map_err(|error| {
                self.failed(format!("failed to parse Location header {location:?}: {error}"))
            })?;
            if next.host() != url.host() {
                return Ok(response);
            }
            // A `Host` of the probe's own outlives only a relative redirect.
            if Url::parse(&location).is_ok() {
                self.headers.remove(HOST);
            }
            self.url = next.to_string();
            url = next;
        }
        Err(self.failed(format!("stopped after {MAX_REDIRECTS} redirects")))
    }
}

fn is_tls(action: &HTTPGetAction) -> bool {
    action.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"))
}

fn redirection(response: &Response) -> Option<String> {
    let location = response.headers().get(LOCATION).filter(|location| !location.is_empty())?;
    matches!(response.status().as_u16(), 301..=303 | 307 | 308)
        .then(|| String::from_utf8_lossy(location.as_bytes()).into_owned())
}

/// The beginning of the body. A server that is cut off in the middle of its answer logs an error each time.
async fn read_body(mut response: Response) -> Result<String, String> {
    let (url, mut body) = (response.url().clone(), Vec::new());
    while body.len() < MAX_BODY
        && let Some(piece) = response.chunk().await.map_err(|error| cause::request(&url, &error))?
    {
        body.extend(piece.iter().take(MAX_BODY - body.len()));
    }
    Ok(String::from_utf8_lossy(&body).into_owned())
}

pub(super) async fn probe(target: &Target, action: &HTTPGetAction, limit: Duration) -> Outcome {
    let deadline = Instant::now() + limit;
    let answer = async {
        let mut request = Request::new(target, action, is_tls(action), PROBE_AGENT)?;
        let sent = timeout_at(deadline, request.send()).await;
        sent.map_err(|_| request.failed(cause::LATE_HEADERS))?
    };
    let response = match answer.await {
        Ok(response) => response,
        Err(error @ HttpError::Invalid(_)) => return Outcome::Unknown(error.to_string()),
        Err(error) => return Outcome::Failure(error.to_string()),
    };
    let status = response.status().as_u16();
    let body = timeout_at(deadline, read_body(response)).await;
    match (status, body.unwrap_or_else(|_| Err(cause::LATE_BODY.to_owned()))) {
        // As upstream has it, a body that breaks off counts neither for nor against the container.
        (_, Err(cause)) => Outcome::Unknown(cause),
        (200..300, _) => Outcome::Success,
        (300..400, Ok(body)) => {
            Outcome::Warning(format!("Probe terminated redirects, Response body: {body}"))
        }
        _ => Outcome::Failure(format!("HTTP probe failed with statuscode: {status}")),
    }
}

/// Any answer will do. An HTTPS hook whose server speaks HTTP is repeated in clear, without `Authorization`:
/// Kubernetes once ignored the scheme of hooks, and manifests rely on that.
pub(super) async fn hook(target: &Target, action: &HTTPGetAction) -> Result<Delivery, HttpError> {
    let mut request = Request::new(target, action, is_tls(action), HOOK_AGENT)?;
    let (response, delivery) = match request.send().await {
        Ok(response) => (response, Delivery::AsWritten),
        Err(error @ HttpError::NotTls { .. }) => {
            let mut request = Request::new(target, action, false, HOOK_AGENT)?;
            request.headers.remove(AUTHORIZATION);
            let response = request.send().await.map_err(|_| error)?;
            (response, Delivery::InClear(request.authority))
        }
        Err(error) => return Err(error),
    };
    let _ = read_body(response).await;
    Ok(delivery)
}

#[cfg(test)]
mod tests {
    use skiff_kube::IntOrString;
    use skiff_kube::core::{Container, ContainerPort, HTTPHeader};
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufStream};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// The first byte of a TLS handshake.
    const HANDSHAKE: u8 = 22;

    /// Starts a server of plain HTTP, and gives its port.
    async fn serve() -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            loop {
                let mut connection = BufStream::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                if connection.fill_buf().await.unwrap().first() != Some(&HANDSHAKE) {
                    while !head.ends_with("\r\n\r\n") && connection.read_line(&mut head).await.unwrap() > 0 {}
                }
                let path = head.split(' ').nth(1).unwrap_or_default();
                let answer = match path {
                    _ if head.contains("Authorization") => continue,
                    "/hang-up" => continue,
                    "/ok?a=b" if head.contains("User-Agent: kube-probe/1.36") => "200 OK".to_owned(),
                    "/bare" if !head.contains("User-Agent") && head.contains("Host: 127.0.0.1:") => {
                        "200 OK".to_owned()
                    }
                    "/near" => "302 Found\r\nLocation: /broken".to_owned(),
                    "/far" => format!("302 Found\r\nLocation: http://localhost:{port}/broken"),
                    "/loop" => "302 Found\r\nLocation: /loop".to_owned(),
                    _ => "500 Broken".to_owned(),
                };
                let length = usize::from(path == "/cut");
                let answer = format!("HTTP/1.1 {answer}\r\nContent-Length: {length}\r\n\r\n");
                connection.write_all(answer.as_bytes()).await.unwrap();
                connection.flush().await.unwrap();
            }
        });
        port
    }

    /// A container whose port is named `web`.
    fn target(port: u16) -> Target {
        let named =
            ContainerPort { name: Some("web".into()), container_port: port.into(), ..Default::default() };
        Target {
            id: String::new(),
            ip: "127.0.0.1".into(),
            pod: Default::default(),
            container: Container { ports: Some(vec![named]), ..Default::default() },
            pacer: Default::default(),
        }
    }

    fn get(scheme: &str, path: &str) -> HTTPGetAction {
        HTTPGetAction {
            scheme: Some(scheme.into()),
            path: Some(path.into()),
            port: IntOrString::String("web".into()),
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn redirects_are_followed_on_the_pod_and_never_away_from_it() {
        let target = target(serve().await);
        let outcome = async |path: &str| probe(&target, &get("HTTP", path), LONG).await;
        assert_eq!(outcome("ok?a=b").await, Outcome::Success);
        assert_eq!(outcome("/near").await, Outcome::Failure("HTTP probe failed with statuscode: 500".into()));
        assert!(matches!(outcome("/far").await, Outcome::Warning(_)));
        let other = HTTPGetAction { port: IntOrString::String("other".into()), ..get("HTTP", "/ok") };
        assert!(matches!(probe(&target, &other, LONG).await, Outcome::Unknown(_)));
    }

    #[tokio::test]
    async fn an_empty_user_agent_is_omitted_and_an_empty_host_is_the_pods() {
        let empty = ["User-Agent", "Host"].map(|name| HTTPHeader { name: name.into(), value: String::new() });
        let action = HTTPGetAction { http_headers: Some(empty.into()), ..get("HTTP", "/bare") };
        assert_eq!(probe(&target(serve().await), &action, LONG).await, Outcome::Success);
    }

    #[tokio::test]
    async fn a_probe_without_an_answer_fails_in_the_words_of_go() {
        let open = serve().await;
        // Bound, so that nothing else takes the port, and not listening.
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let closed = socket.local_addr().unwrap().port();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = listener.local_addr().unwrap().port();
        let refused = format!("dial tcp 127.0.0.1:{closed}: connect: connection refused");
        for (scheme, port, path, limit, why) in [
            ("http", closed, "/", LONG, refused.as_str()),
            ("http", silent, "/", Duration::from_millis(20), cause::LATE_HEADERS),
            ("http", open, "/hang-up", LONG, "EOF"),
            ("http", open, "/loop", LONG, "stopped after 10 redirects"),
            ("https", open, "/", LONG, cause::NOT_TLS),
        ] {
            assert_eq!(
                probe(&target(port), &get(scheme, path), limit).await,
                Outcome::Failure(format!("Get \"{scheme}://127.0.0.1:{port}{path}\": {why}"))
            );
        }
        let cut = probe(&target(open), &get("http", "/cut"), LONG).await;
        assert_eq!(cut, Outcome::Unknown("unexpected EOF".into()));
    }

    #[tokio::test]
    async fn an_https_hook_reaches_a_plain_server_without_its_credentials() {
        let port = serve().await;
        let secret = HTTPHeader { name: "Authorization".into(), value: "Bearer x".into() };
        let action = HTTPGetAction { http_headers: Some(vec![secret]), ..get("HTTPS", "/stop") };
        assert_eq!(
            hook(&target(port), &action).await.unwrap(),
            Delivery::InClear(format!("127.0.0.1:{port}"))
        );
        assert_eq!(hook(&target(port), &get("HTTP", "/cut")).await.unwrap(), Delivery::AsWritten);
    }
}
