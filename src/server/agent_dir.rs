//! The agent directory, which a machine keeps when it changes between `skiff agent` and `skiff server`. K3s shares it
//! between both roles too, and checks nothing.

use std::path::Path;

use skiff_agent::layout::EMBEDDED_MARK;
use skiff_control_plane::files;
use skiff_control_plane::join::have_common_ca;
use skiff_control_plane::layout::Layout;

use crate::process::{self, DirLock};

const SERVER_CA: &str = "server-ca.crt";

/// Locks the directory for the server's own node, which takes over from a stopped agent of the same cluster.
pub(super) fn claim(dir: &Path, layout: &Layout) -> Result<DirLock, String> {
    let joined = layout.agent_join();
    if let Some(joined) = &joined {
        let cas = files::read(&dir.join(SERVER_CA))?.zip(files::read(&layout.tls().join(SERVER_CA))?);
        if !cas.is_some_and(|(trusted, own)| have_common_ca(&own, &trusted)) {
            return Err(format!(
                "{} belongs to a separate skiff agent, which trusts another CA; start the server with \
                 --disable-agent or, if that agent is permanently gone, delete {}",
                dir.display(),
                joined.display()
            ));
        }
    }
    let lock = process::lock_dir("agent directory", dir)
        .map_err(|problem| format!("{problem}; stop a separate skiff agent, or pass --disable-agent"))?;
    files::write(&dir.join(EMBEDDED_MARK), b"")?;
    if joined.is_some() {
        tracing::info!("this machine was an agent; the server takes over its node and pods");
    }
    Ok(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_takes_over_only_from_a_stopped_agent_of_its_cluster() {
        let data = tempfile::tempdir().unwrap();
        let (layout, dir) = (Layout::new(data.path()), data.path().join("agent"));
        let trust = |dir: &Path, ca: &str| {
            let pem = format!("-----BEGIN CERTIFICATE-----\n{ca}\n-----END CERTIFICATE-----\n");
            std::fs::create_dir_all(dir).unwrap();
            std::fs::write(dir.join(SERVER_CA), pem).unwrap();
        };
        trust(&dir, "AAAA");
        std::fs::write(dir.join("joined.json"), "{}").unwrap();
        trust(&layout.tls(), "BBBB");
        assert!(claim(&dir, &layout).err().unwrap().contains("joined.json"));
        trust(&layout.tls(), "AAAA");
        let running = process::lock_dir("agent directory", &dir).unwrap();
        assert!(claim(&dir, &layout).err().unwrap().contains("in use by another process"));
        drop(running);
        drop(claim(&dir, &layout).unwrap());
        trust(&layout.tls(), "BBBB");
        assert!(claim(&dir, &layout).is_ok(), "now it is the server's own");
    }
}
