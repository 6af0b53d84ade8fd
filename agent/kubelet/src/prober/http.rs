//! The `httpGet` of probes and hooks. Upstream: `pkg/probe/http`.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use reqwest::Client;
use reqwest::header::{ACCEPT, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use reqwest::redirect::Policy;
use skiff_kube::core::HTTPGetAction;
use skiff_tls::{AnyCertificate, https};
use tokio::time::timeout;

use super::action::{Outcome, Target};

pub(super) const PROBE_AGENT: &str = "kube-probe/1.36";
const HOOK_AGENT: &str = "kube-lifecycle/1.36";
const MAX_HEADERS: usize = 1000;
const MAX_REDIRECTS: usize = 10;
/// The most that is read of an answer.
const MAX_BODY: usize = 10 << 10;

/// It checks no certificate, keeps no connection, and follows redirects on the same host alone.
static CLIENT: LazyLock<Option<Client>> = LazyLock::new(|| {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .ok()?;
    let tls =
        tls.dangerous().with_custom_certificate_verifier(AnyCertificate::new(provider)).with_no_client_auth();
    let redirects = Policy::custom(|attempt| match attempt.previous() {
        [first, ..] if first.host() != attempt.url().host() => attempt.stop(),
        previous if previous.len() >= MAX_REDIRECTS => attempt.error("stopped after 10 redirects"),
        _ => attempt.follow(),
    });
    let builder = https::unpooled(tls).redirect(redirects).referer(false);
    builder.http1_title_case_headers().build().ok()
});

#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// Nothing was sent.
    #[error("cannot make the request: its {0} is invalid")]
    Invalid(&'static str),
    #[error("Get {url:?}: {cause}")]
    Failed { url: String, cause: String },
}

fn url(target: &Target, action: &HTTPGetAction) -> Result<String, HttpError> {
    let authority =
        target.authority(action.host.as_deref(), &action.port).ok_or(HttpError::Invalid("port"))?;
    let scheme = if action.scheme.as_deref().is_some_and(|scheme| scheme.eq_ignore_ascii_case("https")) {
        "https"
    } else {
        "http"
    };
    let path = action.path.as_deref().unwrap_or_default();
    Ok(format!("{scheme}://{authority}/{}", path.strip_prefix('/').unwrap_or(path)))
}

fn failed(url: &str, error: &reqwest::Error) -> HttpError {
    HttpError::Failed { url: url.to_owned(), cause: https::root_cause(error).to_string() }
}

/// Gives the status and the beginning of the body.
async fn get(url: &str, action: &HTTPGetAction, agent: &'static str) -> Result<(u16, String), HttpError> {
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
    for (name, default) in [(USER_AGENT, agent), (ACCEPT, "*/*")] {
        headers.entry(name).or_insert(HeaderValue::from_static(default));
    }
    let client = CLIENT.as_ref().ok_or(HttpError::Invalid("TLS configuration"))?;
    let mut response = client.get(url).headers(headers).send().await.map_err(|error| failed(url, &error))?;
    // A server that is cut off in the middle of its answer logs an error each time.
    let mut body = Vec::new();
    while body.len() < MAX_BODY
        && let Some(piece) = response.chunk().await.map_err(|error| failed(url, &error))?
    {
        body.extend(piece.iter().take(MAX_BODY - body.len()));
    }
    Ok((response.status().as_u16(), String::from_utf8_lossy(&body).into_owned()))
}

pub(super) async fn probe(target: &Target, action: &HTTPGetAction, limit: Duration) -> Outcome {
    let answer = async {
        let url = url(target, action)?;
        let late = |_| HttpError::Failed { url: url.clone(), cause: "context deadline exceeded".to_owned() };
        timeout(limit, get(&url, action, PROBE_AGENT)).await.map_err(late)?
    };
    match answer.await {
        Ok((200..300, _)) => Outcome::Success,
        Ok((300..400, body)) => {
            Outcome::Warning(format!("Probe terminated redirects, Response body: {body}"))
        }
        Ok((status, _)) => Outcome::Failure(format!("HTTP probe failed with statuscode: {status}")),
        Err(error @ HttpError::Invalid(_)) => Outcome::Unknown(error.to_string()),
        Err(error) => Outcome::Failure(error.to_string()),
    }
}

/// Any answer will do.
pub(super) async fn hook(target: &Target, action: &HTTPGetAction) -> Result<(), HttpError> {
    get(&url(target, action)?, action, HOOK_AGENT).await.map(drop)
}

#[cfg(test)]
mod tests {
    use skiff_kube::IntOrString;
    use skiff_kube::core::{Container, ContainerPort};
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufStream};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn redirects_are_followed_on_the_pod_and_never_away_from_it() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            loop {
                let mut connection = BufStream::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") && connection.read_line(&mut head).await.unwrap() > 0 {}
                let answer = match head.split(' ').nth(1).unwrap() {
                    "/ok?a=b" if head.contains("User-Agent: kube-probe/1.36") => "200 OK".to_owned(),
                    "/near" => "302 Found\r\nLocation: /broken".to_owned(),
                    "/far" => format!("302 Found\r\nLocation: http://localhost:{port}/broken"),
                    _ => "500 Broken".to_owned(),
                };
                connection
                    .write_all(format!("HTTP/1.1 {answer}\r\nContent-Length: 0\r\n\r\n").as_bytes())
                    .await
                    .unwrap();
                connection.flush().await.unwrap();
            }
        });
        let named =
            ContainerPort { name: Some("web".into()), container_port: port.into(), ..Default::default() };
        let container = Container { ports: Some(vec![named]), ..Default::default() };
        let target =
            Target { id: String::new(), ip: "127.0.0.1".into(), container, pacer: Default::default() };
        let outcome = async |path: &str, port: &str| {
            let action = HTTPGetAction {
                path: Some(path.into()),
                port: IntOrString::String(port.into()),
                ..Default::default()
            };
            probe(&target, &action, Duration::from_secs(60)).await
        };
        assert_eq!(outcome("ok?a=b", "web").await, Outcome::Success);
        assert_eq!(
            outcome("/near", "web").await,
            Outcome::Failure("HTTP probe failed with statuscode: 500".into())
        );
        assert!(matches!(outcome("/far", "web").await, Outcome::Warning(_)));
        assert!(matches!(outcome("/ok", "other").await, Outcome::Unknown(_)));
    }
}
