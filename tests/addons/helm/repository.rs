//! A chart repository and an OCI registry at the test's address, over TLS and with basic authentication.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use sha2::{Digest, Sha256};
use skiff_testbed::Lab;

use super::charts;

pub(super) const USER: &str = "reader";
pub(super) const PASSWORD: &str = "pa$$ $(HOME) \"word\"";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Has the versions 1.0.0 and 2.0.0 of [`charts::app`]: in `/index.yaml`, and as `charts/app` of the registry.
pub(super) struct Repository {
    pub(super) host: String,
    /// In PEM.
    pub(super) certificate: String,
}

impl Repository {
    /// It serves until the test program ends.
    pub(super) fn start(lab: &Lab) -> Repository {
        let identity = rcgen::generate_simple_self_signed([Lab::ADDRESS.to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der()).unwrap();
        let tls = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let tls = Arc::new(tls.with_single_cert(vec![identity.cert.der().clone()], key).unwrap());
        let (listener, files) = (lab.listen(0), Arc::new(files()));
        let host = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (connection, files) = (ServerConnection::new(tls.clone()).unwrap(), files.clone());
                std::thread::spawn(move || serve(StreamOwned::new(connection, stream), &files));
            }
        });
        Repository { host, certificate: identity.cert.pem() }
    }
}

fn digest(content: &[u8]) -> String {
    format!("sha256:{:x}", Sha256::digest(content))
}

fn files() -> HashMap<String, Vec<u8>> {
    let (mut files, mut entries) = (HashMap::new(), Vec::new());
    for version in ["2.0.0", "1.0.0"] {
        let mut metadata = json!({"apiVersion": "v2", "name": "app", "version": version});
        let mut blob = |kind: &str, content: Vec<u8>| {
            let media_type = format!("application/vnd.cncf.helm.{kind}");
            let descriptor =
                json!({"mediaType": media_type, "digest": digest(&content), "size": content.len()});
            files.insert(format!("/v2/charts/app/blobs/{}", digest(&content)), content);
            descriptor
        };
        let config = blob("config.v1+json", metadata.to_string().into());
        let layer = blob("chart.content.v1.tar+gzip", charts::app(version));
        let manifest =
            json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]})
                .to_string();
        for reference in [version.to_owned(), digest(manifest.as_bytes())] {
            files.insert(format!("/v2/charts/app/manifests/{reference}"), manifest.clone().into());
        }
        files.insert(format!("/app-{version}.tgz"), charts::app(version));
        metadata["urls"] = json!([format!("app-{version}.tgz")]);
        entries.push(metadata);
    }
    files.insert(
        "/index.yaml".into(),
        json!({"apiVersion": "v1", "entries": {"app": entries}}).to_string().into(),
    );
    files
}

/// Answers one request.
fn serve(mut stream: impl Read + Write, files: &HashMap<String, Vec<u8>>) -> io::Result<()> {
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let mut words = head.first().map_or("", String::as_str).split([' ', '?']);
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let authorization =
        format!("Authorization: Basic {}", BASE64_STANDARD.encode(format!("{USER}:{PASSWORD}")));
    let (status, body): (_, &[u8]) = match files.get(path) {
        _ if !head.contains(&authorization) => {
            ("401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"test\"", b"")
        }
        Some(body) => ("200 OK", body),
        None => ("404 Not Found", b""),
    };
    let kind = if path.contains("/manifests/") { MANIFEST } else { "application/octet-stream" };
    let headers = format!(
        "Content-Type: {kind}\r\nDocker-Content-Digest: {}\r\nContent-Length: {}",
        digest(body),
        body.len()
    );
    write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\nConnection: close\r\n\r\n")?;
    stream.write_all(if method == "HEAD" { b"" } else { body })?;
    stream.flush()
}
