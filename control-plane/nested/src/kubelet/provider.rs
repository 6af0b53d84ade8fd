//! Passes logs, exec, attach and port-forward on to the host's API server. What is spoken after an upgrade is between
//! the two API servers. Upstream: `GetContainerLogs` and `RunInContainer` of `k3k-kubelet/provider`.

use std::io;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use reqwest::StatusCode;
use skiff_kube::{Object, escape};
use skiff_kubelet_server::virtual_kubelet::{PodRequest, PodResponse, Provider, Subresource};

use super::Settings;
use super::pods::Informers;
use super::translate::is_copy_of;
use crate::rest::RestClient;

pub(super) struct HostProvider {
    pub(super) host: Arc<RestClient>,
    pub(super) settings: Settings,
    pub(super) pods: Arc<Informers>,
}

impl Provider for HostProvider {
    fn open(&self, request: PodRequest) -> BoxFuture<'_, PodResponse> {
        Box::pin(self.pass_on(request))
    }
}

impl HostProvider {
    async fn pass_on(&self, request: PodRequest) -> PodResponse {
        let (inner, copy) =
            (self.pods.inner.get(&request.pod), self.pods.host.get(&self.settings.host_key(&request.pod)));
        let Some((_, copy)) = inner.zip(copy).filter(|(inner, copy)| is_copy_of(&**copy, &**inner)) else {
            return PodResponse::Failed(
                StatusCode::NOT_FOUND,
                format!("the pod {} does not run on the host", request.pod),
            );
        };
        let (subresource, query) =
            translate(request.subresource, request.container.as_deref(), &request.query);
        let path =
            format!("/api/v1/namespaces/{}/pods/{}/{subresource}?{query}", copy.namespace(), copy.name());
        let response = match self.host.open(request.method, &path, request.headers).await {
            Ok(response) => response,
            Err(error) => {
                let status = error.code().and_then(|code| StatusCode::from_u16(code).ok());
                return PodResponse::Failed(status.unwrap_or(StatusCode::BAD_GATEWAY), error.to_string());
            }
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return PodResponse::Body(response.bytes_stream().map_err(io::Error::other).boxed());
        }
        let headers = response.headers().clone();
        match response.upgrade().await {
            Ok(connection) => PodResponse::Upgraded(headers, Box::new(connection)),
            Err(error) => PodResponse::Failed(StatusCode::BAD_GATEWAY, error.without_url().to_string()),
        }
    }
}

/// The API server's subresource and query for a kubelet's. Unknown parameters are dropped.
fn translate(
    subresource: Subresource,
    container: Option<&str>,
    query: &[(String, String)],
) -> (&'static str, String) {
    let parameter = |(name, value): &(String, String)| {
        let name = match (subresource, name.as_str()) {
            (
                Subresource::Log,
                "follow" | "previous" | "timestamps" | "sinceSeconds" | "sinceTime" | "tailLines"
                | "limitBytes",
            )
            | (Subresource::Exec, "command")
            | (Subresource::Exec | Subresource::Attach, "tty") => name.as_str(),
            (Subresource::Exec | Subresource::Attach, "input") => "stdin",
            (Subresource::Exec | Subresource::Attach, "output") => "stdout",
            (Subresource::Exec | Subresource::Attach, "error") => "stderr",
            (Subresource::PortForward, "port") => "ports",
            _ => return None,
        };
        Some(format!("{name}={}", escape(value)))
    };
    let container = container.map(|name| format!("container={}", escape(name)));
    let name = match subresource {
        Subresource::Log => "log",
        Subresource::Exec => "exec",
        Subresource::Attach => "attach",
        Subresource::PortForward => "portforward",
    };
    (name, container.into_iter().chain(query.iter().filter_map(parameter)).collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_stays_text_and_unknown_parameters_are_dropped() {
        let query = [("command", "a&container=b"), ("output", "1"), ("container", "c"), ("follow", "true")];
        let query = query.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let expected = "container=main&command=a%26container%3Db&stdout=1".to_owned();
        assert_eq!(translate(Subresource::Exec, Some("main"), &query), ("exec", expected));
    }
}
