//! `server/etcdctl.env`: the environment for using etcdctl against the cluster's etcd.

use crate::files;
use crate::layout::Layout;
use crate::pki::{Ca, Pki};

/// Writes the file and logs its path.
///
/// # Errors
/// A file operation failed; the message names the path.
pub fn write(layout: &Layout, pki: &Pki, client_url: &str) -> Result<(), String> {
    let file = |path: &str, ending: &str| quoted(&pki.file(path, ending).display().to_string());
    let text = format!(
        "# The store of this server: source this file, then use etcdctl.\n\
         export ETCDCTL_API=3\n\
         export ETCDCTL_ENDPOINTS={}\n\
         export ETCDCTL_CACERT={}\n\
         export ETCDCTL_CERT={}\n\
         export ETCDCTL_KEY={}\n",
        quoted(client_url),
        file(Ca::EtcdServer.path(), "crt"),
        file("etcd/client", "crt"),
        file("etcd/client", "key"),
    );
    files::write(&layout.etcdctl(), text.as_bytes())?;
    let path = layout.etcdctl().display().to_string();
    tracing::info!(file = path, "source this file to use etcdctl: . {}; etcdctl member list", quoted(&path));
    Ok(())
}

/// The endpoints in the file, if a server has written it.
pub(crate) fn endpoints(layout: &Layout) -> Option<Vec<String>> {
    let environment = files::read_line(&layout.etcdctl()).ok()??;
    let (_, urls) = environment.lines().find_map(|line| line.split_once("ETCDCTL_ENDPOINTS="))?;
    Some(urls.trim_matches(['\'', '"']).split(',').map(str::to_owned).collect())
}

/// Quotes a string for a POSIX shell.
fn quoted(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "/._-:,@%+=[]".contains(c);
    match text.chars().all(plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_paths_are_quoted() {
        assert_eq!(quoted("/var/lib/skiff"), "/var/lib/skiff");
        assert_eq!(quoted("/my dir/it's"), "'/my dir/it'\\''s'");
    }
}
