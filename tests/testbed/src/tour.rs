//! The application of `docs/tour`, and the packaged Traefik in front of it.

use std::path::{Path, PathBuf};
use std::process::Command;

use skiff_test_support::hosts::done;
use skiff_test_support::needs::{Fixture, Need};

use crate::{Cluster, Image, Node, helm};

/// The host name of the application's Ingress.
pub const HOST: &str = "notes.example.com";
/// A server's manifests directory.
pub const MANIFESTS: &str = "/var/lib/skiff/server/manifests";

/// Built once, since hashing the programs takes seconds.
static IMAGES: Fixture<[Image; 3]> = Fixture::new(|| {
    let name = format!("docker.io/{}", skiff_addons::images::TRAEFIK);
    let traefik =
        Image::busybox(&name).installed("/usr/local/bin/traefik", &traefik()).entrypoint(&["traefik"]);
    [helm::image(), traefik, Image::busybox("docker.io/library/busybox:1.37")]
});

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the repository")
}

/// Traefik.
pub fn traefik() -> PathBuf {
    Need::Traefik.program("traefik")
}

/// Stand-ins for the images of Helm, Traefik and the application, under their names.
pub fn images() -> &'static [Image] {
    &*IMAGES
}

/// The text of a file of the tour.
pub fn file(name: &str) -> String {
    std::fs::read_to_string(repository().join("docs/tour").join(name)).expect("a file of the tour")
}

/// Puts the application's chart into a server's static directory.
pub fn add_chart(server: &Node) {
    let mut tar = Command::new("tar");
    let packed =
        tar.args(["-cz", "notes"]).current_dir(repository().join("docs/tour")).output().expect("tar");
    assert!(packed.status.success(), "{}", String::from_utf8_lossy(&packed.stderr));
    server.host.write("/var/lib/skiff/server/static/charts/notes.tgz", packed.stdout);
}

/// What curl prints for a script of the application, such as `notes`, asked from outside the cluster at the first
/// server. `scheme` is `http` or `https`.
pub fn ask(cluster: &Cluster, scheme: &str, script: &str, flags: &[&str]) -> Result<String, String> {
    let mut curl = cluster.lab.command("curl");
    curl.args(["-sSf", "--connect-timeout", "2", "--max-time", "10", "--connect-to"]);
    curl.arg(format!("::{}:", cluster.server().host.address())).args(flags);
    done(curl.arg(format!("{scheme}://{HOST}/cgi-bin/{script}"))).map_err(|error| error.to_string())
}
