//! The pulling half of the OCI distribution API, over plain HTTP.

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;

use crate::image::{Blob, MANIFEST};
use crate::{Image, Lab, Layout};

/// A registry at the test's address. Repositories below `private/` need basic authentication.
#[derive(Debug)]
pub struct Registry {
    host: String,
    /// By the path of the request.
    content: Arc<Mutex<HashMap<String, Blob>>>,
}

impl Registry {
    /// The user that may pull private images.
    pub const USER: &str = "puller";
    /// That user's password.
    pub const PASSWORD: &str = "pull-password";

    /// Starts an empty registry, which serves until the test program ends.
    pub fn start(lab: &Lab, port: u16) -> Registry {
        let listener = lab.listen(port);
        let registry = Registry { host: format!("{}:{port}", Lab::ADDRESS), content: Arc::default() };
        let content = registry.content.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let content = content.clone();
                std::thread::spawn(move || serve(stream, &content));
            }
        });
        registry
    }

    /// Its address and port, as image names begin.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Offers an image under its repository and tag, whichever registry its name begins with.
    pub fn push(&self, image: &Image) {
        let (manifest, blobs) = image.blobs();
        self.offer(image.name(), &manifest, blobs);
    }

    /// Offers every image of a layout likewise.
    pub fn push_layout(&self, layout: &Layout) {
        layout.images.iter().for_each(|image| self.offer(&image.name, &image.manifest, image.blobs.clone()));
    }

    fn offer(&self, name: &str, manifest: &Blob, blobs: Vec<Blob>) {
        let (_, path) = name.split_once('/').expect("a name with a registry");
        let (repository, tag) = path.split_once(':').expect("a name with a tag");
        let mut content = self.content.lock();
        for reference in [tag, &manifest.digest] {
            content.insert(format!("/v2/{repository}/manifests/{reference}"), manifest.clone());
        }
        content
            .extend(blobs.into_iter().map(|blob| (format!("/v2/{repository}/blobs/{}", blob.digest), blob)));
    }
}

/// Answers one request.
fn serve(mut stream: TcpStream, content: &Mutex<HashMap<String, Blob>>) -> io::Result<()> {
    let mut reader = BufReader::new(&stream);
    // A client that tries TLS first waits for an answer without having sent a line.
    if !reader.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase) {
        return stream.write_all(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n");
    }
    let head: Vec<String> =
        reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = head.first().map_or("", String::as_str).split([' ', '?']);
    let (method, path) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let basic =
        format!("Basic {}", BASE64_STANDARD.encode(format!("{}:{}", Registry::USER, Registry::PASSWORD)));
    let mut headers = head.iter().filter_map(|line| line.split_once(": "));
    let authorized =
        headers.any(|(name, value)| name.eq_ignore_ascii_case("authorization") && value == basic);

    let blob = content.lock().get(path).cloned();
    let (status, headers, body): (_, _, &[u8]) = match &blob {
        _ if path.starts_with("/v2/private/") && !authorized => {
            ("401 Unauthorized", "WWW-Authenticate: Basic realm=\"test\"\r\n".to_owned(), b"")
        }
        Some(blob) => {
            let kind = if path.contains("/manifests/") { MANIFEST } else { "application/octet-stream" };
            (
                "200 OK",
                format!("Content-Type: {kind}\r\nDocker-Content-Digest: {}\r\n", blob.digest),
                &blob.bytes,
            )
        }
        None if path == "/v2/" => ("200 OK", String::new(), b""),
        None => ("404 Not Found", String::new(), b""),
    };
    let length = body.len();
    let head = format!("HTTP/1.1 {status}\r\n{headers}Content-Length: {length}\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes())?;
    if method == "HEAD" { Ok(()) } else { stream.write_all(body) }
}
