//! `/healthz`, `/livez` and `/readyz`.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/healthz`.

use axum::http::StatusCode;
use axum::response::Response;

use super::path::Parameters;
use super::plain;
use crate::server::ApiServer;

const TEXT: &str = "text/plain; charset=utf-8";

impl ApiServer {
    /// `/healthz`, `/livez`, `/readyz`, and their single checks.
    pub(super) async fn health(&self, segments: &[&str], parameters: &Parameters) -> Response {
        let probe = segments[0];
        let fault = self.engine.storage.fault();
        let etcd = match &fault {
            Some(fault) => {
                tracing::warn!(probe, fault, "the etcd check failed");
                Err(fault.as_str())
            }
            None => self.reaches_store().await,
        };
        let mut checks = vec![("ping", Ok(())), ("etcd", etcd)];
        let prepared = if self.is_prepared() { Ok(()) } else { Err("not finished") };
        checks.push(("poststarthook/rbac/bootstrap-roles", prepared));
        if probe == "readyz" {
            let stopping = *self.stop.borrow();
            checks.push(("shutdown", if stopping { Err("process is shutting down") } else { Ok(()) }));
        }
        if let Some(wanted) = segments.get(1..).filter(|rest| !rest.is_empty()) {
            let wanted = wanted.join("/");
            return match checks.iter().find(|(name, _)| *name == wanted) {
                Some((_, Ok(()))) => plain(StatusCode::OK, TEXT, "ok"),
                Some((_, Err(problem))) => {
                    let text = format!("internal server error: {problem}\n");
                    plain(StatusCode::INTERNAL_SERVER_ERROR, TEXT, text)
                }
                None => plain(StatusCode::NOT_FOUND, TEXT, "404 page not found\n"),
            };
        }
        let excluded = parameters.get("exclude");
        let lines = checks.iter().map(|(name, state)| match state {
            _ if *name == excluded => format!("[+]{name} excluded: ok\n"),
            Ok(()) => format!("[+]{name} ok\n"),
            Err(_) => format!("[-]{name} failed: reason withheld\n"),
        });
        let lines: String = lines.collect();
        let well = checks.iter().all(|(name, state)| state.is_ok() || *name == excluded);
        match (well, parameters.is_on("verbose")) {
            (true, false) => plain(StatusCode::OK, TEXT, "ok"),
            (true, true) => plain(StatusCode::OK, TEXT, format!("{lines}{probe} check passed\n")),
            (false, _) => {
                plain(StatusCode::INTERNAL_SERVER_ERROR, TEXT, format!("{lines}{probe} check failed\n"))
            }
        }
    }

    async fn reaches_store(&self) -> Result<(), &'static str> {
        let read = self.engine.storage.get("health", "-", false);
        match tokio::time::timeout(std::time::Duration::from_secs(2), read).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err("the datastore is not responding"),
        }
    }
}
