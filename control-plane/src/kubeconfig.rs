//! The admin kubeconfig.
//!
//! K3s: `writeKubeConfig` of `pkg/server`.

use std::convert::Infallible;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::files;
use crate::layout::Layout;
use crate::pki::{Ca, Pki};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Where the kubeconfig is written, and where it points.
pub struct KubeconfigOptions<'a> {
    /// The server's files.
    pub layout: &'a Layout,
    /// The port of the API server on loopback.
    pub port: u16,
    /// The path and mode of an additional copy.
    pub copy: Option<&'a (PathBuf, u32)>,
}

/// Writes the admin kubeconfig and logs its path.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn write(options: &KubeconfigOptions<'_>, pki: &Pki) -> Result<(), String> {
    let read = |path: &str, ending: &str| -> Result<String, String> {
        let path = pki.file(path, ending);
        let text = files::read(&path)?.ok_or_else(|| format!("{} is missing", path.display()))?;
        Ok(STANDARD.encode(text))
    };
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: default\npreferences: {{}}\n\
         clusters:\n- name: default\n  cluster:\n    certificate-authority-data: {}\n    \
         server: https://127.0.0.1:{}\n\
         contexts:\n- name: default\n  context:\n    cluster: default\n    user: default\n\
         users:\n- name: default\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\n",
        read(Ca::Server.path(), "crt")?,
        options.port,
        read("client-admin", "crt")?,
        read("client-admin", "key")?,
    );
    let path = options.layout.kubeconfig();
    files::write(&path, text.as_bytes())?;
    if let Some((copy, mode)) = options.copy {
        files::write(copy, text.as_bytes())?;
        let opened = std::fs::set_permissions(copy, Permissions::from_mode(*mode));
        opened.map_err(|e| format!("failed to set the mode of {}: {e}", copy.display()))?;
    }
    tracing::info!(file = %path.display(), "use kubectl with --kubeconfig={}", path.display());
    Ok(())
}

/// Rewrites the kubeconfig whenever the admin certificate is renewed or the server CA is rotated. The write
/// blocks, so poll this on the main thread and not on an async worker.
pub async fn keep_updated(options: &KubeconfigOptions<'_>, pki: &Pki) -> Infallible {
    let sources = async || {
        let read = async |name| tokio::fs::read(pki.file(name, "crt")).await.ok();
        (read("client-admin").await, read(Ca::Server.path()).await)
    };
    let mut written = sources().await;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = sources().await;
        if current != written {
            match write(options, pki) {
                Ok(()) => written = current,
                Err(problem) => tracing::warn!(problem, "failed to update the kubeconfig; retrying"),
            }
        }
    }
}
