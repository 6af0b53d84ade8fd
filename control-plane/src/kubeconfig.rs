//! The admin kubeconfig.
//!
//! K3s: `writeKubeConfig` of `pkg/server`.

use std::convert::Infallible;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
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

/// More settings of the copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CopyOptions {
    /// The ID of its group.
    pub group: Option<u32>,
    /// Only warn if it cannot be written: the user did not choose its path.
    pub optional: bool,
}

/// Writes the admin kubeconfig and logs its path.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn write(options: &KubeconfigOptions<'_>, pki: &Pki) -> Result<(), String> {
    write_with(options, CopyOptions::default(), pki)
}

/// Like [`write()`], with more settings of the copy.
///
/// # Errors
/// As [`write()`].
pub fn write_with(options: &KubeconfigOptions<'_>, more: CopyOptions, pki: &Pki) -> Result<(), String> {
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
        match write_copy(copy, &text, *mode, more.group) {
            Ok(()) => {}
            Err(problem) if more.optional => tracing::warn!(
                problem,
                "--write-kubeconfig-mode and --write-kubeconfig-group have no effect: choose a file with \
                 --write-kubeconfig"
            ),
            Err(problem) => return Err(problem),
        }
    }
    tracing::info!(file = %path.display(), "use kubectl with --kubeconfig={}", path.display());
    Ok(())
}

/// Writes a copy that the users whom `mode` names can reach: the directories that it needs are open to them.
fn write_copy(path: &Path, text: &str, mode: u32, group: Option<u32>) -> Result<(), String> {
    let failed = |action: &str, error| format!("failed to {action} {}: {error}", path.display());
    if fs::metadata(path).is_ok_and(|found| !found.is_file() && !found.is_dir()) {
        tracing::warn!(file = %path.display(), "--write-kubeconfig has no effect: not a regular file");
        return Ok(());
    }
    let (dir, is_shared) = (files::folder_of(path), mode & 0o044 != 0);
    if is_shared {
        let missing: Vec<&Path> =
            dir.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
        for dir in missing.into_iter().rev() {
            let made =
                fs::create_dir(dir).and_then(|()| fs::set_permissions(dir, Permissions::from_mode(0o755)));
            made.map_err(|error| failed("create the directory of", error))?;
        }
    }
    files::make_dir(dir)?;
    replace(path, text).map_err(|error| failed("write", error))?;
    if group.is_some() {
        chown(path, None, group).map_err(|error| failed("set the group of", error))?;
    }
    fs::set_permissions(path, Permissions::from_mode(mode))
        .map_err(|error| failed("set the mode of", error))?;
    if is_shared && fs::metadata(dir).is_ok_and(|dir| dir.mode() & 0o011 == 0) {
        tracing::warn!(folder = %dir.display(), "other users cannot read the kubeconfig: its directory is closed to them");
    }
    tracing::info!(file = %path.display(), "wrote a copy of the kubeconfig with mode {mode:o}");
    Ok(())
}

/// Unlike [`files::write`], uses a temporary name that no file of the user has, as `~/.kube/config.new` may.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut file = tempfile::NamedTempFile::new_in(files::folder_of(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

/// Rewrites the kubeconfig whenever the admin certificate is renewed or the server CA is rotated. The write
/// blocks, so poll this on the main thread and not on an async worker.
pub async fn keep_updated(options: &KubeconfigOptions<'_>, pki: &Pki) -> Infallible {
    keep_updated_with(options, CopyOptions::default(), pki).await
}

/// Like [`keep_updated`], with more settings of the copy.
pub async fn keep_updated_with(options: &KubeconfigOptions<'_>, more: CopyOptions, pki: &Pki) -> Infallible {
    let sources = async || {
        let read = async |name| tokio::fs::read(pki.file(name, "crt")).await.ok();
        (read("client-admin").await, read(Ca::Server.path()).await)
    };
    let mut written = sources().await;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let current = sources().await;
        if current != written {
            match write_with(options, more, pki) {
                Ok(()) => written = current,
                Err(problem) => tracing::warn!(problem, "failed to update the kubeconfig; retrying"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileTypeExt;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_copy_replaces_neither_a_file_beside_it_nor_a_special_file() {
        let dir = tempfile::tempdir().unwrap();
        let [config, other, socket] = ["config", "config.new", "socket"].map(|name| dir.path().join(name));
        fs::write(&other, "another cluster").unwrap();
        write_copy(&config, "ours", 0o600, None).unwrap();
        assert_eq!(
            [config, other].map(|path| fs::read_to_string(path).unwrap()),
            ["ours", "another cluster"]
        );

        let _listener = UnixListener::bind(&socket).unwrap();
        write_copy(&socket, "ours", 0o600, None).unwrap();
        assert!(fs::metadata(&socket).unwrap().file_type().is_socket());
    }
}
