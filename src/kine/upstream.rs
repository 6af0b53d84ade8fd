//! An external etcd as the datastore: requests are passed through.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::IntoResponse;
use skiff_kine_api::pass_through::{self, Endpoint, Options, TlsSource};
use skiff_sql::endpoint::{EtcdEndpoint, TlsFiles};
use tokio::sync::watch;

use crate::cli::Settings;
use skiff_net::serve::Stop;
use skiff_net::tls::{KeyFiles, PeerClientTls, TlsOptions};

/// Validates the endpoints and their TLS settings.
///
/// # Errors
/// An endpoint is invalid, or TLS has no CA.
pub(crate) fn check(etcd: &EtcdEndpoint) -> Result<Vec<Endpoint>, String> {
    let endpoints = Endpoint::parse_list(&etcd.addresses.join(","))?;
    let trusts = etcd.tls.ca_file.is_some() || etcd.tls.skip_verify;
    if endpoints.iter().any(Endpoint::uses_tls) && !trusts {
        return Err("an etcd endpoint with TLS requires --ca-file (a CA bundle) or --skip-verify".to_owned());
    }
    Ok(endpoints)
}

/// The endpoints, and TLS where one needs it.
///
/// # Errors
/// The message names the invalid endpoint or file.
pub(crate) fn endpoints(etcd: &EtcdEndpoint) -> Result<(Vec<Endpoint>, Option<TlsSource>), String> {
    let endpoints = check(etcd)?;
    let tls = match endpoints.iter().any(Endpoint::uses_tls) {
        true => Some(tls(&etcd.tls)?),
        false => None,
    };
    Ok((endpoints, tls))
}

/// The router that forwards every request.
///
/// # Errors
/// As [`endpoints`].
pub(crate) fn router(etcd: &EtcdEndpoint, stop: &Stop) -> Result<Router, String> {
    let (endpoints, tls) = endpoints(etcd)?;
    let options = Options { tls, ..Options::default() };
    pass_through::router(watch::channel(endpoints).1, options, stop.receiver())
}

/// Restricts that router to this server's own paths, for the metrics port.
pub(super) fn metrics(router: &Router) -> Router {
    router.clone().layer(middleware::from_fn(async |request: Request, next: Next| {
        match request.uri().path() {
            "/metrics" | "/health" | "/livez" | "/readyz" => next.run(request).await,
            _ => StatusCode::NOT_FOUND.into_response(),
        }
    }))
}

fn tls(files: &TlsFiles) -> Result<TlsSource, String> {
    let options = TlsOptions {
        client: match (&files.cert_file, &files.key_file) {
            (Some(cert), Some(key)) => Some(KeyFiles { cert: cert.clone(), key: key.clone() }),
            _ => None,
        },
        ca: files.ca_file.clone().filter(|_| !files.skip_verify),
        ..TlsOptions::none()
    };
    let tls: Arc<PeerClientTls> = PeerClientTls::load(&options)?;
    Ok(Arc::new(move || tls.config()))
}

/// The warning for a flag that an etcd cannot honour.
pub(crate) fn unused_flag(settings: &Settings) -> Option<String> {
    const FLAG: &str = "datastore-stop-on-lost-commits";
    settings.bool(FLAG).then(|| format!("--{FLAG} has no effect: the datastore is not an SQL database"))
}
