//! Makes the links and redirects of a proxied backend lead through the proxy.
//! Upstream: `Transport` in apimachinery/pkg/util/proxy.

mod html;

use std::io::Read;

use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};

/// The largest page that is rewritten, before and after decompression.
pub const MAX_PAGE: usize = 8 << 20;

/// Where a backend is, and where clients see it.
#[derive(Debug, Clone)]
pub struct Rewriter {
    /// The proxy's path, without a final slash: `/api/v1/namespaces/a/pods/b/proxy`.
    pub prefix: String,
    /// The backend's host and port.
    pub backend: String,
    /// The `Host` of the client's request.
    pub host: String,
}

impl Rewriter {
    /// A URL as the client must use it; `None` where it is relative, of another host, or right already.
    #[must_use]
    pub fn url(&self, url: &str) -> Option<String> {
        let scheme = ["//", "http://", "https://"]
            .into_iter()
            .find(|scheme| url.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme)));
        let (origin, path) = match scheme {
            None => ("", url),
            Some(scheme) => {
                let end = scheme.len() + url[scheme.len()..].find(['/', '?', '#'])?;
                let host = &url[scheme.len()..end];
                let default_port = if scheme == "https://" { ":443" } else { ":80" };
                if host == self.host {
                    url.split_at(end)
                } else if host == self.backend || self.backend.strip_suffix(default_port) == Some(host) {
                    ("", &url[end..])
                } else {
                    return None;
                }
            }
        };
        if !path.starts_with('/') {
            return None;
        }
        let prefix = if path.starts_with(&self.prefix) { "" } else { &self.prefix };
        Some(format!("{origin}{prefix}{path}")).filter(|rewritten| rewritten != url)
    }

    /// An HTML page of a `Content-Encoding`, uncompressed and with its links rewritten. `None` where it is to be
    /// passed on as it is: the encoding is unknown or damaged, or the page is over [`MAX_PAGE`].
    #[must_use]
    pub fn page(&self, body: &[u8], encoding: &str) -> Option<Vec<u8>> {
        let page = match encoding.to_ascii_lowercase().as_str() {
            "" | "identity" => bounded(body),
            "gzip" => bounded(MultiGzDecoder::new(body)),
            // Servers disagree on whether this has a zlib header.
            "deflate" => bounded(ZlibDecoder::new(body)).or_else(|| bounded(DeflateDecoder::new(body))),
            _ => None,
        }?;
        // The prefix comes from a request's path, and must not end an attribute.
        let escaped = self.prefix.replace('"', "%22").replace('\'', "%27").replace('&', "%26");
        let escaped = Rewriter { prefix: escaped.replace('>', "%3E"), ..self.clone() };
        html::rewrite(&page, |url| escaped.url(url))
    }
}

fn bounded(reader: impl Read) -> Option<Vec<u8>> {
    let mut page = Vec::new();
    reader.take(MAX_PAGE as u64 + 1).read_to_end(&mut page).ok()?;
    (page.len() <= MAX_PAGE).then_some(page)
}
