//! What the container of a server or an agent does before it becomes `skiff server` or `skiff agent`.
//!
//! The controller and this code may be of different releases: the paths, and the formats of the annotation and of
//! the ConfigMap's keys, never change. Upstream: the shell script of `pkg/controller/cluster/server/template.go`.

mod init;
mod mounts;

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Duration;

use skiff_control_plane::layout::Layout;
use skiff_control_plane::{files, pki};

use crate::Error;
use crate::credentials::secret_key;

pub(crate) const DATA_DIR: &str = "/var/lib/skiff";
/// The Secret with the CAs.
pub(crate) const CA_DIR: &str = "/run/skiff-cluster/ca";
/// The ConfigMap with each server's address, under its pod's name.
pub(crate) const SERVERS_DIR: &str = "/run/skiff-cluster/servers";
/// A downwardAPI volume with [`BOOTSTRAP_FILE`].
pub(crate) const POD_DIR: &str = "/run/skiff-cluster/pod";
/// A directory for each of `spec.addons`.
pub(crate) const ADDONS_DIR: &str = "/run/skiff-cluster/addons";
/// On a server's pod: [`INIT`], or the URL to join through. A server without data waits for it.
pub(crate) const BOOTSTRAP_ANNOTATION: &str = "skiff.io/bootstrap";
pub(crate) const BOOTSTRAP_FILE: &str = "bootstrap";
pub(crate) const INIT: &str = "init";
/// Of the links to add-ons in `server/manifests`.
const ADDON_PREFIX: &str = "addon-";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What to start.
#[derive(Debug)]
pub struct Options {
    /// The pod's name, if it is a server's.
    pub server: Option<String>,
    /// Whether it runs pods, and so is privileged.
    pub is_node: bool,
    /// Symlinks to make, each with its target. A mount below the data directory would leave directories of root there.
    pub links: Vec<(PathBuf, PathBuf)>,
    /// The flags of `skiff server` or `skiff agent`.
    pub arguments: Vec<String>,
}

/// Prepares the container and runs Skiff in it. The process must have no other thread.
///
/// # Errors
/// A file or mount operation failed.
pub fn run(options: &Options) -> Result<ExitCode, Error> {
    let mut command = Command::new(std::env::current_exe().map_err(Error::system("find this program"))?);
    match &options.server {
        Some(pod) => command.arg("server").args(prepare_server(Path::new("/"), pod)?),
        None => command.arg("agent"),
    };
    command.args(&options.arguments);
    for (link, target) in &options.links {
        relink(link, target)?;
    }
    if !options.is_node {
        return Err(Error::system("start the server")(command.exec()));
    }
    mounts::prepare()?;
    init::supervise(command)
}

/// Returns the flags that differ between the servers.
fn prepare_server(root: &Path, pod: &str) -> Result<Vec<String>, Error> {
    let at = |path: &str| root.join(path.trim_start_matches('/'));
    let layout = Layout::new(&at(DATA_DIR));
    let address = wait_for(&at(SERVERS_DIR).join(pod))?;
    let mut flags =
        vec![format!("--advertise-address={address}"), format!("--etcd-advertise-address={address}")];
    // A member starts without the controller.
    if !layout.has_member() || layout.joining().exists() {
        match wait_for(&at(POD_DIR).join(BOOTSTRAP_FILE))?.as_str() {
            INIT => install_cas(&at(CA_DIR), &layout.tls())?,
            url => flags.push(format!("--server={url}")),
        }
    }
    link_addons(&at(ADDONS_DIR), &layout.manifests())?;
    Ok(flags)
}

/// The content of a file that the kubelet keeps, once it has one.
fn wait_for(path: &Path) -> Result<String, Error> {
    let mut is_logged = false;
    loop {
        if let Some(line) = files::read_line(path).map_err(Error::DataDir)?.filter(|line| !line.is_empty()) {
            return Ok(line);
        }
        if !std::mem::replace(&mut is_logged, true) {
            eprintln!("waiting for the controller to provide {}", path.display());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn install_cas(from: &Path, tls: &Path) -> Result<(), Error> {
    for file in pki::shared_files() {
        if let Some(content) = files::read(&from.join(secret_key(&file))).map_err(Error::DataDir)? {
            files::write(&tls.join(file), &content).map_err(Error::DataDir)?;
        }
    }
    Ok(())
}

/// The names in a directory, without the kubelet's own `..data`.
fn entries(dir: &Path) -> Result<Vec<String>, Error> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(Error::file(dir))?,
    };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    Ok(names.filter(|name| !name.starts_with("..")).collect())
}

fn link_addons(addons: &Path, manifests: &Path) -> Result<(), Error> {
    for name in entries(manifests)?.iter().filter(|name| name.starts_with(ADDON_PREFIX)) {
        let link = manifests.join(name);
        if fs::read_link(&link).is_ok_and(|target| target.starts_with(addons)) {
            fs::remove_file(&link).map_err(Error::file(&link))?;
        }
    }
    for secret in entries(addons)? {
        for key in entries(&addons.join(&secret))? {
            relink(
                &manifests.join(format!("{ADDON_PREFIX}{secret}-{key}")),
                &addons.join(&secret).join(&key),
            )?;
        }
    }
    Ok(())
}

/// Replaces a symlink, and nothing else.
fn relink(link: &Path, target: &Path) -> Result<(), Error> {
    files::make_dir(files::folder_of(link)).map_err(Error::DataDir)?;
    if link.is_symlink() {
        fs::remove_file(link).map_err(Error::file(link))?;
    }
    symlink(target, link).map_err(Error::file(link))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(bootstrap: &str) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (dir, file, content) in [
            (SERVERS_DIR, "k3k-a-server-0", "10.43.0.7"),
            (POD_DIR, BOOTSTRAP_FILE, bootstrap),
            (CA_DIR, "etcd-peer-ca.crt", "peer"),
            (ADDONS_DIR, "web/app.yaml", "{}"),
        ] {
            files::write(&root.path().join(&dir[1..]).join(file), content.as_bytes()).unwrap();
        }
        root
    }

    #[test]
    fn the_first_server_gets_the_cas_and_a_later_one_joins() {
        let peer_ca = "var/lib/skiff/server/tls/etcd/peer-ca.crt";
        let first = container(INIT);
        let flags = prepare_server(first.path(), "k3k-a-server-0").unwrap();
        assert_eq!(flags, ["--advertise-address=10.43.0.7", "--etcd-advertise-address=10.43.0.7"]);
        assert_eq!(fs::read(first.path().join(peer_ca)).unwrap(), b"peer");

        let later = container("https://10.43.0.5");
        assert_eq!(prepare_server(later.path(), "k3k-a-server-0").unwrap()[2], "--server=https://10.43.0.5");
        assert!(!later.path().join(peer_ca).exists());
    }

    #[test]
    fn the_links_to_addons_follow_the_spec() {
        let root = container(INIT);
        let manifests = root.path().join("var/lib/skiff/server/manifests");
        files::write(&manifests.join("addon-own.yaml"), b"{}").unwrap();
        prepare_server(root.path(), "k3k-a-server-0").unwrap();
        assert_eq!(fs::read(manifests.join("addon-web-app.yaml")).unwrap(), b"{}");
        fs::remove_dir_all(root.path().join(&ADDONS_DIR[1..])).unwrap();
        prepare_server(root.path(), "k3k-a-server-0").unwrap();
        assert_eq!(entries(&manifests).unwrap(), ["addon-own.yaml"]);
    }
}
